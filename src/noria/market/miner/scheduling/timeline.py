"""Work out from the time limits of the running calls when a machine will have room for a call."""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from dataclasses import dataclass, field

from noria.market.messages import Shape
from noria.market.room import fits, taken_from, together, without


@dataclass(frozen=True, slots=True, order=True)
class Stay:
    """The room that a call has, with the sizes of its GPUs, and the monotonic time by which it is free again.

    The time is only an estimate unless it `is_certain`, as while the call still installs its packages.
    """

    ends_at: float
    shape: Shape = field(compare=False)
    is_certain: bool = field(compare=False)


class Timeline:
    """A machine's future if every call uses its whole time limit. It only moves forward.

    For example, four cores run calls that end at 10, 20 and 90. After `wait_for` three cores, `at` is 20.

    Attributes
    ----------
    at, room
        The time that it has reached, and what is free then.
    is_certain
        Whether all the calls that had to end for this are certain to do so.
    """

    def __init__(self, now: float, free: Shape, stays: Iterable[Stay]) -> None:
        self.at = now
        self.room = free
        self.is_certain = True
        self._stays = sorted(stays)

    def wait_for(self, shape: Shape) -> None:
        """Advance until a call fits. One that never fits starts on the empty machine."""
        while self._stays and not fits(shape, self.room):
            stay = heapq.heappop(self._stays)
            self.at = max(self.at, stay.ends_at)
            self.room = together(self.room, stay.shape)
            self.is_certain &= stay.is_certain

    def run(self, shape: Shape, seconds: float) -> None:
        """Start a waiting call as soon as it fits. The times after that are estimates."""
        self.wait_for(shape)
        heapq.heappush(self._stays, Stay(self.at + seconds, taken_from(self.room, shape), False))
        self.room = without(self.room, [shape])
        self.is_certain = False
