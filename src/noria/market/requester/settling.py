"""What came of a unit: claims are compared, this machine decides if they differ, and liars are banned."""

from __future__ import annotations

import logging
from collections.abc import Callable, Coroutine
from typing import Any, Final, Protocol

from noria.market.requester.agreement import Agreement, find_agreement
from noria.market.requester.errors import NoAgreement
from noria.market.requester.local_execution import LocalExecution
from noria.market.requester.outcomes import difference, outcome_of, settled_unit
from noria.market.requester.unit_table import UnitTable
from noria.market.requester.units import Key, Replica, UnitState, WorkUnit, outcome_key
from noria.market.requester.verified_result import VerifiedResult
from noria.work.receipts import Status
from noria.work.workers import Outcome

LOGGER: Final = logging.getLogger("noria.jobs")


class Office(Protocol):
    """Who hands units out: `noria.market.requester.scheduler.Scheduler`."""

    def fill(self) -> None:
        """Give out what can be given out now."""
        ...

    def ban(self, k: int, reason: str) -> None:
        """Have nothing more to do with a place that lies."""
        ...

    def has_others(self, state: UnitState) -> bool:
        """Tell whether places are left that can be asked for their opinion of a unit."""
        ...

    def learn(self, unit: WorkUnit, outcome: Outcome, *, is_short: bool) -> None:
        """Take note of the fuel that a unit burned, and whether that was too little for it."""
        ...


class Settling:
    """Settles units.

    Parameters
    ----------
    table
        The job's units.
    office
        Who hands them out.
    own_runs
        What runs units on this machine; None where that cannot be.
    spawn
        Runs something beside.
    keep
        Told of every result that is accepted, before whoever waits for it.
    warn
        Told once if this machine cannot run units.
    clock
        Seconds.
    """

    def __init__(
        self,
        table: UnitTable,
        office: Office,
        local_runs: LocalExecution | None,
        *,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        keep: Callable[[VerifiedResult], None],
        warn: Callable[[str], None],
        clock: Callable[[], float],
    ) -> None:
        self._table, self._office, self._local_runs = table, office, local_runs
        self._spawn, self._keep, self._warn, self._clock = spawn, keep, warn, clock
        self._has_warned = False

    def judge(self, state: UnitState) -> None:
        """Settle a unit if enough is known."""
        truth = None if state.outcome is None else outcome_key(state.outcome)
        verdict = find_agreement(state.live(), state.required, truth)
        self._table.disputes.note(state, is_disputed=truth is None and verdict.is_disputed)
        can_run = self._local_runs is not None and not state.own_failed
        if truth is None and verdict.is_disputed and (can_run or verdict.key is None):
            # A majority may be of liars: where this machine can run the unit, it decides.
            self._dispute(state)
            return
        if verdict.key is None:
            return
        if truth is None and state.wants_own_run and can_run:
            self._run_here(state)
            return
        self._accept(state, verdict)

    def compare_late(self, copy: Replica, key: Key, accepted: Key) -> None:
        """Compare a claim with what was accepted without it."""
        if key == accepted:
            self._table.accept_copy(copy)
        else:
            self._office.ban(copy.k, difference(copy, key, accepted))

    def _dispute(self, state: UnitState) -> None:
        counts = self._table.counts
        if self._local_runs is not None and not state.own_failed:
            counts.disputes += not state.own_running
            state.wants_own_run = True
            self._run_here(state)
            return
        claims = sum(copy.claim is not None for copy in state.live())
        if claims < len(state.live()) or state.required > claims:
            return  # Another opinion is on its way.
        counts.disputes += 1
        if not self._office.has_others(state):
            self._table.wants_assignment = True
            others = [copy.k for copy in state.live()]
            self._table.fail(
                state,
                NoAgreement(
                    f"the miners of places {', '.join(map(str, others))} gave different results, no other "
                    "miner is left to ask, and this machine cannot run the unit: install the runtime "
                    "here, or ask for more miners"
                ),
            )
            return
        state.required = claims + 1
        self._table.again.append(state)
        self._office.fill()

    # ------------------------------------------------------------ this machine's opinion

    def _run_here(self, state: UnitState) -> None:
        if not state.own_running and state.outcome is None:
            state.own_running = True
            self._table.counts.local_runs += 1
            self._spawn(self._own_run(state))

    async def _own_run(self, state: UnitState) -> None:
        unit, runs = state.unit, self._local_runs
        if unit is None or runs is None:
            return
        try:
            state.outcome = await runs.run(unit.input, unit.fuel_limit)
        except Exception as error:
            # Whatever it is, it says nothing about the miners, and their results are paid for.
            LOGGER.warning("unit 0x%s could not be run on this machine: %s", state.unit_id.hex(), error)
            if not self._has_warned:
                self._has_warned = True
                self._warn(f"this machine cannot check results, which now rest on the miners alone: {error}")
            state.own_failed = True
        finally:
            state.own_running = False
        if state.ended:
            return
        if state.own_failed:
            self._without_own_run(state)
        else:
            self.judge(state)
            self._office.fill()

    def _without_own_run(self, state: UnitState) -> None:
        """Settle a unit of which this machine cannot say anything: the miners must."""
        state.wants_own_run = False
        state.required = max(state.required, self._table.replicas)
        self.judge(state)
        if not state.ended and len(state.live()) < state.required:
            # The own run was to stand in for miners that were missing.
            self._table.miss(state)

    # ------------------------------------------------------------ results

    def _accept(self, state: UnitState, verdict: Agreement) -> None:
        unit = state.unit
        assert unit is not None
        assert verdict.key is not None
        state.accepted = verdict.key
        told = [copy.claim for copy in verdict.right if copy.claim is not None]
        outcome = state.outcome or outcome_of(told[0])
        signed = tuple(claim.signed for claim in told)
        settled = settled_unit(
            unit, outcome, signed, self._clock() - state.first_at, state.outcome is not None
        )
        for copy in verdict.right:
            self._table.accept_copy(copy)
        is_short = outcome.status is Status.OUT_OF_FUEL and state.fuel_limit < (unit.long_limit or 0)
        if not is_short:
            self._table.counts.done += 1
            self._table.counts.fuel += outcome.fuel
        self._table.end(state)
        for copy in state.copies:
            claim = copy.claim
            if claim is not None:
                # Wrong, or of a copy that was given up meanwhile.
                self.compare_late(copy, claim.key, verdict.key)
        self._keep(settled)
        if is_short:
            unit.again(settled)
            self._table.queue_again(unit, state)
        else:
            unit.settled(settled)
        self._office.learn(unit, outcome, is_short=is_short)
