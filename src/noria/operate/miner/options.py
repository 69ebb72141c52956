"""The terms on which a user wants to mine."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from noria.node.config import check_system
from noria.primitives.system.limits import total_cores

CAPACITY_MAX: Final = 2**96 - 1
"""Highest capacity, in fuel per epoch. The registry stores the sum of all capacities in 96 bits."""
CORES_MAX: Final = 256


@dataclass(frozen=True, slots=True, kw_only=True)
class MiningOptions:
    """A miner's terms. None selects the default.

    Attributes
    ----------
    ask
        Ask price, in wei per fuel.
    capacity
        Fuel offered per epoch.
    cores
        Number of units to run in parallel.
    bond
        Bond to deposit at registration, in wei.
    enclave, pccs, register_enclave
        See `noria.node.config.NodeConfig`.
    no_bond
        Whether the miner registers only its enclave.
    oracle
        The settings of `NodeConfig` that begin with ``oracle``.
    native
        The settings of `NodeConfig` that begin with ``native``.
    fleet, sharing
        The settings of `NodeConfig` for agents, and those for the memory and the times of jobs.
    """

    ask: int | None = None
    capacity: int | None = None
    cores: int
    bond: int | None = None
    enclave: bool = False
    pccs: str | None = None
    register_enclave: bool = True
    no_bond: bool = False
    oracle: Mapping[str, Any] = field(default_factory=dict, repr=False)
    native: Mapping[str, Any] = field(default_factory=dict)
    fleet: Mapping[str, Any] = field(default_factory=dict)
    sharing: Mapping[str, Any] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Raise `NeedsLinux` if this system cannot honour a term."""
        check_system({"enclave": self.enclave, **self.native, **self.fleet, **self.sharing})


def usable_cores(wanted: int) -> int:
    """Return the number of units to run in parallel. 0 leaves one core to the node and uses the others."""
    return wanted or max(1, total_cores() - 1)
