"""Call data and queries for the miner registry contract."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from noria.cli.formatting import FUEL_PER_CORE_SECOND

if TYPE_CHECKING:
    from noria.market.access import ChainAccess
    from noria.primitives.keys import BlsSecretKey
    from noria.primitives.types import Address, Hash32

CAPACITY_MAX: Final = 2**96 - 1
"""Highest capacity, in fuel per epoch. The registry stores the sum of all capacities in 96 bits."""
CAPACITY_DIVISOR: Final = 2
"""Divides the cores' throughput to give the default capacity, allowing for other load and late units."""
BOND_RESERVE_PERCENT: Final = 2
_MINER: Final = "(uint256,bytes32,bytes16," + "uint256," * 10 + "bytes)"


@dataclass(frozen=True, slots=True)
class Bond:
    """A registered miner's bond.

    Attributes
    ----------
    wei
        The active bond, in wei.
    unbonding
        The amount being unbonded, in wei.
    free_epoch
        First epoch in which that amount can be withdrawn, or 0 if nothing is being unbonded.
    """

    wei: int
    unbonding: int
    free_epoch: int


def with_reserve(minimum: int) -> int:
    """Return a bond that stays above the chain's minimum after one small penalty, in wei."""
    return minimum + minimum * BOND_RESERVE_PERCENT // 100


def default_capacity(cores: int, epoch_seconds: int, covered: int) -> int:
    """Return the fuel per epoch that a machine offers if its bond covers `covered`."""
    return max(1, min(covered, cores * epoch_seconds * FUEL_PER_CORE_SECOND // CAPACITY_DIVISOR))


async def read_bond(access: ChainAccess, miner: Address) -> Bond | None:
    """Return a miner's bond, or None if the miner is not registered."""
    from eth_abi.abi import decode

    from noria.execution.system_contracts import MINER_REGISTRY

    [fields] = decode([_MINER], await access.call(MINER_REGISTRY, registry_call("miner(address)", miner)))
    return Bond(fields[3], fields[4], fields[5]) if fields[0] else None


def register_call(
    genesis_root: Hash32, account: Address, key: BlsSecretKey, peer: str, capacity: int, ask_price: int
) -> bytes:
    """Encode the call that registers a miner. The transaction's value is the bond.

    Parameters
    ----------
    genesis_root
        Root that binds the proof of possession to one chain.
    account
        The miner's address, which must send the transaction.
    key
        The miner's BLS key, which signs the proof of possession.
    peer
        Peer id of the miner's node.
    capacity
        Fuel offered per epoch.
    ask_price
        The miner's price, in wei per fuel.
    """
    from noria.execution.genesis import possession_message

    proof = key.sign(possession_message(genesis_root, account, key.public_key))
    return registry_call(
        "register(bytes,bytes,bytes,uint256,uint256)",
        key.public_key,
        proof,
        peer.encode(),
        capacity,
        ask_price,
    )


def update_call(peer: str, capacity: int, ask_price: int) -> bytes:
    """Encode an update of a miner's terms. The limit is one change per epoch, including registration."""
    return registry_call("update(bytes,uint256,uint256)", peer.encode(), capacity, ask_price)


def unbond_call(wei: int) -> bytes:
    """Encode the call that starts unbonding an amount."""
    return registry_call("unbond(uint256)", wei)


def withdraw_call(account: Address) -> bytes:
    """Encode the call that withdraws funds after the unbonding period."""
    return registry_call("withdraw(address)", account)


def registry_call(signature: str, *values: object) -> bytes:
    """Encode a registry call from a signature such as ``withdraw(address)``."""
    from noria.market.contract_calls import call_data

    return call_data(signature, *values)
