"""Checks that this machine can run an enclave or a jail, before a miner promises either."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from noria.enclave.image_tools import EnclaveUnavailable
from noria.enclave.machine import plan_launch
from noria.primitives.errors import OperationError, bad_argument
from noria.primitives.system import require_linux

if TYPE_CHECKING:
    from noria.jail.connections.policy import ConnectionPolicy


def check_enclave_machine(cores: int, *, is_local: bool) -> None:
    """Raise `OperationError` if this machine cannot run an enclave."""
    try:
        plan_launch(cores)
    except EnclaveUnavailable as error:
        simulate = "; to simulate one, create the network with `noria network up --enclaves`"
        raise OperationError(f"{error}{simulate if is_local else ''}") from error


def offered_gpus(settings: Mapping[str, Any]) -> list[str]:
    """Describe the GPUs that the settings offer, or raise `BadArgument`."""
    from noria.jail.gpus.discovery import find_gpus

    with bad_argument(ValueError):
        return list(map(str, find_gpus(settings.get("native_gpus"))))


def try_jail(settings: Mapping[str, Any], keys: Path, policy: ConnectionPolicy) -> str:
    """Start a jail that hides the folder `keys`, or raise `BadArgument` or `JailUnavailable`.

    Returns the machine's `connection_problem`. It is only a warning, because other work still runs.
    """
    require_linux("--native")
    from noria.jail.machine import Machine, MachineSettings

    paths = tuple(map(Path, settings.get("native_paths") or ()))
    with tempfile.TemporaryDirectory(prefix="noria-") as folder, bad_argument(ValueError):
        trial = MachineSettings(Path(folder), 1, 1 << 30, 1 << 30, paths, hidden=(keys,), connections=policy)
        machine = Machine(trial, None)
        machine.close()
    return machine.connection_problem
