"""Open a job, follow the chain, move the job's money and close it (protocol 5.2).

`docs/internals/design.md` gives the states, and the rule for each kind of reorganisation.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, Generic

from noria.bindings.access import ChainAccessError, InsufficientFunds, TrailingAccess
from noria.bindings.lost_branches import is_in_group
from noria.bindings.market.calls import MINERS_MAX
from noria.bindings.market.values import Job, JobState
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.assignment.connection import WorkTransport
from noria.market.requester.budget import JobBudget
from noria.market.requester.errors import (
    JobClosed,
    JobError,
    JobNotOpened,
    NotFunded,
    OpeningReverted,
)
from noria.market.requester.inside import current_grant
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract, OpenedJob
from noria.market.requester.journal import JobJournal, JournalError
from noria.market.requester.journal_writer import JournalWriter
from noria.market.requester.lifecycle.client_draw import ClientDraw
from noria.market.requester.lifecycle.draw import ContractDraw
from noria.market.requester.lifecycle.escrow import JobEscrow
from noria.market.requester.lifecycle.opening import JobOpener
from noria.market.requester.lifecycle.parking import ParkedJob
from noria.market.requester.lifecycle.resting import JobRest
from noria.market.requester.lifecycle.roster import AssignmentRoster
from noria.market.requester.lifecycle.top_ups import AutomaticTopUps
from noria.market.requester.lifecycle.tracker import NODE_RETRY_SECONDS, JobTracker
from noria.market.requester.lifecycle.warnings import (
    BudgetRunsOut,
    MachineTrouble,
    NetworkTrouble,
    WarningSink,
    of_kind,
)
from noria.market.requester.lifecycle.workload import A, JobWorkload
from noria.market.requester.status import JobView
from noria.market.requester.vouchers import VoucherLedger
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.concurrency.background import BackgroundTasks, race
from noria.primitives.types import Wei
from noria.primitives.voice import LOGGER

HEAD_SECONDS: Final = 5.0
"""The job reads the chain after each block, and after this time without one."""
RAISE_RETRY_SECONDS: Final = 3.0
"""Delay after a failed attempt to raise a cap."""
FLUSH_SECONDS: Final = 4.0
"""Time for the miners to offer their last batches and receive the approvals."""
HURRIED_FLUSH_SECONDS: Final = 1.0
CLOSE_SECONDS: Final = 20.0
STOP_SECONDS: Final = 2.0
"""Time for the job's tasks to stop."""
REOPENINGS_MAX: Final = 2 * MINERS_MAX
"""Most repetitions of a reverted opening.

A drawn miner can make it revert twice: once without a visible change of its terms, and once more with a
change, for which it is removed.
"""


class JobLifecycle(Generic[A]):
    """One job on the chain and in the journal. It knows no units, and belongs to one event loop.

    Parameters
    ----------
    workload
        Gives the miners their units.
    chain
        Sends the job's transactions and reads its on-chain state.
    transport
        Connects to the miners.
    config
        The job's terms and key. The attribute gets its tickets before the job opens.
    journal
        Stores the job and its receipts; None to store nothing.
    warn
        Receives the warnings.
    clock
        Returns monotonic time in seconds.
    is_idle
        Returns whether the workload has no unit, so that the job may rest. By default, it never rests.

    Attributes
    ----------
    state, problem
        See `JobView`.
    ended, end_reason
        Whether the job takes no more units, and why.
    is_closed_on_chain
        Whether the chain has confirmed the closing.
    tasks
        Background tasks that stop when the job has closed.
    """

    def __init__(
        self,
        workload: JobWorkload[A],
        chain: JobContract,
        transport: WorkTransport,
        config: JobConfig,
        *,
        journal: JobJournal | None,
        warn: WarningSink,
        clock: Callable[[], float],
        is_idle: Callable[[], bool] = bool,
    ) -> None:
        self.chain = chain
        self.config = config
        self.clock = clock
        self.warn = warn
        self.state = "new"
        self.problem = ""
        self.ended = asyncio.Event()
        self.end_reason = ""
        self.is_closed_on_chain = False
        self.budget = JobBudget(total=config.plan.budget)
        # A group's job may have to open again at any time.
        self.vouchers = VoucherLedger(has_one_opening=not is_in_group(chain.access))
        self.writer = JournalWriter(journal, config, chain.requester, clock, of_kind(warn, MachineTrouble))
        self.tasks = BackgroundTasks("job", expected=(ChainAccessError, JobError))
        self.roster = AssignmentRoster(
            workload,
            chain,
            transport,
            config,
            budget=self.budget,
            vouchers=self.vouchers,
            writer=self.writer,
            tasks=self.tasks,
            clock=clock,
        )
        warn_of_budget = of_kind(warn, BudgetRunsOut)
        self.top_ups = AutomaticTopUps(
            config, self.budget, chain, self._top_up_automatically, warn_of_budget, clock
        )
        self._is_idle = is_idle
        self._workload = workload
        self._draw = ContractDraw(chain, self.tasks)
        self._client_draw: ClientDraw | None = None
        if config.draw is not None:
            self._client_draw = ClientDraw(
                chain.access, transport, config, of_kind(warn, NetworkTrouble), clock
            )
        self._tracker = JobTracker(chain, config, self.roster)
        self._rest = JobRest(self.roster.current, lambda: is_idle() and self.is_at_rest)
        self._opener = JobOpener(chain, config, self._tracker, self.writer, self.ended, warn_of_budget)
        self.escrow = JobEscrow(
            chain, config, self.budget, self.vouchers, self._tracker, self.writer, warn_of_budget
        )
        self._is_lost = asyncio.Event()
        self._was_missing = False
        self._balance: int | None = None
        self._raise_at = 0.0
        self._raise_problem = ""
        self._began_at = clock()
        self._hurry = False
        self._has_failed = False
        self._running = asyncio.Lock()
        self._keep: Callable[[], bool] | None = None
        self._is_over_on_chain = False
        self._adopted: ParkedJob | None = None

    @property
    def number(self) -> int:
        """The job's number on chain; 0 until it is open."""
        return self._tracker.number

    @property
    def head(self) -> int:
        """The number of the node's head; 0 until the job is open."""
        return self._tracker.head

    @property
    def is_waiting(self) -> bool:
        """Whether a group's job waits for its opening, lost money or its host. That has its own limit."""
        is_lost = self._tracker.is_missing and is_in_group(self.chain.access)
        return is_lost or self._opener.is_waiting or self.escrow.patience.is_waiting or self._is_cut_off

    @property
    def _is_cut_off(self) -> bool:
        """Whether a submitted script reaches none of the job's miners, as while its host is silent."""
        ready = [each.channel.is_ready for each in self.roster.current if not each.channel.is_over]
        return bool(ready) and not any(ready) and current_grant() is not None

    @property
    def excused_at(self) -> float:
        """When a wait for the chain or for money has last explained a lack of progress."""
        return self.clock() if self.is_waiting else self.top_ups.excused_at

    @property
    def promised(self) -> int:
        """The wei of the vouchers that name the job's former numbers, if a second opening may pay them."""
        # An adopter does not know how many openings its predecessors have sent.
        may_have_duplicate = self._opener.repeated_since is not None or self._adopted is not None
        return self.vouchers.beside(self.number) if may_have_duplicate else 0

    def view(self) -> JobView:
        """Return a snapshot of the job, without the counts of units."""
        config = self.config
        assignments = tuple(each.view() for each in self.roster.current)
        if not assignments and self._adopted is not None and self._adopted.number == self.number:
            assignments = self._adopted.inherited_assignments()
        promised = self.promised
        return JobView(
            state=self.state,
            requester=checksum_address(self.chain.requester),
            budget=str(self.budget.total),
            max_price=str(config.plan.max_price),
            miners=config.plan.miners,
            replicas=config.replicas,
            job=self.number or None,
            balance=None if self._balance is None else str(self._balance),
            free=str(self.budget.free),
            spent=str(self.budget.spent + promised),
            promised=str(promised),
            spent_earlier=str(sum(int(each.earlier) for each in assignments)),
            is_directed=bool(config.plan.named),
            is_group=is_in_group(self.chain.access),
            opened_block=0 if self._tracker.opened is None else self._tracker.opened.block,
            head_block=self.head,
            assign_blocks=self._draw.within_blocks,
            assignments=assignments,
            problem=self._opener.patience.problem or self.escrow.patience.problem or self.problem,
            upload=self.roster.line.up.view(),
            download=self.roster.line.down.view(),
            is_asking=self._client_draw is not None and self._client_draw.is_asking,
            seconds=round(self.clock() - self._began_at, 1),
            retried=self.writer.retried,
        )

    # ------------------------------------------------------------ running

    async def run(self, *loops: Coroutine[Any, Any, None]) -> None:
        """Open the job if it is new, follow it until it ends, and close it. Call this once.

        The workload's endless `loops` run until the job ends. An error in one of them closes the job too.
        """
        async with self._running:
            try:
                await race(self._serve(), *loops)
            except (JobError, ChainAccessError, JournalError) as error:
                self._fail(error)
            finally:
                await self._finish()

    def end(self, *, hurry: bool = False) -> None:
        """Fail the unfinished units, and let `run` close the job. In a `hurry`, it waits less for others."""
        self._hurry = self._hurry or hurry
        if self.state == "new":
            self.state = "closed"
        self._end(JobClosed("the job was closed"))

    async def wait_closed(self) -> None:
        """Wait until `run` has returned, if it has begun."""
        async with self._running:
            pass

    def _fail(self, error: Exception) -> None:
        LOGGER.info("job %s failed: %s", self.number, error)
        self._has_failed = True
        self.problem = str(error)
        self._end(error if isinstance(error, JobError) else JobError(str(error)))

    def _end(self, error: JobError) -> None:
        if not self.ended.is_set():
            self.end_reason = str(error)
            self.ended.set()
            self._opener.patience.wake()
            self._workload.on_ended(error)

    async def _serve(self) -> None:
        if self.state == "new":
            await self._open()
        if not self.ended.is_set():
            await race(self._follow_chain(), self._open_when_lost(), self._tick(), self.ended.wait())

    async def _tick(self) -> None:
        while not self.writer.is_asked_to_close:
            seconds = self._workload.tick()
            if self.state == "running" and not self._is_idle():
                self.top_ups.tick(self.tasks)
            if self._tracker.is_overdue and is_in_group(self.chain.access):
                self._is_lost.set()
            if not self.config.tops_up and self.budget.should_warn():
                self.warn(self.budget.warning(), BudgetRunsOut)
            self.writer.write(self._workload.view)
            await asyncio.sleep(seconds)
        raise JobClosed("another process cancelled the job (`noria job cancel`)")

    # ------------------------------------------------------------ opening

    async def open(self) -> None:
        """Open the job ahead of `run`, which must follow even if this fails.

        Raises
        ------
        JobError, ChainAccessError, JournalError
            If the job cannot be opened.
        """
        try:
            await self._open()
        except (JobError, ChainAccessError, JournalError) as error:
            self._fail(error)
            raise

    async def _open(self) -> None:
        if self._tracker.opened is not None:
            self.state = "running"
            with suppress(ChainAccessError):  # `_follow_chain` tries again.
                await self._on_head(self._tracker.opened.block)
            return
        self.state = "opening"
        # The key is stored first, so that job recovery can close the job if this process dies.
        self.writer.begin()
        await self._read_balance()
        if self._client_draw is None:
            await self._open_on_chain()
        else:
            await self._draw_and_open(self._client_draw)

    async def _draw_and_open(self, draw: ClientDraw) -> None:
        """Open the job with the client's tickets, unless it ends during the draw."""

        def show(problem: str) -> None:
            self.problem = problem

        async def take_tickets() -> None:
            self.roster.plan = await draw.plan(self.writer.bans(), show)
            self.config = replace(self.config, plan=self.roster.plan)

        for reopenings in range(REOPENINGS_MAX + 1):
            await race(take_tickets(), self.ended.wait())
            if self.ended.is_set():
                return
            try:
                await self._open_on_chain()
            except OpeningReverted as error:
                LOGGER.info("%s", error)
                has_changed = await draw.remove_withdrawn()
                if reopenings == REOPENINGS_MAX or not (has_changed or error.was_included):
                    raise
            else:
                return

    async def _open_on_chain(self) -> None:
        is_light = isinstance(self.chain.access, TrailingAccess)
        if is_light:
            self.roster.look_up(self.config.plan.hired)
        await self._opener.open(self.config.plan)
        if self._tracker.opened is None:
            return
        self.escrow.on_opened(self._opener.budget)
        if self._opener.repeated_since is not None:
            self.vouchers.has_one_opening = False
        LOGGER.info("job %s opened in block %s", self.number, self._tracker.opened.block)
        self.state = "running" if self.config.plan.hired else "assigning"
        self.writer.write(self._workload.view, force=True)
        if not self.ended.is_set():
            if is_light:
                # This fetches their proof while `_on_head` waits for that of the job.
                self.tasks.spawn(self.chain.assignments(self.number))
            with suppress(ChainAccessError):  # `_follow_chain` tries again.
                await self._on_head(self._tracker.opened.block)

    async def _open_when_lost(self) -> None:
        """Replace each opening that a group's lost branch has taken with it, together with its payments."""
        while True:
            await self._is_lost.wait()
            plan = self.config.plan
            if not self.config.tops_up:
                # The job may get its old number back, and must then honour its old vouchers.
                plan = replace(plan, budget=Wei(max(plan.budget, self.budget.total)))
            await self._opener.open(plan)
            self._is_lost.clear()

    # ------------------------------------------------------------ parking

    def park(self, keep: Callable[[], bool] = lambda: True) -> None:
        """Leave the job open when it ends, for whatever reason, if `keep` then returns True.

        No message reaches a miner after such an answer, so `keep` can store the final state. A job that is
        cancelled, or over on chain, closes without the question.
        """
        self._keep = keep

    @property
    def will_park(self) -> bool:
        """Whether an ending would ask `keep`."""
        return self._keep is not None and not (self.writer.is_asked_to_close or self._is_over_on_chain)

    @property
    def is_at_rest(self) -> bool:
        """Whether the job has miners, and no error, hurry, reorganisation or pending transaction."""
        is_troubled = self._has_failed or self._hurry or self.problem or self.roster.superseded
        return bool(self.roster.current) and not is_troubled and not self._is_moving_money

    @property
    def _is_moving_money(self) -> bool:
        is_raising = any(each.raising for each in self.budget.assignments.values())
        return is_raising or self.escrow.pending_top_ups > 0

    def parked(self) -> ParkedJob:
        """Return the open job's argument for `adopt`. The caller adds the channels."""
        assert self._tracker.opened is not None
        return ParkedJob(
            self.config.session_key.secret, self.number, self._tracker.opened.block, self.config.plan
        )

    def adopt(self, parked: ParkedJob, budget: int | None = None) -> None:
        """Let `run` continue a job that no other process runs. `parked.configure` gives the configuration.

        `budget` is the wei that the user has given the job. If nobody has recorded that, it is None, and the
        contract's total at the first reading stands for it.

        Raises
        ------
        JournalError
            If the job's row cannot be taken over.
        """
        assert parked.session_key == self.config.session_key.secret
        self.writer.take_over()
        self._tracker.adopt(OpenedJob(parked.number, parked.block))
        self.roster.adopt(parked.channels)
        self.escrow.adopt(parked, budget)
        self._adopted = parked

    # ------------------------------------------------------------ following the chain

    async def _follow_chain(self) -> None:
        while True:
            try:
                head = await self.chain.wait_head(self.head, HEAD_SECONDS)
                await self._on_head(head.number)
                await self._rest.rest_if_idle(self.chain.access)
            except ChainAccessError as error:
                self.problem = f"cannot query the node: {error}"
                await asyncio.sleep(NODE_RETRY_SECONDS)

    async def _on_head(self, number: int) -> None:
        self._tracker.on_head(number)
        job = await self._tracker.find()
        if job is not None and self._was_missing:
            for patience in (self._opener.patience, self.escrow.patience, self.top_ups.patience):
                patience.wake()
        self._was_missing = job is None
        if job is None:
            self.problem = self._tracker.reverted
            if not is_in_group(self.chain.access):
                await self._tracker.check_funding()
        elif job.state is JobState.OPEN:
            await self._draw.advance(job, number)
            self.problem = self._draw.problem
        elif job.state is JobState.ASSIGNED:
            await self._read_assignments(job)
            self._draw.on_drawn()
            self.state = "running"
            self.problem = "" if self.may_raise else self._raise_problem
            await self._read_balance()
        elif self.state == "assigning":
            raise JobClosed(f"job {job.number} was closed before its miners were drawn")
        else:
            self._is_over_on_chain = True
            raise JobClosed(
                f"job {job.number} is over: its deadline has passed, or another process closed it"
            )

    async def _read_assignments(self, job: Job) -> None:
        """Adopt the chain's assignments, caps and budget.

        A reading may or may not show a transaction that overlaps it. An amount that the job itself is
        changing therefore waits for the next reading.
        """
        escrow = self.escrow
        former_total = self.budget.total
        former_caps = {each.channel: each.channel.budget.cap for each in self.roster.current}
        rows = await self.chain.assignments(job.number)
        if len(rows) != job.assignments:
            return  # The two answers describe different blocks.
        checks = (self.chain.is_hired(row, job.session_key) for row in self.roster.changed(job, rows))
        if not all(await asyncio.gather(*checks)):
            return  # A reorganisation has given the number to a job whose miners a stranger may have named.
        held = job.free + sum(row.cap for row in rows)
        if not escrow.inherited and held != escrow.held and await self.chain.job(job.number) != job:
            return  # A block came between the two requests.
        if job.number != self.number:
            return  # The job has opened again meanwhile.
        added = self.roster.update(job, rows)
        caps: dict[MinerChannel, int] = {}
        for assignment, row in zip(self.roster.current, rows, strict=True):
            channel = assignment.channel
            channel.budget.committed = row.committed
            channel.budget.committed_count = row.next_index
            is_unchanged = channel.budget.cap == former_caps.get(channel, channel.budget.cap)
            if is_unchanged and not channel.budget.raising:
                caps[channel] = row.cap
        if not escrow.pending_top_ups and self.budget.total == former_total:
            escrow.read_total(held)
        escrow.read_caps(caps)
        if self.ended.is_set():
            return
        for assignment in added:
            self.roster.connect(assignment)
        self._restore_caps()
        if self.budget.total > former_total:
            self._on_funded()

    def _restore_caps(self) -> None:
        """Repeat the lost raises behind vouchers. The budget counts these already, so no workload would."""
        for channel in (each.channel for each in self.roster.current):
            budget = channel.budget
            if budget.cap < budget.signed and self.may_raise and not (budget.raising or channel.is_over):
                budget.raising = budget.signed - budget.cap
                self.tasks.spawn(self._raise_cap(channel, budget.raising, None))

    async def draw_miner(self) -> None:
        """Let the contract draw another miner with an empty cap, or raise `ChainAccessError`."""
        if self._tracker.is_missing:
            raise ChainAccessError(self._tracker.reverted)
        await self.chain.extend(self.number, 0)

    async def _read_balance(self) -> None:
        with suppress(ChainAccessError):
            self._balance = await self.chain.balance()

    # ------------------------------------------------------------ money

    async def top_up(self, amount: int) -> None:
        """Add `amount` wei to the budget.

        Raises
        ------
        JobError, ChainAccessError
            If the job is not on chain or the transaction fails. See `JobEscrow.grant` for groups.
        """
        if self._tracker.opened is None:
            raise JobNotOpened("the job is not open yet: submit the first call, then try again")
        await self.escrow.grant(amount)
        self._on_funded()

    async def _top_up_automatically(self, amount: int) -> None:
        await self.escrow.top_up(amount)
        self._on_funded()

    def _on_funded(self) -> None:
        if not self.ended.is_set():
            self._workload.on_funded()

    @property
    def may_raise(self) -> bool:
        """Whether the delay after a failed raise has passed."""
        return self.clock() >= self._raise_at

    def raise_cap(
        self, channel: MinerChannel, amount: int, on_unfunded: Callable[[NotFunded], None] | None = None
    ) -> None:
        """Start to move `amount` available wei into a cap that has no pending raise.

        `on_unfunded` is called if the account cannot pay the transaction's fee.
        """
        self.budget.begin_raise(channel.claimant.index, amount)
        self.tasks.spawn(self._raise_cap(channel, amount, on_unfunded))

    async def _raise_cap(
        self, channel: MinerChannel, amount: int, on_unfunded: Callable[[NotFunded], None] | None
    ) -> None:
        try:
            await self.escrow.raise_cap(channel, channel.budget.cap + amount)
        except (ChainAccessError, JobError) as error:
            self._raise_at = self.clock() + RAISE_RETRY_SECONDS
            self._raise_problem = f"a miner's share could not be raised: {error}"
            if not self.ended.is_set():
                self.problem = self._raise_problem
            if on_unfunded is not None and isinstance(error, InsufficientFunds | NotFunded):
                on_unfunded(NotFunded(f"a miner's share of the budget cannot be raised: {error}"))
        finally:
            channel.budget.raising = 0

    # ------------------------------------------------------------ closing

    async def _finish(self) -> None:
        """Park or close the job, stop its tasks, and leave any remaining step to job recovery."""
        self.end()
        try:
            if self._tracker.opened is not None:
                self.state = "running" if self.will_park else "closing"
                try:
                    # The miners get their approvals first, but no failure of that may prevent the closing.
                    await self._flush()
                finally:
                    await self._park_or_close()
            elif not self._opener.may_come:
                self.state = "failed" if self._has_failed else "closed"
            await self._close_duplicates()
        finally:
            for assignment in self.roster.current:
                assignment.channel.close()
            self._workload.on_ended(JobClosed(self.end_reason))
            self.writer.release(self._workload.view)
            with suppress(TimeoutError):
                async with asyncio.timeout(STOP_SECONDS):
                    await self.tasks.stop()

    async def _flush(self) -> None:
        """Wait a limited time until each connected miner has its cancellations and approvals."""
        assignments = self.roster.current
        for assignment in assignments:
            assignment.flush()
        with suppress(TimeoutError):
            async with asyncio.timeout(HURRIED_FLUSH_SECONDS if self._hurry else FLUSH_SECONDS):
                while any(each.channel.is_ready and not each.is_settled for each in assignments):
                    await asyncio.sleep(0.01)
                while self.will_park and self._is_moving_money:
                    await asyncio.sleep(0.01)

    async def _park_or_close(self) -> None:
        if self.will_park and self._keep is not None and self._keep():
            self.state = "parked"
        else:
            self.state = "closing"
            await self._close_on_chain()

    async def _close_on_chain(self) -> None:
        seconds = CLOSE_SECONDS + (0 if self._hurry else self.chain.confirmation_wait_seconds)
        try:
            async with asyncio.timeout(seconds):
                await self._tracker.send_closing()
                self.is_closed_on_chain = True
                await self._read_closed_job()
        except (JobNotOpened, ChainAccessError, TimeoutError) as error:
            if self.is_closed_on_chain:
                return
            reason = str(error) or f"no node confirmed the transaction within {seconds:g} s"
            reason += "; your next job or `noria job cancel` closes it"
            if not self._has_failed:
                self.problem = f"the job could not be closed on chain yet: {reason}"
            LOGGER.warning("job %s could not be closed on chain yet: %s", self.number, reason)

    async def _close_duplicates(self) -> None:
        if (block := self._opener.repeated_since) is not None:
            # Job recovery finds those that this leaves, once the job's row is closed.
            with suppress(ChainAccessError, TimeoutError):
                async with asyncio.timeout(CLOSE_SECONDS):
                    await self._tracker.close_duplicates(block, self._report_duplicate)

    def _report_duplicate(self, number: int) -> None:
        if promised := self.vouchers.under(number):
            self.warn(
                f"a reorganisation has opened the job twice. Its miners may collect up to "
                f"{exact_amount(promised)} in job {number}, which the reported cost includes",
                NetworkTrouble,
            )

    async def _read_closed_job(self) -> None:
        """Make the last snapshot agree with the chain."""
        job = await self._tracker.find()
        if job is not None and job.state is JobState.ENDED:
            self.state = "closed"
            # After a reverted draw, the job ends without miners, and pays nothing.
            self.roster.supersede(self.roster.current[job.assignments :])
        elif job is not None and job.state is JobState.CLOSING:
            await self._read_assignments(job)
