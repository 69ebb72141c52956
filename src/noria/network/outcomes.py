"""Matches the outcomes of swarm commands to the tasks that await them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

from noria._core import NetworkError, NetworkOutcome
from noria.network.errors import (
    InvalidAddress,
    RequestTimeout,
    TransportClosed,
    command_error,
    outcome_error,
)

T = TypeVar("T")


def call_swarm(call: Callable[[], T]) -> T:
    """Call the swarm and translate its errors into `TransportError` subclasses."""
    try:
        return call()
    except NetworkError as error:
        raise command_error(error) from error
    except ValueError as error:
        raise InvalidAddress(str(error)) from None


class Outcomes:
    """The futures of the commands that the swarm has accepted and not finished.

    A *ticket* is the number that the swarm gives a command, and repeats in the event with its outcome.
    `abandon` gets the ticket of a command whose caller has stopped waiting.
    """

    def __init__(self, abandon: Callable[[int], None]) -> None:
        self._abandon = abandon
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[int, asyncio.Future[bytes]] = {}
        self._closed = False

    def _submit(self, call: Callable[[], int]) -> asyncio.Future[bytes]:
        """Submit a command and return a future for its outcome."""
        if self._closed:
            raise TransportClosed("the network is closed")
        ticket = call_swarm(call)
        outcome = self._waiting[ticket] = self._loop.create_future()

        def ended(future: asyncio.Future[bytes]) -> None:
            self._waiting.pop(ticket, None)
            if future.cancelled():
                with suppress(NetworkError):  # The swarm is closed or busy, and its own limit remains.
                    self._abandon(ticket)
            else:
                future.exception()  # The caller may be gone. This stops asyncio from logging the error.

        outcome.add_done_callback(ended)
        return outcome

    async def wait(self, call: Callable[[], int], limit_seconds: float) -> bytes:
        """Submit a command and wait for its outcome.

        Parameters
        ----------
        call
            Submits the command and returns its ticket.
        limit_seconds
            Time after which this raises `RequestTimeout`. It should exceed the swarm's own timeout.
        """
        try:
            async with asyncio.timeout(limit_seconds):
                return await self._submit(call)
        except TimeoutError:
            raise RequestTimeout(f"request timed out after {limit_seconds:g} s") from None

    def resolve(self, event: NetworkOutcome) -> None:
        """Resolve a command's future, unless the caller has stopped waiting."""
        outcome = self._waiting.get(event.ticket)
        if outcome is None or outcome.done():
            return
        if event.failure is None:
            outcome.set_result(event.data)
        else:
            outcome.set_exception(outcome_error(event.failure, event.message))

    def close(self) -> None:
        """Fail all pending and later commands with `TransportClosed`."""
        self._closed = True
        for outcome in self._waiting.values():
            if not outcome.done():
                outcome.set_exception(TransportClosed("the network is closed"))
