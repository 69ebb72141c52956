"""Reconcile what a job may spend with the money that the contract holds for it.

The two differ after a reorganisation. The contract holds less if a top-up or a raise is lost. It holds more
if a transaction of the wallet's other job is replayed under this job's number. The job plans only with its
own part, so that its calls fail with `BudgetSpent` before the `VoucherLedger` has to withhold a voucher.

Outside a group, the user may also send a *direct* top-up to the contract, which raises the budget. The chain
does not show who has meant which money for which job. Every job therefore records each top-up in the journal
before it signs it. A recorded top-up is *stray* for every job but the one that has added it to its budget,
and only money beyond the stray top-ups counts as direct.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from math import inf
from typing import Final

from noria.bindings.access import CallReverted, ChainAccessError
from noria.bindings.lost_branches import is_in_group
from noria.bindings.sending import TransactionDisplaced, TransactionOverdue
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.budget import JobBudget
from noria.market.requester.errors import FundingUnknown, JobNotOpened, NotFunded
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal_writer import JournalWriter
from noria.market.requester.lifecycle.parking import ParkedJob
from noria.market.requester.lifecycle.patience import Patience
from noria.market.requester.lifecycle.tracker import JobTracker
from noria.market.requester.vouchers import VoucherLedger
from noria.primitives.amounts import exact_amount
from noria.primitives.voice import Once

GRANT_SECONDS: Final = 60.0
"""How long a user's top-up in a group waits for its block. The executor's call gives up after twice this."""


class JobEscrow:
    """Sets a job's budget and caps from the chain's, and moves its money. All amounts are in wei.

    The arguments belong to its `JobLifecycle`. `warn` hears of a wait for money, and of stranded vouchers.

    Attributes
    ----------
    granted
        The opening's budget and the confirmed top-ups; None until an adopter has read an unrecorded one.
    held
        The contract's total at the latest reading, and the top-ups since.
    inherited
        What earlier programs have spent, in a job that has lingered.
    pending_top_ups
        The number of top-ups under way.
    patience
        Repeats the attempts to replace a lost top-up.
    """

    def __init__(
        self,
        chain: JobContract,
        config: JobConfig,
        budget: JobBudget,
        vouchers: VoucherLedger,
        tracker: JobTracker,
        writer: JournalWriter,
        warn: Callable[[str], None],
    ) -> None:
        self.granted: int | None = config.plan.budget
        self.held: int = config.plan.budget
        self.inherited = 0
        self.pending_top_ups = 0
        self.patience = Patience(chain, config.patience, warn)
        self._chain = chain
        self._tops_up = config.tops_up
        self._budget = budget
        self._vouchers = vouchers
        self._tracker = tracker
        self._writer = writer
        self._warn = warn
        self._once = Once()
        self._unconfirmed = 0
        self._accepts_direct_top_ups = True
        self._first_number = 0
        self._first_excess: int | None = None
        # Elsewhere, a reverted top-up soon returns by itself.
        self._replaces_top_ups = is_in_group(chain.access) and not config.tops_up
        self._refilling = asyncio.Lock()
        self._limit_vouchers()

    def on_opened(self, budget: int) -> None:
        """Take the budget of the first opening, which may have been chosen again."""
        self.granted = self.held = budget
        self._budget.set_total(budget)
        self._limit_vouchers()

    def adopt(self, parked: ParkedJob, granted: int | None) -> None:
        """Count the vouchers of earlier processes. See `JobLifecycle.adopt`."""
        for channel in parked.channels:
            earlier = 0 if channel.earlier is None else channel.earlier.wei
            self.inherited += earlier
            self._vouchers.record(channel.job, channel.index, channel.allowed - earlier)
        self.granted = granted
        self._first_number = parked.number
        if granted is not None:
            self._budget.set_total(granted)
        self._limit_vouchers()

    def _limit_vouchers(self) -> None:
        self._vouchers.limit = inf if self._tops_up else (self.granted or 0) + self._unconfirmed

    # ------------------------------------------------------------ readings

    def read_total(self, held: int) -> None:
        """Set the budget, given the contract's total."""
        self.held = held
        if self.granted is None:
            self.granted = held + self._vouchers.beside(self._tracker.number)
            self._limit_vouchers()
        if self.inherited:
            return  # The contract's total also holds other programs' money.
        if self._tops_up:
            self._budget.set_total(held)
            return
        self.granted = max(self.granted, self._given_by_user(held, self.granted))
        self._limit_vouchers()
        least = self.granted if self._replaces_top_ups else 0
        self._budget.set_total(max(least, min(held, self.granted + self._unconfirmed)))

    def _given_by_user(self, held: int, granted: int) -> int:
        """Return how much of the contract's total is known to be meant for this job; 0 if that is unknown."""
        self._first_number = self._first_number or self._tracker.number
        if self._first_excess is None:
            # Nobody has seen this money arrive, and an earlier release has recorded no top-ups.
            self._first_excess = max(0, held - granted)
        if self._tracker.number != self._first_number or not self._vouchers.has_one_opening:
            # Even a direct top-up may now be meant for another job. A group's job never has just one opening.
            self._accepts_direct_top_ups = False
        arrived = held - self._first_excess
        if not self._accepts_direct_top_ups or arrived <= granted:
            return 0
        # The journal is read after the chain, so it has every stray top-up that `held` includes.
        stray = self._writer.stray_wei(self._tracker.number)
        return 0 if stray is None else arrived - stray

    def read_caps(self, caps: Mapping[MinerChannel, int]) -> None:
        """Adopt the contract's caps of these channels, as far as the budget covers them."""
        if not self._tops_up:
            self._count_vouchers()
        own = {channel: min(cap, channel.budget.cap) for channel, cap in caps.items()}
        used = {each: min(cap, max(each.budget.signed, each.budget.earlier)) for each, cap in caps.items()}
        # If the caps hold too much, each keeps what the job has given it, or else only what it has used. The
        # workload then raises them as its calls need, which takes no transaction.
        chosen = next((each for each in (caps, own) if self._fits(each)), used)
        for channel, cap in chosen.items():
            channel.budget.on_chain = caps[channel]
            channel.set_cap(cap)

    def _fits(self, caps: Mapping[MinerChannel, int]) -> bool:
        budget = self._budget
        added = sum(max(cap, each.budget.signed) - each.budget.bound for each, cap in caps.items())
        return sum(each.bound for each in budget.assignments.values()) + added <= budget.limit

    def _count_vouchers(self) -> None:
        """Tell the budget what has been signed, for the present assignments and for others."""
        number = self._tracker.number
        stranded = self._vouchers.under(number) + self._vouchers.beside(number)
        for index, assignment in self._budget.assignments.items():
            signed = self._vouchers.signed(number, index)
            assignment.signed = assignment.earlier + signed
            stranded -= signed
        self._budget.stranded = stranded
        if stranded and self._once.claim():
            self._warn(
                f"a reorganisation has changed the job. Miners may still collect {exact_amount(stranded)} "
                "that it had promised before, so the budget counts that"
            )

    # ------------------------------------------------------------ transactions

    async def grant(self, amount: int) -> None:
        """Add to the budget at the user's request, or raise `JobError` or `ChainAccessError`.

        In a group, only a refusal fails. If the money is merely late, the job fetches it when calls need it.
        """
        if not (self._replaces_top_ups or self._tops_up):
            await self.top_up(amount)
            return
        try:
            async with asyncio.timeout(GRANT_SECONDS + self._chain.confirmation_wait_seconds):
                await self._fund(amount)
                await self._transfer(amount)
        except CallReverted:
            raise
        except (FundingUnknown, JobNotOpened, ChainAccessError, TimeoutError):
            if self._tops_up:
                return  # Its budget is what the contract holds, and it takes what calls lack anyway.
        self._add_to_budget(amount)

    async def top_up(self, amount: int) -> None:
        """Move money from the wallet into the budget, or raise `JobNotOpened` or `ChainAccessError`."""
        try:
            await self._transfer(amount)
        except (TransactionOverdue, TransactionDisplaced, asyncio.CancelledError):
            self._unconfirmed += amount  # It counts if a block includes it.
            self._limit_vouchers()
            raise
        self._add_to_budget(amount)

    async def _transfer(self, amount: int) -> None:
        if await self._tracker.find() is None:
            raise JobNotOpened(self._tracker.reverted)
        self.pending_top_ups += 1
        try:
            row = await self._send_top_up(self._tracker.number, amount)
        finally:
            self.pending_top_ups -= 1
        self._writer.count_top_up(row)
        self.held += amount

    async def _send_top_up(self, number: int, amount: int) -> int | None:
        """Record and send a top-up, and return its row in the journal. No other code signs one."""
        row = self._writer.add_top_up(number, amount)
        await self._chain.top_up(number, amount)
        return row

    def _add_to_budget(self, amount: int) -> None:
        if self.granted is not None:
            self.granted += amount
        self._budget.set_total(self._budget.total + amount)
        self._limit_vouchers()

    async def raise_cap(self, channel: MinerChannel, cap: int) -> None:
        """Raise a cap to `cap`, or raise `JobError` or `ChainAccessError`."""
        if self._tracker.is_missing:
            raise ChainAccessError(self._tracker.reverted)
        if (amount := cap - channel.budget.on_chain) > 0:
            await self.refill()
            # The job may have lost its number during a wait for money.
            if self._tracker.is_missing or self._tracker.number != channel.claimant.job:
                raise ChainAccessError(self._tracker.reverted)
            await self._chain.raise_cap(channel.claimant.job, channel.claimant.index, amount)
            channel.budget.on_chain = cap
        channel.set_cap(cap)

    @property
    def _surplus(self) -> int:
        """The money in the contract's caps that the job does not use, and cannot move."""
        return sum(max(0, each.on_chain - each.bound) for each in self._budget.assignments.values())

    async def refill(self) -> None:
        """Replace money that earlier programs have spent, a branch has lost, or a cap holds in vain."""
        if not (self.inherited or self._budget.limit + self._surplus > self.held):
            return
        async with self._refilling:
            if not is_in_group(self._chain.access):
                await self._add_missing()
                return
            try:
                await self.patience.repeat(self._add_missing)
            except NotFunded:
                self._replaces_top_ups = False  # The next reading lowers the budget.
                raise

    async def _add_missing(self) -> None:
        if (job := await self._tracker.find()) is None:
            return
        assignments = self._budget.assignments.values()
        if job.free >= sum(
            max(0, each.cap + each.raising - each.on_chain) for each in assignments if each.raising
        ):
            return
        # A raise between the two requests makes this too small, never too large.
        caps = sum(row.cap for row in await self._chain.assignments(job.number))
        if (missing := self._budget.limit + self._surplus - job.free - caps) <= 0:
            return
        await self._fund(missing)
        await self._send_top_up(job.number, missing)  # It stays stray, because it does not raise the budget.

    async def _fund(self, amount: int) -> None:
        """Fill the wallet. Outside a group no sponsor is late, so the transaction reports any lack."""
        if await self._chain.fund(amount) < amount and is_in_group(self._chain.access):
            raise FundingUnknown("the wallet's money has not arrived")
