"""The run loop of a miner's node, shared by `noria mine` and the members of a group."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import uvloop

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.members import is_member
from noria.client.providers.local_network import miner_pointer_file
from noria.client.providers.saved_network import SavedNetworkError
from noria.client.sponsors import seek_admission
from noria.node.config import NodeConfig
from noria.node.errors import InvalidSetting, KeyInUse
from noria.node.full import FullNode
from noria.node.logs import configure_logging, record_crashes
from noria.node.view import NodeView
from noria.operate.miner.events import EventReporter
from noria.operate.miner.folder import MineFolder, MinerIdentity, MustStayStopped, SavedNetwork, write_private
from noria.operate.miner.network import NetworkTarget, file_target
from noria.operate.miner.onboarding import MinerOnboarding
from noria.operate.miner.options import MiningOptions
from noria.operate.miner.run import MiningRun
from noria.operate.miner.settings import trusts_clock, with_environment, with_native_proxy
from noria.operate.version import client_version
from noria.primitives.addresses import checksum_address
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.errors import BadArgument, NodeError, OperationError
from noria.rpc.backend import Backend
from noria.rpc.config import node_rpc_config
from noria.rpc.methods import registry_for
from noria.rpc.registry import Registry
from noria.rpc.server import RpcServer

LOCAL_LISTEN: Final = "/ip4/127.0.0.1/tcp/0"
REGISTRATION_SECONDS: Final = 1.0
ADMISSION_SECONDS: Final = 60.0
"""Pauses of a miner that is no member: before its registration, and after a refusal."""
_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)


@dataclass
class MinerNode:
    """Starts a node and its RPC server, then registers and mines until SIGINT or SIGTERM."""

    home: MineFolder
    target: NetworkTarget
    identity: MinerIdentity
    options: MiningOptions
    config: NodeConfig
    reporter: EventReporter
    summary_seconds: float

    def run(self) -> None:
        """Run the node in this thread, with its log in the miner's folder."""
        self._mining: MiningRun | None = None
        record_crashes(self.home.path)
        with self.home.open_log() as log:
            configure_logging(self.config.log_level, stream=log)
            try:
                uvloop.run(self._run_until_signal())
            except KeyInUse as error:
                raise MustStayStopped(str(error)) from error
            finally:
                configure_logging("error")

    @asynccontextmanager
    async def methods(self, full: FullNode) -> AsyncIterator[Registry]:
        """Yield the RPC methods to serve, and keep the services behind them running."""
        yield registry_for(development=False, consensus=True)

    def started(self, full: FullNode, server: RpcServer) -> None:
        """Announce the node, which now serves RPC."""
        url = server.http_url
        addresses = full.transport.addresses
        peer = full.transport.peer_id
        full.folder.write_address(rpc=url, addresses=addresses, peer_id=peer)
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
            peer=peer,
            bootstrap=public,
        )

    async def _run_until_signal(self) -> None:
        loop = asyncio.get_running_loop()
        task = loop.create_task(self._serve())

        def stop() -> None:
            # A second signal ends the process at once. The stores survive that.
            for number in _SIGNALS:
                loop.remove_signal_handler(number)
                signal.signal(number, signal.SIG_DFL)
            task.cancel()
            self.reporter.report("ending", "stopping; unpaid work is saved for the next start")

        for number in _SIGNALS:
            loop.add_signal_handler(number, stop)
        with suppress(asyncio.CancelledError):
            await task
        text, values = ("stopped", {}) if self._mining is None else self._mining.final_summary()
        self.reporter.report("ended", text, **values)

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

    async def _serve(self) -> None:
        config = self.config
        async with FullNode(config, client_version(), self._on_progress, self.options.capacity) as full:
            source = "" if self.target.locator is None else self.target.locator.place
            self.home.remember(SavedNetwork(self.target.chain.name, list(config.bootstrap), source))
            if source and full.follower.file is not None:
                # The node has just refreshed the file, which may name other faucets and seeds.
                self.target = file_target(full.follower.file, source, self.target.bootstrap)
            backend = Backend(full.execution, full.version, consensus=NodeView(full))
            rpc = node_rpc_config(config)
            async with self.methods(full) as methods, RpcServer(backend, rpc, methods) as server:
                if not config.rpc_host.startswith(("127.", "localhost", "::1")):
                    full.announce_rpc(server.port)
                onboarding = MinerOnboarding(full, self.identity, self.options, self.target, self.reporter)
                self._mining = MiningRun(full, onboarding, self.reporter)
                tasks = BackgroundTasks("mine", expected=(OperationError, NodeError))
                try:
                    self.started(full, server)
                    mining = tasks.spawn(self._mining.run(self.summary_seconds))
                    tasks.spawn(self._become_member(full.access))
                    fatal = tasks.spawn(full.fatal_problem())
                    await asyncio.wait((mining, fatal), return_when=asyncio.FIRST_COMPLETED)
                    if fatal.done():
                        raise fatal.result()
                    mining.result()
                finally:
                    await tasks.stop()


def node_config(
    home: MineFolder,
    target: NetworkTarget,
    identity: MinerIdentity,
    options: MiningOptions,
    listen: list[str] | None,
    external: list[str] | None,
    rpc_port: int,
    log_level: str,
) -> NodeConfig:
    """Return the settings of a miner's node, or raise `BadArgument`."""
    # Loopback bootstrap peers also imply a local network, even if its folder was not found. Other machines
    # have no reason to connect to such a node.
    is_local = target.local is not None or (
        bool(target.peers) and all(peer.startswith("/ip4/127.") for peer in target.peers)
    )
    defaults = (LOCAL_LISTEN,) if is_local else NodeConfig().listen
    given = {**with_environment(options.oracle), **with_native_proxy(options.native), **options.fleet}
    extras: dict[str, Any] = {
        name: tuple(value) if isinstance(value, list) else value for name, value in given.items()
    }
    for name in ("oracle_roots", "batch"):
        if path := extras.get(name):
            extras[name] = Path(path)
    try:
        return NodeConfig(
            data_dir=home.node,
            spec=target.spec,
            network=None if target.locator is None else str(target.locator),
            listen=tuple(listen or defaults),
            external=tuple(external or ()),
            bootstrap=target.bootstrap,
            rpc_port=rpc_port,
            miner_keystore=home.key_file,
            miner_address=checksum_address(identity.account.address),
            password_file=home.password_file,
            miner_account_keystore=home.accounts,
            trust_clock=trusts_clock(),
            job_workers=options.cores,
            enclave=options.enclave,
            pccs=options.pccs,
            register_enclave=options.register_enclave,
            unbonded_ask=None if options.ask is None else f"{options.ask} wei",
            log_level=log_level,
            **extras,
            **options.sharing,
        )
    except InvalidSetting as error:
        raise BadArgument(error.for_flag()) from None
