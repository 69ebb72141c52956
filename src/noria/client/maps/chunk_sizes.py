"""Decide how many of a map's calls go into each unit."""

from __future__ import annotations

import math
import sys
from collections.abc import Callable
from functools import partial
from typing import Final

from noria.client.maps.call_costs import CallCosts

TARGET_SECONDS: Final = 0.075
"""Target duration of a unit: long compared with its overhead, but too short for a user to notice."""
WHOLE_SECONDS: Final = 0.3
"""A worker's share of a list may stay in one chunk up to this time, of which a further unit adds little."""
SECONDS_PER_WORKER: Final = 0.005
"""Units last this long for each worker. Then 200 end in a second, and take a fifth of the client's time."""
GROWN_SECONDS_MAX: Final = 5.0
"""Enough for 1,000 workers. No claim of further workers makes a chunk longer."""
CLIENT_SECONDS: Final = 0.001
"""The client's own time for one unit."""
FEW_WORKERS: Final = 64
"""Even the shortest calls are divided among so many workers, because they may have become long."""
CHUNKS_PER_WORKER: Final = 4
"""A new list gets at least this many chunks for each worker, because its later calls may be much longer."""
SHORTEST_SHARE: Final = 1 / 3
"""The last chunks shrink only to this share of a full one. Shorter ones would lose more time in pauses."""
UNITS_PER_WORKER: Final = 32
STRETCHED_SECONDS: Final = 0.5
"""A list that would need more units for each worker gets chunks of up to this time.

A unit's time includes its start. If that is slow, as on a busy machine, even the shortest call seems to fill
a chunk, and would never share one. With so many units, the workers still end together.
"""
FUEL_PER_SECOND: Final = 1e10
"""Assumed speed if miners report no running times."""
FUEL_PER_SECOND_BOUNDS: Final = (1e9, 4e10)
CHUNK_MAX: Final = 4096
STREAMED_MAX: Final = 256
"""The calls of a chunk of ``imap``. So many single units take about as long as the wait for a long call."""
WINDOW_UNKNOWN: Final = 8
WINDOW: Final = 256
"""The number of queued or running units of a map: before the first measurement, and at most."""
START_FUEL_MAX: Final = 10**8
"""A unit of one call that needs no more fuel may have spent nearly all of it on its start."""
FUEL_SHARE: Final = 2
"""A unit begins no call after its fuel limit divided by this, so that a call like the earlier ones fits."""


class ChunkSizer:
    """Decides how many calls go into each unit of one map, in the sandbox or natively.

    Long chunks make the overhead of a unit rare, and short ones keep all workers busy until the map ends. So
    chunks grow with the workers, and shrink towards the end of a list, as in guided self-scheduling.

    Parameters
    ----------
    unit_fuel_max
        Largest fuel limit of a unit that a certificate can show.
    costs
        What earlier maps have measured of the function.
    count
        The number of calls; 0 if the map reads them from an iterator as it goes.
    workers, replicas
        Returns the number of workers; and how many of them run each unit.
    chunks_per_worker
        The fewest chunks for each worker, if the list is longer than all earlier ones together.
    seconds, seconds_max
        The time of a full chunk with few workers, and with very many.
    splits_evenly
        Whether a worker's share of a repeated or sampled list is one chunk, if it fits in `WHOLE_SECONDS`.
    samples
        Whether the fuel of a single call and of one small chunk tell the cost of a call without a unit's
        start. Otherwise chunks grow in rounds, until the start no longer matters.

    Attributes
    ----------
    fuel_limit
        The limit that the function's units get anyway. No chunk aims beyond it, because a higher limit would
        cost the unit its weight or the court's cover, and would let a dishonest miner demand more.
    is_single
        Whether the next call needs a unit of its own.
    is_waiting
        Whether the map waits for its sample with only one unit in flight. The sample may hold a long call, so
        the owner must soon end each wait.
    """

    def __init__(
        self,
        unit_fuel_max: int = sys.maxsize,
        *,
        costs: CallCosts | None = None,
        count: int = 0,
        workers: Callable[[], int] = lambda: 1,
        replicas: int = 1,
        chunks_per_worker: int = CHUNKS_PER_WORKER,
        seconds: float = TARGET_SECONDS,
        seconds_max: float = GROWN_SECONDS_MAX,
        splits_evenly: bool = False,
        samples: bool = False,
    ) -> None:
        self.costs = costs or CallCosts()
        self.fuel_limit = self._unit_fuel_max = unit_fuel_max
        self.is_single = False
        self._count = self._left = count
        # After as many calls as the list has, their times are a fair sample, and a worker may get one chunk.
        is_repeated = self.costs.calls >= count
        self._chunks_per_worker = 1 if is_repeated else chunks_per_worker
        self._splits_evenly = splits_evenly and (is_repeated or samples)
        self._samples = samples
        self._start_fuel = 0
        """The fuel of the latest single call of the sample; 0 if there is none, or it was too long."""
        self.is_waiting = self.is_sampling
        self._workers = workers
        self._replicas = replicas
        self._seconds = seconds
        self._seconds_max = seconds_max
        self._ended_units = 0

    @property
    def unit_fuel(self) -> int:
        """The fuel after which a unit begins no further call."""
        grown = int(self.full_seconds() * FUEL_PER_SECOND_BOUNDS[1])
        return min(self.fuel_limit, max(self._unit_fuel_max, grown)) // FUEL_SHARE

    @property
    def is_sampling(self) -> bool:
        """Whether the measured calls are still too few to tell their cost from that of a unit's start."""
        return self._samples and self.costs.calls <= WINDOW_UNKNOWN

    def note(self, calls: int, fuel: int, milliseconds: int, output_bytes: int = 0) -> None:
        """Record a unit that has ended. Its time, or 0 if unknown, counts as far as its fuel explains it."""
        slowest, fastest = FUEL_PER_SECOND_BOUNDS
        seconds = milliseconds / 1000 or fuel / FUEL_PER_SECOND
        seconds = min(max(seconds, fuel / fastest), fuel / slowest)
        start = self._start_fuel
        if calls == 1 and self.is_sampling:
            self._start_fuel = fuel if fuel <= START_FUEL_MAX else 0
        if calls > 1 and start < fuel < 2 * start:
            # The unit was mostly its start, so record the full chunk that its further calls predict.
            full = start + (fuel - start) * (CHUNK_MAX - 1) // (calls - 1)
            self.costs.note(CHUNK_MAX, seconds * full / fuel, output_bytes * CHUNK_MAX // calls, full)
        else:
            self.costs.note(calls, seconds, output_bytes, fuel)
        self.is_waiting = self.is_sampling and self._start_fuel > 0
        self._ended_units += 1

    def window(self, widen: Callable[[int], int] = int) -> int:
        """Return how many units may be queued or running."""
        # Calls with a folder take no chunks, and so have no use for a sample.
        if self.is_waiting and self._left < self._count:
            return 1
        if not self.costs.calls:
            return WINDOW_UNKNOWN
        if self.costs.calls_in(self._seconds, self.unit_fuel) == 1:
            return widen(WINDOW)
        # The first units of short calls measure mostly their own start. A wide window would fill with chunks
        # that are far too small, so it only doubles with each round of results after the first.
        growth = max(0, self._ended_units - WINDOW_UNKNOWN)
        return min(widen(WINDOW), max(WINDOW_UNKNOWN, 2 * self._units_at_once()) + growth)

    def size(self) -> int:
        """Return the number of calls for the next unit: 1 until the first measurement."""
        if self.is_single:
            return 1
        calls_in = partial(self.costs.calls_in, fuel=self.unit_fuel)
        size = calls_in(self.full_seconds())
        if self._count:
            at_once = self._units_at_once()
            wanted = self._count // (UNITS_PER_WORKER * at_once)
            size = max(size, min(wanted, calls_in(STRETCHED_SECONDS)))
            longest = math.ceil(self._count / (self._chunks_per_worker * at_once))
            if self._splits_evenly and longest <= calls_in(WHOLE_SECONDS):
                # The starts of further units would take longer than the wait for the slowest worker.
                return min(longest, CHUNK_MAX)
            # With half of a worker's share of the rest, the others can catch up if the chunk is slow.
            share = self._left // (2 * at_once)
            size = min(size, longest, max(share, self.last_size()))
        return min(size, CHUNK_MAX)

    def last_size(self) -> int:
        """Return the fewest calls that are worth a unit when workers run out of work."""
        return self.costs.calls_in(SHORTEST_SHARE * self.full_seconds(), self.unit_fuel)

    def take(self, most: int = CHUNK_MAX) -> int:
        """Count and return the calls of the next chunk, whose inputs allow at `most` so many."""
        size = min(self.size(), most)
        self._left -= size
        return size

    def full_seconds(self) -> float:
        """Return the time of a full chunk."""
        grown = SECONDS_PER_WORKER * self._replicas * self._units_at_once()
        return min(max(self._seconds, grown), self._seconds_max)

    def _units_at_once(self) -> int:
        possible = max(1, math.ceil(self._workers() / self._replicas))
        if not self._count:
            return possible
        # Work of T seconds in n parallel units takes T / n + n * CLIENT_SECONDS, which is least at this n.
        useful = math.sqrt(self._count * self.costs.seconds / CLIENT_SECONDS)
        return min(possible, max(FEW_WORKERS, int(useful)))
