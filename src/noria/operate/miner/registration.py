"""Call data, queries and transactions for the miner registry contract."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import Final

from noria.bindings.access import ChainAccess
from noria.bindings.views import read_view
from noria.client.providers.rpc_access import RpcAccess
from noria.execution.contract import MinerRegistry
from noria.execution.spec.genesis import possession_message
from noria.market.miner.capacity import default_capacity as default_capacity
from noria.market.registry_changes import send_change
from noria.operate.reports import Report
from noria.primitives.keys import BlsSecretKey, PrivateKey
from noria.primitives.types import Address, Hash32

BOND_RESERVE_PERCENT: Final = 2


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


async def read_bond(access: ChainAccess, miner: Address) -> Bond | None:
    """Return a miner's bond, or None if the miner is not registered."""
    fields = await read_view(access, MinerRegistry, "miner", miner)
    return Bond(fields["bond"], fields["unbonding"], fields["free_epoch"]) if fields["place"] else None


async def send_to_registry(
    access: RpcAccess, key: PrivateKey, data: bytes, wei: int = 0, *, report: Report
) -> None:
    """Send a call and wait for its block. If it must wait for the next epoch, report that."""
    seconds = access.facts.epoch_seconds
    await send_change(access, key, data, value=wei, epoch_seconds=seconds, say=partial(report, "note"))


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
    proof = key.sign(possession_message(genesis_root, account, key.public_key))
    return MinerRegistry.encode("register", key.public_key, proof, peer.encode(), capacity, ask_price)


def unbond_call(wei: int) -> bytes:
    """Encode the call that starts unbonding an amount."""
    return MinerRegistry.encode("unbond", wei)


def withdraw_call(account: Address) -> bytes:
    """Encode the call that withdraws funds after the unbonding period."""
    return MinerRegistry.encode("withdraw", account)
