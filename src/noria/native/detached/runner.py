"""Answer a program's units from a folder's detached jobs, which outlive it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import CancelledError
from contextlib import AbstractContextManager, suppress
from typing import Final

from noria.bindings.access import ChainAccessError
from noria.bindings.market.job_on_chain import JobOnChain
from noria.jail.protocol.calls import split_input
from noria.market.requester.errors import JobClosed, JobError
from noria.market.requester.job_config import JobConfig
from noria.market.requester.journal import JournalError
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.lifecycle.warnings import NetworkTrouble
from noria.market.requester.lifecycle.workload import TICK_SECONDS
from noria.market.requester.status import JobView
from noria.market.requester.units import WorkUnit
from noria.native.detached.assignment import PrepaidAssignment
from noria.native.detached.book import JobRecord, OrderBookError
from noria.native.detached.hiring import DetachedOpener
from noria.native.detached.job import CHAIN_SECONDS, DetachedJob
from noria.native.detached.waiters import AwaitedUnits
from noria.primitives.addresses import checksum_address
from noria.primitives.voice import Once

QUIET_BLOCKS: Final = 10
"""The user is told of a wait for more blocks than this."""


class DetachedRunner:
    """Answers a program's units from a folder's detached jobs, which it runs one after another.

    It adopts the folder's job or opens one, and opens another after a deadline. It belongs to one event loop.

    A unit gets the collected result with its nonce, or waits for that nonce's open order, or is ordered.
    `guard` closes a new job if this process dies before the job is detached.

    Attributes
    ----------
    job
        The latest job.
    error
        Why the waiting units have failed, until the next attempt.
    is_idle
        Whether no job runs or is being prepared.
    collects
        Whether to open a job for the results of an ended one, even if no unit waits.
    """

    def __init__(
        self, opener: DetachedOpener, guard: Callable[[JobConfig], AbstractContextManager[object]]
    ) -> None:
        self._opener = opener
        self._context = opener.context
        self._guard = guard
        self._waiters = AwaitedUnits(self._context.book)
        self._woken = asyncio.Event()
        self._is_ending = False
        self._is_cancelled = False
        self._is_collecting = False
        self.job: DetachedJob | None = None
        self.error: JobError | None = None
        self.is_idle = False
        self.collects = False
        plan = opener.config.plan
        requester = checksum_address(self._context.chain.requester)
        self._view = JobView("new", requester, str(plan.budget), str(plan.max_price), plan.miners, replicas=1)
        self.viewed_at = time.monotonic()

    def view(self) -> JobView:
        """Return the snapshot from the latest `refresh`. Any thread may call this."""
        return self._view

    def refresh(self) -> None:
        """Take a snapshot, and note its time in `viewed_at`."""
        if self.job is not None:
            self._is_collecting = self.running is not None and self.job.is_collecting
            self._view = self.job.view()
        self.viewed_at = time.monotonic()

    def may_have_ended(self, nonce: bytes) -> bool:
        """Return whether a call's result may be on its way to the program. Any thread may call this."""
        return self._is_collecting or nonce not in self._waiters.units

    @property
    def state(self) -> str:
        """See `JobView`."""
        return self._view.state

    @property
    def row(self) -> int | None:
        """The latest job's row in the journal."""
        return None if self.job is None else self.job.lifecycle.writer.row

    @property
    def lifecycle(self) -> JobLifecycle[PrepaidAssignment] | None:
        """The life cycle of the job, once there is one."""
        return None if self.job is None else self.job.lifecycle

    @property
    def is_closed_on_chain(self) -> bool:
        """Whether the chain has confirmed the closing of the latest job."""
        return self.job is not None and self.job.lifecycle.is_closed_on_chain

    @property
    def running(self) -> DetachedJob | None:
        """The latest job, unless it has ended."""
        return None if self.job is None or self.job.lifecycle.ended.is_set() else self.job

    # ------------------------------------------------------------ units

    def add(self, work: WorkUnit) -> None:
        """Wait for a unit's result."""
        nonce = nonce_of(work)
        if nonce in self._waiters.units:
            work.on_error(JobError("another call with this nonce has not ended yet"))
            return
        self._waiters.units[nonce] = work
        try:
            self._waiters.answer(nonce)
        except OrderBookError as error:
            self._waiters.fail(nonce, error)
        if nonce not in self._waiters.units:
            return
        if self._is_ending:
            self._waiters.fail(nonce, CancelledError())
        elif self.running is not None:
            self.running.want(nonce)
        else:
            self.is_idle = False
            self._woken.set()

    def stop(self, work: WorkUnit) -> None:
        """Stop waiting for a unit. A miner that has its call goes on."""
        nonce = nonce_of(work)
        if self._waiters.units.get(nonce) is work:
            self._waiters.fail(nonce, CancelledError())
            if self.running is not None:
                self.running.abandon(nonce)

    def withdraw(self, nonce: bytes) -> None:
        """Cancel a call at its miner, now or when a later process reaches that miner."""
        # The book remembers its error, and `DetachedJob.tick` ends the job with it.
        with suppress(OrderBookError):
            self._context.book.withdraw(nonce)
        if self.running is not None:
            self.running.withdraw(nonce)

    # ------------------------------------------------------------ jobs

    async def run(self) -> None:
        """Run jobs until `close`. After a failure, the next unit tries again."""
        while True:
            try:
                await self._run_jobs()
            except Exception as error:
                self.error = error if isinstance(error, JobError) else JobError(str(error) or repr(error))
                self._waiters.fail_all(self.error)
            while not (self._is_ending or self._waiters.units):
                self.is_idle = True
                self._woken.clear()
                await self._woken.wait()
            if self._is_ending:
                return

    async def top_up(self, amount: int) -> None:
        """Add `amount` wei to the budget, once the job is open."""
        job = await self._open_job()
        await job.top_up(amount)
        # A job that a reorganisation has changed meanwhile is adopted again with its earlier budget.
        while job.is_superseded:
            key = job.record.parked.session_key
            job = await self._open_job()
            if job.record.parked.session_key != key:
                break  # `_budget` may have passed the amount on already.
            await job.top_up(amount)
        self.refresh()

    async def _open_job(self) -> DetachedJob:
        """Wait until a job has its miners, and return it. Raise `JobError` if none is coming."""
        while not (self.is_idle or (self.running is not None and self.running.lifecycle.roster.current)):
            await asyncio.sleep(TICK_SECONDS)
        if self.running is None:
            raise JobError("the job is not open yet: submit the first call, then try again")
        return self.running

    async def close(self, *, hurry: bool = False) -> None:
        """Stop waiting, and let `run` leave the job, or close it if no order is open."""
        self._is_ending = True
        self._waiters.fail_all(CancelledError())
        self._woken.set()
        if self.running is not None:
            self.running.lifecycle.end()

    async def _run_jobs(self) -> None:
        """Run the folder's job and its successors, until none is needed or one ends with an error."""
        if self._is_cancelled:
            raise JobClosed("the job was cancelled: start a new executor to run its calls")
        self.error = None
        deadlines = 0
        while (job := await self._next_job()) is not None:
            self.job = job
            if self._is_ending:
                if job.lifecycle.number:
                    with suppress(JobError, JournalError):
                        await job.lifecycle.open()  # Its last snapshot needs the assignments.
                job.lifecycle.end()
            with self._guard(job.lifecycle.config):
                await job.run()
            self.refresh()
            if job.lifecycle.is_closed_on_chain:
                with suppress(ChainAccessError, JournalError):  # The next `find` does the same.
                    await self._opener.read_and_retire(job.record)
            if self._is_ending:
                return
            assert job.error is not None
            if not isinstance(job.error, JobClosed):
                raise job.error
            # Somebody has closed the job before its deadline, as ``noria job cancel`` does. A new job would
            # undo that.
            if not (job.is_superseded or await self._has_expired(job)):
                self._is_cancelled = True
                raise job.error
            # After the first deadline, a new job continues the calls. A second deadline fails them with
            # `JobClosed`. A job that a reorganisation has changed is only adopted again, and does not count.
            if not job.is_superseded:
                deadlines += 1
            if deadlines > 1:
                raise job.error

    async def _next_job(self) -> DetachedJob | None:
        """Return the folder's open job, or a new one if there is work for it; otherwise None."""
        if self.job is not None and not self.job.lifecycle.config.tops_up:
            # The budget of the script that has opened the job also limits its successor.
            self._opener = self._opener.without_top_ups()
        terms = await self._opener.find()
        if terms is not None and terms[1].is_for_collecting and not self.collects:
            terms = terms[0], await self._opener.with_budget(terms[1], await self._budget())
        if terms is None and (self._waiters.units or self.collects):
            budget = await self._budget()
            # The program may have dropped its calls during that wait.
            if not self._is_ending and (self._waiters.units or self.collects):
                terms = await self._opener.plan(list(self._waiters.units.values()), budget)
        return None if terms is None else DetachedJob(self._context, *terms, self._waiters)

    async def _budget(self) -> int:
        """Return the budget of a new job. All jobs of one program share one budget."""
        if self.job is None or self._opener.config.tops_up:
            return self._opener.config.plan.budget
        record = self._context.book.job() or self.job.record
        # `earlier` includes a job's own cost once the job is retired, so the difference is that cost.
        spent = record.earlier - self.job.record.earlier
        if record.is_over and self._context.book.order_counts():
            spent = max(spent, await self._final_charge(self.job.record))
        # Miners may still cash the vouchers of a job that this branch lacks, or has under another number.
        found = await self._read_patiently(self.job.record)
        spent += self.job.lifecycle.vouchers.beside(0 if found is None else found.job.number)
        return max(0, self.job.lifecycle.budget.total + self.job.record.unlocked - spent)

    async def _final_charge(self, record: JobRecord) -> int:
        """Wait until a closed job's miners can commit nothing more, and return the wei that they have.

        Only the chain shows what they have charged for the results that this process has not collected.
        """
        once = Once()
        while (found := await self._read_patiently(record)) is not None:
            # The miners of a closed job can commit receipts until `refund_block`, when the rest can be
            # refunded.
            blocks = (found.refund_block or 0) - found.block
            if blocks <= 0 or self._is_ending:
                return found.committed
            if blocks > QUIET_BLOCKS and once.claim():
                self._context.warn(
                    f"job {found.job.number} is over, but miners can charge for {blocks:,} more blocks. The "
                    "next job then gets the rest of the budget; running the script again starts it with a "
                    "new one",
                    NetworkTrouble,
                )
            await asyncio.sleep(CHAIN_SECONDS)
        return 0

    async def _read_patiently(self, record: JobRecord) -> JobOnChain | None:
        """Read a job. One lost answer must not end a wait of hours."""
        end = time.monotonic() + self._opener.config.patience
        while True:
            try:
                return await self._opener.read(record)
            except ChainAccessError:
                if self._is_ending or time.monotonic() > end:
                    raise
            await asyncio.sleep(CHAIN_SECONDS)

    async def _has_expired(self, job: DetachedJob) -> bool:
        if job.lifecycle.writer.is_asked_to_close:
            return False
        return (await self._context.chain.head()).timestamp >= job.record.parked.plan.deadline


def nonce_of(work: WorkUnit) -> bytes:
    """Return the nonce in a native unit's header."""
    return split_input(work.parts[0].data)[0].nonce
