"""What `noria network up` and `status` print about a local network."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from noria.account.providers import saved_network
from noria.cli.network.output import note
from noria.cli.shared.columns import fitted
from noria.cli.shared.output import CliOutput
from noria.node.devnet.layout import Network
from noria.operate.miner.events import court_lines, enclave_line


def announce(network: Network, folder: Path) -> CliOutput:
    """Print the next steps for a network that has started, and return its addresses for ``--json``."""
    if (used := saved_network.load_network()) is not None:
        note(f"jobs still go to {used.name}: pass --node {folder}, or run `noria network forget`")
    note(f"pages: {network.nodes[0].rpc_url}/ shows the chain, and `noria web` also your jobs")
    note(f"other nodes on this machine join with --bootstrap {network.nodes[0].multiaddress}")
    note(
        "\nnext steps:\n"
        "  from noria import Executor             # like ProcessPoolExecutor, but runs on miners\n"
        "  noria job run script.py --map FILE     # call main(...) once per line of JSON\n"
        "  noria mine                             # join as a miner and earn NOR\n"
        "  noria network create NAME              # a network on several machines instead\n"
        f"see `noria network status --dir {folder}`; stop it with `noria network down --dir {folder}`"
    )
    nodes = [
        {"name": node.name, "rpc": node.rpc_url, "bootstrap": node.multiaddress} for node in network.nodes
    ]
    return CliOutput("", {"folder": str(network.folder), "nodes": nodes})


def print_nodes(rows: Sequence[dict[str, Any]]) -> None:
    """Print the results of `node_status` as a table, followed by each node's notices."""
    print(f"{'node':<7} {'slot':>6} {'height':>6}  {'head':<8} {'justified':>9} {'final':>9} {'peers':>5}")
    for row in rows:
        if row["head_root"] is None:
            _print_notice(row["name"], row["problem"])
        else:
            justified = f"epoch {row['justified_epoch']}"
            final = f"epoch {row['finalized_epoch']}"
            print(
                f"{row['name']:<7} {row['head_slot']:>6} {row['head_height']:>6}  {row['head_root'][:8]}"
                f" {justified:>9} {final:>9} {row['peers']:>5} {row['rpc']}"
            )
    for row in rows:
        for notice in _notices(row):
            _print_notice(row["name"], notice)


def _notices(row: dict[str, Any]) -> Iterator[str]:
    yield from row["storage_problems"]
    if split := row.get("split"):
        yield split["text"]
    if enclave := row["enclave"]:
        yield enclave_line(enclave, enclave["registeredUntil"])
    yield from court_lines(row["jury"], row["paused"])
    if gateway := row["gateway"]:
        yield f"gateway: {gateway.replace('{name}', 'NAME')}"
    if oracle := row["oracle"]:
        yield f"oracle: {'; '.join([oracle['reason'], *oracle['problems']])}"


def _print_notice(node: str, text: str) -> None:
    print(*fitted(text, f"{node:<7} ", " " * 8), sep="\n")
