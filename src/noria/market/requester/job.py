"""A verified job: its miners run units in the sandbox, and it compares their results (protocol 5.2)."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import asdict
from typing import Final

from msgspec.structs import replace

from noria.bindings.lost_branches import is_in_group
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.assignment.connection import WorkTransport
from noria.market.requester.assignment.exchange import exchange_messages
from noria.market.requester.assignment.orders import AssignmentOrders
from noria.market.requester.assignment.session import MinerSession
from noria.market.requester.assignment.state import AssignmentState
from noria.market.requester.closing_report import describe_charge
from noria.market.requester.errors import (
    JobClosed,
    JobError,
)
from noria.market.requester.fuel_estimation import FuelEstimates
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.lifecycle.warnings import (
    MachineTrouble,
    NetworkTrouble,
    NotCovered,
    ResultsCorrected,
    WarningSink,
    drop_warning,
    of_kind,
)
from noria.market.requester.lifecycle.workload import TICK_SECONDS
from noria.market.requester.rebalancing import Rebalancer
from noria.market.requester.scheduling.scheduler import Scheduler
from noria.market.requester.status import JobView
from noria.market.requester.transfer.handover import quicker_miners
from noria.market.requester.units import WorkUnit
from noria.market.requester.verification.local_execution import LocalExecution
from noria.market.requester.watchdog import Watchdog

IDLE_SECONDS: Final = 0.05
"""Tick interval while there are no units; short, so that the first unit soon gets its caps."""
PAUSED: Final = "no further call is ordered until the returned files can be written: make room on the disk"
VOID: Final = (
    "do not use the result that was returned for {}: it came under suspicion, and a second run has not "
    "confirmed it. Others may follow, and the job will end with an error"
)


class JobRunner:
    """Runs one verified job, as the workload of a `JobLifecycle`. It belongs to one event loop.

    Parameters
    ----------
    chain, transport, config, journal, warn, clock
        See `JobLifecycle`.
    local_runs, trial_runs
        Run units on this machine, see `FuelProbes`; None if that is impossible.
    estimates
        Known fuel use by kind of call.
    is_paused
        Returns whether to order no further unit, because this machine cannot store returned files.
    """

    def __init__(
        self,
        chain: JobContract,
        transport: WorkTransport,
        config: JobConfig,
        *,
        local_runs: LocalExecution | None = None,
        trial_runs: LocalExecution | None = None,
        journal: JobJournal | None = None,
        estimates: FuelEstimates | None = None,
        warn: WarningSink = drop_warning,
        is_paused: Callable[[], bool] = bool,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.lifecycle: JobLifecycle[AssignmentState] = JobLifecycle(
            self,
            chain,
            transport,
            config,
            journal=journal,
            warn=warn,
            clock=clock,
            is_idle=lambda: not self.scheduler.live,
        )
        self.assignments = self.lifecycle.roster.current
        self.budget = self.lifecycle.budget
        self._config = config
        self.scheduler: Scheduler = Scheduler(
            config.replicas,
            config.sample,
            local_runs=local_runs,
            trial_runs=trial_runs,
            spawn=self.lifecycle.tasks.spawn,
            budget=self.budget,
            top_ups=self.lifecycle.top_ups if config.tops_up else None,
            estimates=estimates,
            keep=self.lifecycle.writer.keep,
            audit=config.audit,
            court=config.court,
            choose=config.choose,
            may_grow=config.may_grow,
            patience=config.patience,
            has_confidence=config.has_confidence,
            accuse=self.lifecycle.writer.accuse,
            warn_replicas=of_kind(warn, NotCovered),
            warn=of_kind(warn, MachineTrouble),
            warn_void=lambda label: warn(VOID.format(label), ResultsCorrected),
            is_paused=is_paused,
            max_running=config.max_running,
            clock=clock,
        )
        self._rebalancer = Rebalancer(self.lifecycle, self.scheduler)
        self._watchdog = Watchdog(
            self.scheduler,
            self.assignments,
            self.view,
            self._rebalancer.exhaustion,
            patience=config.patience,
            warn=warn,
            clock=clock,
            is_group=is_in_group(chain.access),
        )
        self._is_draining = False

    @property
    def state(self) -> str:
        """See `JobView`."""
        return self.lifecycle.state

    @property
    def row(self) -> int | None:
        """The job's row in the journal."""
        return self.lifecycle.writer.row

    @property
    def is_closed_on_chain(self) -> bool:
        """Whether the chain has confirmed the closing."""
        return self.lifecycle.is_closed_on_chain

    @property
    def is_at_rest(self) -> bool:
        """Whether the job has ended on request, with no change of its miners or money under way."""
        return self._is_draining and self.lifecycle.is_at_rest and not self._rebalancer.is_drawing

    # ------------------------------------------------------------ requests from the client

    def add(self, unit: WorkUnit) -> None:
        """Schedule a unit, or fail it if the job is closing or must not send it."""
        if self.lifecycle.ended.is_set():
            unit.on_start()
            unit.on_error(JobClosed(self.lifecycle.problem or "the job is over: create a new executor"))
            return
        if unit.folder is not None and self._config.custody is not None:
            unit.on_start()
            unit.on_error(JobError("a confidential job sends no plain files, which miners would read"))
            return
        self.scheduler.add(unit)
        # A pass visits every unit in flight, so skip it while no miner can take another.
        if not self.scheduler.is_saturated:
            self.scheduler.fill()

    def stop(self, unit: WorkUnit) -> None:
        """Cancel a unit, even if it is running."""
        self.scheduler.stop(unit)
        self.scheduler.fill()

    async def run(self) -> None:
        """Open the job, run it and close it."""
        try:
            await self.lifecycle.run(self._watch_for_stall())
        finally:
            self.scheduler.reruns.close()
        for assignment in self.assignments:
            # A ban has been reported already.
            if assignment.budget.committed > assignment.budget.received and not assignment.budget.is_banned:
                self.lifecycle.warn(describe_charge(assignment.view()), NetworkTrouble)

    async def top_up(self, amount: int) -> None:
        """Add `amount` wei to the budget, or raise `JobError` or `ChainAccessError`."""
        await self.lifecycle.top_up(amount)

    async def close(self, *, hurry: bool = False) -> None:
        """Close the job after its remaining units, or stop them at once if `hurry` is set."""
        self._is_draining = True
        if hurry or not self.scheduler.live:
            self.lifecycle.end(hurry=hurry)
        await self.lifecycle.wait_closed()

    async def _watch_for_stall(self) -> None:
        """Fail waiting units when the job has stalled, also while it opens."""
        lifecycle = self.lifecycle
        while True:
            await asyncio.sleep(TICK_SECONDS)
            # New blocks count as progress only while the job waits for the chain.
            head = 0 if self.state == "running" else lifecycle.head
            signs = (
                self.state,
                lifecycle.number,
                head,
                lifecycle.roster.line.new_bytes,
                lifecycle.excused_at,
            )
            self._watchdog.tick(signs, lifecycle.chain.confirmation_wait_seconds)

    # ------------------------------------------------------------ the workload

    def on_assigned(self, channel: MinerChannel) -> AssignmentState:
        """Give the scheduler a new miner."""
        if (cover := self._config.cover) is not None:
            channel.budget.cover = cover.rules.cover
            channel.budget.court_fuel = cover.rules.fuel_limit_max
        drawn = self.lifecycle.config.plan.drawn
        index = len(self.scheduler.assignments)
        assignment = AssignmentState(channel, self.scheduler, index=index, skips_resting=bool(drawn))
        self.scheduler.assignments[index] = assignment
        tickets = {place: each for place, each in enumerate(drawn) if each.miner == channel.claimant.miner}
        self.scheduler.seating.grant(assignment.index, tickets)
        if channel.earlier is not None:
            self.scheduler.continue_after(assignment.index, channel.earlier.last_unit)
        return assignment

    async def serve(self, assignment: AssignmentState, session: MinerSession) -> None:
        """Carry an assignment's messages."""
        cover = self._config.cover
        if cover is None or not self._config.audit:
            await exchange_messages(assignment, session)
            return
        # Only audits rely on the penalty to deter lies.
        async with asyncio.TaskGroup() as group:
            await cover.guard(assignment, lambda: group.create_task(exchange_messages(assignment, session)))

    def tick(self) -> float:
        """Handle timeouts, raise caps and replace miners, or end a closing job that has no units left."""
        if self._is_draining and not self.scheduler.live:
            self.lifecycle.end()
        elif self.assignments:
            for assignment in self.assignments:
                assignment.check_charges()
                # Under the lot, a false strike costs an honest miner its seats, which is worse than a delay.
                if assignment.waits_for_client or (self.scheduler.is_lot and assignment.may_wait_for_client):
                    self.scheduler.excuse(assignment.index)
                if self.scheduler.live and assignment.runtimes.next_question() is not None:
                    assignment.channel.has_orders.set()
            self._excuse_transfers()
            self._hand_over()
            self.scheduler.tick()
            self._rebalancer.tick()
        return TICK_SECONDS if self.scheduler.live else IDLE_SECONDS

    def _excuse_transfers(self) -> None:
        """Stop the clocks of the replicas that wait for this machine's line, while it carries new bytes."""
        line = self.lifecycle.roster.line
        self.scheduler.note_line(is_busy=line.is_busy)
        if seconds := line.up.take_explained_seconds():
            for assignment in self.assignments:
                self.scheduler.on_sending(assignment.behind_uploads(), seconds)
        if seconds := line.down.take_explained_seconds():
            for assignment in self.assignments:
                self.scheduler.on_receiving(assignment.behind_downloads(), seconds)

    def _hand_over(self) -> None:
        """Offer the replicas that wait for uploads to idle miners that would have their data much sooner."""
        waiting = [(each.orders, replica) for each in self.assignments for replica in each.behind_uploads()]
        idle = self._idle_miners() if waiting else {}
        for holder, replica in waiting:
            self.scheduler.ordering.yield_to_duplicate(replica)
            if (unit := replica.state.unit) is not None:
                indexes = [idle[each] for each in quicker_miners(unit, holder, idle)]
                if indexes and self.scheduler.ordering.hand_over(replica, indexes):
                    idle = self._idle_miners()

    def _idle_miners(self) -> dict[AssignmentOrders, int]:
        return {each.orders: each.index for each in self.assignments if each.idle_workers() > 0}

    def on_funded(self) -> None:
        """Distribute a top-up."""
        if self.assignments:
            self._rebalancer.funded()

    def on_ended(self, error: JobError) -> None:
        """Fail all units."""
        self._watchdog.report_substitution()
        self._watchdog.report_runtimes()
        self.scheduler.fail_all(error)

    def view(self) -> JobView:
        """Return a snapshot of the job."""
        counts = asdict(self.scheduler.counts)
        view = self.lifecycle.view()
        benched = {each.claimant.index for each in self.assignments if each.index in self.scheduler.benched}
        lack_of_money = self.lifecycle.top_ups.patience.problem if self.scheduler.waiting else ""
        return replace(
            view,
            assignments=tuple(replace(each, sits_out=each.index in benched) for each in view.assignments),
            sample=self._config.sample,
            audit=self._config.audit,
            confidential=self._config.protection,
            choose=self._config.choose,
            waiting=self.scheduler.waiting,
            max_running=self._config.max_running or 0,
            held_back=self.scheduler.held_back,
            problem=self.lifecycle.problem or (PAUSED if self.scheduler.is_paused() else lack_of_money),
            **{name: value for name, value in counts.items() if name in JobView.__struct_fields__},
        )
