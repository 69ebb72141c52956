"""Call data, queries and transactions for the miner registry contract."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import AccountAccess
from noria.bindings.market.views import read_miner_terms
from noria.bindings.sending import HEAD_SECONDS, SEND_SECONDS
from noria.execution.contract import MinerRegistry
from noria.execution.spec.genesis import possession_message
from noria.market.registry_changes import send_change
from noria.market.standing import MinerStanding, read_standing
from noria.operate.reports import Report
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import OperationError
from noria.primitives.keys import BlsSecretKey, PrivateKey
from noria.primitives.types import Address, Hash32

BOND_RESERVE_PERCENT: Final = 2

Agree = Callable[[str], Awaitable[None]]
"""Tells the owner what is about to happen, and raises an error if the owner declines."""


class BondHasChanged(OperationError):
    """A bond is no longer the one from which a command has computed its amount."""


class NotRegistered(OperationError):
    """An account is not in the miner registry."""

    def __init__(self, standing: MinerStanding) -> None:
        reason = "it has no bond on this chain"
        if standing.was_registered:
            reason = f"it has left, nothing remains to withdraw, and it owns {exact_amount(standing.balance)}"
        super().__init__(f"{checksum_address(standing.address)} is not registered as a miner: {reason}")


def with_reserve(minimum: int) -> int:
    """Return a bond that stays above the chain's minimum after one small penalty, in wei."""
    return minimum + minimum * BOND_RESERVE_PERCENT // 100


async def standing_of(access: RpcAccess, miner: Address) -> MinerStanding:
    """Return an account's standing, as a node shows it."""
    return await read_standing(access, access.facts.parameters, miner)


async def require_bond(access: AccountAccess, miner: Address, wei: int, nonce: int) -> None:
    """Raise `BondHasChanged` unless the bond is `wei` after all the account's transactions below `nonce`.

    This keeps a repeated command from paying twice. The transaction of a run that was killed either has a
    lower nonce, and shows here, or has the same nonce, so that only one of the two can enter a block.
    """
    try:
        async with asyncio.timeout(SEND_SECONDS):
            while await access.mined_nonce(miner) < nonce:
                await access.wait_head((await access.head()).number, HEAD_SECONDS)
    except TimeoutError as error:
        raise OperationError(
            f"an earlier transaction of {checksum_address(miner)} is still pending, and may change the bond: "
            "check that the chain makes blocks, and see `noria miner status` before you repeat this"
        ) from error
    terms = await read_miner_terms(access, miner)
    if (now := 0 if terms is None else terms.bond) != wei:
        raise BondHasChanged(
            f"the bond has just changed from {exact_amount(wei)} to {exact_amount(now)}, perhaps through an "
            "earlier run of this command, so this run has stopped: see `noria miner status`"
        )


async def send_to_registry(
    access: RpcAccess, key: PrivateKey, data: bytes, wei: int = 0, *, report: Report, bond: int | None = None
) -> None:
    """Send a call and wait for its block. If it must wait for the next epoch, report that.

    With `bond`, the call is sent only if the miner's bond still has that many wei; see `require_bond`.
    """
    await send_change(
        access,
        key,
        data,
        value=wei,
        epoch_seconds=access.facts.epoch_seconds,
        say=partial(report, "note"),
        before_signing=None if bond is None else partial(require_bond, access, key.address, bond),
    )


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
