"""``noria dev``: a single-process development chain, served over JSON-RPC."""

from __future__ import annotations

import signal
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from noria.cli.errors import BadArgument
from noria.cli.help import examples
from noria.cli.server_options import AllowedHostOption, CorsOption, HostOption, LogLevelOption

if TYPE_CHECKING:
    from noria.execution.events import HeadEvent
    from noria.node.dev import DevConfig, DevNode
    from noria.rpc.config import RpcConfig
    from noria.rpc.server import RpcServer

LARGEST_CHAIN_ID: Final = 2**63 - 37
TRANSACTIONS_SHOWN: Final = 16
"""Most transactions logged per block. For a larger block the log gives only the count."""
MESSAGE_BYTES_MAX: Final = 128 << 20
"""Limit for requests and responses. Opcode traces and dumps exceed a full node's."""
REQUEST_SECONDS: Final = 120.0
"""Long enough to mine the most blocks that one request may ask for."""
EXAMPLES: Final = examples(
    "noria dev",
    "noria dev --port 0 --block-time 2",
    "noria dev --data-dir ./chain --accounts 3",
    "noria dev --chain-id 31337",
    "noria dev --fork-url http://127.0.0.1:8545 --fork-block-number 12 --port 8546",
)


def dev(
    port: Annotated[
        int, typer.Option(min=0, max=65535, help="Port for HTTP and WebSocket; 0 picks a free port.")
    ] = 8545,
    host: HostOption = "127.0.0.1",
    block_time: Annotated[
        float | None,
        typer.Option(
            metavar="SECONDS",
            help="Produce blocks at this interval. By default, a block is produced as soon as a transaction "
            "is pending.",
            show_default=False,
        ),
    ] = None,
    no_mining: Annotated[
        bool, typer.Option("--no-mining", help="Produce blocks only on request (evm_mine).")
    ] = False,
    fork_url: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            help="Start with the state of the chain behind this JSON-RPC URL, and with its chain id.",
            show_default=False,
        ),
    ] = None,
    fork_block_number: Annotated[
        int | None,
        typer.Option(
            min=0, max=2**62, help="Fork this block, and cache its state on disk.", show_default="the newest"
        ),
    ] = None,
    no_fork_cache: Annotated[
        bool, typer.Option("--no-fork-cache", help="Neither read nor write the cache of the forked state.")
    ] = False,
    data_dir: Annotated[
        Path | None,
        typer.Option(
            help="Store the chain in this folder. By default, the chain is deleted on exit.",
            show_default=False,
        ),
    ] = None,
    accounts: Annotated[
        int, typer.Option(min=0, max=1000, help="Number of funded accounts.", show_default="10")
    ] = 10,
    mnemonic: Annotated[
        str | None,
        typer.Option(
            help="BIP-39 mnemonic for the accounts. Other users of this machine can see it.",
            show_default="test test … junk",
        ),
    ] = None,
    chain_id: Annotated[
        int | None,
        typer.Option(min=1, max=LARGEST_CHAIN_ID, help="EIP-155 chain id.", show_default="5132114"),
    ] = None,
    gas_limit: Annotated[
        int | None,
        typer.Option(min=1_000_000, max=2**63 - 1, help="Block gas limit.", show_default="36000000"),
    ] = None,
    simulated_enclaves: Annotated[
        bool,
        typer.Option(
            "--simulated-enclaves", help="Accept quotes of simulated enclaves instead of real ones."
        ),
    ] = False,
    cors_origin: CorsOption = None,
    allowed_host: AllowedHostOption = None,
    log_level: LogLevelOption = "info",
    quiet: Annotated[
        bool, typer.Option("--quiet", "-q", help="Print only errors and the listening address.")
    ] = False,
) -> None:
    """Run a development chain with funded accounts.

    The node serves JSON-RPC over HTTP and WebSocket, and is ready when it prints `Listening on http://…`.
    Press Ctrl-C to stop it. Hardhat, viem and Foundry can use it in place of anvil.

    The default private keys are public. Use them only for development.
    """
    from noria.execution.accounts import DEV_MNEMONIC
    from noria.node.dev import DevConfig
    from noria.node.errors import InvalidConfiguration
    from noria.node.logs import configure_logging
    from noria.rpc.config import RpcConfig

    if no_mining and block_time is not None:
        raise BadArgument("--no-mining and --block-time exclude each other: omit one")
    try:
        configure_logging("error" if quiet else log_level)
        node = DevConfig(
            data_dir=data_dir,
            accounts=accounts,
            block_time_seconds=block_time,
            chain_id=chain_id,
            gas_limit=gas_limit,
            simulated_enclaves=simulated_enclaves,
            mnemonic=mnemonic or DEV_MNEMONIC,
            automine=not no_mining,
            fork_url=fork_url,
            fork_block_number=fork_block_number,
            fork_cache=not no_fork_cache,
        )
        server = RpcConfig(
            host=host,
            port=port,
            cors_origins=tuple(cors_origin or ()),
            allowed_hosts=tuple(allowed_host or ()),
            request_seconds=REQUEST_SECONDS,
            max_body_bytes=MESSAGE_BYTES_MAX,
            max_response_bytes=MESSAGE_BYTES_MAX,
        )
    except (InvalidConfiguration, ValueError) as error:
        raise BadArgument(str(error)) from None

    import uvloop

    uvloop.run(_serve(node, server, quiet))


async def _serve(node_config: DevConfig, rpc_config: RpcConfig, quiet: bool) -> None:
    import asyncio

    from noria.node.dev import DevNode
    from noria.rpc.backend import Backend, DevAccounts
    from noria.rpc.server import RpcServer

    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGINT, signal.SIGTERM):
        loop.add_signal_handler(number, stop.set)
    async with DevNode(node_config) as node:
        keys = {bytes(account.address): account.private_key for account in node.accounts}
        # Hardhat's helpers refuse a node whose version does not start with a name that they know.
        backend = Backend(
            node.chain, f"anvil-compatible/{client_version()}", DevAccounts(keys), dev_node=node
        )
        async with RpcServer(backend, rpc_config) as server:
            if not quiet:
                _print_banner(node, server, rpc_config.host)
            print(f"Listening on {server.listening}", flush=True)
            watcher = None if quiet else loop.create_task(_log_blocks(node), name="block-log")
            await stop.wait()
            # Let a second Ctrl-C interrupt the graceful shutdown.
            for number in (signal.SIGINT, signal.SIGTERM):
                loop.remove_signal_handler(number)
            if watcher is not None:
                watcher.cancel()


def client_version() -> str:
    """Return the node's client version string."""
    import platform
    from importlib.metadata import version

    return f"noria/v{version('noria')}/{platform.system().lower()}/python{platform.python_version()}"


def _print_banner(node: DevNode, server: RpcServer, host: str) -> None:
    """Print the accounts, keys and endpoints."""
    from noria.attestation.quotes import SIMULATED_NOTICE
    from noria.primitives.addresses import checksum_address
    from noria.primitives.amounts import format_amount
    from noria.rpc.config import LOCAL_HOSTS

    head = node.chain.head
    lines = ["Accounts and genesis balances", ""]
    for index, account in enumerate(node.accounts):
        funds = format_amount(node.spec.alloc[account.address].balance)
        lines.append(f"({index}) {checksum_address(account.address)}  {funds}")
    lines += ["", "Private keys (for development only: never send real funds to these accounts)", ""]
    lines += [f"({index}) 0x{account.private_key.hex()}" for index, account in enumerate(node.accounts)]
    storage = str(node.data_dir) if node.config.data_dir else "temporary folder, deleted on exit"
    lines += [
        "",
        f"Chain id   {node.spec.chain_id}",
        f"HTTP       {server.http_url}",
        f"WebSocket  {server.websocket_url}",
        f"Gas limit  {node.spec.gas_limit}",
        f"Head       block {head.number}, 0x{head.hash.hex()}",
        f"Storage    {storage}",
        *([f"Fork       block {node.fork.block.number} of {node.fork.node.origin}"] if node.fork else []),
        *([f"Enclaves   {SIMULATED_NOTICE}"] if node.spec.simulated_enclaves else []),
        "",
    ]
    if host not in LOCAL_HOSTS:
        lines += [f"Warning: any machine that can reach {host} can spend from these accounts", ""]
    print("\n".join(lines))


async def _log_blocks(node: DevNode) -> None:
    """Log every new head with its transactions, until cancelled."""
    from noria.primitives.subscriptions import SubscriptionClosed

    while True:
        async with node.chain.events.subscribe_heads() as heads:
            try:
                async for event in heads:
                    if node.logs_blocks:
                        _log_event(node, event)
                return
            except SubscriptionClosed:
                # Logging fell behind. Subscribe again and continue with the next block.
                continue


def _log_event(node: DevNode, event: HeadEvent) -> None:
    import structlog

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
