"""What commands learn from a member's running node, without the code that starts one."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from noria.account.providers.endpoint import Endpoint
from noria.execution.contract import MinerRegistry
from noria.operate.network.group.folder import (
    command_for,
)
from noria.primitives.errors import OperationError
from noria.primitives.releases import own_version, release_problem


def refuse_other_node(folder: Path, status: dict[str, Any]) -> None:
    """Raise `OperationError` if this machine's node, whose ``noria_status`` is given, has another release."""
    if release_problem(status["version"]):
        raise OperationError(
            f"this machine's node runs another release than the installed Noria {own_version()}: restart it "
            f"with {command_for('upgrade', folder)}, or {command_for('down', folder)} and "
            f"{command_for('up', folder)}"
        )


def miner_count(url: str) -> int:
    """Return the number of registered miners."""
    call = {"to": f"0x{MinerRegistry.address.hex()}", "data": f"0x{MinerRegistry.encode('count').hex()}"}
    return Endpoint(url).quantity("eth_call", call, "latest")
