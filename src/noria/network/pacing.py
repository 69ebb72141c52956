"""Fits a transfer of many requests to its line: their size, their common time limit, and their progress."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from typing import Final, TypeVar

SLOW_LINE_BYTES_PER_SECOND: Final = 64 << 10
"""Half of 1 Mbit/s, the slowest supported line. A peer below this rate must not keep others waiting."""
BATCH_SECONDS: Final = 2.0
"""Much longer than a round trip, and well below the 10 s for which a heartbeat may wait behind data."""
BATCH_BYTES_MIN: Final = 16 << 10
"""One frame of the multiplexer. A smaller batch lets no other message pass sooner."""
GROWTH_MAX: Final = 8
"""A small batch may fit into a router's burst, and so overstate the line."""
CAPTION_SECONDS: Final = 10.0
"""Time between updates of a caption. Without a terminal, each update prints a line."""

_Item = TypeVar("_Item")


class BatchPace:
    """The number of bytes that one request should carry, so that it takes about `BATCH_SECONDS`.

    Requests that share a line all become smaller, so the queue before that line stays short.
    """

    def __init__(self, first_bytes: int, bytes_max: int) -> None:
        self.size_bytes = first_bytes
        self._bytes_max = bytes_max

    def record(self, size_bytes: int, seconds: float) -> None:
        """Learn from a request that has moved this many bytes in this time."""
        fitting = int(size_bytes * BATCH_SECONDS / max(seconds, BATCH_SECONDS / GROWTH_MAX))
        if seconds <= BATCH_SECONDS:
            self.size_bytes = min(max(fitting, self.size_bytes), self._bytes_max)
        # A tiny request that was slow has waited for something other than the line.
        elif size_bytes >= BATCH_BYTES_MIN:
            self.size_bytes = max(min(fitting, self.size_bytes), BATCH_BYTES_MIN)

    def take(self, items: Iterable[_Item], size_of: Callable[[_Item], int]) -> tuple[_Item, ...]:
        """Return the first items that fit into a request, and at least one if there is any."""
        batch: list[_Item] = []
        room = self.size_bytes
        for item in items:
            room -= size_of(item)
            if batch and room < 0:
                break
            batch.append(item)
        return tuple(batch)


@asynccontextmanager
async def progress_limit(silence_seconds: float) -> AsyncIterator[Callable[[float], None]]:
    """Raise `TimeoutError` in a transfer that is silent or trickles.

    It yields a function that takes the seconds which new bytes have earned: their number, divided by the
    least acceptable rate. No more than `silence_seconds` can be saved up.
    """
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(silence_seconds) as limit:

        def earn(seconds: float) -> None:
            ends_at = limit.when()
            if ends_at is not None and not limit.expired():
                limit.reschedule(min(ends_at + seconds, loop.time() + silence_seconds))

        yield earn


class RateCaption:
    """The name of a transfer, followed by its bytes and its rate once it has lasted `CAPTION_SECONDS`."""

    def __init__(self, name: str) -> None:
        self.text = name
        self._name = name
        self._mark: tuple[float, int] | None = None
        self._added_bytes = 0

    def add(self, size_bytes: int) -> bool:
        """Note a piece of a transfer whose size is unknown, and return whether `text` is new."""
        self._added_bytes += size_bytes
        return self.update(self._added_bytes)

    def update(self, done_bytes: int, total_bytes: int | None = None) -> bool:
        """Note the progress, and return whether `text` is new."""
        now = time.monotonic()
        self._mark = self._mark or (now, done_bytes)
        marked_at, marked_bytes = self._mark
        if now - marked_at < CAPTION_SECONDS:
            return False
        rate = max(done_bytes - marked_bytes, 0) / (now - marked_at)
        total = "" if total_bytes is None else f" of {total_bytes / 1e6:,.1f}"
        self.text = f"{self._name}: {done_bytes / 1e6:,.1f}{total} MB at {rate / 1e6:,.2f} MB/s"
        self._mark = now, done_bytes
        return True
