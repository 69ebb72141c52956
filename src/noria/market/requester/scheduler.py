"""Which unit goes to which miners, when it is settled, and who has lied.

No sockets here: places are told what to order, open and cancel, and report what came. All of it belongs to
one event loop. A unit goes to as many different places as there are replicas; a copy that fails, or whose
miner is lost or banned, is replaced at another one, and near the end slow copies are run elsewhere, too.

Units are ordered as long as the budget pays for all that are under way, the oldest first.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Coroutine, Hashable
from typing import Any, Final

from noria.market.requester.assignment_link import AssignmentLink
from noria.market.requester.budget import JobBudget
from noria.market.requester.cover import Cover
from noria.market.requester.errors import NoMachine, UnitRefused
from noria.market.requester.first_runs import FirstRuns
from noria.market.requester.funds import Funds
from noria.market.requester.local_execution import LocalExecution, private_choice
from noria.market.requester.needs import Needs
from noria.market.requester.pace import Pace
from noria.market.requester.settling import Settling
from noria.market.requester.unit_table import UnitTable
from noria.market.requester.units import Claim, Replica, UnitState, WorkUnit
from noria.market.requester.verified_result import VerifiedResult
from noria.primitives.types import Hash32
from noria.work.workers import Outcome

TROUBLES_MAX: Final = 4
"""Failed copies after which a unit is given up."""
LOOK_AHEAD: Final = 64
"""Units with a missing copy that are looked at in one go."""
SHORT_SECONDS: Final = 15.0
"""How long to wait for enough miners before own runs take the place of replicas."""


class Scheduler:
    """Hands units out and settles them.

    Parameters
    ----------
    replicas
        Claims that must agree.
    sample
        Share of the units that is run here, too.
    own_runs
        What runs them; None where this machine cannot.
    spawn
        Runs something beside.
    purse
        The job's money; None if it never ends.
    needs
        What is known of the fuel of calls.
    keep
        Told of every unit that is settled, before whoever waits for it.
    warn
        Told once if this machine cannot run units.
    clock, source
        Seconds, and randomness for the sample; for tests.

    Attributes
    ----------
    places
        By number; the owner adds them.
    wants_place
        Whether units wait for a further miner.
    """

    def __init__(
        self,
        replicas: int,
        sample: float,
        *,
        local_runs: LocalExecution | None,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        purse: JobBudget | None = None,
        needs: Needs | None = None,
        keep: Callable[[VerifiedResult], None] = lambda _: None,
        warn: Callable[[str], None] = lambda _: None,
        clock: Callable[[], float] = time.monotonic,
        source: random.Random | None = None,
    ) -> None:
        self.replicas = replicas
        self._local_runs, self._clock = local_runs, clock
        self._is_sampled = private_choice(sample, source)
        self._needs = needs or Needs()
        self._first_runs = FirstRuns(self._needs, local_runs, spawn=spawn, found=self._on_found, clock=clock)
        self._table = UnitTable(replicas, self._first_runs.ended)
        self.assignments, self.counts = self._table.assignments, self._table.counts
        self._cover = Cover(self._table, purse, self._needs, self._first_runs, clock)
        self._settling = Settling(
            self._table, self, local_runs, spawn=spawn, keep=keep, warn=warn, clock=clock
        )
        self._pace = Pace()
        self._numbers = 0
        self._short_since: float | None = None
        self._is_filling = False

    @property
    def wants_assignment(self) -> bool:
        """Whether units wait for a further miner."""
        return self._table.wants_assignment

    @property
    def waiting(self) -> int:
        """Units that no miner has."""
        return len(self._table.backlog)

    @property
    def live(self) -> int:
        """Units that have not ended."""
        return len(self._table)

    @property
    def is_running_here(self) -> bool:
        """Whether this machine runs a unit."""
        return any(state.own_running for state in self._table.active)

    @property
    def expected_fuel(self) -> float | None:
        """Fuel of a unit, as far as known."""
        return self.counts.fuel / self.counts.done if self.counts.done else None

    # ------------------------------------------------------------ from whoever orders

    def add(self, unit: WorkUnit) -> None:
        """Take a unit on."""
        self._first_runs.added(unit)
        self._table.queue(unit, wants_own_run=self._local_runs is not None and self._is_sampled())

    def stop(self, unit: WorkUnit) -> None:
        """Let nobody run a unit any more; it fails with `CancelledError` unless it has ended."""
        self._table.stop(unit)

    def fail_all(self, error: Exception) -> None:
        """End all units that have not ended."""
        self._table.fail_all(error)

    def funded(self) -> None:
        """Take note that the budget has grown."""
        self._cover.funded()
        self.fill()

    def _on_found(self, kind: Hashable) -> None:
        """Take note that more is known of a kind of units."""
        for state in list(self._table.active):
            unit = state.unit
            if unit is None or unit.kind != kind:
                continue
            is_silent = all(copy.seal is None and copy.claim is None for copy in state.copies)
            if is_silent and self._needs.limit(unit) > state.fuel_limit:
                # It would burn all of its fuel for nothing.
                self._table.take_back(state)
            else:
                state.need = self._cover.need(state)
        self._table.backlog.bring_back(kind)
        self._cover.relieve()
        self.fill()

    # ------------------------------------------------------------ handing out

    def fill(self) -> None:
        """Give out what can be given out now."""
        if self._is_filling:
            return
        self._is_filling = True
        try:
            self._fill()
        finally:
            self._is_filling = False

    def _fill(self) -> None:
        usable = self._table.usable()
        now = self._clock()
        if len(usable) >= self.replicas or not self.live:
            self._short_since = None
        elif self._short_since is None:
            self._short_since = now
        self._table.wants_assignment = bool(self.live) and len(usable) < self.replicas
        free, funds = self._free_of(usable), self._cover.funds()
        self._fill_again(usable, free, funds)
        backlog = self._table.backlog
        while (state := backlog.pop()) is not None:
            unit = state.unit
            assert unit is not None
            if self._first_runs.must_wait(unit):
                backlog.put_aside(state, unit.kind)
                continue
            if self._is_short(now):
                self._make_do(state, usable)
            if not self._give(state, free, funds, at_least=state.required):
                backlog.add(state, is_next=True)
                return

    def _free_of(self, usable: list[AssignmentLink]) -> list[AssignmentLink]:
        return [assignment for assignment in usable if not self.is_in_question(assignment.k)]

    def _fill_again(self, usable: list[AssignmentLink], free: list[AssignmentLink], funds: Funds) -> None:
        again = self._table.again
        for _ in range(min(len(again), LOOK_AHEAD)):
            state = again.popleft()
            if not state.ended and self._is_short(self._clock()):
                self._make_do(state, usable)
                self._settling.judge(state)
            if _is_over(state):
                continue
            missing = state.required - len(state.live())
            if missing <= 0:
                self._maybe_open(state)
                continue
            self._give(state, free, funds, at_least=1)
            if not _is_over(state) and state.required > len(state.live()):
                again.append(state)
                self._table.wants_assignment = self.wants_assignment or not self._candidates(state, usable, 0)

    def _candidates(
        self, state: UnitState, usable: list[AssignmentLink], room: int = 1
    ) -> list[AssignmentLink]:
        return [
            assignment
            for assignment in usable
            if assignment.k not in state.tried and assignment.room() >= room
        ]

    def has_others(self, state: UnitState) -> bool:
        """Tell whether places are left that can be asked for their opinion of a unit."""
        return bool(self._candidates(state, self._table.usable(), 0))

    def _give(self, state: UnitState, usable: list[AssignmentLink], funds: Funds, *, at_least: int) -> bool:
        """Order missing copies of a unit; tell whether at least so many could be ordered, or it has ended."""
        missing = state.required - len(state.live())
        assignments = self._candidates(state, usable)
        if len(assignments) < min(at_least, missing):
            return False
        assignments.sort(key=lambda assignment: assignment.eagerness(), reverse=True)
        chosen = self._cover.choose(state, assignments, missing, funds)
        if not chosen:
            return state.ended
        if not state.copies and not self._begin(state):
            return True
        for assignment in chosen:
            self._order(state, assignment)
        return True

    def _begin(self, state: UnitState) -> bool:
        unit = state.unit
        assert unit is not None
        if not state.is_begun and not unit.started():
            # It was cancelled while it waited.
            self.stop(unit)
            return False
        unit.limit_to(self._needs.limit(unit))
        state.unit_id, state.fuel_limit = unit.unit_id, unit.fuel_limit
        if self._needs.expected(unit) is None:
            self._first_runs.ordered(unit)
        state.is_begun, state.first_at = True, state.first_at or self._clock()
        self._table.active[state] = None
        return True

    def _order(self, state: UnitState, assignment: AssignmentLink) -> None:
        self._numbers += 1
        now = self._clock()
        copy = Replica(state, assignment.k, self._numbers, now, is_sealed=state.required > 1, waits_since=now)
        state.copies.append(copy)
        state.tried.add(assignment.k)
        assignment.order(copy)

    def _is_short(self, now: float) -> bool:
        since = self._short_since
        return self._local_runs is not None and since is not None and now - since > SHORT_SECONDS

    def _make_do(self, state: UnitState, usable: list[AssignmentLink]) -> None:
        """Where too few miners are left, an own run is worth more than the replicas that are missing."""
        reachable = len([assignment for assignment in usable if assignment.k not in state.tried]) + len(
            state.live()
        )
        if 1 <= reachable < state.required and not state.own_failed:
            state.required = reachable
            state.wants_own_run = True

    def tick(self) -> None:
        """See to what only time tells: slow copies, units for which nobody is left. Call it now and then."""
        self._table.backlog.bring_back_unless(self._first_runs.must_wait)
        self._cover.relieve()
        self.fill()
        free, funds = self._free_of(self._table.usable()), self._cover.funds()
        now = self._clock()
        limit = self._pace.patience(others_wait=bool(self.waiting))
        for state in list(self._table.active):
            if state.ended or len(state.live()) > state.required:
                continue
            since = [copy.waits_since for copy in state.live() if copy.waits_since is not None]
            is_late = any(now - each > limit for each in since)
            if is_late and (chosen := self._candidates(state, free)):
                assignment = max(chosen, key=lambda assignment: assignment.eagerness())
                if funds.pays([assignment], state.need):
                    self.counts.replaced += 1
                    funds.take([assignment], state.need)
                    self._order(state, assignment)

    # ------------------------------------------------------------ from places

    def on_seal(self, copy: Replica, seal: Hash32) -> None:
        """Take note of a seal."""
        if copy.seal is None:
            self.counts.news += 1
            copy.seal, copy.waits_since = seal, None
            if not copy.is_dropped:
                self._pace.took(self._clock() - copy.ordered_at)
        elif copy.seal != seal:
            self.ban(copy.k, f"it sealed unit {copy.number} twice, differently")
            return
        self._maybe_open(copy.state)

    def _maybe_open(self, state: UnitState) -> None:
        if state.ended:
            return
        ready = [copy for copy in state.live() if copy.seal is not None or copy.claim is not None]
        if len(ready) < state.required:
            return
        for copy in ready:
            if copy.claim is None and not copy.is_open:
                copy.is_open = True
                copy.waits_since = self._clock()
                self.assignments[copy.k].open(copy)

    def on_claim(self, copy: Replica, claim: Claim) -> None:
        """Take note of a result whose receipt holds."""
        state = copy.state
        self.counts.news += 1
        copy.claim, copy.waits_since = claim, None
        if copy.seal is None and not copy.is_dropped:
            self._pace.took(self._clock() - copy.ordered_at)
        if not state.ended:
            self._settling.judge(state)
            self._maybe_open(state)
        elif state.accepted is not None:
            self._settling.compare_late(copy, claim.key, state.accepted)
        else:
            self._table.accept_copy(copy)

    def on_failed(self, copy: Replica, reason: str, message: str, *, refused: bool = False) -> None:
        """Take note that a place did not run a copy."""
        state = copy.state
        # Also of a place that was given up for lost: otherwise nobody would ask it for this unit again.
        copy.is_dropped = True
        if state.ended:
            return
        state.troubles.append(f"{reason}: {message}" if message else reason)
        others = [
            assignment
            for assignment in self.assignments.values()
            if assignment.is_usable and assignment.k not in state.tried
        ]
        if not others:
            if refused:
                self._table.fail(
                    state, UnitRefused(f"no miner takes the unit: {'; '.join(state.troubles[-3:])}")
                )
                return
            state.tried = {other.k for other in state.live()}
        if len(state.troubles) >= TROUBLES_MAX:
            told = "; ".join(dict.fromkeys(state.troubles))
            self._table.fail(
                state, NoMachine(f"miners could not run the unit: {told}; this says nothing about it")
            )
            return
        self._table.miss(state)

    def assignment_lost(self, k: int) -> None:
        """Give what a place has not told to others; it may come back."""
        for state in list(self._table.active):
            for copy in state.copies:
                if copy.k == k and copy.claim is None and not copy.is_dropped:
                    copy.is_dropped = True
                    self._table.miss(state)

    def assignment_back(self, copies: list[Replica]) -> None:
        """Count a place's copies again."""
        for copy in copies:
            state = copy.state
            # Meanwhile the place may have been given the unit again: it has one voice.
            if not state.ended and all(other.k != copy.k for other in state.live()):
                copy.is_dropped = False
                # Whoever has been forgotten as tried meanwhile must not be given the unit a second time.
                state.tried.add(copy.k)

    def assignment_banned(self, k: int) -> None:
        """Discard everything that a place said and that is not settled."""
        concerned = [state for state in self._table.active if any(copy.k == k for copy in state.copies)]
        for state in concerned:
            for copy in state.copies:
                if copy.k == k:
                    copy.is_dropped, copy.claim = True, None
            # A dispute with the liar is none any more.
            state.required = min(state.required, self.replicas)
            self._table.miss(state)
        for state in concerned:
            if not state.ended:
                self._settling.judge(state)

    # ------------------------------------------------------------ what is found out

    def is_in_question(self, k: int) -> bool:
        """Tell whether this machine is finding out if a place has lied: it gets nothing more until then."""
        return self._table.disputes.await_own_run(k)

    def on_asked(self, k: int, fuel: int) -> None:
        """Take note of the fuel that a place wants to be paid for the next result that it holds."""
        self._cover.asked(k, fuel)

    def is_covered(self) -> bool:
        """Tell whether there is money for all units under way, as far as known."""
        return self._cover.is_enough()

    def learn(self, unit: WorkUnit, outcome: Outcome, *, is_short: bool) -> None:
        """Take note of the fuel that a unit burned, and whether that was too little for it."""
        if is_short:
            self._needs.exceeded(unit.kind, outcome.fuel)
        else:
            self._cover.settled()
        if is_short or self._needs.learn(unit.kind, outcome.fuel, unit.calls):
            self._on_found(unit.kind)

    def ban(self, k: int, reason: str) -> None:
        """Have nothing more to do with a place that lies."""
        self.assignments[k].ban(reason)
        self.assignment_banned(k)
        self.fill()


def _is_over(state: UnitState) -> bool:
    return state.ended
