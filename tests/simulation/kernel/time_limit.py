"""A request's time limit, by the rule of `crates/network/src/time_limit.rs`.

Only bytes on a slow line count, and only when they arrive. The real sender counts them when it writes them,
so it is a little more patient.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from noria.network.config import BUFFERED_BYTES, FLOOR_BYTES_PER_SECOND
from tests.simulation.kernel.trace import now


class TimeLimit:
    """Limits the duration, or else the silence. A bulk request joins `open_bulk`, the list of its peer."""

    def __init__(self, seconds: float, open_bulk: "list[TimeLimit] | None") -> None:
        self._seconds = seconds
        self._is_bulk = open_bulk is not None
        self._open = open_bulk if self._is_bulk else []
        self._began = self._moved_at = now()
        self._bytes = 0
        self._queued = 0

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        self._open.append(self)
        try:
            async with asyncio.timeout_at(self._deadline()) as self._timeout:
                yield
        finally:
            self._open.remove(self)

    def count(self, size: int) -> None:
        if self._is_bulk and size:
            self._bytes += size
            self._moved_at = now()
            for each in self._open:
                if not each._timeout.expired():
                    each._timeout.reschedule(each._deadline())

    def _deadline(self) -> float:
        others = sum(each._bytes for each in self._open if each is not self)
        self._queued = min(max(self._queued, others), BUFFERED_BYTES)
        size = self._bytes + self._queued
        trickling = self._began + size / FLOOR_BYTES_PER_SECOND
        silent = self._moved_at + min(size, BUFFERED_BYTES) / FLOOR_BYTES_PER_SECOND
        return min(trickling, silent) + self._seconds
