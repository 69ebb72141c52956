"""The process around a child's node: signals, the RPC server and the output. Import it lazily."""

from __future__ import annotations

import asyncio
import errno
import gc
import json
import os
import signal
from collections.abc import Coroutine
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import uvloop

from noria._core import StoreLocked
from noria.bindings.access import Head
from noria.childchain.client.names import KnownChild, child_folder, remember_child
from noria.childchain.client.progress import Step, print_step
from noria.childchain.follower.waits import Wait
from noria.childchain.hub.views import ChildState, read_child
from noria.childchain.node.service import ChildConfig, ChildNode, open_child
from noria.cli.child.node_options import FIRST_PORT, Serving
from noria.client.providers.rpc_access import RpcAccess
from noria.node.logs import configure_logging
from noria.operate.servers.child_relayer import hire
from noria.operate.version import client_version
from noria.portal.relayer.service import MessageRelayer
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import format_amount
from noria.primitives.concurrency.background import race
from noria.primitives.error_text import describe
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.times import format_duration
from noria.rpc.backend import Backend
from noria.rpc.config import RpcConfig
from noria.rpc.http.server import CannotListen
from noria.rpc.methods.child import child_registry
from noria.rpc.server import RpcServer

PORTS: Final = range(FIRST_PORT, FIRST_PORT + 100)
FLUSH_SECONDS: Final = 30.0
OWNER_SECONDS: Final = 0.5
COLLECTION_OBJECTS: Final = 20_000
"""Allocations between garbage collections. Most transactions are freed before then."""
_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)


class WaitPrinter:
    """Prints a wait whenever its step or reason changes."""

    def __init__(self) -> None:
        self._shown = ("", "")

    def __call__(self, wait: Wait, head: Head) -> None:
        """Print a wait whose end refers to the time of `head`."""
        if (wait.step, wait.reason) != self._shown:
            self._shown = (wait.step, wait.reason)
            print_step(Step(*self._shown, None if wait.ends is None else wait.ends - head.timestamp))


def print_line(text: str) -> None:
    """Print progress on standard error."""
    print_step(Step(text))


def run(command: Coroutine[Any, Any, None], log_level: str, owner: int | None = None) -> None:
    """Run a command. It is terminated if `owner` is given and ceases to be the parent process."""

    async def watch_owner() -> None:
        while os.getppid() == owner:
            await asyncio.sleep(OWNER_SECONDS)
        signal.raise_signal(signal.SIGTERM)

    async def main() -> None:
        watcher = None if owner is None else asyncio.create_task(watch_owner())
        await command
        if watcher is not None:
            watcher.cancel()

    try:
        configure_logging(log_level)
    except ValueError as error:
        command.close()
        raise BadArgument(str(error)) from None
    try:
        uvloop.run(main())
    except StoreLocked as error:
        raise OperationError(
            f"this child's node is already running, so stop it first: {describe(error)}"
        ) from None


def folder_of(child: KnownChild, data_dir: Path | None, role: str) -> Path:
    """Return the node's folder."""
    return child_folder(child.parent, child.number) / role if data_dir is None else data_dir.expanduser()


async def state_of(access: RpcAccess, child: KnownChild) -> ChildState:
    """Return the hub's record of a child, or raise `OperationError`."""
    if (state := await read_child(access, child.number)) is None:
        raise OperationError(
            f"the main chain at {access.url} has no child {child.number}: `noria child list` shows the "
            "children, and `noria child start` with a new name creates one"
        )
    return state


async def serve(
    access: RpcAccess,
    child: KnownChild,
    config: ChildConfig,
    serving: Serving,
    relayer_money: int | None = None,
) -> None:
    """Run a node and its RPC server until a signal arrives. With `relayer_money`, also run the relayer."""
    loop = asyncio.get_running_loop()
    stop = asyncio.Event()
    async with open_child(access, config, print_line) as node:
        relayer = await hire(node, relayer_money)
        server = await _listen(node, child, serving)
        try:
            if node.operator is not None:
                remember_child(replace(child, url=server.http_url))
            for number in _SIGNALS:
                loop.add_signal_handler(number, stop.set)
            gc.freeze()  # Otherwise each full collection under load walks all imported modules.
            gc.set_threshold(COLLECTION_OBJECTS)
            _announce(node, child, server, access.url, serving, relayer)
            await (node.run(stop) if relayer is None else race(node.run(stop), relayer.run()))
        finally:
            # Let a second Ctrl-C interrupt the graceful shutdown.
            for number in _SIGNALS:
                loop.remove_signal_handler(number)
            await server.stop()
        if node.operator is not None:
            await _stop_operating(node, child)


async def flush(node: ChildNode, seconds: float) -> bool:
    """Commit the operator's remaining blocks, and return whether that succeeded in time."""
    if node.chain.head.hash != node.safe():
        print_step(Step("committing the last blocks", "only this machine has them", seconds))
    with suppress(TimeoutError):
        await asyncio.wait_for(node.flush(), seconds)
        return True
    return False


async def _stop_operating(node: ChildNode, child: KnownChild) -> None:
    if not await flush(node, FLUSH_SECONDS):
        print_line("warning: some blocks are not committed; the next start commits them")
    terms = node.replica.terms
    if node.state and node.sender and node.state.bond_owner == node.sender.address:
        print_line(
            "stopped, but the bond is still at stake: start again within "
            f"{format_duration(min(terms.force_seconds, terms.answer_seconds))}, or recover it with "
            f"`noria child retire {child.reference}`"
        )


async def _listen(node: ChildNode, child: KnownChild, serving: Serving) -> RpcServer:
    # Wallets remember the operator's URL.
    previous = urlsplit(child.url).port if child.url and node.operator else None
    ports = [*([previous] if previous else []), *PORTS] if serving.port is None else [serving.port]
    backend = Backend(node.chain, client_version(), finality=node, child=node, name=child.name)
    registry = child_registry()
    origins = tuple(serving.cors_origin or ())
    hosts = tuple(serving.allowed_host or ())
    while True:
        config = RpcConfig(host=serving.host, port=ports.pop(0), cors_origins=origins, allowed_hosts=hosts)
        server = RpcServer(backend, config, registry)
        try:
            await server.start()
        except CannotListen as error:
            if not ports or error.errno not in (errno.EADDRINUSE, errno.EACCES):
                raise
        else:
            return server


def _announce(
    node: ChildNode,
    child: KnownChild,
    server: RpcServer,
    parent: str,
    serving: Serving,
    relayer: MessageRelayer | None,
) -> None:
    account = node.replica.history.operator
    chain_id = node.chain.engine.chain_id
    operator = None if account is None else checksum_address(account)
    if serving.json_output:
        facts = {"name": child.name, "child": child.number, "chain_id": chain_id, "url": server.http_url}
        print(json.dumps({**facts, "parent": parent, "operator": operator}), flush=True)
        return
    rows = {
        "Child": f"{child.name} (number {child.number})" if child.name else f"number {child.number}",
        "Chain id": chain_id,
        "Parent": parent,
        "Operator": operator or "none",
        "Bond": node.state and format_amount(node.state.bond),
        "Price": node.operator and f"{format_amount(node.operator.price, 'gwei')} per gas",
        "Relayer": relayer and checksum_address(relayer.address),
        "Head": f"block {node.chain.head.number}",
        "Storage": node.config.folder,
    }
    print("\n".join(f"{name:<10} {value}" for name, value in rows.items() if value))
    print(f"Listening on {server.listening}", flush=True)
