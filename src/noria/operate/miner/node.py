"""What a miner adds to a node: it registers and reports its work. Members of a group do so too."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass
from typing import Final

from noria.account.funding.sponsors import seek_admission
from noria.account.providers.local_network import miner_pointer_file
from noria.account.providers.saved_network import SavedNetworkError
from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.members import is_member
from noria.market.miner.payment.earnings import MarketStatus, Totals
from noria.market.miner.service import MinerService
from noria.market.standing import StandingState
from noria.node.config import NodeConfig
from noria.node.full import FullNode
from noria.node.logs import configure_logging
from noria.operate.miner.events import (
    CourtEvents,
    EventReporter,
    MinerSnapshot,
    NativeEvents,
    OracleEvents,
    changes,
    report_reachability,
)
from noria.operate.miner.folder import MineFolder, MinerIdentity, SavedNetwork, write_private
from noria.operate.miner.network import NetworkTarget, file_target
from noria.operate.miner.onboarding import POLL_SECONDS, MinerOnboarding
from noria.operate.miner.options import MiningOptions
from noria.operate.servers.full_node import NodeRole, run_node
from noria.primitives.errors import OperationError
from noria.primitives.formatting import count_of, short_amount
from noria.rpc.registry import Registry
from noria.rpc.server import RpcServer

REGISTRATION_SECONDS: Final = 1.0
ADMISSION_SECONDS: Final = 60.0
"""Pauses of a miner that is no member: before its registration, and after a refusal."""


@dataclass
class MinerNode:
    """A node that registers and mines. `methods` is that of `NodeRole`. `on_start` runs once it serves."""

    home: MineFolder
    target: NetworkTarget
    identity: MinerIdentity
    options: MiningOptions
    config: NodeConfig
    reporter: EventReporter
    summary_seconds: float
    methods: Callable[[FullNode], AbstractAsyncContextManager[Registry]] | None = None
    on_start: Callable[[FullNode], None] | None = None

    def run(self) -> None:
        """Run the node in this thread until a signal stops it, with its log in the miner's folder."""
        self._mining: MiningRun | None = None
        with self.home.open_log() as log:
            role = NodeRole(
                work=self._mine,
                reporter=self.reporter,
                progress=self._on_progress,
                methods=self.methods,
                capacity=self.options.capacity,
                folder=self.home.path,
                log=log,
                has_onboarding=True,
                ends_with_terminal=True,
            )
            try:
                run_node(self.config, role)
            finally:
                configure_logging("error")
        self._report_end()

    def _report_end(self) -> None:
        text, values = ("stopped", {}) if self._mining is None else self._mining.final_summary()
        self.reporter.report("ended", text, **values)

    def _announce(self, full: FullNode, server: RpcServer) -> None:
        url = server.http_url
        try:
            miner_pointer_file().parent.mkdir(parents=True, exist_ok=True)
            write_private(miner_pointer_file(), f"{self.home.path}\n".encode())
        except (OSError, OperationError) as error:
            self.reporter.warn(f"{error}; other commands need --node {url}")
        public = full.discovery.bootstrap_addresses()
        self.reporter.report(
            "node",
            f"node listening on {server.listening}, logging to {self.home.path}/node.log; "
            f"open {url}/#/miner for your earnings; "
            "other nodes join with " + " or ".join(f"--bootstrap {address}" for address in public[:3]),
            rpc=url,
            pages=f"{url}/#/miner",
            peer=full.transport.peer_id,
            bootstrap=public,
        )

    def _on_progress(self, text: str) -> None:
        if self._mining is None:
            self.reporter.wait("starting", text, reason=text)
        else:
            self.reporter.warn(text)

    async def _become_member(self, access: ChainAccess) -> None:
        """Once the miner is registered, have an invitation admit it. Warn a native miner if none does."""
        account = self.identity.account
        sponsors = self.target.sponsors
        reported = ""
        needs_members = self.config.native and not self.config.native_for
        while sponsors or needs_members:
            pause_seconds = REGISTRATION_SECONDS
            with suppress(ChainAccessError, SavedNetworkError):
                if await is_member(access, account.address):
                    return
                if await access.contact(account.address) is not None:
                    if (reason := await seek_admission(access, account, sponsors or None)) is None:
                        return
                    if needs_members and reason != reported:
                        self.reporter.warn(f"this miner gets no native work: {reason}")
                    reported = reason
                    pause_seconds = ADMISSION_SECONDS
            await asyncio.sleep(pause_seconds)

    async def _mine(self, full: FullNode, server: RpcServer) -> None:
        source = "" if self.target.locator is None else self.target.locator.place
        self.home.remember(SavedNetwork(self.target.chain.name, list(self.config.bootstrap), source))
        if source and full.follower.file is not None:
            # The node has just refreshed the file, which may name other faucets and seeds.
            self.target = file_target(full.follower.file, source, self.target.bootstrap)
        onboarding = MinerOnboarding(full, self.identity, self.options, self.target, self.reporter)
        self._mining = MiningRun(full, onboarding, self.reporter)
        if self.on_start is not None:
            self.on_start(full)
        self._announce(full, server)
        full.spawn_signer("admission", self._become_member(full.access))
        await self._mining.run(self.summary_seconds)


# One run of a miner: its onboarding, and then the events of its work.


ASSIGNMENTS_WATCHED: Final = 64


class MiningRun:
    """Watches the miner of a node that has started, and passes its events to `reporter`."""

    def __init__(self, full: FullNode, onboarding: MinerOnboarding, reporter: EventReporter) -> None:
        self._full = full
        self._onboarding = onboarding
        self._reporter = reporter
        self._oracle = OracleEvents(reporter, onboarding.use_faucet)
        self._first: Totals | None = None
        self._last: MinerSnapshot | None = None

    async def run(self, summary_seconds: float) -> None:
        """Sync and register, then report mining events until cancelled."""
        await self._onboarding.run()
        await self._watch(summary_seconds)

    def final_summary(self) -> tuple[str, dict[str, str | int]]:
        """Return this run's totals as text and as JSON values."""
        first = self._first
        last = self._last
        if first is None or last is None:
            return "stopped", {}
        paid = last.totals.paid - first.paid
        blocks = last.blocks
        fuel = last.totals.fuel - first.fuel
        text = f"stopped: {fuel:,} fuel used, {short_amount(paid)} paid, {count_of(blocks, 'block')} produced"
        return text, {"fuel": fuel, "paid_wei": str(paid), "blocks": blocks}

    async def _watch(self, summary_seconds: float) -> None:
        """Report events as they occur, and a summary every `summary_seconds`."""
        loop = asyncio.get_running_loop()
        before = await self._snapshot()
        self._first = before.totals
        last_summary = loop.time()
        problem = route = ""
        last_idle_head = None
        court = CourtEvents(self._reporter)
        jury = self._full.jury
        pause = self._market.pause
        native = NativeEvents(self._reporter)
        if self._full.native_problem:
            self._reporter.warn(self._full.native_problem)
        while True:
            await asyncio.sleep(POLL_SECONDS)
            if self._full.market is None:
                raise await self._full.fatal_problem()
            status = self._market.status()
            # Without a job, only a block can change the snapshot.
            idle_head = None if status.assignments else self._full.chain.head.root
            is_unchanged = idle_head is not None and idle_head == last_idle_head
            last_idle_head = idle_head
            self._last = after = before if is_unchanged else await self._snapshot()
            for event, text, values in changes(before, after, has_bond=self._onboarding.has_bond):
                self._reporter.report(event, text, **values)
            before = after
            court.report(jury.status() if jury else None, pause.notice or pause.rest if pause else None)
            await self._onboarding.change_terms()
            route = report_reachability(self._reporter, self._full.discovery.status(), route)
            self._onboarding.report_enclave()
            await self._oracle.report(self._full.oracle)
            native.report(status.assignments)
            if status.problem and status.problem != problem:
                self._reporter.warn(status.problem)
            problem = status.problem
            if loop.time() - last_summary >= summary_seconds:
                last_summary = loop.time()
                await self._summarise(status, after)

    async def _summarise(self, status: MarketStatus, now: MinerSnapshot) -> None:
        at = self._full.chain.status
        totals = now.totals
        balance = await self._full.access.balance(self._onboarding.address)
        peers = len(self._full.sync.peers)
        native = None if self._market.native is None else self._market.native.status()
        calls = (
            ""
            if native is None
            else f"; native calls reserve {native['reservedCores']} of {status.workers} cores"
        )
        state = self._full.standing.state if self._full.standing else "unknown"
        is_active = state == StandingState.ACTIVE
        prefix = "" if is_active else f"{state}; "
        self._reporter.report(
            "summary",
            f"{prefix}{count_of(len(status.assignments), 'job')} now, "
            f"{count_of(status.running, 'unit')} running and {status.queued:,} queued{calls}; "
            f"{short_amount(totals.earned)} earned, {short_amount(totals.paid)} paid, "
            f"{short_amount(totals.gas)} gas; "
            f"{count_of(now.blocks, 'block')}, {count_of(now.votes, 'vote')}; "
            f"balance {short_amount(balance)}; height {at.head_height}, {count_of(peers, 'peer')}",
            state=state,
            jobs=len(status.assignments),
            running=status.running,
            queued=status.queued,
            native=native,
            fuel=totals.fuel,
            earned_wei=str(totals.earned),
            paid_wei=str(totals.paid),
            gas_wei=str(totals.gas),
            blocks=now.blocks,
            votes=now.votes,
            balance_wei=str(balance),
            height=at.head_height,
            finalised_epoch=at.finalised.epoch,
            peers=peers,
        )
        if is_active and not status.assignments and status.ask_price is not None:
            await self._onboarding.compare_price(status.ask_price)

    async def _snapshot(self) -> MinerSnapshot:
        earnings = await self._market.earnings(ASSIGNMENTS_WATCHED)
        miner = self._full.miner
        status = None if miner is None else miner.status
        return MinerSnapshot(
            {(assignment.job, assignment.k): assignment for assignment in earnings.assignments},
            earnings.totals,
            0 if status is None else status.blocks,
            0 if status is None else status.votes,
        )

    @property
    def _market(self) -> MinerService:
        market = self._full.market
        assert market is not None, "a node with a miner account runs the market service"
        return market
