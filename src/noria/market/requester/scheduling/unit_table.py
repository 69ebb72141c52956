"""A job's unfinished units and the assignments that run them."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from concurrent.futures import CancelledError

from noria.market.requester.errors import JobClosed
from noria.market.requester.scheduling.backlog import Backlog
from noria.market.requester.scheduling.bench import MinerSuspensions
from noria.market.requester.scheduling.links import AssignmentLink
from noria.market.requester.units import Replica, UnitCounts, UnitState, WorkUnit
from noria.market.requester.verification.agreement import Disputes


class UnitTable:
    """Tracks each unit from submission until it has a result or fails.

    Parameters
    ----------
    replicas
        Number of claims that must agree.
    ended
        Called with each unit that ends or restarts.
    max_running
        The most `active` units; None for any number. A unit's further replicas do not count, because it
        may need any number of them to end.

    Attributes
    ----------
    assignments
        Assignments by key.
    counts
        Running totals for the job.
    backlog
        Units not yet sent to a miner.
    under_replicated
        Units that lack a replica.
    active
        Units sent to miners or run on this machine, in the order in which they started.
    disputes
        Units with conflicting claims.
    bench
        Assignments that get no units.
    """

    def __init__(
        self, replicas: int, ended: Callable[[UnitState, WorkUnit], None], max_running: int | None = None
    ) -> None:
        self.replicas = replicas
        self._max_running = max_running
        self._ended = ended
        self.assignments: dict[int, AssignmentLink] = {}
        self.counts = UnitCounts()
        self.backlog = Backlog()
        self.under_replicated: deque[UnitState] = deque()
        self.active: dict[UnitState, None] = {}
        self.disputes = Disputes()
        self.bench = MinerSuspensions()
        self._states: dict[WorkUnit, UnitState] = {}

    def __len__(self) -> int:
        return len(self._states)

    @property
    def is_at_limit(self) -> bool:
        """Whether no further unit may start until another has ended."""
        return self._max_running is not None and len(self.active) >= self._max_running

    def usable(self) -> list[AssignmentLink]:
        """Return the assignments that accept units now."""
        benched = self.bench.indexes
        return [each for each in self.assignments.values() if each.is_usable and each.index not in benched]

    def in_flight(self) -> list[UnitState]:
        """Return the units with pending results, oldest first."""
        return [
            state
            for state in self.active
            if state.local_running or any(replica.claim is None for replica in state.live())
        ]

    # ------------------------------------------------------------ queueing

    def queue(self, unit: WorkUnit, *, wants_local_run: bool) -> None:
        """Add a unit to the backlog."""
        if not unit.is_rerun:
            self.counts.units += 1
        self._add(unit, wants_local_run, age=self.counts.units, is_next=unit.is_next)

    def _add(self, unit: WorkUnit, wants_local_run: bool, *, age: int, is_next: bool) -> UnitState:
        state = self._states[unit] = UnitState(
            unit, unit.unit_id, unit.fuel_limit, unit.input_bytes, self.replicas, wants_local_run, age=age
        )
        self.backlog.add(state, is_next=is_next)
        return state

    def requeue(self, unit: WorkUnit, former: UnitState, *, wants_local_run: bool) -> None:
        """Restart a unit whose state has ended, ahead of all units that have not started."""
        state = self._add(unit, wants_local_run, age=former.age, is_next=True)
        state.is_started = True
        state.first_at = former.first_at

    def withdraw(self, state: UnitState) -> None:
        """Cancel a unit's replicas and queue it again. Unreleased results cost nothing."""
        unit = state.unit
        assert unit is not None
        self.end(state)
        self.requeue(unit, state, wants_local_run=state.wants_local_run)

    def request_replica(self, state: UnitState) -> None:
        """Record that a unit lacks a replica."""
        if not state.ended and state not in self.under_replicated:
            self.under_replicated.append(state)

    def drop(self, replica: Replica) -> None:
        """Give up a replica, cancel it if it has no result, and have its seat filled."""
        replica.is_dropped = True
        if replica.claim is None:
            self.assignments[replica.index].cancel(replica)
        self.request_replica(replica.state)

    def reveal_committed(self, state: UnitState, now: float) -> None:
        """Ask for the results to which a unit's live replicas have committed."""
        for replica in state.live():
            if replica.commitment is not None and replica.claim is None and not replica.reveal_requested:
                replica.reveal_requested = True
                replica.waits_since = now
                self.assignments[replica.index].reveal(replica)

    # ------------------------------------------------------------ ending

    def stop(self, unit: WorkUnit) -> None:
        """Cancel a unit: it fails with `CancelledError` unless it has ended."""
        state = self._states.get(unit)
        if state is None:
            return
        self.counts.stopped += 1
        self.end(state)
        unit.on_error(CancelledError())

    def fail_all(self, error: Exception) -> None:
        """Fail all unfinished units."""
        for state in list(self._states.values()):
            self.fail(state, error)

    def fail(self, state: UnitState, error: Exception) -> None:
        """End a unit with an error, unless it has ended."""
        unit = state.unit
        if unit is None or state.ended:
            return
        if not unit.is_rerun:
            if isinstance(error, JobClosed):
                self.counts.stopped += 1
            else:
                self.counts.failed += 1
        if not state.is_started:
            # A unit's owner must see it start before it fails.
            unit.on_start()
        self.end(state)
        unit.on_error(error)

    def end(self, state: UnitState) -> None:
        """Remove a unit and cancel its pending replicas. The caller invokes the unit's callback."""
        unit = state.unit
        state.unit = None
        state.ended = True
        if unit is not None:
            self._states.pop(unit, None)
            self._ended(state, unit)
            # If this unit was the probe of its kind, a deferred unit takes over.
            self.backlog.resume(unit.kind)
        self.active.pop(state, None)
        self.disputes.update(state, is_disputed=False)
        state.outcome = None
        for replica in state.replicas:
            if replica.claim is not None and state.accepted is None:
                # The claims of an abandoned unit are never compared. The miner did the work, so pay it.
                self.accept_replica(replica)
            elif replica.claim is None and not replica.is_verified:
                replica.is_dropped = True
                self.assignments[replica.index].cancel(replica)

    def pay(self, replica: Replica) -> None:
        """Let a replica's claim count towards vouchers and approvals, once."""
        if not replica.is_verified:
            replica.is_verified = True
            self.assignments[replica.index].verified(replica)

    def accept_replica(self, replica: Replica) -> None:
        """Mark a replica's claim as verified."""
        self.pay(replica)
        # Free the output. The assignment keeps the receipt.
        replica.claim = None
