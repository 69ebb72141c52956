"""Choose the miners for each unit and react to their results and failures.

The scheduler does no I/O and belongs to one event loop. It asks assignments to order, reveal and cancel
replicas, and they report back. Each replica of a unit goes to a different assignment. The scheduler replaces
a replica that fails or whose miner is lost or banned. It orders units oldest first, as long as the budget
covers all units in flight.

Under the rule ``"best"``, a unit goes to the miners with the most room, and a straggler gets a duplicate.
`noria.market.requester.seating` describes the other rule, ``"lot"``.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Coroutine, Hashable, Iterable
from itertools import islice
from secrets import SystemRandom
from typing import Any, Final

from noria.market.requester.budget import JobBudget
from noria.market.requester.errors import NoMachine, UnitRefused
from noria.market.requester.fuel_estimation import FORMER_FUEL_MAX, FuelEstimates, FuelProbes
from noria.market.requester.overtaking import Overtaking
from noria.market.requester.placement import Placement, untried
from noria.market.requester.reservations import Reservations, UnreservedFunds
from noria.market.requester.seating import Choice, Seating
from noria.market.requester.timeouts import PATIENCE_SECONDS, StragglerDetector
from noria.market.requester.unit_table import UnitTable
from noria.market.requester.units import AssignmentLink, Claim, Replica, UnitState, WorkUnit, count_seats
from noria.market.requester.verification.cover import WITH_FILES, CourtLimits
from noria.market.requester.verification.evidence import Evidence
from noria.market.requester.verification.local_execution import LocalExecution, random_sampler
from noria.market.requester.verification.result_verifier import ResultVerifier
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.primitives.types import Hash32
from noria.work.files.source import ChunkUnavailable
from noria.work.workers import Outcome

FAILURES_MAX: Final = 4
"""Number of failed replicas after which a unit fails."""
LOOK_AHEAD: Final = 64
"""Maximum number of units with missing replicas to handle in one pass."""
OVERDUE_SECONDS: Final = 30.0
"""Extra wait before a straggler justifies another draw, or a payment beyond the court's cover."""
_UNPLACED: Final = object()
"""Takes the place of the kind for units that are deferred because too few miners take their files."""


class Scheduler:
    """Distributes a job's units among its assignments.

    Parameters
    ----------
    replicas
        Number of claims that must agree.
    sample
        Share of the units to re-execute locally, 0 to 1.
    local_runs
        Runs units on this machine; None if that is impossible.
    spawn
        Starts a background task.
    budget
        The job's money; None for an unlimited budget.
    estimates
        Known fuel use by kind of call.
    keep
        Called with each verified result, before the unit's own callback.
    audit, accuse
        Lowest share of the units that a second miner checks, and a callback for evidence.
    court
        The units that the court judges. A job with audits runs all others on two miners.
    choose, may_grow
        See `Seating`.
    patience
        See `Overtaking`.
    warn, warn_void
        See `ResultVerifier`.
    warn_replicas
        Called once for each reason to replace audits.
    is_paused
        Returns whether units that have not started must wait, because this machine cannot store results.
    clock, source
        Monotonic time in seconds and the generator of the sample and the lot; tests replace them.

    Attributes
    ----------
    assignments
        Assignments by index. The owner adds them.
    placement, seating
        Know which miners may get a unit, and which hold its drawn seats.
    benched
        The assignments that get no units now, because they have stalled, were outvoted or are banned.
    busy_since
        Time since which there have always been units that wait for a busy miner; None if none waits.
    """

    def __init__(
        self,
        replicas: int,
        sample: float,
        *,
        local_runs: LocalExecution | None,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        budget: JobBudget | None = None,
        estimates: FuelEstimates | None = None,
        keep: Callable[[VerifiedResult], None] = lambda _: None,
        audit: float = 0.0,
        court: CourtLimits | None = None,
        choose: Choice = "best",
        may_grow: bool = False,
        patience: float = PATIENCE_SECONDS,
        accuse: Callable[[Evidence], None] = lambda _: None,
        warn: Callable[[str], None] = lambda _: None,
        warn_void: Callable[[str], None] = lambda _: None,
        warn_replicas: Callable[[str], None] = lambda _: None,
        is_paused: Callable[[], bool] = bool,
        clock: Callable[[], float] = time.monotonic,
        source: random.Random | None = None,
    ) -> None:
        self.replicas = replicas
        self.miners_min = 2 if audit else replicas
        self._clock = clock
        self.is_paused = is_paused
        self._court = court
        self._warn_replicas = warn_replicas
        self._objections: set[str] = set()
        self._is_sampled = random_sampler(0 if local_runs is None else sample, source)
        self._estimates = estimates or FuelEstimates()
        self._probes = FuelProbes(
            self._estimates, local_runs, spawn=spawn, found=self._on_estimate, clock=clock
        )
        self._table = UnitTable(replicas, self._ended)
        self.assignments = self._table.assignments
        self.counts = self._table.counts
        self._reservations = Reservations(self._table, budget, self._estimates, self._probes, clock)
        self._verifier = ResultVerifier(
            self._table,
            self,
            local_runs,
            estimates=self._estimates,
            is_sampled=self._is_sampled,
            spawn=spawn,
            keep=keep,
            audit=audit,
            accuse=accuse,
            warn=warn,
            warn_void=warn_void,
            clock=clock,
        )
        self._audits = self._verifier.audits
        self.reruns = self._verifier.reruns
        self._stragglers = StragglerDetector()
        self._numbers: dict[int, int] = {}
        self.placement = Placement(self._table, can_run_locally=local_runs is not None)
        self.seating = Seating(self._table, choose, may_grow=may_grow, source=source or SystemRandom())
        self.is_lot = self.seating.is_lot
        self._patience = patience
        self.benched = self._table.bench.indexes
        self._overtaking = Overtaking(self._table, self._verifier, self._stragglers, patience, clock)
        self.excuse = self._overtaking.excuse
        self.on_decided = self._overtaking.on_decided
        self.busy_since: float | None = None
        self._is_filling = False

    @property
    def waiting(self) -> int:
        """Number of units not yet sent to a miner."""
        return len(self._table.backlog)

    @property
    def live(self) -> int:
        """Number of unfinished units."""
        return len(self._table) + len(self.reruns)

    @property
    def is_saturated(self) -> bool:
        """Whether there are enough miners, but too few of them have room for a new unit."""
        usable = self._table.usable()
        return sum(assignment.room() > 0 for assignment in usable) < self.replicas <= len(usable)

    @property
    def is_running_locally(self) -> bool:
        """Whether a local re-execution is in progress."""
        return any(state.local_running for state in self._table.active)

    @property
    def expected_fuel(self) -> float | None:
        """Mean fuel of the finished units; None before the first."""
        return self.counts.fuel / self.counts.done if self.counts.done else None

    # ------------------------------------------------------------ requests from the client

    def add(self, unit: WorkUnit) -> None:
        """Queue a unit."""
        if self._court is not None and not self._court_objection(unit, 0):
            unit.court_limit = self._court.fuel_limit_max - unit.offset
        self._probes.added(unit)
        self._table.queue(unit, wants_local_run=self._is_sampled())

    def stop(self, unit: WorkUnit) -> None:
        """Cancel a unit: it fails with `CancelledError` unless it has ended."""
        self._table.stop(unit)

    def fail_all(self, error: Exception) -> None:
        """Fail all unfinished units."""
        self._table.fail_all(error)
        self.reruns.fail_all(error)

    def _ended(self, state: UnitState, unit: WorkUnit) -> None:
        self._probes.ended(unit)
        self._verifier.ended(state, unit)

    def funded(self) -> None:
        """Resume ordering after a top-up."""
        self._reservations.funded()
        self.fill()

    def _on_estimate(self, kind: Hashable) -> None:
        """Apply a new fuel estimate to the units of a kind."""
        for state in list(self._table.active):
            unit = state.unit
            if unit is None or unit.kind != kind:
                continue
            is_silent = not any(replica.has_answered for replica in state.replicas)
            if is_silent and self._estimates.limit(unit) > state.fuel_limit:
                # With its current limit the unit would only run out of fuel.
                self._table.withdraw(state)
            else:
                state.need = self._reservations.need(state)
        self._table.backlog.resume(kind)
        self._reservations.shed_excess()
        self.fill()

    # ------------------------------------------------------------ ordering

    def fill(self) -> None:
        """Order as many replicas as capacity and budget allow."""
        if self._is_filling:
            return
        self._is_filling = True
        try:
            self._fill()
        finally:
            self._is_filling = False

    def _fill(self) -> None:
        self.reruns.start(self.add)
        usable = self._table.usable()
        now = self._clock()
        # The wait starts with the first ready miner, so that a slow draw does not count as a shortage.
        self.placement.note_shortage(now, is_short=0 < len(usable) < self.miners_min and self.live > 0)
        free = self._undisputed(usable)
        funds = self._reservations.funds()
        self._replace_missing(usable, free, funds)
        free = free if self._audits is None else self._audits.admitted(free)
        self._start_units(usable, free, funds, now)

    def _start_units(
        self, usable: list[AssignmentLink], free: list[AssignmentLink], funds: UnreservedFunds, now: float
    ) -> None:
        backlog = self._table.backlog
        with_room = {each.index for each in free if each.room() > 0}
        while not self.is_paused() and (state := backlog.pop_seated(with_room) or backlog.pop()) is not None:
            if state.ended or self._is_deferred(state, usable, now):
                continue
            is_drawn = self.seating.is_drawn(state)
            if is_drawn and backlog.is_too_far_ahead(state):
                backlog.add(state, is_next=True)
                break
            if is_drawn:
                holders = {each.index for each in self._holders(state)}
                # Order all seats at once. Two miners could otherwise fill up with units that need the other.
                if len(holders) == state.required and not holders <= with_room:
                    backlog.wait_for(state, holders)
                    continue
            if not self._order_missing(state, free, funds, at_least=state.required):
                backlog.add(state, is_next=True)
                is_busy = len(self.placement.candidates(state, free)) < state.required <= len(usable)
                self.busy_since = (self.busy_since or now) if is_busy and not is_drawn else None
                return
            if is_drawn:
                with_room -= {index for index in holders if self.assignments[index].room() <= 0}
        self.busy_since = None

    def _is_deferred(self, state: UnitState, usable: list[AssignmentLink], now: float) -> bool:
        """Settle how many replicas a new unit needs, and set it aside if it cannot start yet."""
        unit = state.unit
        assert unit is not None
        if self._probes.must_wait(unit):
            self._table.backlog.defer(state, unit.kind)
            return True
        self._replicate_if_uncovered(state, unit, self._estimates.limit(unit))
        if self.placement.lacks_miners(now):
            self.placement.fall_back_to_local_run(state, usable)
        if self.placement.lacks_takers(state):
            self._table.backlog.defer(state, _UNPLACED)
            return True
        return False

    def _replicate_if_uncovered(self, state: UnitState, unit: WorkUnit, fuel_limit: int) -> bool:
        """Require a second replica if no penalty backs a unit's audit; return whether this adds one."""
        if self._audits is None or state.replicas_min > 1:
            return False
        if not (objection := self._court_objection(unit, fuel_limit)):
            return False
        state.replicas_min = state.required = 2
        if objection not in self._objections:
            self._objections.add(objection)
            self._warn_replicas(
                f"the court does not judge {objection}, so audits would not deter a lie: two miners run each "
                "such unit instead, and you pay both"
            )
        return True

    def _court_objection(self, unit: WorkUnit, fuel_limit: int) -> str:
        if unit.folder is not None:
            return WITH_FILES
        return "" if self._court is None else self._court.objection(fuel_limit, unit.input_bytes)

    def _undisputed(self, usable: list[AssignmentLink]) -> list[AssignmentLink]:
        return [assignment for assignment in usable if not self.is_in_dispute(assignment.index)]

    def _replace_missing(
        self, usable: list[AssignmentLink], free: list[AssignmentLink], funds: UnreservedFunds
    ) -> None:
        queue = self._table.under_replicated
        for _ in range(min(len(queue), LOOK_AHEAD)):
            state = queue.popleft()
            if state.failures and state.vacancies > 0 and not self.has_others(state):
                state.tried = {replica.index for replica in state.live()}
            if not state.ended and self.placement.lacks_miners(self._clock()):
                self.placement.fall_back_to_local_run(state, usable)
                self._verifier.verify(state)
            required = state.required
            if not self.placement.lacks_takers(state) and state.required < required:
                self._verifier.verify(state)
            if _is_over(state):
                continue
            _reseat_duplicate(state)
            if state.vacancies <= 0:
                self._maybe_reveal(state)
                self._verifier.verify(state)
                continue
            self._order_missing(state, free, funds, at_least=1)
            if not _is_over(state) and state.vacancies > 0:
                queue.append(state)
                if any(each.room() <= 0 for each in untried(state, free)):
                    # Miners that are full of units with a vacant seat would wait for each other.
                    self._table.reveal_committed(state, self._clock())

    def has_others(self, state: UnitState) -> bool:
        """Return whether a miner that has not left has not tried this unit yet."""
        # Miners that are still connecting count, or the quickest one could fail units by refusing them.
        others = untried(state, list(self.assignments.values()))
        return not all(self.seating.has_left(each.index) for each in others)

    def _order_missing(
        self, state: UnitState, usable: list[AssignmentLink], funds: UnreservedFunds, *, at_least: int
    ) -> bool:
        """Order a unit's missing replicas; return whether `at_least` were ordered or the unit has ended."""
        missing = state.vacancies
        is_drawn = self.seating.is_drawn(state)
        if is_drawn:
            assignments = [each for each in self._holders(state) if each in usable and each.room() > 0]
        else:
            assignments = self.placement.within_cover(state, self.placement.candidates(state, usable))
            assignments.sort(key=lambda each: (not each.is_at_cover, each.spare_capacity()), reverse=True)
        if len(assignments) < min(at_least, missing):
            return False
        chosen = self._reservations.choose(state, assignments, missing, funds)
        if not chosen:
            return state.ended
        if not state.replicas and not self._begin(state):
            return True
        for assignment in chosen:
            self._order(state, assignment, state.vacant_seat(), is_drawn=is_drawn)
        return True

    def _holders(self, state: UnitState) -> list[AssignmentLink]:
        """Return the miners to which the lot gives a unit's vacant seats."""
        candidates: Iterable[AssignmentLink] = self.seating.next_in_order(state)
        # Under "lot", a cartel could stay below the cover, and inherit the seats of those that reach it.
        if not self.seating.is_lot:
            candidates = self.placement.within_cover(state, list(candidates))
        return list(islice(candidates, max(0, state.vacancies)))

    def _begin(self, state: UnitState) -> bool:
        unit = state.unit
        assert unit is not None
        if not state.is_started and not unit.on_start():
            # It was cancelled while it waited.
            self.stop(unit)
            return False
        if unit.long_limit is not None and self._estimates.limit(unit) > unit.base_limit:
            # Miners would run an endless loop far beyond what anybody pays for.
            unit.cap_long_limit(self._reservations.payable_fuel(state.replicas_min))
        unit.limit_to(self._estimates.limit(unit))
        state.unit_id = unit.unit_id
        state.fuel_limit = unit.fuel_limit
        # Another thread may have changed the estimate since the miners were chosen.
        if self._replicate_if_uncovered(state, unit, unit.fuel_limit):
            self._table.request_replica(state)
        if self._estimates.expected(unit) is None:
            self._probes.ordered(unit)
        state.is_started = True
        state.first_at = state.first_at or self._clock()
        self._table.active[state] = None
        return True

    def continue_after(self, index: int, number: int) -> None:
        """Give an assignment only unit numbers above those that earlier programs have used."""
        self._numbers[index] = number

    def _order(self, state: UnitState, assignment: AssignmentLink, seat: int, *, is_drawn: bool) -> None:
        # A miner stores every gap between its numbers, and refuses units once there are too many. A new index
        # starts above all others, because after a reorganisation it may stand for an earlier assignment.
        last = self._numbers.get(assignment.index) or max(self._numbers.values(), default=0)
        number = self._numbers[assignment.index] = last + 1
        now = self._clock()
        # An audit must look like any other order.
        commits = (state.required if self._audits is None else state.replicas_min) > 1
        replica = Replica(state, assignment.index, number, now, needs_commitment=commits, waits_since=now)
        replica.seat = seat
        replica.is_drawn = is_drawn
        state.replicas.append(replica)
        state.tried.add(assignment.index)
        assignment.order(replica)

    def tick(self) -> None:
        """Handle timeouts: probes, stragglers and a shortage of miners. Call this periodically."""
        now = self._clock()
        self._table.bench.release(now)
        if self.placement.has_last_miners and not self._table.usable():
            # Miners that are busy with other jobs can all be late, and the job would fail while they sit out.
            self._table.bench.pardon()
        for index in self.seating.watch(now):
            self.assignment_lost(index)
        self.placement.wants_cover = False
        self._table.backlog.unseat()
        self._table.backlog.resume(_UNPLACED)
        self._table.backlog.resume_unless(self._probes.must_wait)
        self._reservations.shed_excess()
        self._verifier.tick()
        if not self.is_covered():
            self._excuse_unpaid()
        self._overtaking.tick()
        self.fill()
        self._duplicate_stragglers(now)

    def _excuse_unpaid(self) -> None:
        """Excuse the miners that wait for money. One miner's demand must not excuse another's silence."""
        for state in self._table.active:
            for replica in state.live():
                # After a local run, the unit need not wait for money.
                if replica.asked and replica.claim is None and state.outcome is None:
                    self.excuse(replica.index)

    def _duplicate_stragglers(self, now: float) -> None:
        free = self._undisputed(self._table.usable())
        funds = self._reservations.funds()
        usual = self._stragglers.timeout(others_wait=bool(self.waiting))
        patient = self._stragglers.timeout(others_wait=True)
        for state in list(self._table.active):
            if state.ended or (straggler := self._straggler(state, now)) is None:
                continue
            since = straggler.waits_since or 0.0
            waits_for_files = state.folder is not None and any(each.sent_at is None for each in state.live())
            if (late := now - since - (patient if waits_for_files else usual)) <= 0:
                continue
            willing = [each for each in free if late > OVERDUE_SECONDS or not each.is_at_cover]
            if straggler.is_drawn:
                successor = next(self.seating.next_in_order(state), None)
                willing = [each for each in willing if each is successor]
            if chosen := self.placement.within_cover(state, self.placement.candidates(state, willing)):
                assignment = max(chosen, key=lambda assignment: assignment.spare_capacity())
                if funds.can_pay([assignment], state.need):
                    self.counts.replaced += 1
                    funds.reserve([assignment], state.need)
                    self._order(state, assignment, straggler.seat, is_drawn=straggler.is_drawn)
            elif now - since > patient and untried(state, free):
                # The other miners may be full of units that all wait for this straggler.
                self._table.reveal_committed(state, now)

    def _straggler(self, state: UnitState, now: float) -> Replica | None:
        """Return the replica that has kept a unit waiting longest, among those that may get a duplicate."""
        live = state.live()
        answered = {replica.seat for replica in live if replica.waits_since is None}
        waiting = [replica for replica in live if replica.seat not in answered]
        # A duplicate may stall too. The waits grow, because the unit may simply be long.
        duplicates = len(waiting) - count_seats(waiting)
        if duplicates and now - waiting[-1].ordered_at < duplicates * self._patience / 2:
            return None
        can_run = self._verifier.can_run(state)

        def needs_duplicate(replica: Replica) -> bool:
            # A local run overtakes a drawn or committed replica instead.
            if replica.is_drawn:
                return replica.is_late and not can_run
            return replica.commitment is None or not can_run

        return min(
            filter(needs_duplicate, waiting), key=lambda replica: replica.waits_since or 0.0, default=None
        )

    # ------------------------------------------------------------ events from assignments

    def on_commitment(self, replica: Replica, commitment: Hash32) -> None:
        """Record a result commitment, and request the reveals once enough have arrived."""
        if replica.commitment is None:
            self.counts.messages += 1
            replica.commitment = commitment
            replica.waits_since = None
            if not replica.is_dropped:
                self._stragglers.record(self._clock() - replica.ordered_at)
        elif replica.commitment != commitment:
            self.ban(replica.index, f"it sent two different commitments for unit {replica.number}")
            return
        self._maybe_reveal(replica.state)

    def _maybe_reveal(self, state: UnitState) -> None:
        answered = [replica for replica in state.live() if replica.has_answered]
        if not state.ended and count_seats(answered) >= state.required:
            self._table.reveal_committed(state, self._clock())

    def on_claim(self, replica: Replica, claim: Claim) -> None:
        """Record a result that has a valid receipt."""
        state = replica.state
        self.counts.messages += 1
        replica.claim = claim
        replica.signed = claim.signed
        replica.waits_since = None
        if replica.commitment is None and not replica.is_dropped:
            self._stragglers.record(self._clock() - replica.ordered_at)
        if not state.ended:
            if _is_second_vote(replica, claim):
                replica.is_dropped = True
                self._table.request_replica(state)
            self._verifier.verify(state)
            self._maybe_reveal(state)
        elif state.accepted is not None:
            self._verifier.compare_late(replica, claim.key, state.accepted)
        else:
            self._table.accept_replica(replica)

    def on_failed(self, replica: Replica, reason: str, message: str, *, refused: bool = False) -> None:
        """Replace a replica that its miner did not run, or fail the unit."""
        state = replica.state
        # Handle replicas of lost assignments too, or their miner would never be offered this unit again.
        replica.is_dropped = True
        if state.ended:
            return
        state.failures.append(f"{reason}: {message}" if message else reason)
        others = self.has_others(state)
        unit = state.unit
        is_last = reason == "fuel-limit" and (not others or len(state.failures) >= FAILURES_MAX)
        if is_last and unit and unit.base_limit < FORMER_FUEL_MAX < state.fuel_limit:
            unit.cap_long_limit(FORMER_FUEL_MAX)
            self._table.withdraw(state)
            return
        if refused and not others:
            reasons = "; ".join(state.failures[-3:])
            self._table.fail(state, UnitRefused(f"no miner accepts the unit: {reasons}"))
            return
        if len(state.failures) >= FAILURES_MAX:
            reasons = "; ".join(dict.fromkeys(state.failures))
            self._table.fail(
                state, NoMachine(f"miners could not run the unit: {reasons}; the unit itself may be fine")
            )
            return
        self._table.request_replica(state)

    def on_returned(self, replica: Replica) -> None:
        """Order a replica again that could not start, without counting a failure."""
        state = replica.state
        replica.is_dropped = replica.is_excused = True
        # A unit with a folder can return often, and must not go to a miner that has failed it each time.
        failed = set() if state.folder is None else state.tried - {replica.index}
        state.tried = failed | {other.index for other in state.live()}
        self._table.request_replica(state)

    def on_chunk(self, replicas: Iterable[Replica], size: int) -> None:
        """Count a chunk as progress of the replicas that wait for it. Further miners would share the line."""
        self.busy_since, now, excused = None, self._clock(), self._stragglers.chunk_seconds(size)
        for replica in replicas:
            if replica.waits_since is not None:
                replica.waits_since = min(now, replica.waits_since + excused)

    def on_uploaded(self, replicas: Iterable[Replica], size: int, seconds: float) -> None:
        """Start the clocks of the replicas whose folder has arrived."""
        self._stragglers.record_upload(size, seconds)
        for replica in replicas:
            # A miner could otherwise restart the clock for ever, by ending the session after each manifest.
            if size or not replica.had_folder:
                replica.ordered_at = replica.waits_since = self._clock()
            replica.had_folder = True

    def on_unreadable(self, replica: Replica, error: ChunkUnavailable) -> None:
        """Fail a unit whose file has changed, unless enough other miners have the unit."""
        replica.is_dropped = True
        if replica.state.vacancies > 0:
            self._table.fail(replica.state, error)

    def assignment_lost(self, index: int) -> None:
        """Move a lost assignment's unanswered replicas to other miners. The assignment may return."""
        for state in list(self._table.active):
            for replica in state.replicas:
                if replica.index != index or replica.claim is not None or replica.is_dropped:
                    continue
                # A drawn seat outlasts a short outage.
                if not replica.is_drawn or self.seating.has_left(index):
                    replica.is_dropped = True
                    self._table.request_replica(state)

    def assignment_back(self, replicas: list[Replica]) -> None:
        """Count the replicas of a reconnected assignment again."""
        for replica in replicas:
            state = replica.state
            # The unit may have been reassigned to the same miner; count one result per miner.
            if not state.ended and all(other.index != replica.index for other in state.live()):
                replica.is_dropped = False
                # `tried` may have been reset meanwhile, and the miner must not get the unit twice.
                state.tried.add(replica.index)

    def assignment_banned(self, index: int) -> None:
        """Discard a banned assignment's unverified claims, and doubt its returned results."""
        self._table.bench.add(index)
        self._verifier.on_banned(index)
        concerned = [
            state for state in self._table.active if any(replica.index == index for replica in state.replicas)
        ]
        for state in concerned:
            for replica in state.replicas:
                if replica.index == index:
                    replica.is_dropped = replica.is_excused = True
                    replica.claim = None
            # A dispute with the banned miner no longer needs extra votes.
            state.required = min(state.required, state.replicas_min)
            self._table.request_replica(state)
        for state in concerned:
            if not state.ended:
                self._verifier.verify(state)

    # ------------------------------------------------------------ verification and fuel

    def is_in_dispute(self, index: int) -> bool:
        """Return whether an assignment is paused while a local run checks its disputed claim."""
        return self._table.disputes.awaits_local_run(index)

    def on_asked(self, index: int, fuel: int) -> None:
        """Record the fuel that a miner demands payment for before it releases its next result."""
        self._reservations.on_asked(index, fuel)

    def is_covered(self) -> bool:
        """Return whether the budget covers the estimated price of all in-flight units."""
        return self._reservations.is_enough()

    def learn(self, unit: WorkUnit, outcome: Outcome, *, is_short: bool) -> None:
        """Update the fuel estimates; `is_short` means that the unit must rerun with more fuel."""
        if is_short:
            self._estimates.exceeded(unit.kind, outcome.fuel)
        else:
            self._reservations.on_paid()
        if is_short or self._estimates.learn(unit.kind, outcome.fuel, unit.calls):
            self._on_estimate(unit.kind)

    def ban(self, index: int, reason: str) -> None:
        """Ban an assignment's miner and reschedule its units."""
        self.assignments[index].ban(reason)
        self.assignment_banned(index)
        self.fill()


def _is_second_vote(replica: Replica, claim: Claim) -> bool:
    """Return whether the miner has answered the unit in an assignment that a reorganisation superseded."""
    miner = claim.signed.receipt.miner
    for other in replica.state.replicas:
        if other is replica or other.is_dropped or other.claim is None:
            continue
        if other.claim.signed.receipt.miner == miner:
            return True
    return False


def _reseat_duplicate(state: UnitState) -> None:
    """Let a duplicate take a seat that a failure has vacated, but never a dispute's deciding vote."""
    live = state.live()
    if count_seats(live) < len(live) and (vacant := state.vacant_seat()) < state.replicas_min:
        seats = [replica.seat for replica in live]
        next(replica for replica in reversed(live) if seats.count(replica.seat) > 1).seat = vacant


def _is_over(state: UnitState) -> bool:
    return state.ended
