"""A job that stays open between requests, and its successors, which share one budget."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Set
from contextlib import AbstractAsyncContextManager, suppress
from typing import Final

from noria.account.wallet import WalletError
from noria.bindings.access import ChainAccessError
from noria.inference.engine.formats import GUIDED_MAGIC
from noria.inference.streaming.job import StreamingJob
from noria.market.requester.errors import BudgetSpent, JobClosed, JobError, NoMiners
from noria.market.requester.journal import JournalError
from noria.primitives.addresses import checksum_address
from noria.primitives.concurrency.background import race
from noria.primitives.types import Address

RENEWAL_SECONDS: Final = 30.0
"""Shortest life of a successor, because opening and closing a job costs gas."""
STRANDED_PERCENT_MIN: Final = 5
"""The smallest part of the budget that is worth a new job."""

OpenJob = Callable[[int], AbstractAsyncContextManager[StreamingJob]]
"""Opens a job with this budget in wei."""


def can_run(job: StreamingJob, input: bytes) -> bool:
    """Return whether a job's program can run a unit. Any other unit could get an honest miner banned."""
    return job.is_guided or not input.startswith(GUIDED_MAGIC)


class StandingJob:
    """A series of jobs with one budget, from which requests get their miners while `run` is running.

    A job cannot hire further miners, so it is closed and replaced when it has no usable miner left.

    Attributes
    ----------
    ready
        Set unless a job is being opened.
    number
        The latest job's number on chain, or 0.
    """

    def __init__(self, open_job: OpenJob, budget: int, notify: Callable[[str], None]) -> None:
        self._open_job = open_job
        self._budget = budget
        self._notify = notify
        self._remaining = budget
        self._spent = 0
        self._job: StreamingJob | None = None
        self._problem = "no job is open: try again later"
        self._clock = asyncio.get_running_loop().time
        self._renewable_at = self._clock()
        self._renewal = asyncio.Event()
        self.ready = asyncio.Event()
        self.banned: set[Address] = set()
        self.number = 0

    @property
    def spent(self) -> int:
        """The price in wei of all units so far."""
        return self._spent + (self._job.spent if self._job else 0)

    @property
    def is_guided(self) -> bool:
        """Whether the open job runs the guided program; True if no job is open."""
        return self._job is None or self._job.is_guided

    async def run(self) -> None:
        """Keep a job open, and close it when cancelled.

        Raises
        ------
        JobClosed
            If the user cancels the job from another process.
        JobError, ChainAccessError, JournalError, WalletError
            If the first attempt to open a job fails for another reason than a lack of miners.
        """
        is_first = True
        while True:
            self._renewal.clear()
            try:
                reason = await self._hold_job()
            except (JobError, ChainAccessError, JournalError, WalletError) as error:
                if is_first and not isinstance(error, NoMiners):
                    raise
                self._problem = str(error)
                self._notify(f"no job is open, and the next request tries again: {error}")
                self.ready.set()
                await self._renewal.wait()
            else:
                if reason is not None:
                    raise JobClosed(reason)
            is_first = False

    async def _hold_job(self) -> str | None:
        """Hold one job until it needs a successor. Return the reason if it ends before that."""
        try:
            async with self._open_job(self._remaining) as job:
                if self.number:
                    self._renewable_at = self._clock() + RENEWAL_SECONDS
                self._job = job
                self.number = job.number
                self._notify(f"job {job.number} is open, with {', '.join(map(checksum_address, job.miners))}")
                self.ready.set()
                reason = await race(job.wait_closed(), self._renewal.wait())
                return reason if isinstance(reason, str) else None
        finally:
            if self._job is not None:
                # The user may have topped up the job on chain, which does not raise this budget.
                self._remaining = min(self._remaining, self._job.remaining)
                self._spent = self.spent
                self._job = None

    async def choose(
        self, fuel: int, exclude: Set[Address], prefer: Address | None = None
    ) -> tuple[StreamingJob, Address]:
        """Return a miner that can be paid for `fuel`, from a new job if necessary, or raise `JobError`."""
        await self.ready.wait()
        job = self._job
        try:
            return await self.choose_hired(fuel, exclude, prefer=prefer)
        except JobError as error:
            # Several requests can fail at once. Only the first asks for a new job, and the others wait for
            # it.
            if self.ready.is_set() and self._job is job:
                if not self._would_renewal_help(error, fuel):
                    raise
                if job is not None:
                    self._notify(f"job {job.number} has no usable miner left: opening a new job")
                self.ready.clear()
                self._renewal.set()
        await self.ready.wait()
        return await self.choose_hired(fuel, exclude, prefer=prefer)

    async def choose_hired(
        self,
        fuel: int,
        exclude: Set[Address],
        *,
        prefer: Address | None = None,
        by_lot: bool = False,
    ) -> tuple[StreamingJob, Address]:
        """Return one of the current job's least busy miners, or any by lot. Otherwise raise `JobError`."""
        if (job := self._job) is None:
            raise NoMiners(self._problem)
        if not by_lot:
            return job, await job.choose(fuel, exclude={*exclude, *self.banned}, prefer=prefer)
        if (miner := job.draw(fuel, exclude)) is None or miner in self.banned:
            raise NoMiners("the lot has fallen on a miner that cannot work now")
        return job, miner

    def _would_renewal_help(self, error: JobError, fuel: int) -> bool:
        if (job := self._job) is None:
            return True
        if self._clock() < self._renewable_at:
            return False
        if isinstance(error, BudgetSpent):
            # Money is stranded in the cap of a banned miner until the job closes. In a new job, any one miner
            # can earn at least half of the budget, so the rest must be twice the unit's price.
            price = fuel * max(int(each.price) for each in job.view().assignments)
            return job.remaining >= max(2 * price, self._budget * STRANDED_PERCENT_MIN // 100)
        return isinstance(error, NoMiners) and job.remaining > 0

    def report_loss(self, error: JobError) -> None:
        """Tell the user that a miner has dropped a unit."""
        self._notify(str(error))

    def ban(self, miner: Address, reason: str) -> None:
        """Stop using a miner. If the current job has hired it, that job logs and stores the ban."""
        self.banned.add(miner)
        if self._job is not None:
            with suppress(KeyError):
                self._job.ban(miner, reason)
                return
        self._notify(f"miner {checksum_address(miner)} is banned until the gateway stops: {reason}")
