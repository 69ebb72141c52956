"""The loop that long-polls a miner for commitments, results, failures and batch offers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Final, Protocol

from noria.market.messages import Ask, Collect, Collected, MalformedWorkMessage, Quote, Result
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.assignment.connection import (
    ANSWER_SECONDS,
    Connection,
    MinerRefused,
    NotReachable,
)
from noria.market.requester.assignment.log_poller import LogPoller
from noria.market.requester.errors import JobError
from noria.market.requester.transfer.downloads import Downloader
from noria.market.requester.transfer.mover import Mover
from noria.market.requester.verification.claim_checks import InvalidClaim
from noria.primitives.concurrency.background import BackgroundTasks, stop_tasks

POLLS_MAX: Final = 4
"""Maximum number of polls in flight. The miner answers all but the newest immediately."""
REPEAT_SECONDS: Final = 0.1
"""Least time between two polls if the miner only repeats its answer, and this client has no news."""
RESIZE_SECONDS: Final = 1.0
"""Least time between two questions about a large miner's workers."""


class _PolledAssignment(Protocol):
    """The part of an assignment that a `ResultPoller` uses. Verified and native jobs implement it."""

    channel: MinerChannel

    def poll_delay(self) -> float: ...
    def on_resize(self) -> None: ...
    def next_poll(self) -> Collect: ...
    def on_collected(self, request: Collect, answer: Collected, /) -> Iterable[Result]: ...
    def known_output(self, result: Result, /) -> bytes | None: ...
    def on_output(self, result: Result, output: bytes, /) -> None: ...
    def end_download(self, result: Result, /) -> None: ...
    def on_invalid_claim(self, reason: str, /) -> None: ...


class ResultPoller:
    """Asks the assignment for its next poll, sends it and hands back the answer.

    `on_lost` gets a result whose output the miner says that it has lost.
    """

    def __init__(
        self,
        assignment: _PolledAssignment,
        connection: Connection,
        logs: LogPoller,
        on_lost: Callable[[Result], None] | None = None,
    ) -> None:
        self._on_lost = on_lost
        self._assignment = assignment
        self._connection = connection
        self._logs = logs
        self._downloader = Downloader(Mover(connection, assignment.channel))
        self._woken = assignment.channel.has_news
        self._is_resizing = False
        self._last_answer: Collected | None = None
        self._repeat_at = 0.0
        self._downloads = BackgroundTasks(
            "assignment", expected=(NotReachable, MinerRefused, MalformedWorkMessage, JobError)
        )

    async def stop(self) -> None:
        """Cancel the downloads in progress."""
        await self._downloads.stop()

    async def run(self) -> None:
        """Poll until cancelled; raise `InvalidClaim` if the miner sends an invalid answer."""
        polls: set[asyncio.Task[None]] = set()
        try:
            while True:
                if not polls and self._assignment.channel.may_hang_up:
                    self._connection.hang_up()
                    await self._woken.wait()
                if not polls or (self._woken.is_set() and len(polls) < POLLS_MAX):
                    await self._pause_after_repetition()
                    if delay := self._assignment.poll_delay():
                        await asyncio.sleep(delay)
                    self._woken.clear()
                    polls.add(asyncio.create_task(self._poll(self._assignment.next_poll())))
                for poll in polls.intersection(await self._wait(polls)):
                    polls.discard(poll)
                    poll.result()
        finally:
            await stop_tasks(polls)

    async def _pause_after_repetition(self) -> None:
        if self._repeat_at > asyncio.get_running_loop().time():
            with suppress(TimeoutError):
                async with asyncio.timeout_at(self._repeat_at):
                    await self._woken.wait()

    async def _wait(self, polls: set[asyncio.Task[None]]) -> Iterable[asyncio.Task[Any]]:
        """Wait for a poll to end or, if there is room for another, for news; return the finished tasks."""
        woken = [asyncio.create_task(self._woken.wait())] if len(polls) < POLLS_MAX else []
        waiting: set[asyncio.Task[Any]] = {*polls, *woken}
        try:
            done, _ = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in woken:
                task.cancel()
        return done

    async def _poll(self, request: Collect) -> None:
        timeout = request.wait_milliseconds / 1000 + ANSWER_SECONDS
        sent_at = asyncio.get_running_loop().time()
        answer = await self._connection.ask(request, Collected, timeout_seconds=timeout)
        self._repeat_at = sent_at + REPEAT_SECONDS if answer == self._last_answer else 0.0
        self._last_answer = answer
        await self._logs.finish(answer.results)
        for result in self._assignment.on_collected(request, answer):
            self._downloads.spawn(self._download(result))
        if self._assignment.channel.large_workers and not self._is_resizing:
            self._is_resizing = True
            self._downloads.spawn(self._resize())

    async def _resize(self) -> None:
        """Ask a large miner for its workers. It ends the open poll whenever they change."""
        await asyncio.sleep(RESIZE_SECONDS)
        self._is_resizing = False
        quote = await self._connection.ask(Ask(), Quote, timeout_seconds=ANSWER_SECONDS)
        self._assignment.channel.workers = max(1, quote.workers)
        self._assignment.on_resize()

    async def _download(self, result: Result) -> None:
        assignment = self._assignment
        try:
            await self._fetch(result)
        except InvalidClaim as error:
            assignment.on_invalid_claim(str(error))
        finally:
            assignment.end_download(result)

    async def _fetch(self, result: Result) -> None:
        known = partial(self._assignment.known_output, result)
        try:
            output = await self._downloader.fetch_output(result, known)
        except MinerRefused as refusal:
            if refusal.name != "machine" or self._on_lost is None:
                raise
            self._on_lost(result)
        else:
            self._assignment.on_output(result, output)
