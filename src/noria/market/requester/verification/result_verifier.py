"""Verify results: compare claims, decide disputes and ban miners with invalid results (protocol 5.3)."""

from __future__ import annotations

import logging
from collections.abc import Callable, Coroutine
from dataclasses import replace
from functools import partial
from typing import Any, Final, Protocol

from noria.market.requester.errors import NoAgreement
from noria.market.requester.unit_table import UnitTable
from noria.market.requester.units import Replica, ResultKey, UnitState, WorkUnit, outcome_key, receipt_key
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
from noria.work.files.source import ChunkUnavailable
from noria.work.units.receipts import Status
from noria.work.workers import Outcome

LOGGER: Final = logging.getLogger("noria.jobs")


class VerifierEvents(Protocol):
    """The verifier's interface to `noria.market.requester.scheduler.Scheduler`."""

    def fill(self) -> None:
        """Order as many replicas as capacity and budget allow."""
        ...

    def ban(self, index: int, reason: str) -> None:
        """Ban an assignment's miner and reschedule its units."""
        ...

    def has_others(self, state: UnitState) -> bool:
        """Return whether a usable assignment has not tried this unit yet."""
        ...

    def learn(self, unit: WorkUnit, outcome: Outcome, *, is_short: bool) -> None:
        """Update the fuel estimates; `is_short` means that the unit must rerun with more fuel."""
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
    spawn
        Starts a background task.
    keep
        Called with each verified result, before the unit's own callback.
    audit, accuse
        Lowest share of the units that a second miner checks, and a callback for evidence.
    warn
        Called once if a local run fails.
    clock
        Returns monotonic time in seconds.
    """

    def __init__(
        self,
        table: UnitTable,
        scheduler: VerifierEvents,
        local_runs: LocalExecution | None,
        *,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        keep: Callable[[VerifiedResult], None],
        audit: float,
        accuse: Callable[[Evidence], None],
        warn: Callable[[str], None],
        clock: Callable[[], float],
    ) -> None:
        self._table = table
        self._scheduler = scheduler
        self._local_runs = local_runs
        self._spawn = spawn
        self._keep = keep
        self._warn = warn
        self._clock = clock
        self._has_warned = False
        self._accuse = accuse
        self.audits = Audits(audit, table.counts) if audit else None
        self.reruns = Reruns(table.counts) if audit else None

    def verify(self, state: UnitState) -> None:
        """Accept a unit's result if the claims suffice, or start the check that is still needed."""
        truth = None if state.outcome is None else outcome_key(state.outcome)
        agreement = find_agreement(state.live(), state.required, truth)
        self._table.disputes.update(state, is_disputed=truth is None and agreement.is_disputed)
        can_run = self._local_runs is not None and not state.local_failed
        if truth is None and agreement.is_disputed and (can_run or agreement.key is None):
            # The majority may be dishonest, so a local run decides whenever one is possible.
            self._dispute(state)
            return
        if agreement.key is None:
            return
        if truth is None and state.wants_local_run and can_run:
            self._start_local_run(state)
            return
        if truth is not None or not self._start_audit(state, agreement, can_run=can_run):
            self._accept(state, agreement)

    def _start_audit(self, state: UnitState, agreement: Agreement, *, can_run: bool) -> bool:
        """Return whether a result needs another check, and start it."""
        if self.audits is None or state.unit is None:
            return False
        receipts = receipts_of(state, state.unit)
        is_contradicted = any(receipt_key(signed) != agreement.key for _, signed in receipts)
        if is_contradicted and can_run:
            self._dispute(state)
            return True
        replica, *others = agreement.right
        if others or not self.audits.wants(replica, is_contradicted=is_contradicted):
            return False
        # A held payment would betray the audit, and miners that audit each other could deadlock.
        self._table.pay(replica)
        state.required = 2
        self._table.request_replica(state)
        return True

    def compare_late(self, replica: Replica, key: ResultKey, accepted: ResultKey) -> None:
        """Compare a claim with the result that was accepted without it."""
        if key == accepted:
            self._table.accept_replica(replica)
        elif replica.state.on_late is not None:
            replica.state.on_late(replica)

    def _on_late(self, finding: Finding, returned: ReturnedUnit | None, replica: Replica) -> None:
        signed = replica.signed
        assert signed is not None
        if self.reruns is None or returned is None:
            self._report(finding, signed)
            self._scheduler.ban(replica.index, describe_difference(signed, finding.key))
            return
        # The faster miner may be the liar.
        self._table.accept_replica(replica)
        returned.receipts.setdefault(replica.index, signed)
        self.reruns.doubt(returned)

    def ended(self, state: UnitState, unit: WorkUnit) -> None:
        """Record the evidence of a unit that ends, with or without a result."""
        if self.audits is not None:
            self.audits.ended(state)
        if (finding := finding_of(state, unit)) is not None:
            for _, signed in receipts_of(state, unit):
                self._report(finding, signed)

    def _report(self, finding: Finding, signed: SignedReceipt) -> None:
        found = finding.against(signed)
        self._table.counts.invalid += bool(found)
        for evidence in found:
            self._accuse(evidence)

    def _dispute(self, state: UnitState) -> None:
        counts = self._table.counts
        if self._local_runs is not None and not state.local_failed:
            counts.disputes += not state.local_running
            state.wants_local_run = True
            self._start_local_run(state)
            return
        claims = sum(replica.claim is not None for replica in state.live())
        if claims < len(state.live()) or state.required > claims:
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
        state.required = claims + 1
        self._table.under_replicated.append(state)
        self._scheduler.fill()

    # ------------------------------------------------------------ local re-execution

    def _start_local_run(self, state: UnitState) -> None:
        if not state.local_running and state.outcome is None:
            state.local_running = True
            self._table.counts.local_runs += 1
            self._spawn(self._run_locally(state))

    async def _run_locally(self, state: UnitState) -> None:
        unit = state.unit
        runs = self._local_runs
        if unit is None or runs is None:
            return
        try:
            state.outcome = await run_unit(runs, unit, unit.fuel_limit)
        except ChunkUnavailable as error:
            # The check cannot take place, and no further miner could get the file either.
            self._table.fail(state, error)
            self._scheduler.fill()
        except Exception as error:
            # A local failure is not the miners' fault, and their results are already paid for.
            LOGGER.warning("unit 0x%s could not be run on this machine: %s", state.unit_id.hex(), error)
            if not self._has_warned:
                self._has_warned = True
                self._warn(f"this machine cannot check results, which now rest on the miners alone: {error}")
            state.local_failed = True
        finally:
            state.local_running = False
        if state.ended:
            return
        if state.local_failed:
            self._on_local_failure(state)
        else:
            self.verify(state)
            self._scheduler.fill()

    def _on_local_failure(self, state: UnitState) -> None:
        """Rely on the miners alone for a unit whose local run failed."""
        state.wants_local_run = False
        state.required = max(state.required, state.replicas_min)
        self.verify(state)
        if not state.ended and len(state.live()) < state.required:
            # The local run was meant to replace missing replicas.
            self._table.request_replica(state)

    # ------------------------------------------------------------ results

    def _accept(self, state: UnitState, agreement: Agreement) -> None:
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
        is_short = outcome.status is Status.OUT_OF_FUEL and state.fuel_limit < (unit.long_limit or 0)
        if not is_short and not unit.is_rerun:
            self._table.counts.done += 1
            self._table.counts.fuel += outcome.fuel
            answers = len(agreement.right) + len(agreement.wrong)
            self._table.counts.substituted += result.own_run and answers < state.replicas_min
            self._table.counts.replicated += state.replicas_min > self._table.replicas
        # Only a unit with an outstanding claim keeps its input for evidence.
        is_outstanding = any(replica.signed is None for replica in state.replicas)
        finding = finding_of(state, unit) if is_outstanding else None
        self._table.end(state)
        for replica in state.replicas:
            # The remaining claims are wrong or belong to dropped replicas.
            if replica.claim is not None and replica.claim.key == agreement.key:
                self._table.accept_replica(replica)
        for index, other in receipts_of(state, unit):
            if receipt_key(other) != agreement.key:
                self._scheduler.ban(index, describe_difference(other, agreement.key))
        self._keep(replace(result, is_counted=False) if is_short or unit.is_rerun else result)
        returned = None
        if self.reruns is not None and not is_short and not result.own_run:
            support = {
                replica.index: replica.signed for replica in agreement.right if replica.signed is not None
            }
            returned = self.reruns.remember(unit, outcome.output, support)
        if finding is not None:
            state.on_late = partial(self._on_late, finding, returned)
        if is_short:
            unit.former = {}
            unit.on_retry(result)
            self._table.requeue(unit, state)
        else:
            unit.on_result(result)
        self._scheduler.learn(unit, outcome, is_short=is_short)
