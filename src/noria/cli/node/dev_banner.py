"""What ``noria dev`` prints when its chain is ready."""

from __future__ import annotations

from noria.attestation.quotes import SIMULATED_NOTICE
from noria.cli.shared.output import warn
from noria.execution.dev.contracts import STAND_IN_ROSTER
from noria.node.dev.node import DevNode
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import format_amount
from noria.rpc.config import LOCAL_HOSTS
from noria.rpc.server import RpcServer


def print_ready(node: DevNode, server: RpcServer, *, host: str, quiet: bool) -> None:
    """Print the banner, the oracle's sources and the listening address."""
    if not quiet:
        _print_banner(node, server)
    if host not in LOCAL_HOSTS:
        warn(
            f"any machine that can reach {host} can spend from this chain's accounts, and can make this "
            "machine call any URL with anvil_reset"
        )
    for name, source in node.config.oracle.sources if node.config.oracle else ():
        print(f"Source     0x{source.name.hex()}  {name}")
    print(f"Listening on {server.listening}", flush=True)


def _print_banner(node: DevNode, server: RpcServer) -> None:
    """Print the accounts, keys and endpoints."""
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
    ]
    if node.stand_in is not None:
        lines.append("Oracle     this node stands in for the panel: it answers requests, but serves no feeds")
    elif not node.fork and node.chain.engine.code(head.hash, STAND_IN_ROSTER):
        lines.append("Oracle     this chain takes requests, but nobody answers them: add --oracle")
    lines.append("")
    print("\n".join(lines))
