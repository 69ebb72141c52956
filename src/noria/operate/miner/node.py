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
from noria.node.config import NodeConfig
from noria.node.full import FullNode
from noria.node.logs import configure_logging
from noria.operate.miner.events import EventReporter
from noria.operate.miner.folder import MineFolder, MinerIdentity, SavedNetwork, write_private
from noria.operate.miner.network import NetworkTarget, file_target
from noria.operate.miner.onboarding import MinerOnboarding
from noria.operate.miner.options import MiningOptions
from noria.operate.miner.run import MiningRun
from noria.operate.servers.full_node import NodeRole, run_node
from noria.primitives.errors import OperationError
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
