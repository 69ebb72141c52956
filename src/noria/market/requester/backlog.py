"""The queue of units that wait for a miner."""

from __future__ import annotations

from bisect import insort
from collections import deque
from collections.abc import Callable, Hashable

from noria.market.requester.units import UnitState, WorkUnit


class Backlog:
    """Waiting units, oldest first. Units can be deferred while the fuel use of their kind is measured."""

    def __init__(self) -> None:
        self._next: list[UnitState] = []
        """Priority units, oldest first."""
        self._waiting: deque[UnitState] = deque()
        self._deferred: dict[Hashable, deque[UnitState]] = {}

    def __len__(self) -> int:
        return len(self._next) + len(self._waiting) + sum(map(len, self._deferred.values()))

    def add(self, state: UnitState, *, is_next: bool) -> None:
        """Queue a unit; with `is_next`, ahead of all units that have not started."""
        if is_next:
            insort(self._next, state, key=lambda each: each.age)
        else:
            self._waiting.append(state)

    def pop(self) -> UnitState | None:
        """Remove and return the next unit; None if the queue is empty."""
        while self._next or self._waiting:
            state = self._next.pop(0) if self._next else self._waiting.popleft()
            if not state.ended:
                return state
        return None

    def defer(self, state: UnitState, kind: Hashable) -> None:
        """Hold a unit back until its kind is resumed."""
        self._deferred.setdefault(kind, deque()).append(state)

    def resume(self, kind: Hashable) -> None:
        """Return the deferred units of a kind to the queue, ahead of later units."""
        self._waiting.extendleft(reversed(self._deferred.pop(kind, deque())))

    def resume_unless(self, must_wait: Callable[[WorkUnit], bool]) -> None:
        """Resume every kind that no longer has to wait."""
        for kind, states in list(self._deferred.items()):
            unit = next((state.unit for state in states if state.unit is not None), None)
            if unit is None or not must_wait(unit):
                self.resume(kind)
