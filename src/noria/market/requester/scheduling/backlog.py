"""The queue of units that wait for a miner."""

from __future__ import annotations

from bisect import insort
from collections import deque
from collections.abc import Callable, Collection, Hashable, Iterator
from typing import Final

from noria.market.requester.units import UnitState, WorkUnit

PASSING_MAX: Final = 256
"""So many later units may pass one that waits for its miners. More would hold up the results in order."""


class Backlog:
    """Waiting units, oldest first. Units can be deferred while the fuel use of their kind is measured."""

    def __init__(self) -> None:
        self._next: list[UnitState] = []
        """Priority units, oldest first."""
        self._waiting: deque[UnitState] = deque()
        self._deferred: dict[Hashable, deque[UnitState]] = {}
        self._seated: dict[UnitState, frozenset[int]] = {}
        """Units that wait for particular assignments."""

    def __len__(self) -> int:
        deferred = sum(map(len, self._deferred.values()))
        return len(self._next) + len(self._waiting) + len(self._seated) + deferred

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

    def wait_for(self, state: UnitState, indexes: Collection[int]) -> None:
        """Set a unit aside until all these assignments have room."""
        self._seated[state] = frozenset(indexes)

    def is_too_far_ahead(self, state: UnitState) -> bool:
        """Return whether a unit is over `PASSING_MAX` places after the first that waits for its miners."""
        return state.age - next(iter(self._seated), state).age > PASSING_MAX

    def pop_seated(self, with_room: set[int]) -> UnitState | None:
        """Remove and return the first waiting unit whose assignments all have room."""
        state = next((each for each, indexes in self._seated.items() if indexes <= with_room), None)
        if state is not None:
            del self._seated[state]
        return state

    def blocked(self, usable: set[int]) -> Iterator[UnitState]:
        """Return the waiting units whose assignments are all usable, oldest first. They stay queued."""
        return (state for state, indexes in self._seated.items() if indexes <= usable and not state.ended)

    def unseat(self) -> None:
        """Queue the units that wait for assignments again, because their seats may have passed on."""
        for state in self._seated:
            self.add(state, is_next=True)
        self._seated.clear()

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
