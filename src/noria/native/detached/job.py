"""A job whose miners hold all its calls and their whole pay, so that the client may leave."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from noria.bindings.access import ChainAccessError
from noria.bindings.lost_branches import is_in_group
from noria.client.files.inputs.details import relocated
from noria.client.logs.masking import masking
from noria.jail.protocol.calls import split_input
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.assignment.session import MinerSession
from noria.market.requester.detached_view import DetachedView
from noria.market.requester.errors import BudgetSpent, JobClosed, JobError, JobStalled
from noria.market.requester.job_config import JobConfig
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.lifecycle.warnings import BudgetRunsOut, MachineTrouble, NetworkTrouble, of_kind
from noria.market.requester.lifecycle.workload import TICK_SECONDS
from noria.market.requester.status import JobView, explain
from noria.native.assignment.attempts import Attempt, NativeUnit
from noria.native.assignment.state import NO_MACHINE
from noria.native.connections.repeats import LostCalls
from noria.native.detached.assignment import PrepaidAssignment
from noria.native.detached.book import JobRecord, OpenOrder, OrderBookError
from noria.native.detached.context import DetachedContext
from noria.native.detached.finality import CapFinality
from noria.native.detached.funding import DetachedFunding
from noria.native.detached.remarks import machine_remarks
from noria.native.detached.scheduler import DetachedScheduler, queue_seconds
from noria.native.detached.session import DetachedSession
from noria.native.detached.waiters import AwaitedUnits
from noria.native.detached.watchdog import DetachedWatchdog
from noria.native.job.units import LOOKAHEAD_UNITS
from noria.native.matchmaking.search import no_machine
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.types import Address

BLOCKED_SECONDS: Final = 15.0
"""How long a miner that is unreachable or full keeps its share of the calls that it has not got."""
PRESUMED_SECONDS: Final = 30.0
"""How long dealing waits for the prices of a miner's kept calls. One miner must not halt the others."""
CHAIN_SECONDS: Final = 0.5
GROUP_FINALITY_SECONDS: Final = 180.0
"""A group's blocks are final after about a minute. Finality that takes this long may stand still for days."""


class DetachedJob:
    """One detached job on chain: it deals calls to its miners, prepays them, and saves their results.

    Its calls are those of `waiters` and the open orders of the order book.

    It adopts the job of `record` if that has a number. It ends by parking, unless no order is open.

    Attributes
    ----------
    error
        Why it has ended.
    refusal
        The latest error of a call that no miner could take.
    abandoned
        The number of calls that the program has dropped before they had a miner.
    is_superseded
        Whether a reorganisation has changed its assignments, so that it must be adopted again.
    has_expired
        Whether it has seen its deadline pass.
    """

    def __init__(
        self, context: DetachedContext, config: JobConfig, record: JobRecord, waiters: AwaitedUnits
    ) -> None:
        self._clock = asyncio.get_running_loop().time
        # A budget is a limit, whether this script has set it or the one that has opened the job.
        config = dataclasses.replace(config, tops_up=config.tops_up and record.tops_up)
        self.lifecycle: JobLifecycle[PrepaidAssignment] = JobLifecycle(
            self,
            context.chain,
            context.transport,
            config,
            journal=context.journal,
            warn=self._warn,
            clock=self._clock,
        )
        self.record = replace(record, budget=None) if config.tops_up else record
        self.error: JobError | None = None
        self.is_superseded = False
        self.has_expired = False
        self.refusal: Exception | None = None
        self.abandoned = 0
        self._context = context
        self._book = context.book
        self._waiters = waiters
        self._funding = DetachedFunding(
            self.lifecycle, record.unlocked, self._save_unlocked, of_kind(context.warn, BudgetRunsOut)
        )
        self._assignments = self.lifecycle.roster.current
        self._units: dict[bytes, NativeUnit] = {}
        """All unfinished calls, by nonce."""
        self._waiting: dict[NativeUnit, None] = {}
        """Those that have no miner, the oldest first."""
        self._withdrawn: dict[NativeUnit, Attempt] = {}
        """Those that were cancelled, until their miners confirm that."""
        self._unrestored: dict[Address, list[OpenOrder]] = {}
        """The book's open orders at each miner whose assignment has not appeared yet."""
        self._set_aside: dict[bytes, Attempt] = {}
        """The paid calls of an earlier job whose files are missing. Their orders stay in the book."""
        self._failed = 0
        self._lacks_money = False
        self._is_spent = False
        self._awaits_finality = not context.is_script
        self.watchdog = DetachedWatchdog(self.lifecycle, context, record.seconds)
        for order in self._book.orders():
            order.unit.is_over = order.is_withdrawn
            self._units[order.unit.call.nonce] = order.unit
            self._unrestored.setdefault(order.miner, []).append(order)
        self.lifecycle.park(self._has_orders)
        if record.parked.number:
            budget = self.record.budget
            locked = None if budget is None else budget - record.unlocked
            self.lifecycle.adopt(replace(record.parked, channels=self._book.channels()), locked)
            self.lifecycle.writer.detach()
        for nonce in list(waiters.units):
            self.want(nonce)

    async def run(self) -> None:
        """Follow the job until it ends."""
        await self.lifecycle.run(self._watch_chain())

    def _has_orders(self) -> bool:
        # A spent job closes, so that the next one can fetch its orders with another budget.
        if not self.record.parked.number or self._is_spent:
            return False
        with suppress(OrderBookError):
            return self.is_superseded or bool(self._book.order_counts())
        return True

    # ------------------------------------------------------------ the workload

    def on_assigned(self, channel: MinerChannel) -> PrepaidAssignment:
        """Make the job outlive this process, and give a miner its open orders."""
        writer = self.lifecycle.writer
        if not self._assignments:
            # The book gets the job before the journal calls it detached. The guard process and job recovery,
            # which close the jobs of dead clients, leave a detached job open, so from then on only the book
            # leads back to it.
            self.record = replace(self.record, parked=self.lifecycle.parked())
            self._book.save_job(self.record)
            writer.detach()
        miner = channel.claimant.miner
        machines = dict(zip(self.record.parked.plan.named, self.record.machines, strict=False))
        machine = machines.get(miner, NO_MACHINE)
        warn = of_kind(self._context.warn, NetworkTrouble)
        assignment = PrepaidAssignment(channel, writer, machine, self._book, self._on_change, warn)
        assignment.software = self._context.survey.of(miner)
        for order in self._unrestored.pop(miner, []):
            assignment.restore(order)
            if order.unit.is_over:
                self.withdraw(order.unit.call.nonce)
        if self._book.is_forgotten(miner):
            channel.exclude("you have given it up")
        return assignment

    async def serve(self, assignment: PrepaidAssignment, session: MinerSession) -> None:
        """Carry an assignment's messages."""
        detached = DetachedSession(
            assignment, session.connection, self._on_unreadable, self._context.ask_offer
        )
        await session.run(detached.exchange)

    def tick(self) -> float:
        """Deal the waiting calls, raise the caps, and check the time limits."""
        # Without the book, no further order or voucher may leave. The error parks the job.
        if self._book.error is not None:
            raise self._book.error
        if self.lifecycle.roster.superseded:
            self.is_superseded = True
            raise JobClosed("a reorganisation has changed the job")
        if self._assignments:
            self._record_budget()
            self._take_back_orders()
        self._end_withdrawn()
        self.watchdog.advance(has_calls=bool(self._units))
        if self.watchdog.is_stalled:
            raise JobStalled(". ".join(self.watchdog.absences()) or str(explain(self.view())))
        if self._assignments and not any(map(_is_awaited, self._assignments)):
            self._deal()
        self._fund()
        return TICK_SECONDS

    def on_funded(self) -> None:
        """Do nothing: the next tick uses the money."""

    def on_ended(self, error: JobError) -> None:
        """Leave the orders with their miners."""
        self.error = self.error or error

    # ------------------------------------------------------------ units

    def want(self, nonce: bytes) -> None:
        """Order a waiter's call, unless it has an open order."""
        self._take_up(nonce)
        work = self._waiters.units[nonce]
        self.lifecycle.writer.note_retry(work.retry_of)
        if (unit := self._units.get(nonce)) is None:
            unit = NativeUnit(work, split_input(work.parts[0].data)[0])
            self._units[nonce] = unit
            self._waiting[unit] = None
            return
        self._waiters.begin(nonce)
        # The order keeps the values that its secrets had, and one of release 0.6.0 does not list them.
        unit.work.secrets = tuple({*unit.work.secrets, *work.secrets})
        unit.work.wish = work.wish
        unit.work.log = masking(work.log, unit.work.secrets)
        if work.folder is not None and unit.work.folder is not None:
            unit.work.folder = relocated(unit.work.folder, work.folder)

    def abandon(self, nonce: bytes) -> None:
        """Drop a call for which nobody waits, unless it has a miner."""
        if (unit := self._units.get(nonce)) is not None and unit in self._waiting:
            self.abandoned += 1
            self._remove(unit)

    def withdraw(self, nonce: bytes) -> None:
        """Cancel a call. If its miner has finished it already, it is paid all the same."""
        self._take_up(nonce)
        self.abandon(nonce)
        if (unit := self._units.get(nonce)) is not None:
            unit.is_over = True
            for attempt in [each for each in unit.attempts if not each.is_released]:
                attempt.assignment.cancel(attempt)
                self._withdrawn[unit] = attempt

    def _take_back_orders(self) -> None:
        """Deal the calls again whose miners the job has left out when it opened on another branch."""
        while self._unrestored:
            miner, orders = self._unrestored.popitem()
            lost_calls = LostCalls(miner)
            for order in orders:
                if not order.unit.is_over:
                    lost_calls.warn(order.unit)
                self._on_change(order.unit)

    def _end_withdrawn(self) -> None:
        """Drop the withdrawn calls whose miners have confirmed the cancellation."""
        for unit, attempt in list(self._withdrawn.items()):
            if attempt.number not in attempt.assignment.attempts:
                self._on_change(unit)

    def _remove(self, unit: NativeUnit) -> None:
        del self._units[unit.call.nonce]
        self._waiting.pop(unit, None)
        self._withdrawn.pop(unit, None)

    def _on_unreadable(self, unit: NativeUnit, error: Exception) -> None:
        """Fail a call whose input files cannot be read. If it may be paid, its order stays in the book."""
        if not (unit.attempts and (attempt := unit.attempts[0]).is_kept):
            self._fail(unit, error)
            return
        attempt.assignment.cancel(attempt)
        self._remove(unit)
        self._set_aside[unit.call.nonce] = attempt
        miner = checksum_address(attempt.assignment.claimant.miner)
        message = (
            f"fetching a paid result needs its call's files: {error}. Restore the file and try again today, "
            f"or give the result up with `noria job collect {self._context.folder} --forget {miner}`"
        )
        self.watchdog.warn_once(message, MachineTrouble)
        self._waiters.fail(unit.call.nonce, JobError(message))

    def _take_up(self, nonce: bytes) -> None:
        """Order a call again that was set aside because its files were missing."""
        if (attempt := self._set_aside.pop(nonce, None)) is not None:
            self._units[nonce] = attempt.unit
            attempt.assignment.kept.add(attempt.unit.work.unit_id)
            attempt.assignment.start(attempt.unit)

    def _fail(self, unit: NativeUnit, error: Exception) -> None:
        """End a call that no miner has."""
        if not unit.is_over:
            self._failed += 1
            self.refusal = error
            self._waiters.fail(unit.call.nonce, error)
            self.withdraw(unit.call.nonce)

    def _on_change(self, unit: NativeUnit | None) -> None:
        """Save a complete result, or take back a call that its miner will not run."""
        if unit is None:
            return
        nonce = unit.call.nonce
        if not unit.attempts:
            self._book.drop_order(nonce)
            self._waiting[unit] = None
            if unit.is_over:
                self._remove(unit)
                # The program has submitted the call again while its cancellation was under way.
                if nonce in self._waiters.units:
                    self.want(nonce)
        elif (attempt := unit.attempts[0]).result is not None and not attempt.missing:
            # The acknowledgement lets the miner delete the result and its files. So no chunk of these files
            # may be `missing` any more, and the result must be on disk first.
            self._book.save_result(attempt)
            self._remove(unit)
            self.lifecycle.writer.keep(attempt.result)
            attempt.assignment.inbox.acknowledge(attempt)
            if unit.is_over and nonce not in self._waiters.units:
                self._book.withdraw(nonce)
            self._waiters.answer(nonce)

    # ------------------------------------------------------------ dealing

    def _deal(self) -> None:
        """Give the waiting calls to miners, and move the unsent ones away from blocked miners."""
        blocked = [each for each in self._assignments if each.blocked_seconds > BLOCKED_SECONDS]
        # A call that was sent or is kept stays with its miner, which may charge for it.
        unsent = [one for each in blocked for one in each.pending if not (one.is_sent or one.is_kept)]
        self._lacks_money = False
        if not (unsent or self._waiting):
            return
        # A later run can read a call's result only if the folder has its description before the order leaves.
        self._context.flush()
        scheduler = DetachedScheduler(self._assignments, self.lifecycle.budget.available)
        for attempt in unsent:
            fitting, _ = self._candidates(attempt.unit)
            fitting = scheduler.without_resting(attempt.unit, fitting, may_lock=self._funding.may_lock)
            if (miner := scheduler.choose(attempt.unit, fitting)) is not None:
                attempt.assignment.cancel(attempt)
                scheduler.give(attempt.unit, miner)
        # Each tick skips only so many calls that find no miner, because thousands may wait.
        passed_over = 0
        for unit in list(self._waiting):
            self._place(unit, scheduler)
            if unit in self._waiting:
                passed_over += 1
            if passed_over == LOOKAHEAD_UNITS:
                break

    def _candidates(self, unit: NativeUnit) -> tuple[list[PrepaidAssignment], dict[Address, str]]:
        """Return the miners that could run a call, and why the others cannot."""
        objections = {each.claimant.miner: each.objection(unit) for each in self._assignments}
        problems = {miner: problem for miner, problem in objections.items() if problem} | unit.problems
        return [each for each in self._assignments if each.claimant.miner not in problems], problems

    def _place(self, unit: NativeUnit, scheduler: DetachedScheduler) -> None:
        """Give a call to a miner, leave it waiting, or fail it if waiting cannot help."""
        ready = (each.claimant.miner for each in self._assignments if each.channel.is_ready)
        if self._context.survey.holds(unit.call, ready):
            return
        fitting, problems = self._candidates(unit)
        # Another miner would charge again for a unit that an earlier job has left.
        for each in fitting:
            unit.work.match_kept(each.kept)
        fitting = [each for each in fitting if unit.work.unit_id in each.kept] or fitting
        fitting = scheduler.without_resting(unit, fitting, may_lock=self._funding.may_lock)
        if (miner := scheduler.choose(unit, fitting)) is not None:
            if self._waiters.begin(unit.call.nonce):
                del self._waiting[unit]
                unit.began_at = self._clock()
                scheduler.give(unit, miner)
            else:
                self._remove(unit)
            return
        # The money suffices, so the call only waits for a miner to have room.
        if any(scheduler.can_pay(unit, each) for each in fitting):
            return
        self._lacks_money = self._lacks_money or bool(fitting)
        if fitting and self._funding.may_lock:
            return
        has_lost_miner = any(each.is_closing or each.channel.is_over for each in self._assignments)
        if has_lost_miner and self.watchdog.stalled_seconds < BLOCKED_SECONDS:
            return  # It may have seen the deadline first. The next job then takes the call.
        if not fitting:
            self._fail(unit, no_machine(problems, 1))
        # While other calls run, the unused parts of their limits may still pay for this one.
        elif not any(each.attempts for each in self._assignments):
            price = unit.work.fuel_limit * min(each.budget.price for each in fitting)
            message = (
                f"no miner's share of the remaining budget covers the {exact_amount(price)} that the call "
                "reserves: run the script again, with a higher budget or a lower time limit"
            )
            self._fail(unit, self.lifecycle.top_ups.failure(message))

    # ------------------------------------------------------------ money

    @property
    def _unpaid(self) -> Collection[NativeUnit]:
        """The calls that wait for money to be dealt."""
        return self._waiting if self._lacks_money else ()

    def _fund(self) -> None:
        """Start the transactions that are due, and end the job if all its calls wait for money in vain."""
        self._funding.advance(self._unpaid)
        if self._funding.is_starved:
            self._is_spent = True
            raise BudgetSpent(
                f"the budget cannot pay for {len(self._units):,} calls. Miners keep the finished ones for a "
                "day: run the script again with a higher budget, or "
                f"`noria job collect {self._context.folder}`"
            )

    async def top_up(self, amount: int) -> None:
        """Add `amount` wei to the budget, and unless the job ends meanwhile, also for later adopters."""
        try:
            await self.lifecycle.top_up(amount)
        finally:
            # A block may still include an overdue top-up. After the end, the book may hold a newer job.
            if not self.lifecycle.ended.is_set():
                self._record_budget()

    def _record_budget(self) -> None:
        """Store a budget that has grown or was not recorded, so that later adopters have the same limit."""
        if self.lifecycle.config.tops_up or self.lifecycle.escrow.granted is None:
            return
        # This is too low while money is on its way from the wallet, so only a rise counts.
        budget = int(self.lifecycle.vouchers.limit) + self.record.unlocked
        if budget > (self.record.budget or 0):
            self._save(replace(self.record, budget=budget))

    def _save_unlocked(self, unlocked: int) -> None:
        self._save(replace(self.record, unlocked=unlocked))

    def _save(self, record: JobRecord) -> None:
        self._book.save_job(record)
        self.record = record

    def _warn(self, message: str, kind: type[UserWarning]) -> None:
        """Warn, but not that the locked money runs out if more can follow, or if no further call will."""
        if kind is not BudgetRunsOut or not (self._funding.may_lock or self.record.is_for_collecting):
            self._context.warn(message, kind)

    # ------------------------------------------------------------ time

    async def _watch_chain(self) -> None:
        """Note which caps are final, and end at the deadline."""
        chain = self._context.chain
        finality = CapFinality(chain, self.lifecycle.config.session_key.address)
        caps = self._caps
        changed_at = self._clock()
        while True:
            await asyncio.sleep(CHAIN_SECONDS)
            if caps != self._caps:
                caps = self._caps
                changed_at = self._clock()
            with suppress(ChainAccessError):
                head = await chain.head()
                if caps and head.timestamp >= self.record.parked.plan.deadline:
                    self.has_expired = True
                    raise JobClosed(f"job {self.lifecycle.number} has passed its deadline")
                is_awaited = any(caps) and not (self._is_final or self.lifecycle.problem)
                if is_awaited and await finality.is_final(self.lifecycle.number, caps):
                    self.record = replace(self.record, final_caps=caps)
                    self._book.save_job(self.record)
                elif is_awaited and self._clock() > changed_at + GROUP_FINALITY_SECONDS:
                    self._awaits_finality = not is_in_group(self._context.chain.access)

    @property
    def _caps(self) -> tuple[int, ...]:
        return tuple(each.budget.on_chain for each in self._assignments)

    @property
    def _is_final(self) -> bool:
        return self._caps == self.record.final_caps

    # ------------------------------------------------------------ snapshots

    @property
    def is_empty(self) -> bool:
        """Whether no call is left."""
        return not self._units

    @property
    def is_collecting(self) -> bool:
        """Whether results arrive that miners have finished while the client was away."""
        return any(
            each.payment.is_prepaid and each.attempts and not each.inbox.has_caught_up
            for each in self._assignments
        )

    @property
    def has_caught_up(self) -> bool:
        """Whether the finished results are saved and the lost calls ordered, as far as the miners answer."""
        is_short = not self._funding.may_lock and self._funding.missing() > 0
        return bool(self._assignments) and all(
            not each.attempts
            or (each.inbox.has_caught_up and (each.payment.is_prepaid or is_short))
            or each.blocked_seconds > BLOCKED_SECONDS
            for each in self._assignments
        )

    def _blocking_reason(self, unplaced: int) -> str:
        """Return why the client cannot leave yet; empty if it can."""
        if not self._assignments:
            return "the job is not open yet"
        if not self._funding.may_lock and (missing := self._funding.missing(self._unpaid)):
            count = len(self._unpaid) + sum(
                len(each.pending) for each in self._assignments if each.payment.slack < 0
            )
            remedy = f'executor.top_up("{exact_amount(missing)}") would, or a lower time_limit'
            if self._context.is_command:
                remedy = f"a new job would need {exact_amount(missing)} more, or a lower --time-limit"
            return f"the budget cannot prepay {count:,} calls: {remedy}"
        if absences := self.watchdog.absences():
            return absences[0]
        if unplaced and any(each.is_full for each in self._assignments):
            return f"{unplaced:,} calls wait for room at the miners"
        if self._waiting or not all(each.payment.is_prepaid for each in self._assignments):
            return self.lifecycle.problem or "calls, files and vouchers are on their way to the miners"
        may_skip_finality = not (self._awaits_finality or self.lifecycle.problem)
        if self._units and not (self._is_final or may_skip_finality):
            return "the job's payments are not final yet"
        return ""

    def view(self) -> JobView:
        """Return a snapshot of the job. Call it on the job's loop."""
        view = self.lifecycle.view()
        counts = [sum(one.is_sent for one in each.attempts.values()) for each in self._assignments]
        counts += map(len, self._unrestored.values())
        unplaced = max(0, len(self._units) - sum(counts))
        advances = [max(0, each.budget.allowed - each.budget.received) for each in self._assignments]
        limits = (unit.call.seconds for unit in self._units.values())
        unit = next(iter(self._units.values()), None)
        detached = DetachedView(
            folder=self._context.folder,
            deadline=self.record.parked.plan.deadline,
            calls=sum(counts),
            miners=sum(map(bool, counts)),
            waiting=unplaced,
            prepaid=str(sum(advances)),
            largest=str(max(advances, default=0)),
            earlier=str(self.record.earlier),
            longest_seconds=max([0.0, *map(queue_seconds, self._assignments), *limits]),
            obstacle="the client has left"
            if self.lifecycle.ended.is_set()
            else self._blocking_reason(unplaced),
            skips_finality=not (self._awaits_finality or self._is_final),
            remarks=() if unit is None else machine_remarks(self._assignments, self.record, unit),
            is_command=self._context.is_command,
            is_script=self._context.is_script,
        )
        done = sum(each.done for each in view.assignments)
        return replace(
            view,
            is_native=True,
            fuel=sum(each.fuel for each in view.assignments),
            units=done + self._failed + len(self._units),
            done=done,
            failed=self._failed,
            waiting=unplaced,
            detached=detached,
        )


def _is_awaited(assignment: PrepaidAssignment) -> bool:
    """Return whether dealing must wait for a miner.

    One that is about to connect would stay idle, and one that has not reported may rest. One with calls of an
    earlier job may still ask for money, which new calls must not take first.
    """
    channel = assignment.channel
    if channel.is_over or assignment.blocked_seconds > BLOCKED_SECONDS:
        return False
    if not assignment.inbox.has_report and assignment.unreported_seconds < BLOCKED_SECONDS:
        return True
    return not channel.is_ready or (
        assignment.payment.has_presumed and assignment.presumed_seconds < PRESUMED_SECONDS
    )
