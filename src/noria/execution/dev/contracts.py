"""Contracts that Ethereum's tools expect at fixed addresses, and that every new chain has."""

from __future__ import annotations

from importlib import resources
from typing import Final

from noria.execution.spec.chain_spec import GenesisAccount
from noria.primitives.types import Address

CREATE2_DEPLOYER: Final = Address(bytes.fromhex("4e59b44847b379578588920ca78fbf26c0b4956c"))
"""Takes ``salt ‖ init code``, deploys the code with ``CREATE2`` and returns its address."""
MULTICALL3: Final = Address(bytes.fromhex("ca11bde05977b3631167028862be2a173976ca11"))
STAND_IN_ROSTER: Final = Address(b"noria/dev/roster/1".ljust(20, b"\0"))
"""Holds the panel's members on a chain that has run with ``--oracle``."""

_CREATE2_DEPLOYER_CODE: Final = bytes.fromhex(
    "7f" + "ff" * 31 + "e03601600081602082378035828234f58015156039578182fd5b8082525050506014600cf3"
)
"""Foundry refuses any other code at that address."""


def well_known_contracts() -> dict[Address, bytes]:
    """Return the runtime code of each contract by its address."""
    multicall = resources.files("noria.execution").joinpath("artifacts", "Multicall3.hex").read_text()
    return {CREATE2_DEPLOYER: _CREATE2_DEPLOYER_CODE, MULTICALL3: bytes.fromhex(multicall)}


def well_known_accounts() -> dict[Address, GenesisAccount]:
    """Return the contracts for a new specification's ``alloc``. An older one thus keeps its genesis."""
    return {address: GenesisAccount(nonce=1, code=code) for address, code in well_known_contracts().items()}
