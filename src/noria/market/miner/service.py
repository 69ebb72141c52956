"""The miner service: serves the work protocol, runs units and collects payment.

::

    service = MinerService(context, transport, protocol)
    await service.start()
    …
    await service.stop()

`noria.market.miner.request_handler` handles requests, and `noria.market.miner.assignment_table` manages the
assignments. This module connects both to new chain heads.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Set
from datetime import date
from typing import Final

import structlog

from noria.bindings.access import Head
from noria.bindings.following import on_each_head
from noria.market.miner.assignment_table import AssignmentTable
from noria.market.miner.context import MinerContext
from noria.market.miner.grants import Grants
from noria.market.miner.payment.days import DaySums
from noria.market.miner.payment.earnings import Earnings, MarketStatus, report
from noria.market.miner.replay import OrderReplay
from noria.market.miner.request_handler import WorkRequestHandler
from noria.network.transport import Request, TransportProtocol
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import Hash32

PRUNE_INTERVAL_BLOCKS: Final = 64
"""Blocks between two scans for batches that have left the weight window."""
HISTORY_BLOCKS: Final = 256
"""Most blocks to search backwards for missed `Assigned` events."""
ASSIGNED_MAX: Final = 1_000

_log = structlog.get_logger(__name__)


class MinerService:
    """One miner's side of the market. Use it from one event loop.

    Parameters
    ----------
    transport, protocol
        The transport to serve, and the name of the work protocol on it.
    roots_in_window
        Returns the roots of the credited batches in the weight window, or None if unknown. Runs in a thread.
    """

    def __init__(
        self,
        context: MinerContext,
        transport: TransportProtocol,
        protocol: str,
        roots_in_window: Callable[[], Set[Hash32] | None] | None = None,
    ) -> None:
        self._context = context
        self._transport = transport
        self._protocol = protocol
        self._roots_in_window = roots_in_window
        self.pause = context.pause
        self.native = context.native
        self._assignments = AssignmentTable(context)
        self._handler = WorkRequestHandler(context, transport, self._assignments)
        self.activity = self._handler.activity
        self._tasks = BackgroundTasks("market")
        self._assigned: dict[tuple[int, int], int] = {}

    # ------------------------------------------------------------ life cycle

    async def start(self) -> None:
        """Resume the open assignments in the journal and start serving requests.

        Raises
        ------
        MinerJournalError, ChainAccessError
            If reading the journal or the chain fails.
        """
        self._handler.ask_price = await self._context.chain.ask_price()
        await self._refresh_models()
        await self._assignments.start()
        replay = OrderReplay(self._context, self._assignments)
        await replay.restore()
        head = await self._context.access.head()
        self._tasks.spawn(replay.resume(lambda: bool(self._transport.peers())))
        self._tasks.spawn(self._assignments.orders.keep_erasing())
        self._tasks.spawn(self._follow(head.number))
        if self._context.grants is not None:
            self._tasks.spawn(self._follow_expiries(self._context.grants))
        self._transport.serve(self._protocol, self.answer)

    async def commit_before_stop(self) -> None:
        """Commit all released results, within a few seconds. Call `stop` next."""
        await self._assignments.commit_before_stop()

    async def stop(self) -> None:
        """Stop all work. Journal writes complete; only detached jobs keep their unreleased units."""
        self._handler.stop()
        await self._assignments.stop()
        await self._tasks.stop()

    async def answer(self, request: Request) -> bytes:
        """Answer one request of a peer; see `WorkRequestHandler.answer`."""
        return await self._handler.answer(request)

    # ------------------------------------------------------------ the chain

    async def _follow(self, number: int) -> None:
        last_pruned = number

        async def on_head(head: Head) -> None:
            nonlocal number, last_pruned
            if head.number > number:
                await self._record_assigned(number + 1, head.number)
            number = head.number
            last_pruned = min(last_pruned, number)  # A reorganisation can lower the head.
            self._handler.ask_price = await self._context.chain.ask_price()
            for active in self._assignments:
                active.wake.set()
            await self._assignments.check_members()
            await self._refresh_models()
            if self._roots_in_window is not None and number >= last_pruned + PRUNE_INTERVAL_BLOCKS:
                last_pruned = number
                self._tasks.spawn(self._prune_archive())

        await on_each_head(
            self._context.access,
            on_head,
            on_error=lambda error: _log.warning("market_chain_unreadable", reason=str(error)),
            after=number,
        )

    async def _follow_expiries(self, grants: Grants) -> None:
        while True:
            await grants.until_one_expires()
            await self._assignments.check_members()

    async def _refresh_models(self) -> None:
        if (models := self._assignments.scheduler.models) is not None:
            await models.refresh()

    async def _record_assigned(self, first: int, last: int) -> None:
        for job, k in await self._context.chain.assigned(max(first, last - HISTORY_BLOCKS), last):
            if (job, k) not in self._assigned:
                _log.info("market_assigned", job=job, k=k)
            self._assigned[job, k] = last
            while len(self._assigned) > ASSIGNED_MAX:
                del self._assigned[next(iter(self._assigned))]

    async def _prune_archive(self) -> None:
        assert self._roots_in_window is not None
        # A batch enters the journal before the archive, and the ledger before it leaves the journal. In this
        # order, the reads therefore miss no batch that a block may need.
        archive = self._context.archive
        archived = set(await asyncio.to_thread(archive.roots))
        pending = await self._context.journal.roots()
        roots_in_window = await asyncio.to_thread(self._roots_in_window)
        if roots_in_window is not None:
            await asyncio.to_thread(archive.forget, archived.difference(pending, roots_in_window))

    # ------------------------------------------------------------ reports

    @property
    def journal_problem(self) -> str:
        """Why the miner cannot use its journal, with the file and the remedy; normally empty."""
        return self._context.journal.problem

    @property
    def defers_pay(self) -> bool:
        """Whether a commit is planned, which the miner would miss if its machine went to sleep."""
        return any(active.settler.defers_pay for active in self._assignments)

    def requesters(self) -> list[str]:
        """Return the peers that act for the open assignments."""
        return [active.assignment.peer for active in self._assignments if active.assignment.peer]

    def status(self) -> MarketStatus:
        """Return the miner's current market activity."""
        return MarketStatus(
            miner=self._context.signer.key.address,
            ask_price=self._handler.ask_price,
            workers=self._assignments.scheduler.workers,
            running=self._assignments.scheduler.running,
            queued=self._assignments.scheduler.queued,
            assigned=len(self._assigned),
            problem=self._assignments.problem,
            assignments=tuple(active.assignment for active in self._assignments),
        )

    async def earnings(self, limit: int) -> Earnings:
        """Return the total earnings and those of the newest `limit` assignments.

        Raises
        ------
        MinerJournalError
            If reading the journal fails.
        """
        assignments = await self._context.journal.assignments(limit=limit)
        active = {each.assignment.record.id: each.assignment for each in self._assignments}
        return report(assignments, active, await self._context.journal.totals())

    async def earnings_by_day(self, count: int) -> tuple[dict[date, DaySums], int]:
        """Return the miner's own share for each of the last `count` days, and the wei still to be paid."""
        return await self._context.journal.by_day(count, self._context.rules.fee_basis_points)

    async def hosting_income(self) -> int:
        """Return the wei that hosting has ever paid, after the protocol fee."""
        return await self._context.journal.hosting_income()
