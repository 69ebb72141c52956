"""Verify results: compare claims, decide disputes and ban miners with invalid results (protocol 5.3)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container, Coroutine
from dataclasses import replace
from functools import partial
from typing import Any, Protocol

from noria.market.requester.errors import NoAgreement
from noria.market.requester.fuel_estimation import FuelEstimates
from noria.market.requester.scheduling.lot import SeatLot
from noria.market.requester.scheduling.unit_table import UnitTable
from noria.market.requester.units import (
    Replica,
    ResultKey,
    UnitState,
    WorkUnit,
    count_seats,
    outcome_key,
    receipt_key,
)
from noria.market.requester.verification.agreement import (
    Agreement,
    build_result,
    describe_difference,
    find_agreement,
    outcome_of,
)
from noria.market.requester.verification.audits import Audits
from noria.market.requester.verification.evidence import Evidence
from noria.market.requester.verification.findings import Finding, finding_of, receipts_of
from noria.market.requester.verification.local_execution import LocalExecution, run_unit
from noria.market.requester.verification.reruns import Reruns, ReturnedUnit
from noria.market.requester.verification.verified_result import SignedReceipt, VerifiedResult
from noria.primitives.types import Address
from noria.primitives.voice import LOGGER, Once
from noria.work.files.source import ChunkUnavailable
from noria.work.units.receipts import Status
from noria.work.workers import Outcome


class VerifierEvents(Protocol):
    """The verifier's interface to `noria.market.requester.scheduling.scheduler.Scheduler`."""

    is_lot: bool

    def fill(self) -> None:
        """Order as many replicas as capacity and budget allow."""
        ...

    def ban(self, index: int, reason: str) -> None:
        """Ban an assignment's miner and reschedule its units."""
        ...

    def has_others(self, state: UnitState) -> bool:
        """Return whether a miner that has not left has not tried this unit yet."""
        ...

    def learn(self, unit: WorkUnit, outcome: Outcome, *, is_short: bool) -> None:
        """Update the fuel estimates; `is_short` means that the unit must rerun with more fuel."""
        ...

    def on_decided(self, state: UnitState, run_seconds: float) -> None:
        """Handle a unit that has been decided, without finding a liar, by a run of so many seconds."""
        ...


class ResultVerifier:
    """Decides which result of each unit to accept.

    Parameters
    ----------
    table
        The job's unfinished units.
    scheduler
        Orders further replicas and bans miners.
    local_runs
        Runs units on this machine; None if that is impossible.
    estimates
        Known fuel use by kind of call.
    is_sampled
        Draws whether an attempt is in the sample.
    spawn
        Starts a background task.
    keep
        Called with each verified result, before the unit's own callback.
    audit, accuse
        Lowest share of the units that a second miner checks, and a callback for evidence.
    warn
        Called once if results rest on the miners alone, although a local run should decide.
    warn_void
        Called in a job without audits, for each returned result that a late claim has made void.
    clock
        Returns monotonic time in seconds.
    """

    def __init__(
        self,
        table: UnitTable,
        scheduler: VerifierEvents,
        local_runs: LocalExecution | None,
        *,
        estimates: FuelEstimates,
        is_sampled: Callable[[], bool],
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        keep: Callable[[VerifiedResult], None],
        audit: float,
        accuse: Callable[[Evidence], None],
        warn: Callable[[str], None],
        warn_void: Callable[[str], None],
        clock: Callable[[], float],
    ) -> None:
        self._table = table
        self._scheduler = scheduler
        self._local_runs = local_runs
        self._spawn = spawn
        self._keep = keep
        self._warn = warn
        self._clock = clock
        self._once = Once()
        self._accuse = accuse
        self.audits = Audits(audit, table.counts) if audit else None
        # A job with audits reports its corrections itself.
        self.reruns = Reruns(table.counts) if audit else Reruns(table.counts, warn_void)
        self._estimates = estimates
        self._is_sampled = is_sampled
        self._runs: dict[UnitState, asyncio.Task[Any] | None] = {}
        self._liars: set[int] = set()
        self._short_of_fuel: dict[UnitState, None] = {}

    def can_run(self, state: UnitState) -> bool:
        """Return whether this machine can run a unit."""
        return self._local_runs is not None and not state.local_failed

    def verify(self, state: UnitState) -> None:
        """Accept a unit's result if the claims suffice, or start the check that is still needed."""
        truth = None if state.outcome is None else outcome_key(state.outcome)
        agreement = find_agreement(state.live(), state.required, truth)
        self._table.disputes.update(state, is_disputed=truth is None and agreement.is_disputed)
        can_run = self.can_run(state)
        if truth is None and agreement.is_disputed and (can_run or agreement.key is None):
            # The majority may be dishonest, so a local run decides whenever one is possible.
            self._dispute(state)
            return
        if agreement.key is None:
            return
        # The miner that has not revealed yet may be the only honest one.
        withheld = state.withheld()
        if any(not each.is_dropped and not each.is_late for each in withheld):
            self._table.reveal_committed(state, self._clock())
        elif truth is not None:
            self._accept(state, agreement)
        elif can_run and (state.wants_local_run or withheld):
            self.run_locally(state)
        elif can_run and self._is_contradicted(state, agreement):
            self._dispute(state)
        elif can_run and self._raises_limit(state, agreement):
            self._confirm_shortage(state)
        elif not self._start_audit(state, agreement):
            self._accept(state, agreement)

    def tick(self) -> None:
        """Look again at the units that wait for a higher fuel limit. Call this periodically."""
        for state in list(self._short_of_fuel):
            if not state.ended and not state.local_running:
                del self._short_of_fuel[state]
                self.verify(state)

    def _is_contradicted(self, state: UnitState, agreement: Agreement) -> bool:
        """Return whether a dropped replica or an earlier run has another result."""
        assert state.unit is not None
        # Replicas correct a known liar by themselves. With audits, its receipt is the only other witness.
        ignored = self._liars if self.audits is None else set()
        signed = receipts_of(state, state.unit)
        return any(receipt_key(each) != agreement.key for index, each in signed if index not in ignored)

    def _raises_limit(self, state: UnitState, agreement: Agreement) -> bool:
        """Return whether a result would give the unit's function a higher fuel limit, and so higher bills."""
        assert state.unit is not None
        assert agreement.key is not None
        return _is_short(state, agreement.key) and self._estimates.limit(state.unit) <= state.fuel_limit

    def _confirm_shortage(self, state: UnitState) -> None:
        """Run one unit of a function locally. Its other units that lack fuel wait for that verdict."""
        assert state.unit is not None
        kinds = {each.unit.kind for each in self._short_of_fuel if each.unit and each.local_running}
        self._short_of_fuel[state] = None
        if state.unit.kind not in kinds:
            self.run_locally(state)

    def _start_audit(self, state: UnitState, agreement: Agreement) -> bool:
        """Return whether a result needs a second miner's check, and start it."""
        if self.audits is None or count_seats(agreement.right) > 1:
            return False
        audited = agreement.right[0]
        if not self.audits.wants(audited, is_contradicted=self._is_contradicted(state, agreement)):
            return False
        if not state.is_audited:
            state.is_audited = True
            # A duplicate must not serve as the audit, nor keep its miner out of the draw. A liar could
            # otherwise stall until its accomplice has the duplicate.
            for replica in state.replicas:
                if replica is not audited:
                    self._table.drop(replica)
            state.tried = {audited.index}
            # A miner that has inherited the unit from an accomplice would know who comes first in its order.
            state.lot = SeatLot()
            state.failures.clear()
            state.failed_by.clear()
        # A held payment would betray the audit, and miners that audit each other could deadlock.
        self._table.pay(audited)
        state.required = 2
        self._table.request_replica(state)
        return True

    def compare_late(self, replica: Replica, key: ResultKey, accepted: ResultKey) -> None:
        """Compare a claim with the result that was accepted without it."""
        if key == accepted:
            self._table.accept_replica(replica)
        elif replica.state.on_late is not None:
            replica.state.on_late(replica)

    def _on_late(self, returned: ReturnedUnit, replica: Replica) -> None:
        """Run a unit again whose late claim differs. The faster miner may be the liar."""
        assert replica.signed is not None
        self._table.accept_replica(replica)
        returned.receipts.setdefault(replica.index, replica.signed)
        self.reruns.doubt(returned)

    def _on_late_lie(self, finding: Finding, replica: Replica) -> None:
        """Ban a miner whose late claim contradicts a local run."""
        assert replica.signed is not None
        self._report(finding, replica.signed)
        self._scheduler.ban(replica.index, describe_difference(replica.signed, finding.key))

    def on_banned(self, index: int) -> None:
        """Doubt a banned miner's returned results."""
        self._liars.add(index)
        self.reruns.caught(index)

    def ended(self, state: UnitState, unit: WorkUnit) -> None:
        """Stop the local run of a unit that ends, with or without a result, and record its evidence."""
        self._short_of_fuel.pop(state, None)
        if (run := self._runs.pop(state, None)) is not None:
            run.cancel()
        if self.audits is not None:
            self.audits.ended(state)
        if (finding := finding_of(state, unit)) is not None:
            receipts = receipts_of(state, unit)
            liars = {signed.receipt.miner for index, signed in receipts if index in self._liars}
            for _, signed in receipts:
                self._report(finding, signed, liars)

    def _report(self, finding: Finding, signed: SignedReceipt, liars: Container[Address] = ()) -> None:
        found = finding.against(signed)
        # If nothing decides between two miners, the word of a known liar is no evidence against the other.
        found = [evidence for evidence in found if evidence.receipt.miner in liars] or found
        if found:
            self._table.counts.invalid += 1
        for evidence in found:
            self._accuse(evidence)

    def _dispute(self, state: UnitState) -> None:
        counts = self._table.counts
        if self.can_run(state):
            if not state.local_running:
                counts.disputes += 1
            state.wants_local_run = True
            self.run_locally(state)
            return
        votes = count_seats(replica for replica in state.live() if replica.claim is not None)
        if votes < count_seats(state.live()) or state.required > votes:
            return  # Another claim is pending.
        counts.disputes += 1
        if not self._scheduler.has_others(state):
            others = [replica.index for replica in state.live()]
            self._table.fail(
                state,
                NoAgreement(
                    f"the miners of assignments {', '.join(map(str, others))} gave different results, no "
                    "other miner is available, and this machine cannot run the unit: install the runtime "
                    "here, or use more miners"
                ),
            )
            return
        state.required = votes + 1
        self._table.under_replicated.append(state)
        self._scheduler.fill()

    # ------------------------------------------------------------ local re-execution

    def run_locally(self, state: UnitState) -> None:
        """Start a local run of a unit, unless it has one. It decides the unit, unless that ends first."""
        if not state.local_running and state.outcome is None:
            state.local_running = True
            self._table.counts.local_runs += 1
            self._spawn(self._run_locally(state))

    async def _run_locally(self, state: UnitState) -> None:
        unit = state.unit
        runs = self._local_runs
        if unit is None or runs is None:
            return
        self._runs[state] = asyncio.current_task()
        try:
            state.outcome = await run_unit(runs, unit, unit.fuel_limit)
        except ChunkUnavailable as error:
            self._runs.pop(state, None)
            # The check cannot take place, and no further miner could get the file either.
            self._table.fail(state, error)
            self._scheduler.fill()
        except Exception as error:
            # A local failure is not the miners' fault, and their results are already paid for.
            LOGGER.warning("unit 0x%s could not be run on this machine: %s", state.unit_id.hex(), error)
            self.warn_unchecked(str(error))
            state.local_failed = True
        finally:
            self._runs.pop(state, None)
            state.local_running = False
        if state.ended:
            return
        if state.local_failed:
            self._on_local_failure(state)
        else:
            self.verify(state)
            self._scheduler.fill()

    def warn_unchecked(self, reason: str) -> None:
        """Warn once that the stated risk of a wrong result no longer holds."""
        if self._once.claim():
            self._warn(f"this machine cannot check results, which now rest on the miners alone: {reason}")

    def _on_local_failure(self, state: UnitState) -> None:
        """Rely on the miners alone for a unit whose local run failed."""
        state.wants_local_run = False
        state.required = max(state.required, state.replicas_min)
        self.verify(state)
        if not state.ended and state.vacancies > 0:
            # The local run was meant to replace missing replicas.
            self._table.request_replica(state)

    # ------------------------------------------------------------ results

    def _accept(self, state: UnitState, agreement: Agreement) -> None:
        """End a unit with an agreed result: pay the miners, ban liars, and return or repeat the unit."""
        unit = state.unit
        assert unit is not None
        assert agreement.key is not None
        state.accepted = agreement.key
        claims = [replica.claim for replica in agreement.right if replica.claim is not None]
        outcome = state.outcome or outcome_of(claims[0])
        signed = tuple(claim.signed for claim in claims)
        result = build_result(
            unit, outcome, signed, self._clock() - state.first_at, state.outcome is not None
        )
        for replica in agreement.right:
            self._table.accept_replica(replica)
        is_short = _is_short(state, agreement.key)
        if not is_short and not unit.is_rerun:
            self._table.counts.done += 1
            self._table.counts.fuel += outcome.fuel
            answers = len(agreement.right) + len(agreement.wrong)
            if result.own_run and answers < state.replicas_min:
                self._table.counts.substituted += 1
            if state.replicas_min > self._table.replicas:
                self._table.counts.replicated += 1
        receipts = receipts_of(state, unit)
        wrong = [(index, each) for index, each in receipts if receipt_key(each) != agreement.key]
        if not wrong and (result.own_run or any(replica.is_late for replica in state.replicas)):
            self._scheduler.on_decided(state, outcome.seconds)
        # Only a unit with an outstanding claim keeps its input.
        is_outstanding = any(map(_may_still_claim, state.replicas))
        if is_outstanding and result.own_run and (finding := finding_of(state, unit)) is not None:
            state.on_late = partial(self._on_late_lie, finding)
        self._table.end(state)
        for replica in state.replicas:
            # Without a local run, an outvoted miner may be the honest one, so it is paid too.
            if replica.claim is not None and (replica.claim.key == agreement.key or not result.own_run):
                self._table.accept_replica(replica)
        for index, other in wrong:
            if result.own_run:
                self._scheduler.ban(index, describe_difference(other, agreement.key))
            elif index not in self._liars:
                self._on_outvoted(index)
        self._keep(replace(result, is_counted=False) if is_short or unit.is_rerun else result)
        if is_outstanding and not result.own_run:
            state.on_late = self._table.accept_replica
        # An audit or a late claim may still expose this result, so keep what a rerun needs.
        if (self.audits is not None or is_outstanding) and not is_short and not result.own_run:
            support = {each.index: each.signed for each in agreement.right if each.signed is not None}
            returned = self.reruns.remember(unit, outcome.output, support)
            state.on_late = partial(self._on_late, returned) if is_outstanding else None
        if is_short:
            unit.former = {}
            unit.on_retry(result)
            # Attempts that shared one draw would let a liar pass or fail them all together.
            self._table.requeue(unit, state, wants_local_run=self._is_sampled())
        else:
            unit.on_result(result)
        self._scheduler.learn(unit, outcome, is_short=is_short)

    def _on_outvoted(self, index: int) -> None:
        """Distrust a miner. It is not banned, because two colluders are a majority of three."""
        self.warn_unchecked("a majority of miners has decided a difference")
        # Under the lot, a cartel could otherwise take over the job by outvoting one miner after another.
        if self.audits is not None or not self._scheduler.is_lot:
            self._table.bench.add(index)
            self.reruns.caught(index)


def _may_still_claim(replica: Replica) -> bool:
    return replica.signed is None and (replica.reveal_requested or not replica.needs_commitment)


def _is_short(state: UnitState, key: ResultKey) -> bool:
    """Return whether a unit with this result runs again with more fuel."""
    assert state.unit is not None
    return key[0] == Status.OUT_OF_FUEL and state.fuel_limit < (state.unit.long_limit or 0)
