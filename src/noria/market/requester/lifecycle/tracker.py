"""Keep track of an opened job, which a reorganisation can remove or renumber."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from noria.bindings.access import CallReverted, ChainAccessError
from noria.bindings.lost_branches import REPLAY_SECONDS
from noria.bindings.market.job_search import search_job
from noria.bindings.market.values import Job, JobState
from noria.bindings.sending import TransactionReverted
from noria.market.requester.errors import JobNotOpened
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract, OpenedJob
from noria.market.requester.lifecycle.roster import AssignmentRoster
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.concurrency.background import loop_time
from noria.primitives.voice import LOGGER

NODE_RETRY_SECONDS: Final = 1.0
"""Delay before retrying a failed request to the node."""
MISSING_BLOCKS: Final = 16
"""An adopted job waits this long for its reverted opening, which only the nodes can still send again."""


class JobTracker:
    """The record of where a job is on the current branch. The arguments belong to its `JobLifecycle`."""

    def __init__(self, chain: JobContract, config: JobConfig, roster: AssignmentRoster[Any]) -> None:
        self.opened: OpenedJob | None = None
        self.head = 0
        self._chain = chain
        self._config = config
        self._roster = roster
        self._highest_head = 0
        self._is_adopted = False
        self._seen_block = 0
        self._missed_at: float | None = None

    @property
    def number(self) -> int:
        """The job's number on chain; 0 until it is open."""
        return 0 if self.opened is None else self.opened.number

    def adopt(self, opened: OpenedJob) -> None:
        """Track a job that another process has opened."""
        self.opened = opened
        self._is_adopted = True
        self._seen_block = opened.block

    def on_head(self, number: int) -> None:
        """Record the node's head."""
        self.head = number
        self._highest_head = max(self._highest_head, number)

    @property
    def reverted(self) -> str:
        """The message for a job that `find` misses."""
        return f"a reorganisation reverted job {self.number}: it waits for a block again"

    async def find(self) -> Job | None:
        """Read the job by its account and key. A reorganisation can remove it, or change its number."""
        assert self.opened is not None
        job = await self._chain.find(self.opened, self._config.session_key.address)
        if job is None:
            if self._missed_at is None:
                self._missed_at = loop_time()
            return None
        self._missed_at = None
        if job.number != self.number:
            LOGGER.warning("job %s is job %s after a reorganisation", self.number, job.number)
            self._roster.supersede(self._roster.current)
        self.opened = OpenedJob(job.number, job.opened_block)
        self._seen_block = self.head
        return job

    @property
    def is_missing(self) -> bool:
        """Whether the latest `find` has missed the job, whose number may then be another's."""
        return self._missed_at is not None

    @property
    def is_overdue(self) -> bool:
        """Whether the nodes have had their time to replay the missing opening."""
        return self._missed_at is not None and loop_time() >= self._missed_at + REPLAY_SECONDS

    def on_opened(self, opened: OpenedJob) -> None:
        """Track a job that has just opened, unless the lost one that it was to replace has returned."""
        if self.opened is not None and not self.is_missing:
            return
        if opened.number != self.number:
            self._roster.supersede(self._roster.current)
        self.opened = opened
        self._missed_at = None

    async def check_funding(self) -> None:
        """Raise `JobNotOpened` if the reverted opening is unlikely to return."""
        if (await self._chain.head()).number < self._highest_head:
            return  # The node is catching up.
        if self._is_adopted and self.head > self._seen_block + MISSING_BLOCKS:
            raise JobNotOpened(
                f"a reorganisation reverted the adopted job {self.number}: run the calls again"
            )
        budget = self._config.plan.budget
        balance = await self._chain.balance()
        # The balance is also low if a block has included the opening since the first search.
        if balance < budget and await self.find() is None:
            self._roster.supersede(self._roster.current)
            raise JobNotOpened(
                f"a reorganisation reverted job {self.number} and a payment to its account: "
                f"{checksum_address(self._chain.requester)} has {exact_amount(balance)}, the budget is "
                f"{exact_amount(budget)}. Nothing is locked, nothing was paid: run it again"
            )

    async def send_closing(self) -> None:
        """Close the job unless it is over, and again if its number changes. The caller limits the time."""
        while True:
            job = await self._find_patiently()
            if job is None:
                raise JobNotOpened(self.reverted)
            if job.state not in (JobState.OPEN, JobState.ASSIGNED):
                return
            try:
                await self._chain.close(job.number, job.session_key)
            except (CallReverted, TransactionReverted):
                if not await self._has_moved(job):
                    raise
            else:
                # Before the fork ``defences``, the transaction may have closed another job.
                if not await self._has_moved(job):
                    return

    async def close_duplicates(self, block: int, on_found: Callable[[int], None]) -> None:
        """Close the other jobs that the same key has opened since `block`. The caller limits the time.

        A reorganisation can let a reverted opening succeed beside its repetition. Call this only when the job
        has ended, because a further reorganisation could give it the number of a duplicate. `on_found` gets
        the number of each, even if it is closed already.
        """
        chain = self._chain
        key = self._config.session_key.address
        seen = {self.number}
        while job := await search_job(
            chain.access, chain.requester, key, number=None, block=block, skipped=seen
        ):
            seen.add(job.number)
            on_found(job.number)
            if job.state in (JobState.OPEN, JobState.ASSIGNED):
                LOGGER.warning("closing job %s, which a reorganisation has opened in addition", job.number)
                await chain.close(job.number, key)

    async def _has_moved(self, job: Job) -> bool:
        """Return whether the job is known to have lost its number."""
        with suppress(ChainAccessError):
            found = await self._chain.job(job.number)
            return found is None or not found.is_of(job.requester, job.session_key)
        return False

    async def _find_patiently(self) -> Job | None:
        """Repeat `find` while the node does not answer. The caller limits the time."""
        while True:
            try:
                return await self.find()
            except ChainAccessError as error:
                if error.is_final:
                    raise
                await asyncio.sleep(NODE_RETRY_SECONDS)
