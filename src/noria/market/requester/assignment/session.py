"""Connect to an assignment's miner, greet it, and run the loops that send to it and poll it.

The session reconnects with backoff after a network failure. It ends when the assignment is closed or banned.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, Protocol

from noria.bindings.access import ChainAccessError, MinerContact
from noria.market.messages import MalformedWorkMessage, Welcome
from noria.market.requester.assignment.connection import (
    ANSWER_SECONDS,
    Connection,
    MinerRefused,
    NotReachable,
)
from noria.market.requester.assignment.order_sender import OrderSender
from noria.market.requester.assignment.result_poller import ResultPoller
from noria.market.requester.assignment.state import AssignmentState
from noria.market.requester.confidential.key_sender import KeySender
from noria.market.requester.job_config import JobTerms
from noria.market.requester.verification.claim_checks import Claimant, InvalidClaim
from noria.primitives.backoff import Backoff
from noria.primitives.concurrency.background import race

RETRY_SECONDS: Final = (0.2, 10.0)
"""First and longest delay before reconnecting."""


class _Assignment(Protocol):
    """What an `AssignmentState` and the assignment of a streaming job have in common."""

    claimant: Claimant
    terms: JobTerms

    def on_welcome(self, welcome: Welcome) -> None: ...
    def on_refused(self, name: str, message: str) -> None: ...
    def on_disconnected(self, reason: str) -> None: ...
    def on_invalid_claim(self, reason: str) -> None: ...


async def stay_connected(
    assignment: _Assignment,
    connection: Connection,
    find_miner: Callable[[], Awaitable[MinerContact | None]],
    ended: asyncio.Event,
    exchange: Callable[[], Awaitable[None]],
) -> None:
    """Greet the miner and run `exchange`, again after each failure, until `ended` is set.

    `find_miner` returns the miner's current addresses, or None if it is not registered.
    """
    backoff = Backoff(*RETRY_SECONDS)
    while not ended.is_set():
        try:
            if (contact := await find_miner()) is None:
                raise NotReachable("the miner is no longer registered")
            await connection.connect(contact)
            hello = assignment.terms.hello(assignment.claimant.k)
            assignment.on_welcome(await connection.ask(hello, Welcome, timeout_seconds=ANSWER_SECONDS))
            backoff.reset()
            await exchange()
        except MinerRefused as refusal:
            assignment.on_refused(refusal.name, str(refusal))
        except (NotReachable, MalformedWorkMessage, ChainAccessError) as error:
            connection.disconnected()
            assignment.on_disconnected(str(error))
        except InvalidClaim as error:
            assignment.on_invalid_claim(str(error))
        with suppress(TimeoutError):
            async with asyncio.timeout(backoff.next_pause()):
                await ended.wait()


class AssignmentSession:
    """Carries the messages between an `AssignmentState` and its miner. See `stay_connected`."""

    def __init__(
        self,
        assignment: AssignmentState,
        connection: Connection,
        find_miner: Callable[[], Awaitable[MinerContact | None]],
    ) -> None:
        self._assignment = assignment
        self._connection = connection
        self._find_miner = find_miner
        self._sender = OrderSender(assignment, connection)
        self._poller = ResultPoller(assignment, connection)
        custody = assignment.terms.custody
        self._keys = None if custody is None else KeySender(assignment, connection, custody)
        self._ended = asyncio.Event()
        assignment.attach(
            wake_sender=self._wake_senders,
            wake_poller=self._poller.wake,
            on_end=self._ended.set,
            is_relayed=lambda: connection.is_relayed,
        )

    def _wake_senders(self) -> None:
        self._sender.wake()
        if self._keys is not None:
            self._keys.wake()

    async def run(self) -> None:
        """Stay connected to the miner until the assignment ends."""
        await stay_connected(
            self._assignment, self._connection, self._find_miner, self._ended, self._run_loops
        )
        await self._poller.stop()

    async def _run_loops(self) -> None:
        keys = [] if self._keys is None else [self._keys.run()]
        await race(self._sender.run(), self._poller.run(), self._ended.wait(), *keys)
