"""The disk that a node's chain uses, for `noria network status`."""

from __future__ import annotations

from typing import Any, Final

from noria.account.providers.endpoint import Endpoint
from noria.primitives.errors import OperationError
from noria.primitives.formatting import count_of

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


def _size(size_bytes: int) -> str:
    return f"{size_bytes / 10**9:,.1f} GB" if size_bytes >= 10**9 else f"{size_bytes / 10**6:.0f} MB"
