"""Run a native job: join its life cycle on the chain to its units, their placement and its money."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

import msgspec

from noria.market.messages import NativeOffer
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.assignment.connection import WorkTransport
from noria.market.requester.assignment.session import MinerSession
from noria.market.requester.errors import JobError
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.lifecycle.warnings import (
    BudgetRunsOut,
    MachineTrouble,
    WarningSink,
    drop_warning,
    of_kind,
)
from noria.market.requester.lifecycle.workload import TICK_SECONDS
from noria.market.requester.status import JobView
from noria.market.requester.units import WorkUnit
from noria.native.assignment.session import AskOffer, NativeSession
from noria.native.assignment.state import NO_MACHINE, NativeAssignment
from noria.native.job.failures import JobFailures
from noria.native.job.funding import NativeFunding
from noria.native.job.installations import drop_line
from noria.native.job.placement import NativePlacement
from noria.native.job.recruiting import LateHiring, Recruiter
from noria.native.job.units import NativeUnitTable
from noria.native.job.waits import WaitReasons
from noria.native.job.watchdog import QUEUE_SECONDS, NativeWatchdog
from noria.native.matchmaking.software import SoftwareSurvey
from noria.primitives.types import Address


class NativeJob:
    """A native job on chain: it places units on its miners, raises their caps, and delivers the results.

    It runs on the `machines` that `config.plan` names, and has the interface of `JobRunner`. A group's job
    has `hiring`: it also uses machines that come later, and waits for those that sleep. The `survey`
    tells which machine has which command; without one, only their refusals do. `ask_offer` renews labels.

    Returned files arrive in `spool_folder`, or else in the process's own folder.
    """

    def __init__(
        self,
        chain: JobContract,
        transport: WorkTransport,
        config: JobConfig,
        machines: Mapping[Address, NativeOffer],
        *,
        journal: JobJournal | None = None,
        spool_folder: Path | None = None,
        warn: WarningSink = drop_warning,
        on_installation: Callable[[str], None] = drop_line,
        queue_seconds: float = QUEUE_SECONDS,
        is_paused: Callable[[], bool] = bool,
        hiring: LateHiring | None = None,
        survey: SoftwareSurvey | None = None,
        ask_offer: AskOffer | None = None,
    ) -> None:
        config.plan.require_named_miners()
        config = replace(config, hires_later=hiring is not None)
        self.lifecycle: JobLifecycle[NativeAssignment] = JobLifecycle(
            self,
            chain,
            transport,
            config,
            journal=journal,
            warn=warn,
            clock=asyncio.get_running_loop().time,
            is_idle=lambda: not self._units.open,
        )
        self.machines = dict(machines)
        self._spool_folder = spool_folder
        self._ask_offer = ask_offer
        kept = {unit for machine in machines.values() for unit in machine.kept}
        self._failures = JobFailures(self.lifecycle, of_kind(warn, MachineTrouble))
        self._units: NativeUnitTable = NativeUnitTable(self.lifecycle, kept, self._failures)
        self._funding = NativeFunding(self.lifecycle, self._units, of_kind(warn, BudgetRunsOut))
        self._survey = survey or SoftwareSurvey()
        self._survey.on_answer = self._units.changed.set
        recruiter = None if hiring is None else Recruiter(self.lifecycle, self.machines, hiring, self._survey)
        self._placement = NativePlacement(
            self.lifecycle, self._units, self._funding, recruiter, self._survey, is_paused
        )
        self._waits = WaitReasons(self.lifecycle, self._units, self._funding)
        self._watchdog = NativeWatchdog(
            self.lifecycle,
            self._units,
            self._funding,
            on_installation,
            view=self.view,
            is_paused=is_paused,
            queue_seconds=queue_seconds,
        )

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
        """See `JobLifecycle`."""
        return self.lifecycle.is_at_rest

    async def run(self) -> None:
        """Open the job, place its units until it ends, and close it."""
        await self.lifecycle.run(self._placement.run())

    def add(self, work: WorkUnit) -> None:
        """Schedule a unit whose first part is its header."""
        self._units.add(work)

    def stop(self, work: WorkUnit) -> None:
        """Cancel a unit, even if it is running."""
        self._units.stop(work)

    def view(self) -> JobView:
        """Return a snapshot of the job."""
        view = self.lifecycle.view()
        counts = self._units.counts
        limit = self._units.limit
        return msgspec.structs.replace(
            view,
            is_native=True,
            fuel=sum(each.fuel for each in view.assignments),
            units=counts.units,
            done=counts.done,
            failed=counts.failed,
            stopped=counts.stopped,
            waiting=self._units.unplaced,
            max_running=limit.most or 0,
            held_back=self._units.held_back,
            waits=self._waits.views if self._units.open else (),
            problem=view.problem or self._watchdog.disk_problem or self._funding.problem or limit.problem,
        )

    async def top_up(self, amount: int) -> None:
        """Add `amount` wei to the budget, or raise `JobError` or `ChainAccessError`."""
        await self.lifecycle.top_up(amount)

    async def close(self, *, hurry: bool = False) -> None:
        """Cancel the remaining units and close the job. It never hurries, because one result can be dear."""
        self.lifecycle.end()
        await self.lifecycle.wait_closed()

    # ------------------------------------------------------------ the workload

    def on_assigned(self, channel: MinerChannel) -> NativeAssignment:
        """Return the assignment of a new miner."""
        writer = self.lifecycle.writer
        machine = self.machines.get(channel.claimant.miner, NO_MACHINE)
        assignment = NativeAssignment(
            channel, writer, machine, self._spool_folder, self._units.on_change, self._units.limit
        )
        assignment.software = self._survey.of(channel.claimant.miner)
        return assignment

    async def serve(self, assignment: NativeAssignment, session: MinerSession) -> None:
        """Carry an assignment's messages, once its miner has made an offer."""
        await assignment.has_offer.wait()
        native = NativeSession(assignment, session.connection, self._units.fail, self._ask_offer)
        await session.run(native.exchange)

    def tick(self) -> float:
        """Check the time limits, and look for room."""
        self._waits.tick()
        self._watchdog.advance()
        self._failures.tick()
        self._units.changed.set()
        self._placement.seek_room()
        return TICK_SECONDS

    def on_funded(self) -> None:
        """Place the units that wait for money."""
        self._units.changed.set()

    def on_ended(self, error: JobError) -> None:
        """Fail all units."""
        self._units.fail_all(error)
