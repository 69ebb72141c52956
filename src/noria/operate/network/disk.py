"""The disk that a node's chain and its native calls use, for a status and for `noria miner prune`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from noria.account.providers.endpoint import Endpoint
from noria.node.devnet.layout import has_network, load_network
from noria.node.storage.native_storage import prune, usage_json
from noria.node.storage.node_folder import NodeFolder
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.formatting import count_of

if TYPE_CHECKING:
    from noria.operate.miner.local_miner import LocalMiner

KINDS: Final = {
    "package_bytes": "packages and environments",
    "file_bytes": "sent files",
    "result_bytes": "uncollected results",
    "script_bytes": "scripts' files",
    "working_bytes": "working folders",
}
SOON_DAYS: Final = 60
"""The line says when the disk will be full only if that is sooner."""


def disk_use(url: str) -> dict[str, Any] | None:
    """Return the disk use of the node on this machine, or None if it does not tell."""
    try:
        machine = Endpoint(url).call("noria_machine")
    except OperationError:
        return None
    return {
        "used_bytes": machine["storeBytes"],
        "growth_bytes_per_day": machine["growthBytesPerDay"],
        "free_bytes": machine["diskFreeBytes"],
    }


def disk_line(nodes: list[dict[str, Any]]) -> str:
    """Describe the results of `disk_use` for nodes that share a disk."""
    used = _size(sum(node["used_bytes"] for node in nodes))
    free = min(node["free_bytes"] for node in nodes)
    rates = [node["growth_bytes_per_day"] for node in nodes]
    if None in rates:
        return f"Disk: the chain uses {used}, and {_size(free)} are free. Its growth shows after a day."
    growth = sum(rates)
    line = f"Disk: the chain uses {used} and grows by {_size(growth)} a day; {_size(free)} are free."
    if free < SOON_DAYS * growth:
        line += f" At this rate the disk is full within {count_of(free // growth + 1, 'day')}."
    return line


def native_disk_text(nodes: list[dict[str, int]]) -> str:
    """Describe the results of `usage_json` for miners that share a disk, in words that follow "use"."""
    sums = {name: sum(node[name] for node in nodes) for name in nodes[0]}
    parts = [f"{_size(sums[name])} of {words}" for name, words in KINDS.items() if sums[name] >= 10**6]
    limit = f" of at most {_size(sums['limit_bytes'])}" if sums["limit_bytes"] else ""
    return f"{_size(sums['total_bytes'])}{limit}" + (f": {', '.join(parts)}" if parts else "")


def native_disk_line(nodes: list[dict[str, int]]) -> str:
    """Return the same as a line of `noria network status`."""
    return f"Native calls use {native_disk_text(nodes)}. `noria miner prune` removes what no call needs."


def prune_miner(miner: LocalMiner) -> tuple[str, dict[str, Any]]:
    """Prune a miner, or all of a local network. Return the outcome as text and as JSON."""
    nodes = [miner.node]
    if has_network(miner.path):
        network = load_network(miner.path)
        nodes = [NodeFolder(network.node_folder(node)) for node in network.nodes]
    if not (nodes := [node for node in nodes if node.native.is_dir()]):
        raise BadArgument(f"{miner.path} has no miner that has run native calls: name one with --dir")
    freed_bytes = sum(map(prune, nodes))
    left = list(filter(None, map(usage_json, nodes)))
    text = f"Freed {_size(freed_bytes)}." + (
        f" Native calls now use {native_disk_text(left)}." if left else ""
    )
    if any(each["has_waiting"] for each in left):
        text += " Waiting calls may need the packages and sent files: repeat this when they have started."
    return text, {"freed_bytes": freed_bytes, "miners": left}


def _size(size_bytes: int) -> str:
    return f"{size_bytes / 10**9:,.1f} GB" if size_bytes >= 10**9 else f"{size_bytes / 10**6:.0f} MB"
