"""A private job with named miners, whose owner chooses the miner of each unit."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Container
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from noria.inference.streaming import unit_stream
from noria.inference.streaming.assignment import StreamingAssignment
from noria.inference.streaming.unit_stream import StreamOrder, UnitStream
from noria.market import messages
from noria.market.messages import BlobPart, BytesPart, Followed
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.assignment.connection import (
    Connection,
    WorkTransport,
)
from noria.market.requester.assignment.result_poller import POLLS_MAX
from noria.market.requester.assignment.session import MinerSession
from noria.market.requester.errors import BudgetSpent, JobClosed, JobError, NoMiners, first_of
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.lifecycle.warnings import WarningSink, drop_warning
from noria.market.requester.lifecycle.workload import TICK_SECONDS
from noria.market.requester.status import JobView
from noria.market.requester.transfer.downloads import Downloader
from noria.market.requester.transfer.mover import Mover
from noria.market.requester.transfer.uploads import Uploader
from noria.primitives.amounts import exact_amount
from noria.primitives.types import Address, Wei
from noria.work.units.ids import blob_id

CHOOSE_SECONDS: Final = 10.0


class StreamingJob:
    """A private job that runs units on the miners that `config.plan` names. Use it from one event loop.

    The job checks receipts and fuel claims, but compares no results: its owner does, and calls `ban`.
    Call `close` even if `open` fails. The parameters are those of `JobLifecycle`.
    Set the attributes before `open`.
    """

    is_guided: bool = False
    """Whether the job runs its model's guided program."""
    model_bytes: int = 0
    """The size of the files that a miner may have to load before a unit's first output."""
    named: tuple[Address, ...] = ()
    """All miners that the job has hired, whatever has become of them. The plan sets this."""

    def __init__(
        self,
        chain: JobContract,
        transport: WorkTransport,
        config: JobConfig,
        *,
        journal: JobJournal | None = None,
        warn: WarningSink = drop_warning,
    ) -> None:
        config.plan.require_named_miners()
        self.named = config.plan.named
        self._clock = asyncio.get_running_loop().time
        self.lifecycle: JobLifecycle[StreamingAssignment] = JobLifecycle(
            self, chain, transport, config, journal=journal, warn=warn, clock=self._clock
        )
        self._assignments = self.lifecycle.roster.current
        self._budget = self.lifecycle.budget
        self._changed = asyncio.Event()
        self._running: asyncio.Task[None] | None = None

    @property
    def number(self) -> int:
        """The job's number on chain; 0 until it is open."""
        return self.lifecycle.number

    @property
    def is_closed_on_chain(self) -> bool:
        """Whether the chain has confirmed the closing."""
        return self.lifecycle.is_closed_on_chain

    @property
    def miners(self) -> list[Address]:
        """The hired miners that are neither banned nor gone for good."""
        return [each.claimant.miner for each in self._assignments if not each.channel.is_over]

    @property
    def spent(self) -> int:
        """The price in wei of all output so far."""
        return sum(each.owed for each in self._assignments)

    @property
    def remaining(self) -> int:
        """The wei of the opening's budget that no voucher covers on any branch, and that must come back.

        A gateway opens its next job with this amount, so it must not rest on the node's word.
        """
        allowed: dict[Address, int] = {}
        for each in self.lifecycle.roster.everyone:
            allowed[each.claimant.miner] = max(allowed.get(each.claimant.miner, 0), each.budget.allowed)
        return max(0, self.lifecycle.config.plan.budget - sum(allowed.values()))

    async def open(self) -> None:
        """Open the job and start to connect. Raise `JobError`, `ChainAccessError` or `JournalError`."""
        await self.lifecycle.open()
        self._running = asyncio.create_task(self.lifecycle.run())

    async def top_up(self, amount: int) -> None:
        """Add `amount` wei to the budget, or raise `JobError` or `ChainAccessError`."""
        await self.lifecycle.top_up(amount)

    async def wait_closed(self) -> str:
        """Wait until the job takes no more units, and return the reason."""
        await self.lifecycle.ended.wait()
        return self.lifecycle.end_reason

    async def close(self) -> None:
        """Cancel all units, approve the last batches and close the job on chain."""
        self.lifecycle.end()
        self._running = self._running or asyncio.create_task(self.lifecycle.run())
        if not self._running.cancelled():
            await self._running

    # ------------------------------------------------------------ units

    async def choose(
        self,
        fuel: int,
        *,
        exclude: Container[Address] = (),
        wait_seconds: float = CHOOSE_SECONDS,
        prefer: Address | None = None,
    ) -> Address:
        """Return a random one of the least busy miners that the job can pay for `fuel`.

        It returns `prefer` instead if this job leaves that miner a free worker, and it has not failed lately.

        Raises
        ------
        BudgetSpent
            If the budget covers that fuel at no miner.
        NoMiners
            If no miner is left, or none of them connects within `wait_seconds`.
        JobClosed
            If the job is over.
        """
        deadline = self._clock() + wait_seconds
        while True:
            self._changed.clear()
            candidates = self._candidates(fuel, exclude)
            secrets.SystemRandom().shuffle(candidates)
            if usable := [each for each in candidates if each.is_usable]:
                preferred = [each for each in usable if each.claimant.miner == prefer and each.is_free]
                return min(preferred or usable, key=lambda each: each.rank).claimant.miner
            if self._clock() >= deadline:
                reason = (
                    first_of({each.channel.reason for each in candidates} - {""})
                    or self.lifecycle.problem
                    or "all are busy"
                )
                raise NoMiners(f"no miner of job {self.number} is available ({reason}): try again later")
            with suppress(TimeoutError):
                async with asyncio.timeout_at(deadline):
                    await self._changed.wait()

    def draw(self, fuel: int, exclude: Container[Address]) -> Address | None:
        """Draw one of the hired miners with equal chances, or raise the errors of `choose`.

        The result is None if that miner is absent or full, has failed lately or cannot be paid for `fuel`.
        Such a miner stays in the draw, because a cartel would otherwise gain by keeping others from working.
        """
        lots: dict[Address, bool] = {miner: False for miner in self.named if miner not in exclude}
        for each in self._candidates(fuel, exclude):
            lots[each.claimant.miner] = each.is_usable and not each.has_failed_lately
        if not lots:
            return None
        miner = secrets.choice(list(lots))
        return miner if lots[miner] else None

    def _candidates(self, fuel: int, exclude: Container[Address]) -> list[StreamingAssignment]:
        if self.lifecycle.ended.is_set():
            raise JobClosed(self.lifecycle.end_reason)
        if not self._assignments:
            return []  # The node has not shown the job yet.
        hired = [each for each in self._assignments if not each.channel.is_over]
        # A miner can be paid from its cap, from a raise that is under way, and from the job's unassigned
        # budget.
        payable = [
            each
            for each in hired
            if each.owed + fuel * each.budget.price
            <= each.budget.cap + each.budget.raising + self._budget.available
        ]
        if hired and not payable:
            price = exact_amount(Wei(fuel * min(each.budget.price for each in hired)))
            raise BudgetSpent(
                f"{exact_amount(self.spent)} of {exact_amount(self._budget.total)} is spent, "
                f"and no miner's share of the rest covers {price}: start again with a larger budget"
            )
        if found := [each for each in payable if each.claimant.miner not in exclude]:
            return found
        problem = f" ({self.lifecycle.problem})" if self.lifecycle.problem else ""
        raise NoMiners(f"job {self.number} has no further miner that it can use{problem}: try again later")

    def start(self, miner: Address, order: StreamOrder) -> UnitStream:
        """Send a unit to one of the job's miners."""
        assignment = self._assignment_of(miner)
        unit = assignment.start(order, self.model_bytes)
        self._fund(assignment)
        return unit

    def ban(self, miner: Address, reason: str) -> None:
        """Stop using and paying one of the job's miners, also in the user's later jobs."""
        self._assignment_of(miner).channel.ban(reason)

    def _assignment_of(self, miner: Address) -> StreamingAssignment:
        for assignment in self.lifecycle.roster.everyone:
            if assignment.claimant.miner == miner:
                return assignment
        raise KeyError(miner)

    def _fund(self, assignment: StreamingAssignment) -> None:
        """Raise a working miner's cap before it runs out, because that takes a block."""
        budget = assignment.budget
        step = self.lifecycle.config.plan.share // 2
        is_working = any(not unit.is_cancelled for unit in assignment.units.values())
        if not is_working or budget.raising or not self._budget.available or not self.lifecycle.may_raise:
            return
        # Keep one step of room above the next voucher, and raise by at least a step, because each raise is a
        # transaction.
        if (missing := assignment.due() + step - budget.cap) > 0:
            self.lifecycle.raise_cap(assignment.channel, min(self._budget.available, max(missing, step)))

    # ------------------------------------------------------------ the workload

    def on_assigned(self, channel: MinerChannel) -> StreamingAssignment:
        """Return the assignment of a new miner."""
        return StreamingAssignment(channel, self.lifecycle.writer, self._changed.set)

    async def serve(self, assignment: StreamingAssignment, session: MinerSession) -> None:
        """Carry an assignment's messages."""
        await session.run(StreamingSession(assignment, session.connection).exchange)

    def tick(self) -> float:
        """Raise caps, and abandon stalled units."""
        for assignment in self._assignments:
            self._fund(assignment)
            assignment.watch()
        return TICK_SECONDS

    def on_funded(self) -> None:
        """Let `choose` consider the miners that the job can now pay."""
        self._changed.set()

    def on_ended(self, error: JobError) -> None:
        """Abandon all units."""
        self._changed.set()
        for assignment in self._assignments:
            assignment.abandon(JobClosed(str(error)))

    def view(self) -> JobView:
        """Return a snapshot of the job."""
        view = self.lifecycle.view()
        units = sum(each.started for each in self._assignments)
        done = sum(each.done for each in view.assignments)
        return replace(
            view,
            spent=str(self.spent + int(view.promised)),
            units=units,
            done=done,
            stopped=units - done - sum(each.ordered for each in view.assignments),
            fuel=sum(each.fuel for each in view.assignments),
        )


# Carry the messages of a `StreamingAssignment` while its miner is connected.


INLINE_PARTS: Final = 8
"""Enough for any model's input. A blob would count against the job's quota until the job ends."""


class StreamingSession:
    """One connection to a miner, with a task that sends its orders and several tasks that poll it."""

    def __init__(self, assignment: StreamingAssignment, connection: Connection) -> None:
        self._assignment = assignment
        self._connection = connection
        mover = Mover(connection, assignment.channel)
        self._uploader = Uploader(mover)
        self._downloader = Downloader(mover)
        self._applying = asyncio.Lock()

    async def exchange(self) -> None:
        """Run until the assignment ends or a request fails."""
        try:
            async with asyncio.TaskGroup() as group:
                polling: set[int] = set()
                tasks = [group.create_task(self._poll(polling, index)) for index in range(POLLS_MAX)]
                tasks.append(group.create_task(self._order()))
                await self._assignment.channel.ended.wait()
                for task in tasks:
                    task.cancel()
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None

    async def _order(self) -> None:
        assignment = self._assignment
        claimant = self._assignment.claimant
        while True:
            assignment.channel.has_orders.clear()
            if (found := assignment.next_order()) is None:
                await assignment.channel.has_orders.wait()
                continue
            number, order = found
            unit = messages.Unit(number, order.fuel_limit, await self._parts(order.input))
            kind = messages.Order if order.fuel_bound is None else messages.Stream
            request = kind(claimant.job, claimant.index, [unit], assignment.next_voucher())
            answer = await self._uploader.send_order(request, unit_stream.SILENT_SECONDS)
            assignment.on_ordered(number, answer)

    async def _parts(self, data: bytes) -> list[BytesPart | BlobPart]:
        size = messages.INLINE_BYTES_MAX
        if len(data) <= INLINE_PARTS * size:
            return [BytesPart(data[start : start + size]) for start in range(0, len(data), size)]
        blob = blob_id(data)
        await self._uploader.send_blob(blob, data)
        return [BlobPart(blob, len(data))]

    async def _poll(self, polling: set[int], index: int) -> None:
        """Poll if there is news for the miner, or if none of the other pollers is `polling`."""
        assignment = self._assignment
        connection = self._connection
        while True:
            while polling and not assignment.channel.has_news.is_set():
                await assignment.channel.has_news.wait()
            assignment.channel.has_news.clear()
            polling.add(index)
            poll = assignment.next_poll()
            timeout = poll.wait_milliseconds / 1000 + unit_stream.SILENT_SECONDS
            answer = await connection.ask(poll, Followed, timeout_seconds=timeout)
            # Another poller must not acknowledge a result whose output this one still downloads.
            async with self._applying:
                for result in filter(assignment.wants, answer.collected.results):
                    output = result.output
                    if output is None:
                        output = await self._downloader.fetch_output(result)
                    assignment.on_result(result, output)
                assignment.on_followed(poll, answer)
            polling.remove(index)
