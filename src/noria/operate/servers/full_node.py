"""The run loop of every full node: its log, its signals, its servers and its exit code."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable, Coroutine
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from dataclasses import dataclass
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Final, TextIO

import uvloop

from noria.account.wallet import wallet_address
from noria.node.config import NodeConfig
from noria.node.config_file import describe_limits
from noria.node.errors import KeyInUse
from noria.node.full import FullNode
from noria.node.logs import configure_logging, record_crashes
from noria.node.view import NodeView
from noria.operate.miner.events import EventReporter, HealthEvents
from noria.operate.miner.folder import MustStayStopped
from noria.operate.miner.settings import SIMULATED_NETWORK
from noria.operate.reports import Report
from noria.operate.servers.gateway import serving_gateway
from noria.operate.version import client_version
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.errors import NodeError, OperationError, bad_argument
from noria.rpc.backend import Backend
from noria.rpc.config import InvalidRpcConfig, RpcConfig, node_rpc_config
from noria.rpc.registry import Registry
from noria.rpc.server import RpcServer

_STOP_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeRole:
    """What a command adds to the node that it runs.

    Attributes
    ----------
    work
        Runs once the node serves RPC. Its failure stops the node, but its end does not.
    reporter, progress
        Receive the events of the run loop, and the node's own lines for the user.
    methods
        Yields the RPC methods in place of the usual ones, and keeps the services behind them running.
    capacity
        The capacity that the miner's owner has chosen.
    folder, log
        The place of ``crash.log`` and the log's stream, instead of the data folder and standard error.
    has_onboarding
        Whether `work` reports the miner's sync and registration.
    ends_with_terminal
        Whether the node stops when the terminal of its output closes.
    """

    work: Callable[[FullNode, RpcServer], Coroutine[Any, Any, None]]
    reporter: EventReporter
    progress: Callable[[str], None]
    methods: Callable[[FullNode], AbstractAsyncContextManager[Registry]] | None = None
    capacity: int | None = None
    folder: Path | None = None
    log: TextIO | None = None
    has_onboarding: bool = False
    ends_with_terminal: bool = False


def serve(config: NodeConfig, report: Report) -> None:
    """Run the node of `noria node`, which also serves local networks."""

    async def announce(full: FullNode, server: RpcServer) -> None:
        if full.spec.simulated_enclaves:
            report("note", SIMULATED_NETWORK)
        joins = [f"Other nodes join with --bootstrap {at}" for at in full.discovery.bootstrap_addresses()]
        lines = [f"Listening on {server.listening}", *joins, f"Pages: {server.http_url}/"]
        if limits := describe_limits(config):
            lines.append(f"Limits: {limits}")
        report("block", "\n".join(lines))

    # Standard error belongs to the log, which may be JSON, so warnings go to standard output too.
    reporter = EventReporter(lambda event: report("info", event.text))
    run_node(config, NodeRole(work=announce, reporter=reporter, progress=partial(report, "block")))


def run_node(config: NodeConfig, role: NodeRole) -> None:
    """Run a node until SIGINT or SIGTERM arrives, also during its start. SIGHUP reloads its blocked peers.

    Raises
    ------
    BadArgument
        If the RPC settings are invalid.
    MustStayStopped
        If another node has the miner's key.
    """
    configure_logging(config.log_level, json=config.log_json, stream=role.log)
    with bad_argument(InvalidRpcConfig):
        rpc = node_rpc_config(config)
    record_crashes(role.folder or config.data_dir)
    try:
        uvloop.run(_serve(config, rpc, role))
    except KeyInUse as error:
        raise MustStayStopped(str(error)) from error


async def _serve(config: NodeConfig, rpc: RpcConfig, role: NodeRole) -> None:
    loop = asyncio.get_running_loop()
    full = FullNode(config, client_version(), role.progress, role.capacity)
    full.own_wallet = wallet_address
    running = loop.create_task(_run(full, rpc, role))
    needs_terminal = role.ends_with_terminal and os.isatty(1)

    def stop() -> None:
        # A second signal ends the process at once. The stores survive that.
        for number in _STOP_SIGNALS:
            loop.remove_signal_handler(number)
            signal.signal(number, signal.SIG_DFL)
        running.cancel()
        if config.takes_jobs:
            with suppress(OSError):
                role.reporter.report("ending", "stopping; unpaid work is saved for the next start")

    def hang_up() -> None:
        # A closing terminal can send SIGHUP twice, and a second cancellation would interrupt the shutdown.
        if running.cancelling():
            return
        if needs_terminal and not os.isatty(1):
            stop()
        elif hasattr(full, "transport"):  # Otherwise the start is about to read the list.
            full.apply_blocked()

    for number in _STOP_SIGNALS:
        loop.add_signal_handler(number, stop)
    loop.add_signal_handler(signal.SIGHUP, hang_up)
    with suppress(asyncio.CancelledError):
        await running


async def _run(full: FullNode, rpc: RpcConfig, role: NodeRole) -> None:
    async with full, AsyncExitStack() as stack:
        await stack.enter_async_context(
            serving_gateway(full, lambda _, text: role.reporter.report("gateway", text))
        )
        methods = None if role.methods is None else await stack.enter_async_context(role.methods(full))
        view = NodeView(full)
        backend = Backend(full.execution, full.version, consensus=view)
        server = await stack.enter_async_context(RpcServer(backend, rpc, methods))
        transport = full.transport
        full.folder.write_address(
            rpc=server.http_url, addresses=transport.addresses, peer_id=transport.peer_id
        )
        if not _is_loopback(rpc.host):
            full.announce_rpc(server.port)
        tasks = BackgroundTasks("role", expected=(OperationError, NodeError))
        stack.push_async_callback(tasks.stop)
        work = tasks.spawn(role.work(full, server))
        tasks.spawn(HealthEvents(role.reporter, has_onboarding=role.has_onboarding).run(view))
        fatal = tasks.spawn(full.fatal_problem())
        await asyncio.wait((work, fatal), return_when=asyncio.FIRST_COMPLETED)
        if not fatal.done():
            work.result()
        raise await fatal


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
