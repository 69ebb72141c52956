"""Find a folder's detached job on chain, or plan the one that succeeds it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, TypeAlias

import msgspec

from noria.bindings.access import CallReverted
from noria.bindings.lost_branches import REPLAY_SECONDS, GroupAccess, has_replayed, is_in_group
from noria.bindings.market.job_on_chain import JobOnChain, read_same_job
from noria.bindings.market.values import ChainAssignment, Job, JobState
from noria.bindings.market.views import read_eligible_price
from noria.bindings.sending import TransactionReverted
from noria.jail.protocol.calls import split_input
from noria.market.messages import NativeOffer
from noria.market.requester.errors import JobError, JobStalled
from noria.market.requester.inside import deadline_within_grant
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import OpenedJob
from noria.market.requester.journal import DETACHED
from noria.market.requester.lifecycle.parking import ParkedJob
from noria.market.requester.lifecycle.patience import Patience
from noria.market.requester.lifecycle.warnings import NetworkTrouble, of_kind
from noria.market.requester.machine_names import machine_name
from noria.market.requester.units import WorkUnit
from noria.native.assignment.payment import TOKEN_WEI
from noria.native.connections.repeats import LostCalls
from noria.native.detached.book import JobRecord, OpenOrder
from noria.native.detached.context import DetachedContext
from noria.native.detached.watchdog import absence
from noria.native.matchmaking.search import MinerOffer
from noria.native.thread import directed_config, require_budget
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Wei
from noria.work.units.receipts import decode_receipt

ASK_SECONDS: Final = 20.0
RETRY_SECONDS: Final = 1.0

Offers: TypeAlias = dict[Address, MinerOffer]


@dataclass(frozen=True, slots=True, kw_only=True)
class DetachedOpener:
    """Finds a folder's detached job on chain, retires an ended one, and plans its successor.

    A folder has one job at a time. The successor hires the miners that have kept results of the ended job, so
    that these calls are not paid again.

    Attributes
    ----------
    config, seconds
        The program's terms for a new job, and the time until that job's deadline.
    ask
        Returns some miners' offers for a unit, and why the others make none.
    choose
        Returns the offers to take for some units, and the first unit that can run.
    fund
        Tries to fill the wallet for a budget.
    renew
        Returns a hired miner's offer for this program's destinations, given the stored offer.
    locks_budget
        Whether a new job locks its whole budget at once, and not only what its calls reserve.
    left_out
        Returns why the latest `choose` has not taken each of the other machines.
    session_key
        The key of a submitted script's job, from which its account follows. Such a job has no successor.
    """

    context: DetachedContext
    config: JobConfig
    seconds: float
    ask: Callable[[WorkUnit, Sequence[Address]], Awaitable[tuple[Offers, dict[Address, str]]]]
    choose: Callable[[Sequence[WorkUnit]], Awaitable[tuple[Offers, WorkUnit]]]
    fund: Callable[[Wei], Awaitable[object]]
    renew: Callable[[Address, NativeOffer], Awaitable[NativeOffer]]
    locks_budget: bool = True
    left_out: Callable[[], Mapping[Address, str]] = dict
    session_key: PrivateKey | None = None

    async def find(self) -> tuple[JobConfig, JobRecord] | None:
        """Return the folder's job if it still runs. Close it if its deadline has passed."""
        chain = self.context.chain
        record = self.context.book.job()
        if record is None or not self._is_own(record) or record.is_over:
            return None
        parked = record.parked
        # This is read first. If the node then lacks the job although it is final beyond the job's block, the
        # job is really gone.
        final = await chain.access.finalised_number()
        job = await self._job_of(record)
        if job is None and parked.number and is_in_group(access := chain.access):
            # A group's chain may need days to reach the height of a branch that it has lost.
            self.context.warn(
                f"job {parked.number} was on a branch that the group has lost: unless it returns within "
                f"{REPLAY_SECONDS:g} s, a new job continues its calls",
                NetworkTrouble,
            )
            await asyncio.sleep(REPLAY_SECONDS)
            message = "calls wait until the node has caught up"
            warn = of_kind(self.context.warn, NetworkTrouble)
            patience = Patience(chain, self.config.patience, warn, message)
            job = await patience.repeat(partial(self._job_after_replay, access, record))
        elif job is None and final < parked.block:
            raise _not_yet(parked.number)
        if job is not None and job.state is JobState.ASSIGNED:
            if (await chain.head()).timestamp < job.deadline:
                return parked.configure(replace(self.config, rules=record.rules)), await self._renewed(record)
            with suppress(CallReverted, TransactionReverted):  # A miner may be faster.
                await chain.close(job.number, job.session_key)
        await self.read_and_retire(record)
        return None

    async def _job_after_replay(self, access: GroupAccess, record: JobRecord) -> Job | None:
        """Return a group's job, or None if it is gone. Raise `JobError` while that is unknown."""
        chain = self.context.chain
        is_settled = await has_replayed(access, chain.requester)
        # The search comes second, because a block may have just included the opening.
        if (job := await self._job_of(record)) is None:
            if not is_settled:
                raise _not_yet(record.parked.number)
            chain.forget_transactions()
            await self._drop_orders_of_lost_miners()
        return job

    async def _drop_orders_of_lost_miners(self) -> None:
        """Give up a lost job's calls at miners that this branch cannot hire. It has paid for none of them."""
        book = self.context.book
        for miner, count in book.order_counts().items():
            if await read_eligible_price(self.context.chain.access, miner) is not None:
                continue
            self.context.warn(
                f"the group's present branch cannot hire {machine_name(miner)}, so the script orders its "
                f"{count:,} calls anew",
                NetworkTrouble,
            )
            lost_calls = LostCalls(miner)
            for order in book.orders():
                if order.miner == miner:
                    lost_calls.warn(order.unit)
                    book.drop_order(order.unit.call.nonce)

    async def _renewed(self, record: JobRecord) -> JobRecord:
        """Bring the miners' offers up to date.

        An offer says which servers in the option ``connect`` its miner lets calls reach. This program may
        list more of them than the one that has hired the miners.
        """
        machines = await asyncio.gather(*map(self.renew, record.parked.plan.named, record.machines))
        return msgspec.structs.replace(record, machines=tuple(machines))

    async def read(self, record: JobRecord) -> JobOnChain | None:
        """Return a job with its assignments, or None if the chain does not have it."""
        job = await self._job_of(record)
        return None if job is None else await read_same_job(self.context.chain.access, job)

    async def _job_of(self, record: JobRecord) -> Job | None:
        parked = record.parked
        if not parked.number:
            return None
        opened = OpenedJob(parked.number, parked.block)
        return await self.context.chain.find(opened, PrivateKey(parked.session_key).address)

    async def with_budget(self, record: JobRecord, budget: int) -> JobRecord:
        """Give a script's budget to a job that was opened only to collect."""
        if (found := await self.read(record)) is None:
            return record  # A reorganisation has reverted the job, which will be adopted again.
        locked = found.job.free + sum(each.cap for each in found.assignments)
        if record.budget is not None:
            locked = min(locked, record.budget)  # The rest is a replayed top-up of another job.
        return msgspec.structs.replace(
            record,
            unlocked=self._unlocked(budget, locked),
            is_for_collecting=False,
            tops_up=self.config.tops_up,
            budget=self._limit(budget, locked),
        )

    def _unlocked(self, budget: int, locked: int) -> int:
        # A later script with a budget of its own must not lock the default one on top.
        return 0 if self.config.tops_up else max(0, budget - locked)

    def _limit(self, budget: int, locked: int) -> int | None:
        return None if self.config.tops_up else max(budget, locked)

    def without_top_ups(self) -> DetachedOpener:
        """Return an opener whose budgets are limits."""
        return replace(self, config=replace(self.config, tops_up=False))

    def _is_own(self, record: JobRecord) -> bool:
        """Return whether a job has this chain and wallet. Raise `JobError` if not, and it has open orders."""
        is_own = (record.chain, record.requester) == (
            self.config.domain.genesis_root,
            self.context.chain.requester,
        )
        if not is_own and self.context.book.order_counts():
            raise JobError(
                f"{self.context.folder} has prepaid calls in job {record.parked.number} of the wallet "
                f"{checksum_address(record.requester)} at {record.node}: use that wallet and that "
                "network, or another folder"
            )
        if not (is_own or record.is_over):
            self.retire(record, [])
        return is_own

    async def read_and_retire(self, record: JobRecord) -> None:
        """Call `retire` with the job's charges on chain."""
        found = await self.read(record)
        self.retire(record, [] if found is None else found.assignments)

    def retire(self, record: JobRecord, rows: Sequence[ChainAssignment]) -> None:
        """Record that a job is over, and report unexplained charges. Job recovery claims its refund."""
        book = self.context.book
        received = {
            (each.job, each.miner): each.price
            * sum(decode_receipt(receipt).fuel for receipt in each.receipts)
            for each in book.channels()
        }
        uncollected = book.order_counts()
        earlier = record.earlier
        for charge in rows:
            known = received.get((charge.job, charge.miner), 0)
            # A miner may not have committed all its receipts yet, or may have charged for uncollected
            # results.
            earlier += max(charge.committed, known)
            # Open orders would explain the difference, because their receipts are not collected.
            if charge.committed > known and charge.miner not in uncollected:
                self.context.warn(
                    f"miner {machine_name(charge.miner)} has charged "
                    f"{exact_amount(charge.committed - known)} more than the collected receipts. If it has "
                    "taken that without working, a founder can expel it",
                    NetworkTrouble,
                )
        for row in self.context.journal.with_key(record.parked.session_key):
            if row.state == DETACHED:
                self.context.journal.set_state(row.id, "closing")
        # Without a recorded budget, only the caps show the top-ups.
        highest = max(record.highest_budget, record.budget or sum(each.cap for each in rows))
        book.save_job(msgspec.structs.replace(record, earlier=earlier, is_over=True, highest_budget=highest))

    async def plan(self, units: Sequence[WorkUnit], budget: int) -> tuple[JobConfig, JobRecord] | None:
        """Plan a job for the results that miners have kept, and for these units, if there are any."""
        offers, kept = await self._keepers()
        former = self.context.book.job()
        if former is not None and self.session_key is not None:
            raise JobError("the script's job has ended before its machine had the order")
        # A record of release 0.4.0 has only its first budget.
        highest_budget = max(former.highest_budget, former.parked.plan.budget) if former and kept else 0
        if units:
            others, first = await self.choose(units)
            offers |= others
            # Kept calls may be paid already, so a job for them opens with any budget.
            is_kept = kept or any(first.unit_id in each.machine.kept for each in offers.values())
            if not (is_kept or self.config.tops_up):
                require_budget(budget, first.fuel_limit * min(each.price for each in offers.values()))
        elif kept:
            # This job only collects, so it needs at most the limits of the kept calls. A miner may have
            # raised its price since, but the user has not raised the budget.
            limits = sum(each.unit.work.fuel_limit * offers[each.miner].price for each in kept)
            budget = min(limits, highest_budget)
        else:
            return None
        # A job with kept calls locks only what its new calls reserve. The wallet may have spent its money on
        # the very results that the job is about to fetch.
        locked = budget if self.locks_budget and not kept else min(budget, _reserved(units, kept, offers))
        # A miner refuses all orders while its cap is used up, even those for paid results. So the job needs
        # at least `TOKEN_WEI` for each miner's cap.
        locked = max(locked, TOKEN_WEI * len(offers))
        await self.fund(Wei(locked))
        # The deadline counts in the chain's time, which may be ahead of this machine's clock.
        now = max(time.time(), (await self.context.chain.head()).timestamp)
        # Money in a cap cannot move, so each cap starts empty, and follows the dealing.
        config = directed_config(self.config, tuple(offers), Wei(0))
        deadline = deadline_within_grant(int(now + self.seconds) + 1)
        plan = replace(config.plan, budget=Wei(locked), deadline=deadline)
        parked = ParkedJob((self.session_key or PrivateKey.generate()).secret, 0, 0, plan)
        record = JobRecord(
            parked=parked,
            rules=config.rules,
            chain=config.domain.genesis_root,
            requester=self.context.chain.requester,
            node=config.node,
            machines=tuple(each.machine for each in offers.values()),
            seconds=self.seconds,
            earlier=0 if former is None else former.earlier,
            unlocked=self._unlocked(budget, locked),
            is_for_collecting=not units,
            highest_budget=max(highest_budget, budget),
            tops_up=config.tops_up,
            budget=self._limit(budget, locked),
            left_out=tuple(each for each in self.left_out().items() if each[0] not in offers),
        )
        return parked.configure(config), record

    async def _keepers(self) -> tuple[dict[Address, MinerOffer], list[OpenOrder]]:
        """Return the miners that still have calls of the ended job, and these calls. Drop the others."""
        book = self.context.book
        orders = book.orders()
        offers: dict[Address, MinerOffer] = {}
        for miner, count in book.order_counts().items():
            work = next(each.unit.work for each in orders if each.miner == miner)
            offers[miner] = await self._offer_of(miner, work, count)
        units = {(miner, unit) for miner, offer in offers.items() for unit in offer.machine.kept}
        lost_calls = {miner: LostCalls(miner) for miner in offers}
        kept = []
        for order in orders:
            if (order.miner, order.unit.work.unit_id) in units:
                kept.append(order)
            else:
                lost_calls[order.miner].warn(order.unit)
                book.drop_order(order.unit.call.nonce)
        if lost := len(orders) - len(kept):
            self.context.warn(
                f"the detached job is over, and {lost:,} of its calls have no result at their miners: they "
                "did not finish, or the results have expired. The script orders and pays them anew",
                NetworkTrouble,
            )
        return {each.miner: offers[each.miner] for each in kept}, kept

    async def _offer_of(self, miner: Address, work: WorkUnit, calls: int) -> MinerOffer:
        """Ask a miner patiently, because this machine may just have woken."""
        end = time.monotonic() + min(ASK_SECONDS, self.config.patience)
        while True:
            offers, problems = await self.ask(work, [miner])
            if miner in offers:
                return offers[miner]
            if time.monotonic() > end:
                raise JobStalled(absence(miner, calls, problems[miner], self.context.folder))
            await asyncio.sleep(RETRY_SECONDS)


def _not_yet(number: int) -> JobError:
    return JobError(f"the node does not have job {number} yet: try again when it has caught up")


def _reserved(units: Sequence[WorkUnit], kept: Sequence[OpenOrder], offers: Offers) -> int:
    """Return the wei that units reserve at the dearest miner. Those that miners have kept reserve nothing."""
    nonces = {each.unit.call.nonce for each in kept}
    fuel = sum(each.fuel_limit for each in units if split_input(each.parts[0].data)[0].nonce not in nonces)
    return fuel * max(each.price for each in offers.values())
