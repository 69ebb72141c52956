"""Send a job's opening, and in a group send it again until the chain has it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from math import inf
from typing import Final

from noria.bindings.access import ChainAccessError
from noria.bindings.lost_branches import GroupAccess, has_replayed, is_in_group
from noria.bindings.market.views import read_eligible_price
from noria.bindings.sending import TransactionDisplaced
from noria.market.requester.errors import (
    OPENING_MAY_COME,
    FundingUnknown,
    JobError,
    JobNotOpened,
    NoMiners,
    NotFunded,
    OpeningOverdue,
    OpeningReverted,
)
from noria.market.requester.inside import grant_seconds_left
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract, JobPlan, OpenedJob
from noria.market.requester.journal_writer import JournalWriter
from noria.market.requester.lifecycle.patience import Patience
from noria.market.requester.lifecycle.tracker import JobTracker
from noria.primitives.addresses import checksum_address
from noria.primitives.voice import LOGGER

LOST_OPENINGS_MAX: Final = 3
"""Most repetitions of an opening that a group has lost. A node that hides jobs can lock no more budgets."""
FIRST_OPENING_SECONDS: Final = 900.0
"""How long a first opening waits for a block. No work is at stake yet, and a dead chain needs its user."""
REFUSED_SECONDS: Final = 60.0
"""How long an opening outlasts refusals. Other transactions hold its money or its nonce for less time."""
AWAITS_OPENING: Final = "calls wait, and the job keeps trying to open"


class JobOpener:
    """Puts a job on the chain, and tells `tracker` where. The arguments belong to its `JobLifecycle`.

    Attributes
    ----------
    budget
        The wei of the latest opening.
    may_come
        Whether a block may have or may still include an opening, which locks the budget.
    is_waiting
        Whether a group's job is being opened.
    repeated_since
        The block from which on the chain may have several jobs with the session key; None if it cannot.
    patience
        Repeats the attempts in a group.
    """

    def __init__(
        self,
        chain: JobContract,
        config: JobConfig,
        tracker: JobTracker,
        writer: JournalWriter,
        ended: asyncio.Event,
        warn: Callable[[str], None],
    ) -> None:
        self.budget = config.plan.budget
        self.may_come = False
        self.is_waiting = False
        self.repeated_since: int | None = None
        self.patience = Patience(chain, config.patience, warn, AWAITS_OPENING)
        self._chain = chain
        self._key = config.session_key.address
        self._choose_plan = config.choose_plan
        self._tracker = tracker
        self._writer = writer
        self._ended = ended
        self._sent_block = 0
        self._repetitions = 0
        self._was_funded = False

    async def open(self, plan: JobPlan) -> None:
        """Open the job, or replace an opening that a group has lost. Give up silently if the job ends.

        Raises
        ------
        JobError, ChainAccessError, JournalError
            If the job cannot be opened.
        """
        self.may_come = self.may_come or self._tracker.opened is not None
        if not is_in_group(access := self._chain.access):
            await self._send_in_turn(plan)
            return
        self.is_waiting = True
        try:
            await self.patience.repeat(partial(self._attempt, access, plan), self._tolerance)
        finally:
            self.is_waiting = False

    def _tolerance(self, error: Exception) -> float:
        """Return for how many seconds an error may recur."""
        if isinstance(error, FundingUnknown):
            return inf
        if isinstance(error, OpeningOverdue | NoMiners | ChainAccessError):
            return FIRST_OPENING_SECONDS + grant_seconds_left() if self._tracker.opened is None else inf
        # A refusal is final, unless a lost transaction or the wallet's other job can explain it.
        is_explained = self.may_come or (self._was_funded and isinstance(error, NotFunded))
        return REFUSED_SECONDS if is_explained and self._repetitions < LOST_OPENINGS_MAX else 0.0

    async def _attempt(self, access: GroupAccess, plan: JobPlan) -> None:
        chain = self._chain
        if self._ended.is_set():
            return
        if self.may_come:
            is_settled = await has_replayed(access, chain.requester)
            # The search comes second, because a block may have just included the opening.
            if await self._is_on_chain():
                return
            if not is_settled:
                raise OpeningOverdue(OPENING_MAY_COME)
            if self._repetitions == LOST_OPENINGS_MAX:
                raise JobNotOpened("the chain keeps losing the job: see `noria status`, and run it again")
            chain.forget_transactions()
        await self._send_in_turn(plan)

    async def _send_in_turn(self, plan: JobPlan) -> None:
        """Fund and send an opening. The wallet's other programs may have spent what the plan counts on."""
        chain = self._chain
        is_group = is_in_group(chain.access)
        async with chain.turn(self._ended.is_set):
            if self._ended.is_set():
                return
            if self._choose_plan is not None:
                plan = await self._choose_plan()
            self.budget = plan.budget
            if is_group and await chain.fund(plan.budget) < plan.budget:
                raise FundingUnknown("the wallet's money has not arrived")
            self._was_funded = True
            try:
                await self._send(plan)
            except OpeningReverted:
                if not (is_group and self.may_come):
                    raise
                if (smaller := await self._without_lost_miners(plan)) == plan:
                    raise
                await self._send(smaller)

    async def _is_on_chain(self) -> bool:
        if self._tracker.opened is not None:
            return await self._tracker.find() is not None
        if (job := await self._chain.find(OpenedJob(0, self._sent_block), self._key)) is not None:
            self._tracker.on_opened(OpenedJob(job.number, job.opened_block))
        return job is not None

    async def _without_lost_miners(self, plan: JobPlan) -> JobPlan:
        """Leave out the miners that this branch cannot hire. Raise `NoMiners` if too few remain."""
        prices = await asyncio.gather(*(read_eligible_price(self._chain.access, each) for each in plan.hired))
        terms = zip(plan.hired, prices, strict=True)
        lost = [miner for miner, price in terms if price is None or price > plan.max_price]
        if not lost:
            return plan
        names = ", ".join(map(checksum_address, lost))
        if len(plan.hired) - len(lost) < (plan.replicas if plan.named else 1):
            raise NoMiners(f"the group's present branch cannot hire {names}: see `noria network status`")
        LOGGER.warning("the job opens without %s, which the group's present branch cannot hire", names)
        return replace(
            plan,
            named=tuple(each for each in plan.named if each not in lost),
            drawn=tuple(each for each in plan.drawn if each.miner not in lost),
            spares=tuple(each for each in plan.spares if each.miner not in lost),
        )

    async def _send(self, plan: JobPlan) -> None:
        """Send one opening, and record what it may leave on the chain."""
        block = (await self._chain.head()).number
        self._writer.opening(nonce=await self._chain.nonce(), block=block)
        is_repetition = self.may_come
        self._sent_block = min(block, self._sent_block) if is_repetition else block
        if is_repetition:
            self._note_duplicate()
            self._repetitions += 1
        # However the wait ends, a later block may include the transaction and lock the budget.
        self.may_come = True
        try:
            opened = await self._chain.open(plan, self._key)
        except JobError as error:
            if isinstance(error, OpeningReverted) and error.was_included:
                self._note_duplicate()  # A reorganisation can let it succeed after all.
            elif self._is_pending(error):
                raise
            self.may_come = is_repetition
            if is_repetition:
                self._repetitions -= 1
            raise
        if is_repetition:
            LOGGER.warning("the group has lost the job's opening, so it opens again as job %s", opened.number)
        self._tracker.on_opened(opened)

    def _is_pending(self, error: JobError) -> bool:
        """Return whether a node may still hold the opening. A group's nodes keep one behind a nonce gap."""
        is_displaced = isinstance(error.__cause__, TransactionDisplaced) and is_in_group(self._chain.access)
        return is_displaced or isinstance(error, OpeningOverdue)

    def _note_duplicate(self) -> None:
        earlier = self.repeated_since
        self.repeated_since = self._sent_block if earlier is None else min(earlier, self._sent_block)
