"""The life cycle of one job: open, assign, run, close (protocol 5.2).

A `JobRunner` belongs to one event loop. It owns a `Scheduler` and one `AssignmentState` per miner, and
follows the chain. `Rebalancer` raises caps and replaces miners. `ReorganisationRecovery` handles reverted
blocks.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict
from typing import Final

from noria.bindings.access import CallReverted, ChainAccessError, Head, InsufficientFunds
from noria.bindings.market.values import ASSIGN_AFTER_BLOCKS, ChainAssignment, Job, JobState
from noria.bindings.sending import TransactionReverted
from noria.market.requester.assignment.connection import Connection, WorkTransport
from noria.market.requester.assignment.session import AssignmentSession
from noria.market.requester.assignment.state import AssignmentState
from noria.market.requester.budget import JobBudget
from noria.market.requester.confidential.sealed_units import SealedFolder
from noria.market.requester.errors import (
    JobClosed,
    JobError,
    JobNotOpened,
    NoEnclave,
    NoMiners,
    NotFunded,
    OpeningOverdue,
)
from noria.market.requester.fuel_estimation import FuelEstimates
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract, OpenedJob
from noria.market.requester.journal import JobJournal, JournalError
from noria.market.requester.journal_writer import JournalWriter
from noria.market.requester.rebalancing import Rebalancer
from noria.market.requester.reorganisation import ReorganisationRecovery
from noria.market.requester.scheduler import Scheduler
from noria.market.requester.status import JobView
from noria.market.requester.units import WorkUnit
from noria.market.requester.verification.claim_checks import Claimant
from noria.market.requester.verification.local_execution import LocalExecution
from noria.market.requester.watchdog import Watchdog
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import format_amount
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import Wei

TICK_SECONDS: Final = 0.25
IDLE_SECONDS: Final = 0.05
"""Tick interval while there are no units; short, so that closing the job is quick."""
HEAD_SECONDS: Final = 5.0
NODE_RETRY_SECONDS: Final = 1.0
"""Delay before retrying a failed request to the node."""
FLUSH_SECONDS: Final = 4.0
"""Time for the miners to offer their last batches and receive the approvals."""
CLOSE_SECONDS: Final = 20.0
REFUSED_BLOCKS: Final = 64
"""A job gives up if its draws have found no miner for this many blocks."""
PAUSED: Final = "no further call is ordered until the returned files can be written: make room on the disk"

LOGGER: Final = logging.getLogger("noria.jobs")


class JobRunner:
    """Runs one job.

    Parameters
    ----------
    chain
        Sends the job's transactions and reads its on-chain state.
    transport
        Connects to the miners.
    config
        The job's terms, key and verification rules.
    local_runs
        Runs units on this machine; None if that is impossible.
    journal
        Stores the job and its receipts; None to store nothing.
    estimates
        Known fuel use by kind of call.
    warn_budget
        Called when most of the budget is spent.
    warn_cover
        Called once, before the job pays a miner more than the court refunds.
    warn_replicas
        Called once for each reason why units run on two miners instead of being audited.
    warn_machine
        Called once for each kind of failure on this machine.
    warn_waiting
        Called once, with the reason, when the job has made no progress for a while.
    warn_miners
        Called once for each unreachable miner, and once if local runs replace miners.
    is_paused
        Returns whether to order no further unit, because this machine cannot store returned files.
    clock
        Returns monotonic time in seconds.
    """

    def __init__(
        self,
        chain: JobContract,
        transport: WorkTransport,
        config: JobConfig,
        *,
        local_runs: LocalExecution | None = None,
        journal: JobJournal | None = None,
        estimates: FuelEstimates | None = None,
        warn_budget: Callable[[str], None] = lambda _: None,
        warn_cover: Callable[[str], None] = lambda _: None,
        warn_replicas: Callable[[str], None] = lambda _: None,
        warn_machine: Callable[[str], None] = lambda _: None,
        warn_waiting: Callable[[str], None] = lambda _: None,
        warn_miners: Callable[[str], None] = lambda _: None,
        is_paused: Callable[[], bool] = bool,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.state = "new"
        self.problem = ""
        self.opened: OpenedJob | None = None
        self.assignments: list[AssignmentState] = []
        plan = config.plan
        self._chain = chain
        self._transport = transport
        self._config = config
        self._clock = clock
        self._writer = JournalWriter(journal, config, chain.requester, clock, warn_machine)
        self._tasks = BackgroundTasks("job", expected=(ChainAccessError, JobError))
        self.budget = JobBudget(total=plan.budget, free=plan.budget)
        self.scheduler = Scheduler(
            config.replicas,
            config.sample,
            local_runs=local_runs,
            spawn=self._tasks.spawn,
            budget=self.budget,
            estimates=estimates,
            keep=self._writer.keep,
            audit=config.audit,
            court=config.court,
            accuse=self._writer.accuse,
            warn_replicas=warn_replicas,
            warn=warn_machine,
            is_paused=is_paused,
            clock=clock,
        )
        self._rebalancer = Rebalancer(
            chain,
            plan,
            self.budget,
            self.scheduler,
            self.assignments,
            may_grow=config.may_grow,
            spawn=self._tasks.spawn,
            warn=warn_budget,
            warn_cover=warn_cover,
            clock=clock,
        )
        self._recovery = ReorganisationRecovery(chain, config, self.budget, self.scheduler, self.assignments)
        self._watchdog = Watchdog(
            self.scheduler,
            self.assignments,
            self.view,
            patience=config.patience,
            warn_waiting=warn_waiting,
            warn_miners=warn_miners,
            clock=clock,
        )
        self._began_at = clock()
        self._head = 0
        self._assign_blocks = 0
        self._balance: int | None = None
        self._connections: list[Connection] = []
        self._closing = asyncio.Event()
        self._hurry = False
        self._over = asyncio.Event()
        self._is_ending = False
        self._opening_may_come = False
        self.is_closed_on_chain = False

    # ------------------------------------------------------------ requests from the client

    def add(self, unit: WorkUnit) -> None:
        """Schedule a unit, or fail it if the job is closing or must not send it."""
        if self._is_ending or self.state == "closed":
            unit.on_start()
            unit.on_error(JobClosed(self.problem or "the job is over: create a new executor"))
            return
        if unit.folder is not None and self._config.custody is not None:
            unit.on_start()
            unit.on_error(JobError("a confidential job sends no plain files, which miners would read"))
            return
        if isinstance(unit.parts[0], SealedFolder) and not self._config.takes_sealed_folders:
            unit.on_start()
            advice = "create the executor with files=[], so that it hires only enclaves that do"
            unit.on_error(NoEnclave(f"an enclave of this job takes no files: {advice}"))
            return
        self.scheduler.add(unit)
        # A pass visits every unit in flight, so skip it while no miner can take another.
        if not self.scheduler.is_saturated:
            self.scheduler.fill()

    def stop(self, unit: WorkUnit) -> None:
        """Cancel a unit, even if it is running."""
        self.scheduler.stop(unit)
        self.scheduler.fill()

    async def top_up(self, amount: int) -> None:
        """Add `amount` wei to the budget.

        Raises
        ------
        JobError, ChainAccessError
            If the job is not open or the transaction fails.
        """
        if self.opened is None:
            raise JobNotOpened("the job is not open yet: submit the first call, then try again")
        await self._chain.top_up(self.opened.number, amount)
        self.budget.top_up(amount)
        self._rebalancer.funded(self.opened.number)

    async def close(self, *, hurry: bool = False) -> None:
        """Close the job after its remaining units, or stop them at once if `hurry` is set."""
        self._hurry = self._hurry or hurry
        self._closing.set()
        if self.state == "new":
            self.state = "closed"
            self._over.set()
        await self._over.wait()

    # ------------------------------------------------------------ life cycle

    async def run(self) -> None:
        """Open the job, run it and close it."""
        self._tasks.spawn(self._watch_for_stall())
        try:
            await self._open()
            await self._assign()
            self.state = "running"
            await self._work()
        except (JobError, ChainAccessError, JournalError) as error:
            LOGGER.info("job %s failed: %s", self.number, error)
            self.problem = str(error)
            failure = error if isinstance(error, JobError) else JobError(str(error))
            self.scheduler.fail_all(failure)
        finally:
            try:
                await self._finish()
            finally:
                self._over.set()

    @property
    def number(self) -> int | None:
        """The job's number, once it is open."""
        return None if self.opened is None else self.opened.number

    @property
    def row(self) -> int | None:
        """The job's row in the journal."""
        return self._writer.row

    async def _open(self) -> None:
        self.state = "opening"
        config = self._config
        plan = self._config.plan
        self._writer.begin()
        with suppress(ChainAccessError):
            self._balance = await self._chain.balance()
        head = await self._chain.head()
        self._writer.opening(nonce=await self._chain.nonce(), block=head.number)
        # However the wait ends, a later block may include the transaction and lock the budget.
        self._opening_may_come = True
        try:
            self.opened = await self._chain.open(plan, config.session_key.address)
        except JobError as error:
            self._opening_may_come = isinstance(error, OpeningOverdue)
            raise
        self.budget.free = plan.budget - (plan.share * len(plan.named) if plan.named else 0)
        LOGGER.info("job %s opened in block %s", self.opened.number, self.opened.block)
        self._writer.write(self.view, force=True)

    async def _assign(self) -> None:
        """Request the draw as early as possible, and wait until the miners are assigned."""
        self.state = "assigning"
        assigning: asyncio.Task[None] | None = None
        refused_block: int | None = None
        number = 0
        is_first = True
        while not self._hurry and (self.scheduler.live or not self._closing.is_set()):
            opened = self._still_open()
            try:
                head = await self._chain.wait_head(number, HEAD_SECONDS)
                number = head.number
                job = await self._read_job(head)
                if job is None:
                    continue
                if job.state is JobState.ASSIGNED:
                    await self._sync_assignments(job)
                    return
                self._assign_blocks = await self._chain.assign_within()
            except ChainAccessError as error:
                await self._back_off(error)
                continue
            if job.state is not JobState.OPEN:
                raise JobClosed(f"job {opened.number} was closed before its miners were drawn")
            if assigning is not None and assigning.done():
                refusal = assigning.exception()
                if isinstance(refusal, InsufficientFunds):
                    raise NotFunded(f"the miners could not be drawn: {refusal}")
                self.problem = "" if refusal is None else f"the miners could not be drawn yet: {refusal}"
                is_refused = isinstance(refusal, CallReverted | TransactionReverted)
                assigning = None
                refused_block = (refused_block or head.number) if is_refused else None
            self._give_up_draw(job, head.number, refused_block)
            if assigning is None and head.number + 1 >= opened.block + ASSIGN_AFTER_BLOCKS:
                draw = self._chain.assign(opened.number, is_certain=is_first)
                assigning = self._tasks.spawn(draw)
                is_first = False
            self._writer.write(self.view)

    def _give_up_draw(self, job: Job, block: int, refused_block: int | None) -> None:
        """Raise `NoMiners` if it is too late for the draw, or if draws have failed since long ago."""
        is_late = block > job.opened_block + self._assign_blocks
        if not is_late and (refused_block is None or block <= refused_block + REFUSED_BLOCKS):
            return
        cause = (
            f"{self.problem or 'no block has included its draw'}; check the node, and start a new job"
            if refused_block is None
            else f"no miner asks {format_amount(Wei(job.max_price))} per fuel or less; raise max_price "
            "(`noria price` lists current prices), or wait for more miners"
        )
        blocks = self._assign_blocks if is_late else REFUSED_BLOCKS
        raise NoMiners(f"job {job.number} was not assigned within {blocks} blocks: {cause}")

    def _still_open(self) -> OpenedJob:
        assert self.opened is not None
        return self.opened

    async def _read_job(self, head: Head) -> Job | None:
        """Read the job at a new head. If a reorganisation reverted it, try to recover and return None."""
        self._head = head.number
        self._recovery.on_head(head.number)
        opened = self._still_open()
        job = await self._chain.job(opened.number)
        if job is not None and job.session_key == self._config.session_key.address:
            return job
        if found := await self._recovery.recover_job(opened):
            self.opened = found
            self.problem = ""
        else:
            self.problem = f"a reorganisation reverted job {opened.number}: it waits for a block again"
        return None

    async def _work(self) -> None:
        self.problem = ""
        watcher = self._tasks.spawn(self._follow_chain())
        try:
            while True:
                if self._hurry or (self._closing.is_set() and not self.scheduler.live):
                    return
                if watcher.done():
                    watcher.result()
                    return
                self.scheduler.tick()
                self._rebalancer.tick(self._still_open().number)
                self.problem = self._rebalancer.take_problem() or self.problem
                self._writer.write(self.view)
                if self._writer.is_asked_to_close:
                    raise JobClosed("another process cancelled the job (`noria job cancel`)")
                await asyncio.wait([watcher], timeout=TICK_SECONDS if self.scheduler.live else IDLE_SECONDS)
        finally:
            watcher.cancel()

    async def _follow_chain(self) -> None:
        """Follow the chain."""
        number = self._head
        while True:
            try:
                head: Head = await self._chain.wait_head(number, HEAD_SECONDS)
                if head.number == number:
                    continue
                number = head.number
                opened = self._still_open()
                job = await self._read_job(head)
                if job is None:
                    continue
                if job.state in (JobState.CLOSING, JobState.ENDED):
                    raise JobClosed(
                        f"job {opened.number} is over: its deadline has passed, or another process closed it"
                    )
                if job.state is JobState.OPEN:
                    # A reorganisation reverted the draw.
                    self._tasks.spawn(self._chain.assign(opened.number))
                    continue
                await self._sync_assignments(job)
                self.problem = ""
            except ChainAccessError as error:
                await self._back_off(error)

    async def _back_off(self, error: ChainAccessError) -> None:
        """Record a failed request to the node and pause before the retry."""
        self.problem = f"cannot query the node: {error}"
        await asyncio.sleep(NODE_RETRY_SECONDS)

    async def _sync_assignments(self, job: Job) -> None:
        """Read the assignments from the chain, start new ones and update changed caps."""
        rows = await self._chain.assignments(job.number)
        if not self.budget.raising:
            self.budget.free = job.free
        known = {assignment.claimant.k: assignment for assignment in self.assignments}
        for row in rows:
            assignment = known.get(row.k)
            if assignment is None:
                self._start_assignment(job, row)
            elif assignment.claimant.miner != row.miner:
                self._recovery.discard_redrawn(assignment)
                self._start_assignment(job, row)
            elif row.k not in self.budget.raising and row.cap != assignment.budget.cap:
                assignment.set_cap(row.cap)
        with suppress(ChainAccessError):
            self._balance = await self._chain.balance()

    def _start_assignment(self, job: Job, row: ChainAssignment) -> None:
        config = self._config
        claimant = Claimant(config.domain.genesis_root, job.number, row.k, row.miner)
        budget = self.budget.add_assignment(row.k, row.price + job.royalty, row.cap)

        assignment = AssignmentState(
            claimant,
            config.terms(job.number, self._transport.peer_id),
            budget,
            self.scheduler,
            key=self._recovery.scheduler_key(row.k),
            on_ban=lambda reason: self._writer.ban(row.miner, reason),
            clock=self._clock,
        )
        self.assignments.append(assignment)
        self.scheduler.assignments[assignment.k] = assignment
        bans = self._writer.bans()
        if config.plan.named and config.plan.named[row.k : row.k + 1] != (row.miner,):
            assignment.exclude("the job did not name this miner")
            return
        if row.miner in bans:
            assignment.exclude(f"it was banned earlier: {bans[row.miner].reason}")
            return
        connection = Connection(self._transport, config.protocol, self._clock)
        self._connections.append(connection)
        session = AssignmentSession(assignment, connection, lambda: self._chain.contact(row.miner))
        if config.cover is not None:
            budget.cover, budget.court_fuel = config.cover.rules.cover, config.cover.rules.fuel_limit_max
        if config.cover is not None and config.audit:
            # Only audits rely on the penalty to deter lies.
            self._tasks.spawn(config.cover.guard(assignment, lambda: self._tasks.spawn(session.run())))
        else:
            self._tasks.spawn(session.run())

    # ------------------------------------------------------------ stall detection

    async def _watch_for_stall(self) -> None:
        """Fail waiting units when the job has stalled."""
        while True:
            await asyncio.sleep(TICK_SECONDS)
            # New blocks count as progress only while the job waits for the chain.
            head = 0 if self.state == "running" else self._head
            pieces = sum(connection.pieces for connection in self._connections)
            self._watchdog.tick(
                (self.state, self.number, head, pieces), self._chain.confirmation_wait_seconds
            )

    # ------------------------------------------------------------ closing

    async def _finish(self) -> None:
        """Approve the last batches, close the job on chain and stop its tasks."""
        self._is_ending = True
        self._watchdog.report_substitution()
        if self._hurry:
            self.scheduler.fail_all(JobClosed("the job was closed"))
        if self.opened is not None:
            self.state = "closing"
            with suppress(TimeoutError, asyncio.CancelledError):
                async with asyncio.timeout(1.0 if self._hurry else FLUSH_SECONDS):
                    await self._flush()
            await self._close_on_chain()
        elif not self._opening_may_come:
            self.state = "failed" if self.problem else "closed"
        for assignment in self.assignments:
            assignment.close()
        with suppress(TimeoutError):
            async with asyncio.timeout(2.0):
                await self._tasks.stop()
        if self.scheduler.reruns is not None:
            self.scheduler.fail_all(JobClosed("the job was closed"))
            self.scheduler.reruns.close()
        self._writer.release(self.view)

    async def _flush(self) -> None:
        """Wait until each miner has its cancellations, and approvals for all its released results."""
        for assignment in self.assignments:
            if assignment.is_usable:
                assignment.flush()
        while any(
            each.is_usable and (each.is_cancelling or not each.is_settled) for each in self.assignments
        ):
            await asyncio.sleep(0.01)

    async def _close_on_chain(self) -> None:
        opened = self._still_open()
        seconds = CLOSE_SECONDS + (0 if self._hurry else self._chain.confirmation_wait_seconds)
        try:
            async with asyncio.timeout(seconds):
                await self._chain.close(opened.number)
                self.is_closed_on_chain = True
                job = await self._chain.job(opened.number)
            if job is not None and job.state is JobState.ENDED:
                self.state = "closed"
        except (ChainAccessError, TimeoutError) as error:
            reason = str(error) or f"no node confirmed the transaction within {seconds:g} s"
            reason += "; your next job or `noria job cancel` closes it"
            self.problem = self.problem or f"the job could not be closed on chain yet: {reason}"
            LOGGER.warning("job %s could not be closed on chain yet: %s", opened.number, reason)

    # ------------------------------------------------------------ status

    def view(self) -> JobView:
        """Return a snapshot of the job."""
        config = self._config
        plan = self._config.plan
        counts = self.scheduler.counts
        return JobView(
            state=self.state,
            requester=checksum_address(self._chain.requester),
            budget=str(self.budget.total),
            max_price=str(plan.max_price),
            miners=plan.miners,
            replicas=config.replicas,
            job=self.number,
            balance=None if self._balance is None else str(self._balance),
            free=str(max(0, self.budget.free)),
            spent=str(self.budget.spent),
            sample=config.sample,
            is_directed=bool(plan.named),
            opened_block=0 if self.opened is None else self.opened.block,
            head_block=self._head,
            assign_blocks=self._assign_blocks,
            waiting=self.scheduler.waiting,
            audit=config.audit,
            places=tuple(assignment.view() for assignment in self.assignments),
            problem=self.problem or (PAUSED if self.scheduler.is_paused() else ""),
            confidential=config.protection,
            seconds=round(self._clock() - self._began_at, 1),
            **{name: value for name, value in asdict(counts).items() if name in JobView.__struct_fields__},
        )
