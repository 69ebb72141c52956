"""Keep the memory of a map bounded if its items are large."""

from __future__ import annotations

import sys
import weakref
from collections.abc import Callable, Sequence, Sized
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from noria.market.requester.units import Part

CHUNK_BYTES: Final = 4 << 20
"""The input or output of an automatic chunk. Its transfer takes much longer than a unit's overhead."""
WINDOW_BYTES: Final = 256 << 20
"""The input of a map's queued and running units, unless the workers need more to stay busy."""
UNITS_PER_WORKER: Final = 2
"""One unit runs while the next one is uploaded."""
FEW_ITEMS: Final = 1024
"""A longer list is not worth checking to save one unit."""


def are_small(items: Sequence[tuple[Any, ...]]) -> bool:
    """Return whether items need no measuring: numbers, or a few small arrays like an optimiser's points."""
    if {int, float}.issuperset(map(type, items[0])):
        return True
    return len(items) <= FEW_ITEMS and all(len(item) == 1 and _is_small_array(item[0]) for item in items)


def _is_small_array(value: Any) -> bool:
    is_array = type(value) is getattr(sys.modules.get("numpy"), "ndarray", None)
    return is_array and not value.dtype.hasobject and value.nbytes <= CHUNK_BYTES // FEW_ITEMS


class InputMeter:
    """Measures the encoded units of one map, and expects the next ones to be like the latest.

    Parameters
    ----------
    workers
        Returns how many units the job's machines can run at once.

    Attributes
    ----------
    calls_max
        The most calls for the next automatic chunk.
    """

    def __init__(self, workers: Callable[[], int]) -> None:
        self.calls_max = sys.maxsize
        self._workers = workers
        self._previous: list[weakref.ref[object]] = []
        self._unit_bytes = 1
        self._least_bytes = sys.maxsize

    def note(self, calls: int, parts: Sequence[Part], files: Sequence[Sized] = ()) -> None:
        """Record a unit's input. Parts and files that the previous unit had too take no further room."""
        shared = {id(each()) for each in self._previous}
        self._previous = [weakref.ref(each) for each in (*parts, *files)]
        file_bytes = sum(len(file) for file in files if id(file) not in shared)
        self._unit_bytes = max(
            1, file_bytes + sum(len(part.data) for part in parts if id(part) not in shared)
        )
        self._least_bytes = min(self._least_bytes, self._unit_bytes)
        # A unit has only one copy of an argument that its calls share, so such chunks may keep doubling.
        allowed_bytes = max(CHUNK_BYTES, 2 * self._least_bytes)
        self.calls_max = max(1, calls * allowed_bytes // self._unit_bytes)

    def note_values(self, size: int) -> None:
        """Add the values in the folder of the latest unit for the sandbox, which then holds only one call."""
        if size:
            # Even shared values count, because each unit reads them anew to notice a change.
            self._unit_bytes += size
            self.calls_max = 1

    def window(self, usual: int) -> int:
        """Return how many units may wait or run, at most the `usual` number."""
        fitting = WINDOW_BYTES // self._unit_bytes
        if usual <= fitting:
            return usual
        return min(usual, max(1, fitting, UNITS_PER_WORKER * self._workers()))
