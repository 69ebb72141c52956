"""One session of an agent: it takes orders, runs them and reports."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from functools import partial
from itertools import count
from typing import Final

from noria._core import MachineFailure
from noria.cluster.agent.link import MinerLink
from noria.cluster.agent.store import AgentFileStore
from noria.cluster.agent.task import AgentTask, AgentTaskRunner
from noria.cluster.messages import (
    BODY_BYTES_MAX,
    ITEM_BYTES,
    POLL_SECONDS,
    TEXT_CHARACTERS_MAX,
    Done,
    Ended,
    Event,
    Failed,
    Logged,
    Order,
    Orders,
    Report,
    Take,
)
from noria.primitives.concurrency.background import race
from noria.primitives.text import mask_unprintable
from noria.work.errors import NodeFault
from noria.work.files.source import ChunkUnavailable
from noria.work.workers import ProgramMissing

BACKLOG_BYTES: Final = 4 << 20
"""While more than this waits to be reported, live logs are skipped."""


class AgentSession:
    """An agent's membership of a fleet, from one join until it leaves or loses the miner.

    It runs one task for each lease. Polls and reports are separate requests, so neither delays the other.

    Attributes
    ----------
    held
        The leases whose end the miner has not confirmed.
    renewed_at
        When the latest poll was answered.
    busy_at
        When the latest work ended, or the session began.
    """

    def __init__(
        self,
        id: bytes,
        link: MinerLink,
        store: AgentFileStore,
        runners: Mapping[str, AgentTaskRunner],
        clock: Callable[[], float],
    ) -> None:
        self.id = id
        self.held: dict[int, asyncio.Task[bytes]] = {}
        self.renewed_at = clock()
        self.busy_at = clock()
        self._link = link
        self._store = store
        self._runners = runners
        self._clock = clock
        self._stopping: set[int] = set()
        self._events: deque[Event] = deque()
        self._backlog_bytes = 0
        self._has_events = asyncio.Event()

    async def serve(self) -> None:
        """Work until cancelled, or until the miner ends the session with `LeaseEnded` or `AgentRefused`."""
        await race(self._take(), self._send_reports())

    async def stop(self) -> None:
        """Stop all work."""
        for lease in self.held:
            self._stop(lease)
        if self.held:
            await asyncio.wait(self.held.values())

    async def _take(self) -> None:
        for number in count(1):
            room = self._link.receiving.size_bytes
            poll = Take(self.id, number, frozenset(self.held), frozenset(self._stopping), room)
            orders = await self._link.ask(poll, Orders, 2 * POLL_SECONDS)
            self.renewed_at = self._clock()
            for order in orders.start:
                self.held[order.lease] = asyncio.create_task(self._run(order))
                self.held[order.lease].add_done_callback(partial(self._on_done, order.lease))
            for lease in orders.stop:
                self._stop(lease)

    def _stop(self, lease: int) -> None:
        if lease in self.held and lease not in self._stopping:
            self._stopping.add(lease)
            self.held[lease].cancel()

    async def _run(self, order: Order) -> bytes:
        task = AgentTask(order, self.id, self._link, self._store, self._report)
        try:
            result = await self._runners[order.kind].run(task)
        except (ChunkUnavailable, ProgramMissing, FileNotFoundError) as error:
            # The next attempt on this agent would otherwise meet the same damaged file.
            task.distrust_files()
            raise MachineFailure("a file is missing or damaged on an agent") from error
        except OSError as error:
            # The error names a path on this machine, which is not for the requester.
            raise NodeFault(f"an agent has failed: {error.strerror or type(error).__name__}") from error
        finally:
            task.close()
        if len(result) > BODY_BYTES_MAX:
            raise MachineFailure(f"the result has {len(result):,} bytes; a miner takes {BODY_BYTES_MAX:,}")
        return result

    def _on_done(self, lease: int, task: asyncio.Task[bytes]) -> None:
        self.busy_at = self._clock()
        if task.cancelled():
            self._report(Failed(lease, "an agent has stopped the unit"))
        elif (error := task.exception()) is not None:
            reason = " ".join(str(error).split()) or type(error).__name__
            text = mask_unprintable(reason[:TEXT_CHARACTERS_MAX])
            self._report(Failed(lease, text, is_own_fault=isinstance(error, NodeFault)))
        else:
            self._report(Ended(lease, task.result()))

    def _report(self, event: Event) -> None:
        if not isinstance(event, Logged) or self._backlog_bytes <= BACKLOG_BYTES:
            self._events.append(event)
            self._backlog_bytes += _size(event)
            self._has_events.set()

    async def _send_reports(self) -> None:
        for number in count(1):
            await self._has_events.wait()
            events = self._next_events()
            await self._link.ask(Report(self.id, number, events), Done)
            for event in events:
                # Polls list a lease until the miner has confirmed its end. The miner drops an agent that
                # omits one earlier.
                if isinstance(event, Ended | Failed):
                    del self.held[event.lease]
                    self._stopping.discard(event.lease)

    def _next_events(self) -> list[Event]:
        events = list(self._link.sending.take(self._events, _size))
        for _ in events:
            self._backlog_bytes -= _size(self._events.popleft())
        if not self._events:
            self._has_events.clear()
        return events


def _size(event: Event) -> int:
    """Return an upper bound for an event's encoded size. A character takes up to four bytes."""
    return ITEM_BYTES + len(event.data) * (4 if isinstance(event.data, str) else 1)
