"""Runs a development chain with its RPC server, and logs its blocks and its contracts' messages."""

from __future__ import annotations

import asyncio
import logging
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import structlog

from noria.execution.dev.console import console_lines
from noria.execution.events import HeadEvent
from noria.node.dev.node import DevConfig, DevNode
from noria.operate.servers.dev_state_files import dump_file, load_file
from noria.operate.version import client_version
from noria.primitives.concurrency.subscriptions import SubscriptionClosed
from noria.rpc.backend import Backend, DevAccounts
from noria.rpc.config import RpcConfig
from noria.rpc.server import RpcServer

TRANSACTIONS_SHOWN: Final = 16
"""Most transactions logged per block. For a larger block the log gives only the count."""
MESSAGE_BYTES_MAX: Final = 128 << 20
"""Limit for requests and responses. Opcode traces and dumps exceed a full node's."""
REQUEST_SECONDS: Final = 120.0
"""Long enough to mine the most blocks that one request may ask for."""
CALL_GAS_MAX: Final = 10**9
"""Bounds the time of an endless call, however large the blocks are."""


def rpc_settings(host: str, port: int, origins: list[str] | None, hosts: list[str] | None) -> RpcConfig:
    """Return the settings of the RPC server, with the limits of a development chain."""
    return RpcConfig(
        host=host,
        port=port,
        cors_origins=tuple(origins or ()),
        allowed_hosts=tuple(hosts or ()),
        request_seconds=REQUEST_SECONDS,
        max_body_bytes=MESSAGE_BYTES_MAX,
        max_response_bytes=MESSAGE_BYTES_MAX,
    )


async def serve(
    node_config: DevConfig,
    rpc_config: RpcConfig,
    on_ready: Callable[[DevNode, RpcServer], None],
    *,
    quiet: bool = False,
    load: Path | None = None,
    dump: Path | None = None,
) -> None:
    """Serve a chain until a signal arrives. It starts with the dump `load`, and ends by writing `dump`.

    The function calls `on_ready` once the server listens. A `quiet` chain logs no blocks or messages.
    """
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGINT, signal.SIGTERM):
        loop.add_signal_handler(number, stop.set)
    # A closed terminal must not lose the dump. `nohup` ignores this signal on purpose.
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        loop.add_signal_handler(signal.SIGHUP, stop.set)
    async with DevNode(node_config) as node:
        if load is not None:
            await load_file(node.chain, load, is_replaced=load == dump)
            if node.stand_in is not None:
                await node.stand_in.prepare()
        if node.chain.mempool.limits.transaction_gas_cap is None:
            gas = min(max(node.spec.gas_limit, rpc_config.call_gas_cap), CALL_GAS_MAX)
            rpc_config = replace(rpc_config, call_gas_cap=gas)
        if not quiet and structlog.get_logger().is_enabled_for(logging.INFO):
            node.chain.listen_to_console(partial(_print_console, node))
        keys = {bytes(account.address): account.private_key for account in node.accounts}
        # Hardhat's helpers refuse a node whose version does not start with a name that they know.
        backend = Backend(
            node.chain, f"anvil-compatible/{client_version()}", DevAccounts(keys), dev_node=node
        )
        async with RpcServer(backend, rpc_config) as server:
            on_ready(node, server)
            watcher = None if quiet else loop.create_task(_log_blocks(node), name="block-log")
            await stop.wait()
            # Let a second Ctrl-C interrupt the graceful shutdown.
            for number in (signal.SIGINT, signal.SIGTERM):
                loop.remove_signal_handler(number)
            if watcher is not None:
                watcher.cancel()
        if dump is not None:
            await dump_file(node.chain, dump)


def _print_console(node: DevNode, inputs: list[bytes], omitted: int) -> None:
    """Print messages beside the log, which would shorten them. The prefix prevents forged log lines."""
    if node.logs_blocks:
        text = "".join(f"console.log: {line}\n" for line in console_lines(inputs, omitted))
        # A closed pipe or a full disk must not fail the execution.
        with suppress(OSError):
            print(text, end="", file=sys.stderr, flush=True)


async def _log_blocks(node: DevNode) -> None:
    """Log every new head with its transactions, until cancelled."""
    while True:
        async with node.chain.events.subscribe_heads() as heads:
            # If logging falls behind, subscribe again and continue with the next block.
            with suppress(SubscriptionClosed):
                async for event in heads:
                    if node.logs_blocks:
                        _log_event(node, event)
                return


def _log_event(node: DevNode, event: HeadEvent) -> None:
    log = structlog.get_logger("noria.dev")
    if event.removed:
        log.info("blocks_removed", count=len(event.removed), head=event.head.number)
    for header in event.added:
        hashes = node.chain.engine.transaction_hashes(header.hash) or []
        log.info(
            "block",
            number=header.number,
            hash=header.hash,
            transactions=len(hashes),
            gas_used=header.gas_used,
            base_fee_wei=header.base_fee_per_gas,
        )
        if len(hashes) <= TRANSACTIONS_SHOWN:
            for index, transaction_hash in enumerate(hashes):
                log.info("transaction", block=header.number, index=index, hash=transaction_hash)
