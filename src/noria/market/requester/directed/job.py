"""The life cycle of a private job with named miners: open it, follow the chain, raise caps and close it."""

from __future__ import annotations

import asyncio
import logging
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, Generic, TypeAlias, TypeVar

from noria.bindings.access import ChainAccessError
from noria.bindings.market.values import ChainAssignment, Job, JobState
from noria.market.requester.assignment.connection import Connection, WorkTransport
from noria.market.requester.assignment.session import stay_connected
from noria.market.requester.budget import AssignmentBudget
from noria.market.requester.directed.assignment import DirectedAssignment
from noria.market.requester.errors import JobClosed, JobError, OpeningOverdue
from noria.market.requester.job import (
    CLOSE_SECONDS,
    FLUSH_SECONDS,
    HEAD_SECONDS,
    NODE_RETRY_SECONDS,
    TICK_SECONDS,
)
from noria.market.requester.job_config import JobConfig, JobTerms
from noria.market.requester.job_contract import JobContract, OpenedJob
from noria.market.requester.journal import JobJournal
from noria.market.requester.journal_writer import JournalWriter
from noria.market.requester.status import JobView
from noria.market.requester.verification.claim_checks import Claimant
from noria.primitives.addresses import checksum_address
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import Address

A = TypeVar("A", bound=DirectedAssignment)
Exchange: TypeAlias = Callable[[], Awaitable[None]]

RAISE_RETRY_SECONDS: Final = 10.0

LOGGER: Final = logging.getLogger("noria.jobs")


class DirectedJob(ABC, Generic[A]):
    """Hires the miners that `config.plan` names. A subclass gives them units. Use it from one event loop.

    Call `close` even if `open` fails. The parameters are those of `JobRunner`.
    """

    def __init__(
        self,
        chain: JobContract,
        transport: WorkTransport,
        config: JobConfig,
        *,
        journal: JobJournal | None = None,
        warn: Callable[[str], None] = lambda _: None,
    ) -> None:
        if config.plan.public or not config.plan.named:
            raise ValueError("this kind of job must name its miners and must not be public")
        self._chain = chain
        self._transport = transport
        self._config = config
        self._clock = asyncio.get_running_loop().time
        self._writer = JournalWriter(journal, config, chain.requester, self._clock, warn)
        self._tasks = BackgroundTasks("directed job")
        self._assignments: dict[Address, A] = {}
        self._superseded: dict[tuple[Address, int, int], A] = {}
        """Assignments of other branches, by miner, job number and price. Their vouchers may apply again."""
        self._opened: OpenedJob | None = None
        self._state = "new"
        self._problem = ""
        self._end_reason = ""
        self._total = int(config.plan.budget)
        self._head = 0
        self._began_at = self._raise_at = self._clock()
        self._close_seconds = CLOSE_SECONDS
        self.is_closed_on_chain = False
        self._changed = asyncio.Event()
        self._ended = asyncio.Event()
        self._reading = asyncio.Lock()
        self._closing = asyncio.Lock()

    @property
    def number(self) -> int:
        """The job's number on chain; 0 until it is open."""
        return 0 if self._opened is None else self._opened.number

    @property
    def miners(self) -> list[Address]:
        """The hired miners that are neither banned nor gone for good."""
        return [miner for miner, each in self._assignments.items() if not each.ended.is_set()]

    @property
    def spent(self) -> int:
        """The price in wei of all output so far."""
        return sum(each.owed for each in self._assignments.values())

    @property
    def _free(self) -> int:
        return max(
            0, self._total - sum(each.budget.cap + each.budget.raising for each in self._assignments.values())
        )

    @abstractmethod
    def _hire(
        self, claimant: Claimant, terms: JobTerms, budget: AssignmentBudget, connection: Connection
    ) -> tuple[A, Exchange]:
        """Return a new assignment, and what runs while its miner is connected."""

    @abstractmethod
    def _on_tick(self) -> None:
        """Raise caps and check time limits."""

    # ------------------------------------------------------------ life cycle

    async def open(self) -> None:
        """Open the job and start to connect. Raise `JobError`, `ChainAccessError` or `JournalError`."""
        self._writer.begin()
        head = await self._chain.head()
        self._writer.opening(nonce=await self._chain.nonce(), block=head.number)
        # However the wait ends, a later block may include the transaction and lock the budget.
        self._state = "opening"
        try:
            self._opened = await self._chain.open(self._config.plan, self._config.session_key.address)
        except JobError as error:
            self._state, self._problem = (
                "opening" if isinstance(error, OpeningOverdue) else "failed",
                str(error),
            )
            raise
        self._state, self._head = "running", self._opened.block
        self._writer.write(self.view, force=True)
        await self._read_chain()
        self._tasks.spawn(self._follow_chain())
        self._tasks.spawn(self._tick())

    async def wait_closed(self) -> str:
        """Wait until the job takes no more units, and return the reason."""
        await self._ended.wait()
        return self._end_reason

    async def close(self) -> None:
        """Cancel all units, approve the last batches and close the job on chain."""
        try:
            await self._settle("the job was closed")
        finally:
            for assignment in self._assignments.values():
                assignment.close(self._end_reason)
            self._state = "failed" if self._state == "new" else self._state
            self._writer.release(self.view)
            await self._tasks.stop()

    def _end(self, reason: str) -> None:
        self._end_reason = self._end_reason or reason
        self._ended.set()
        self._changed.set()

    async def _settle(self, reason: str) -> None:
        self._end(reason)
        async with self._closing:
            if self._state != "running":
                return
            self._state = "closing"
            for assignment in self._assignments.values():
                assignment.flush(JobClosed(self._end_reason))
            deadline = self._clock() + FLUSH_SECONDS
            while self._clock() < deadline and not all(
                each.is_settled for each in self._assignments.values()
            ):
                await asyncio.sleep(0.01)
            seconds = self._close_seconds
            try:
                async with asyncio.timeout(seconds):
                    job = await self._own_job()
                    if job is not None and job.state is JobState.ASSIGNED:
                        await self._chain.close(job.number)
                    self.is_closed_on_chain = job is not None
            except (ChainAccessError, TimeoutError) as error:
                cause = str(error) or f"no confirmation within {seconds:g} s"
                self._problem = (
                    f"not closed on chain yet ({cause}); your next job or `noria job cancel` closes it"
                )
                LOGGER.warning("job %s is %s", self.number, self._problem)
            for assignment in self._assignments.values():
                assignment.close(self._end_reason)
            self._writer.write(self.view, force=True)

    async def _tick(self) -> None:
        while not (self._ended.is_set() or self._writer.is_asked_to_close):
            await asyncio.sleep(TICK_SECONDS)
            self._on_tick()
            self._writer.write(self.view)
        await self._settle("another process cancelled the job (`noria job cancel`)")

    # ------------------------------------------------------------ the chain

    async def _follow_chain(self) -> None:
        while not self._ended.is_set():
            try:
                self._head = (await self._chain.wait_head(self._head, HEAD_SECONDS)).number
                await self._read_chain()
            except ChainAccessError as error:
                self._problem = f"cannot query the node: {error}"
                await asyncio.sleep(NODE_RETRY_SECONDS)

    async def _own_job(self) -> Job | None:
        """Read the job, which a reorganisation may have removed or given another number."""
        assert self._opened is not None
        key = self._config.session_key.address
        job = await self._chain.job(self.number)
        if job is None or job.session_key != key:
            self._opened = await self._chain.reopened(self._opened, key) or self._opened
            job = await self._chain.job(self.number)
        return job if job is not None and job.session_key == key else None

    async def _read_chain(self) -> None:
        async with self._reading:
            job = await self._own_job()
            rows = [] if job is None else await self._chain.assignments(job.number)
        if self._ended.is_set():
            return
        if job is None or tuple(row.miner for row in rows) != self._config.plan.named:
            self._problem = f"a reorganisation reverted job {self.number}: it waits for a block again"
        elif job.state is not JobState.ASSIGNED:
            self._end(f"job {job.number} is over: its deadline has passed, or another process closed it")
        else:
            self._problem = self._problem if self._clock() < self._raise_at else ""
            for row in rows:
                self._update_assignment(job, row)

    def _update_assignment(self, job: Job, row: ChainAssignment) -> None:
        config = self._config
        price = row.price + job.royalty
        known = self._assignments.get(row.miner)
        if known is not None:
            if (known.claimant.job, known.budget.price) == (job.number, price) or known.budget.is_banned:
                known.set_cap(row.cap)
                return
            known.close("a reorganisation changed the job")
            self._superseded[row.miner, known.claimant.job, known.budget.price] = known
        if (former := self._superseded.pop((row.miner, job.number, price), None)) is not None:
            # It stays closed. A fresh start would contradict the miner's receipts and voucher.
            self._assignments[row.miner] = former
            former.set_cap(row.cap)
            return
        terms = config.terms(job.number, self._transport.peer_id)
        claimant = Claimant(config.domain.genesis_root, job.number, row.k, row.miner)
        connection = Connection(self._transport, config.protocol, self._clock)
        assignment, exchange = self._hire(claimant, terms, AssignmentBudget(price, row.cap), connection)
        self._assignments[row.miner] = assignment
        find_miner = partial(self._chain.contact, row.miner)
        self._tasks.spawn(stay_connected(assignment, connection, find_miner, assignment.ended, exchange))

    async def _raise_cap(self, assignment: A) -> None:
        try:
            await self._chain.raise_cap(self.number, assignment.claimant.k, assignment.budget.raising)
            await self._read_chain()
        except ChainAccessError as error:
            self._problem = f"a miner's cap could not be raised: {error}"
            self._raise_at = self._clock() + RAISE_RETRY_SECONDS
        finally:
            assignment.budget.raising = 0

    def view(self) -> JobView:
        """Return a snapshot of the job."""
        plan = self._config.plan
        places = tuple(each.view() for each in self._assignments.values())
        units = sum(each.started for each in self._assignments.values())
        done = sum(each.done for each in places)
        return JobView(
            state=self._state,
            requester=checksum_address(self._chain.requester),
            budget=str(self._total),
            max_price=str(plan.max_price),
            miners=plan.miners,
            replicas=plan.replicas,
            job=self.number or None,
            free=str(self._free),
            spent=str(self.spent),
            is_directed=True,
            opened_block=0 if self._opened is None else self._opened.block,
            head_block=self._head,
            units=units,
            done=done,
            stopped=units - done - sum(each.ordered for each in places),
            fuel=sum(each.fuel for each in places),
            places=places,
            problem=self._problem,
            seconds=round(self._clock() - self._began_at, 1),
        )
