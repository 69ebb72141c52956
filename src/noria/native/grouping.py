"""Decide how many native calls share a unit, and learn that from the units that have ended.

A unit has one of two packings. A map's *chunk* is one call that loops over its items, and so is cheapest for
each item. *Joined* calls are encoded and run one by one, and so keep their own futures, files and limits.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from noria.client.maps.call_costs import CallCosts
from noria.client.maps.chunk_sizes import FUEL_SHARE, GROWN_SECONDS_MAX, ChunkSizer
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND
from noria.jail.protocol.joined import CALLS_MAX

NETWORK_SECONDS: Final = 0.3
"""The time of a full unit at a miner. It is long beside a pause, yet a failure makes little run again."""


@dataclass(frozen=True, slots=True)
class NativeGrouping:
    """The rules of one executor, whose full units take `seconds`.

    No fuel ends a native unit. The places of joined calls are a limit like it, and so stand in for it.
    """

    seconds: float

    def chunks(self, costs: CallCosts, count: int, workers: Callable[[], int], time_limit: int) -> ChunkSizer:
        """Return the sizes for a map of `count` calls.

        A new map starts with single calls. They show whether the function writes files or crashes, for which
        all earlier calls of a chunk would run again.
        """
        # A chunk may run twice as long as planned, and its last call must still end in time.
        longest = min(GROWN_SECONDS_MAX, time_limit / 4)
        return ChunkSizer(
            costs=costs, count=count, workers=workers, seconds=self.seconds, seconds_max=longest
        )

    def joined(self, costs: CallCosts, count: int = 0, workers: int = 1) -> int:
        """Return how many of `count` waiting calls join in the next unit; without it, in a full one."""
        sizes = ChunkSizer(
            costs=costs,
            count=count,
            workers=lambda: workers,
            chunks_per_worker=1,
            seconds=self.seconds,
            seconds_max=self.seconds,
        )
        sizes.fuel_limit = FUEL_SHARE * CALLS_MAX
        return sizes.size()

    def note(
        self, costs: CallCosts, calls: int, fuel: int, cores: int, output_bytes: int, *, is_full: bool = False
    ) -> bool:
        """Learn from a unit, which `is_full` if no call could follow. Return whether it had room for two."""
        seconds = fuel / (cores * FUEL_PER_CORE_SECOND)
        costs.note(calls, seconds, output_bytes, CALLS_MAX if is_full else 0)
        return calls > 1 or (not is_full and 2 * seconds <= self.seconds)
