"""The terms on which a user wants to mine."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class MiningOptions:
    """The miner's command-line options. None selects the default.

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
    """

    ask: int | None
    capacity: int | None
    cores: int
    bond: int | None
    enclave: bool = False
    pccs: str | None = None
    register_enclave: bool = True
    no_bond: bool = False
