"""The terms on which a user wants to mine."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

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
    bond
        Bond to deposit at registration, in wei.
    no_bond
        Whether the miner registers only its enclave.
    had_no_bond
        Whether an earlier run had `no_bond`. The miner then pays a bond only if `bond` names it.
    settings
        The settings of `noria.node.config.NodeConfig` that the user has given as options.
    """

    ask: int | None = None
    capacity: int | None = None
    bond: int | None = None
    no_bond: bool = False
    had_no_bond: bool = False
    settings: Mapping[str, Any] = field(default_factory=dict, repr=False)


def usable_cores(wanted: int) -> int:
    """Return the number of units to run in parallel. 0 leaves one core to the node and uses the others."""
    return wanted or max(1, total_cores() - 1)
