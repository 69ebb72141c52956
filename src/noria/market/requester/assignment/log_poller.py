"""The loop that asks a miner for the logs of its running units. No failure in it affects the session."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from typing import Final

from noria.market.messages import (
    LOG_BYTES_MAX,
    NOT_MEMBER,
    TAILED_BYTES_MAX,
    UNITS_MAX,
    MalformedWorkMessage,
    Position,
    Result,
    Tailed,
    TailLogs,
)
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.assignment.connection import (
    ANSWER_SECONDS,
    Connection,
    MinerRefused,
    NotReachable,
)
from noria.market.requester.units import LiveLog, WorkUnit

POLL_SECONDS: Final = 0.5
FINISH_SECONDS: Final = 2.0
"""Longest time for which results wait for the ends of their logs."""
THROTTLED_BYTES_PER_SECOND: Final = 32 << 10
"""The mean rate for logs that this process does not print, and for those that pass a relay."""
ONLY_MEMBERS: Final = "a miner sends live logs only to the members of its group"


@dataclass(slots=True, eq=False)
class _PolledLog:
    """One unit's log at this miner, and the number of its bytes that have been read."""

    unit: bytes
    log: LiveLog
    position: int = 0
    is_finished: bool = False


class LogPoller:
    """The loop that fetches the live logs of one miner's running units.

    It asks for every unit alike, even if the user sees another replica's log. A miner could otherwise tell
    that its unit is an audit. `running` returns the units that the miner has and the job still wants, by
    number and the oldest first.
    """

    def __init__(
        self, channel: MinerChannel, connection: Connection, running: Callable[[], Mapping[int, WorkUnit]]
    ) -> None:
        self._channel = channel
        self._connection = connection
        self._running = running
        self._sources: dict[int, _PolledLog] = {}
        self._asking = asyncio.Lock()

    async def run(self) -> None:
        """Poll until cancelled. The next run starts from the beginning, because the miner may restart."""
        try:
            while True:
                # Short units end before their second round, and so cause no request.
                earlier = set(self._sources)
                self._refresh()
                async with self._asking:
                    size = await self._ask(self._unfinished(sorted(earlier)[:UNITS_MAX]))
                await asyncio.sleep(self._pause_seconds(size or 0))
        finally:
            self._release(list(self._sources))

    async def finish(self, results: list[Result]) -> None:
        """Fetch the rest of the logs that were begun. The others come with their results."""
        sources = self._unfinished(each.number for each in results)
        due = {number: source for number, source in sources.items() if source.position}
        if not due:
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(FINISH_SECONDS), self._asking:
                await self._ask_for_ends(due)
        for source in due.values():
            source.is_finished = True

    async def _ask_for_ends(self, numbers: Iterable[int]) -> None:
        while some := dict(islice(self._unfinished(numbers).items(), TAILED_BYTES_MAX // LOG_BYTES_MAX)):
            if await self._ask(some) is None:
                return
            for source in some.values():
                source.is_finished = True
                source.log.complete(source)

    async def _ask(self, sources: Mapping[int, _PolledLog]) -> int | None:
        """Feed the new bytes to their logs, and return their number; None without an answer."""
        channel = self._channel
        if not (channel.sends_logs and sources):
            return None
        positions = [Position(number, source.position) for number, source in sources.items()]
        request = TailLogs(channel.claimant.job, channel.claimant.index, positions)
        try:
            answer = await self._connection.ask(request, Tailed, timeout_seconds=ANSWER_SECONDS)
        except MinerRefused as refusal:
            if refusal.name == NOT_MEMBER:
                channel.sends_logs = False
                next(iter(sources.values())).log.explain_delay(ONLY_MEMBERS)
            return None
        except (NotReachable, MalformedWorkMessage):
            return None
        wanted = sources.keys() & self._running().keys() & self._sources.keys()
        for piece in answer.pieces:
            if piece.number in wanted:
                source = sources[piece.number]
                source.position = piece.offset + len(piece.data)
                source.log.feed(source.unit, source, piece.offset, piece.data)
        return sum(len(piece.data) for piece in answer.pieces)

    def _pause_seconds(self, size: int) -> float:
        if any(each.log.is_printed for each in self._sources.values()) and not self._connection.is_relayed:
            return POLL_SECONDS
        return max(POLL_SECONDS, size / THROTTLED_BYTES_PER_SECOND)

    def _unfinished(self, numbers: Iterable[int]) -> dict[int, _PolledLog]:
        known = self._sources
        return {each: known[each] for each in numbers if each in known and not known[each].is_finished}

    def _refresh(self) -> None:
        running = self._running()
        self._release(self._sources.keys() - running.keys())
        for number, unit in islice(running.items(), UNITS_MAX):
            if unit.log is not None and number not in self._sources:
                self._sources[number] = _PolledLog(unit.unit_id, unit.log)

    def _release(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            source = self._sources.pop(number)
            source.log.release(source)
