"""Decide how many calls of a native map share a unit.

Between two units, a worker waits for the client and for the disk. Long chunks make these pauses rare. Short
chunks keep all workers busy until the map ends. So chunks shrink towards the end of a list, as in guided
self-scheduling.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from typing import Final

from noria.client.maps.chunks import CHUNK_MAX
from noria.client.maps.input_meter import CHUNK_BYTES

CHUNKS_PER_WORKER: Final = 4
"""A new list gets at least this many chunks for each worker, because its later calls may be much longer."""
LOCAL_SECONDS: Final = 0.075
NETWORK_SECONDS: Final = 0.3
"""The time of a full chunk. It is long beside a pause, and yet a failure makes little run again."""
SHORTEST_SHARE: Final = 1 / 3
"""The last chunks shrink only to this share of a full one. Shorter ones would lose more time in pauses."""
UNITS_PER_WORKER: Final = 32
STRETCHED_SECONDS: Final = 0.5
"""A list that would need more units for each worker gets chunks of up to this time, half of `CHUNK_NS`.

A unit's time includes its start. If that is slow, as on a busy machine, even the shortest call seems to fill
a chunk, and would never share one. With so many units, the workers still end together.
"""
SECONDS_MIN: Final = 0.001
"""Jails measure whole milliseconds."""
UNITS_REMEMBERED: Final = 8
"""After this many units, a worker's first imports no longer count as the time of a call."""


class CallCosts:
    """The times and outputs of a function's latest units, and the number of all its calls. Thread-safe."""

    def __init__(self) -> None:
        self._units: deque[tuple[int, float, int]] = deque(maxlen=UNITS_REMEMBERED)
        self.calls = 0

    def note(self, calls: int, seconds: float, output_bytes: int) -> None:
        """Record a unit that has ended."""
        self._units.append((calls, seconds, output_bytes))
        self.calls += calls

    def calls_in(self, seconds: float) -> int:
        """Return how many calls fit in this time and in `CHUNK_BYTES` of output; 0 until a unit has ended."""
        if not (units := self._units.copy()):
            return 0
        calls, spent, output_bytes = map(sum, zip(*units, strict=True))
        return int(calls * min(seconds / max(spent, SECONDS_MIN), CHUNK_BYTES / max(output_bytes, 1)))


class ChunkSizes:
    """Chooses the size of each chunk of one map, from the measured times of its function's calls.

    Parameters
    ----------
    costs
        The costs of the map's function.
    count
        The number of calls; 0 if the map reads them from an iterator as it goes.
    workers
        Returns the number of calls that can run at once.
    seconds
        The time of a full chunk.
    """

    def __init__(self, costs: CallCosts, count: int, workers: Callable[[], int], seconds: float) -> None:
        self.costs = costs
        self.is_single = False
        """Whether the next call may have too much data to share a unit."""
        self._count = self._left = count
        # After as many calls as the list has, their times are a fair sample, and a worker may get one chunk.
        self._chunks_per_worker = 1 if costs.calls >= count else CHUNKS_PER_WORKER
        self._workers = workers
        self._seconds = seconds

    def window(self) -> int:
        """Return how many units may wait or run."""
        return CHUNKS_PER_WORKER * self._workers()

    def take(self, most: int = CHUNK_MAX) -> int:
        """Return the number of calls in the next chunk, whose inputs allow at `most` so many."""
        size = self.costs.calls_in(self._seconds)
        if self._count:
            workers = self._workers()
            wanted = self._count // (UNITS_PER_WORKER * workers)
            size = max(size, min(wanted, self.costs.calls_in(STRETCHED_SECONDS)))
            longest = math.ceil(self._count / (self._chunks_per_worker * workers))
            # With half of a worker's share of the rest, the others can catch up if the chunk is slow.
            share = self._left // (2 * workers)
            shortest = self.costs.calls_in(SHORTEST_SHARE * self._seconds)
            size = min(size, longest, max(share, shortest))
        size = 1 if self.is_single else max(1, min(size, most, CHUNK_MAX))
        self._left -= size
        return size
