"""Runs a full node with its RPC server."""

from __future__ import annotations

import asyncio
import signal
from functools import partial
from ipaddress import ip_address

import uvloop

from noria.node.config import NodeConfig
from noria.node.errors import KeyInUse
from noria.node.full import FullNode
from noria.node.logs import configure_logging, record_crashes
from noria.node.view import NodeView
from noria.operate.miner.folder import MustStayStopped
from noria.operate.miner.settings import SIMULATED_NETWORK
from noria.operate.reports import Report
from noria.operate.servers.gateway import serving_gateway
from noria.operate.version import client_version
from noria.primitives.errors import bad_argument
from noria.rpc.backend import Backend
from noria.rpc.config import InvalidRpcConfig, RpcConfig, node_rpc_config
from noria.rpc.server import RpcServer


def serve(config: NodeConfig, report: Report) -> None:
    """Run a node until a signal arrives. Raise `BadArgument` if its RPC settings are invalid."""
    configure_logging(config.log_level, json=config.log_json)
    with bad_argument(InvalidRpcConfig):
        server = node_rpc_config(config)
    record_crashes(config.data_dir)
    try:
        uvloop.run(_serve(config, server, report))
    except KeyInUse as error:
        raise MustStayStopped(str(error)) from error


async def _serve(config: NodeConfig, server_config: RpcConfig, report: Report) -> None:
    """Run the node until a signal arrives, also during start-up."""
    loop = asyncio.get_running_loop()
    running = loop.create_task(_run(config, server_config, report))

    def stop() -> None:
        # Let a second Ctrl-C interrupt the graceful shutdown.
        for number in (signal.SIGINT, signal.SIGTERM):
            loop.remove_signal_handler(number)
        running.cancel()

    for number in (signal.SIGINT, signal.SIGTERM):
        loop.add_signal_handler(number, stop)
    # Ignore SIGHUP during start-up, when it would otherwise kill the process.
    loop.add_signal_handler(signal.SIGHUP, lambda: None)
    await asyncio.wait([running])
    if not running.cancelled():
        running.result()


async def _run(config: NodeConfig, server_config: RpcConfig, report: Report) -> None:
    async with FullNode(config, client_version(), progress=partial(report, "block")) as full:
        asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, full.apply_blocked)
        if full.spec.simulated_enclaves:
            report("note", SIMULATED_NETWORK)
        backend = Backend(full.execution, full.version, consensus=NodeView(full))
        async with serving_gateway(full, report), RpcServer(backend, server_config) as server:
            full.folder.write_address(
                rpc=server.http_url, addresses=full.transport.addresses, peer_id=full.transport.peer_id
            )
            if not _is_loopback(config.rpc_host):
                full.announce_rpc(server.port)
            joins = [f"Other nodes join with --bootstrap {at}" for at in full.discovery.bootstrap_addresses()]
            lines = [f"Listening on {server.listening}", *joins, f"Pages: {server.http_url}/"]
            report("block", "\n".join(lines))
            problem = await full.fatal_problem()
    raise problem


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
