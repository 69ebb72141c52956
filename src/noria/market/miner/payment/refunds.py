"""A miner's duty to end finished jobs, so that their unspent budgets return without their requesters.

Any account may close a job after its deadline, and refund a closed or never assigned one (protocol 5.2). The
miners take turns, those of the job first. The duty has no state on disk: it reads the newest jobs again.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import structlog

from noria.bindings.access import ChainAccessError, Head, HistoryAccess
from noria.bindings.finality import FinalityWatch
from noria.bindings.following import on_each_head
from noria.bindings.market.calls import close_call, refund_call
from noria.bindings.market.job_on_chain import REFUND_TURN_BLOCKS, JobOnChain, read_job_on_chain
from noria.bindings.market.values import JobState, MarketRules
from noria.bindings.market.views import has_keyed_endings, read_floor_price, read_job_count
from noria.bindings.sending import TransactionSender
from noria.execution.contract import MinerRegistry
from noria.execution.system_contracts import JOB_MARKET, MINER_REGISTRY
from noria.market.miner.payment.batching import GAS_MARGIN, INCOME_TO_GAS_RATIO
from noria.primitives.hashes import blake3

WATCHED_MAX: Final = 4_096
"""Most unfinished jobs to follow. The oldest go first; their requesters can still end them."""
VISITS_MAX: Final = 32
"""Most jobs to read, and so most transactions to send, for one block."""
OWN_BLOCKS: Final = 2
OTHER_BLOCKS: Final = 32
"""Blocks between two looks at a running job of this miner, and at any other job."""
GIFT_FUEL: Final = 10**10
GIFT_SECONDS: Final = 3_600.0
"""A miner's hourly gas for jobs that paid it too little is at most the floor price of one core-second."""
CURRENT_SECONDS: Final = 60.0
"""A node whose head is older is catching up, and would send calls that others have long made."""

_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class _WatchedJob:
    """A job that this miner may have to end.

    `visit` is the block in which to read it next, and `since` the block since which this miner has seen its
    `state`. `ending` waits for finality once the job has ended.
    """

    visit: int
    state: JobState | None = None
    since: int = 0
    ending: FinalityWatch | None = None


class RefundDuty:
    """Sends ``close`` and ``refund`` for other accounts' jobs, at a bounded cost in gas.

    Parameters
    ----------
    access, sender, rules
        The chain, the miner's account and the market's parameters.
    clock
        Returns the time in Unix seconds.
    """

    def __init__(
        self,
        access: HistoryAccess,
        sender: TransactionSender,
        rules: MarketRules,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._access = access
        self._sender = sender
        self._rules = rules
        self._clock = clock
        self._watched: dict[int, _WatchedJob] = {}
        self._count = 0
        self._height = 0
        self._given_wei = 0
        self._given_since = clock()

    async def run(self) -> None:
        """Step at each new block, until cancelled."""
        await on_each_head(
            self._access,
            lambda _: self.step(),
            on_error=lambda error: _log.info("refunds_later", reason=str(error)),
            retry_blocks=1,
        )

    async def step(self) -> None:
        """Look at the jobs that may be due, and end those whose turn is this miner's."""
        head = await self._access.head()
        if head.timestamp < self._clock() - CURRENT_SECONDS:
            return
        if head.number < self._height:
            # The planned visits belong to a lost branch, and may lie days ahead.
            self._watched = {number: _WatchedJob(head.number) for number in self._watched}
        self._height = head.number
        count = await read_job_count(self._access)
        for number in range(max(self._count, count - WATCHED_MAX) + 1, count + 1):
            self._watched[number] = _WatchedJob(head.number)
        self._count = count
        while len(self._watched) > WATCHED_MAX:
            del self._watched[next(iter(self._watched))]
        # Ended jobs come last, because they pile up while finality stands still.
        due = sorted(
            (each.state is JobState.ENDED, each.visit, -number)
            for number, each in self._watched.items()
            if each.visit <= head.number
        )
        await asyncio.gather(*(self._visit(-number, head) for *_, number in due[:VISITS_MAX]))

    async def _visit(self, number: int, head: Head) -> None:
        watch = self._watched[number]
        watch.visit = head.number + OTHER_BLOCKS
        try:
            found = await read_job_on_chain(self._access, number, self._rules)
            if found is None:
                return
            if found.job.state is not watch.state:
                watch.state = found.job.state
                watch.since = head.number
            if found.job.state is not JobState.ENDED:
                await self._advance(found, watch, head)
                return
            watch.ending = watch.ending or FinalityWatch(self._access)
            if await watch.ending.is_final(head):
                del self._watched[number]
        except ChainAccessError as error:
            # Usually another account was faster. The next visit shows it.
            _log.info("refund_later", job=number, reason=str(error))

    async def _advance(self, found: JobOnChain, watch: _WatchedJob, head: Head) -> None:
        job = found.job
        miners = [assignment.miner for assignment in found.assignments]
        is_own = self._sender.address in miners
        due = found.refund_block
        # The miner's account may be its owner's wallet, whose calls could end any of that wallet's jobs.
        is_keyed = job.requester == self._sender.address and await has_keyed_endings(self._access)
        key = job.session_key if is_keyed else None
        call = refund_call(job.number, key)
        if job.state is JobState.ASSIGNED and 0 < job.deadline <= head.timestamp:
            due = watch.since
            call = close_call(job.number, key)
        elif due is None or (job.state is JobState.OPEN and head.number < due):
            watch.since = head.number
            if is_own or job.state is JobState.OPEN:
                watch.visit = head.number + OWN_BLOCKS
            return
        # The miners take turns, so that usually only one of them pays gas. The requester has the first turn.
        place = (
            miners.index(self._sender.address)
            if is_own
            else len(miners) + await self._outsider_place(job.number)
        )
        turn = max(due, watch.since) + REFUND_TURN_BLOCKS * (place + 1)
        if head.number < turn:
            watch.visit = turn
        elif await self._accepts_fee(found, call, head):
            result = await self._sender.send_call(JOB_MARKET, call)
            watch.visit = result.block_number
            what = "close" if job.state is JobState.ASSIGNED else "refund"
            _log.info("job_ended_for_requester", what=what, job=job.number, fee_wei=result.fee)

    async def _outsider_place(self, number: int) -> int:
        """Return this miner's place in the order of turns, among the miners that a job has not hired.

        The place is a hash, and there are twice as many places as miners, so few miners share one.
        """
        miners = int.from_bytes((await self._access.call(MINER_REGISTRY, MinerRegistry.encode("count")))[:32])
        return int.from_bytes(blake3(self._sender.address + number.to_bytes(32))) % (2 * miners + 1)

    async def _accepts_fee(self, found: JobOnChain, call: bytes, head: Head) -> bool:
        """Return whether the miner pays for a call: from its income in the job, or else as a gift."""
        gas = await self._access.estimate_gas(self._sender.address, JOB_MARKET, call, 0)
        fee = GAS_MARGIN * gas * (head.base_fee + await self._access.tip())
        # The call would cost more than it returns to the requester.
        if fee >= found.locked:
            return False
        income = sum(each.committed for each in found.assignments if each.miner == self._sender.address)
        if fee * INCOME_TO_GAS_RATIO <= income:
            return True
        limit = GIFT_FUEL * await read_floor_price(self._access)
        if self._clock() >= self._given_since + GIFT_SECONDS:
            self._given_wei = 0
            self._given_since = self._clock()
        if self._given_wei + fee > limit:
            return False
        self._given_wei += fee
        return True
