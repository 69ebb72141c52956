"""All units of a job that have not ended, and the places that they are given to."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from concurrent.futures import CancelledError

from noria.market.requester.assignment_link import AssignmentLink, Counts
from noria.market.requester.backlog import Backlog
from noria.market.requester.disputes import Disputes
from noria.market.requester.errors import JobClosed
from noria.market.requester.units import Replica, UnitState, WorkUnit


class UnitTable:
    """Keeps units from the moment they are added until whoever waits for them has been told.

    Parameters
    ----------
    replicas
        Claims that must agree.
    ended
        Told of every unit that ends, or begins anew.

    Attributes
    ----------
    places
        By number.
    counts
        What became of the units.
    backlog
        Units that no miner has.
    again
        Units of which a copy is missing.
    active
        Units that miners have, in the order in which they were begun.
    disputes
        Those of which miners say different things.
    wants_place
        Whether units wait for a further miner.
    """

    def __init__(self, replicas: int, ended: Callable[[WorkUnit], None]) -> None:
        self.replicas, self._ended = replicas, ended
        self.wants_assignment = False
        self.assignments: dict[int, AssignmentLink] = {}
        self.counts = Counts()
        self.backlog = Backlog()
        self.again: deque[UnitState] = deque()
        self.active: dict[UnitState, None] = {}
        self.disputes = Disputes()
        self._states: dict[WorkUnit, UnitState] = {}

    def __len__(self) -> int:
        return len(self._states)

    def usable(self) -> list[AssignmentLink]:
        """Return the places that take units now."""
        return [assignment for assignment in self.assignments.values() if assignment.is_usable]

    def under_way(self) -> list[UnitState]:
        """Return the units of which results are to come, the oldest first."""
        return [
            state
            for state in self.active
            if state.own_running or any(copy.claim is None for copy in state.live())
        ]

    # ------------------------------------------------------------ begin

    def queue(self, unit: WorkUnit, *, wants_own_run: bool) -> None:
        """Let a unit wait for miners."""
        self.counts.units += 1
        self._add(unit, wants_own_run, age=self.counts.units, is_next=unit.is_next)

    def _add(self, unit: WorkUnit, wants_own_run: bool, *, age: int, is_next: bool) -> UnitState:
        state = self._states[unit] = UnitState(
            unit, unit.unit_id, unit.fuel_limit, unit.input_bytes, self.replicas, wants_own_run, age=age
        )
        self.backlog.add(state, is_next=is_next)
        return state

    def queue_again(self, unit: WorkUnit, former: UnitState) -> None:
        """Let a unit whose state has ended begin anew, before all that have not begun."""
        state = self._add(unit, former.wants_own_run, age=former.age, is_next=True)
        state.is_begun, state.first_at = True, former.first_at

    def take_back(self, state: UnitState) -> None:
        """Take a unit back from the miners, to begin anew: what is not released costs nothing."""
        unit = state.unit
        assert unit is not None
        self.end(state)
        self.queue_again(unit, state)

    def miss(self, state: UnitState) -> None:
        """Note that a copy of a unit is missing."""
        if not state.ended and state not in self.again:
            self.again.append(state)

    # ------------------------------------------------------------ end

    def stop(self, unit: WorkUnit) -> None:
        """Let nobody run a unit any more; it fails with `CancelledError` unless it has ended."""
        state = self._states.get(unit)
        if state is None:
            return
        self.counts.stopped += 1
        self.end(state)
        unit.failed(CancelledError())

    def fail_all(self, error: Exception) -> None:
        """End all units that have not ended."""
        for state in list(self._states.values()):
            self.fail(state, error)

    def fail(self, state: UnitState, error: Exception) -> None:
        """End a unit with an error, unless it has ended."""
        unit = state.unit
        if unit is None or state.ended:
            return
        if isinstance(error, JobClosed):
            self.counts.stopped += 1
        else:
            self.counts.failed += 1
        if not state.is_begun:
            # Whoever waits for it must see it begin before it ends.
            unit.started()
        self.end(state)
        unit.failed(error)

    def end(self, state: UnitState) -> None:
        """Forget a unit; who waits for it is told by the caller."""
        unit, state.unit = state.unit, None
        state.ended = True
        if unit is not None:
            self._states.pop(unit, None)
            self._ended(unit)
            # If others waited for what it would tell, one of them is the next to try.
            self.backlog.bring_back(unit.kind)
        self.active.pop(state, None)
        self.disputes.note(state, is_disputed=False)
        state.outcome = None
        for copy in state.copies:
            if copy.claim is not None and state.accepted is None:
                # Nobody wants the unit any more, so nobody compares; the work was done.
                self.accept_copy(copy)
            elif copy.claim is None and not copy.is_verified:
                copy.is_dropped = True
                self.assignments[copy.k].cancel(copy)

    def accept_copy(self, copy: Replica) -> None:
        """Note that a copy's claim is right."""
        copy.is_verified = True
        self.assignments[copy.k].verified(copy)
        # Its receipt is kept by the place; the output is not needed any more.
        copy.claim = None
