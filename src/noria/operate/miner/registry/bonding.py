"""Deposits a bond at the owner's request: a first one, a higher one, or a new one after leaving."""

from __future__ import annotations

from functools import partial

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import AccountAccess, InsufficientFunds
from noria.bindings.market.views import has_wages, read_floor_price
from noria.bindings.sending import TransactionSender
from noria.execution.contract import MinerRegistry
from noria.execution.system_contracts import MINER_REGISTRY
from noria.market.miner.capacity import default_capacity, read_declaration
from noria.market.standing import MinerStanding
from noria.operate.miner.local_miner import LocalMiner
from noria.operate.miner.options import usable_cores
from noria.operate.miner.registry.client import read_identity
from noria.operate.miner.registry.registration import (
    Agree,
    register_call,
    require_bond,
    send_to_registry,
    standing_of,
    with_reserve,
)
from noria.operate.reports import Report
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import BadArgument
from noria.primitives.keys import PrivateKey


async def raise_bond(
    access: RpcAccess,
    account: PrivateKey,
    miner: LocalMiner | None,
    total: int | None,
    agree: Agree,
    report: Report,
) -> int:
    """Raise a bond to `total` wei, by default the usual bond, and return the wei that this has added.

    A miner that is not registered registers, with its former price if it had one.
    """
    standing = await standing_of(access, account.address)
    total = with_reserve(standing.bond_min) if total is None else total
    if total < standing.bond_min:
        raise BadArgument(
            f"--total {exact_amount(total)} is below the minimum of {exact_amount(standing.bond_min)}:"
            " give the whole bond, not the amount to add"
        )
    if total <= standing.bond:
        return 0
    if total - standing.bond >= standing.balance:
        raise InsufficientFunds(
            f"{checksum_address(account.address)} has {exact_amount(standing.balance)}, and this bond needs "
            f"{exact_amount(total - standing.bond)} and the gas: send money to the account"
        )
    if standing.is_registered:
        await agree(_describe(standing, total))
        await add_bond(access, account, standing.bond, total)
        if 0 < standing.capacity < (capacity := await usual_capacity(access, miner, total)):
            report("note", f"the bond now covers more jobs: `noria miner update --capacity {capacity}`")
        return total - standing.bond
    if miner is None:
        raise BadArgument("this miner is not registered: pass its --dir, or run `noria miner register`")
    capacity = await usual_capacity(access, miner, total)
    ask = standing.ask_price or await read_floor_price(access)
    root, _ = await read_identity(access)
    call = register_call(root, account.address, miner.signing_key(), miner.peer_id(), capacity, ask)
    await agree(_describe(standing, total))
    await send_to_registry(access, account, call, total, report=report, bond=0)
    return total


async def add_bond(access: AccountAccess, account: PrivateKey, bond: int, total: int) -> None:
    """Raise a registered miner's bond from `bond` to `total` wei, or raise `BondHasChanged`."""
    sender = TransactionSender(
        access, account, before_signing=partial(require_bond, access, account.address, bond)
    )
    await sender.send_call(MINER_REGISTRY, MinerRegistry.encode("add_bond"), total - bond)


async def usual_capacity(access: RpcAccess, miner: LocalMiner | None, bond: int) -> int:
    """Return the fuel per epoch that the owner has chosen, or else the default, up to what `bond` covers."""
    covered = bond // access.facts.number("bond_per_capacity_wei")
    if miner and (declared := read_declaration(miner.node.path)) and declared.is_chosen:
        return min(declared.capacity, covered)
    cores = usable_cores(miner.settings.job_workers if miner and miner.settings else 0)
    return default_capacity(cores, access.facts.epoch_seconds, covered, has_wages=await has_wages(access))


def _describe(standing: MinerStanding, total: int) -> str:
    text = (
        f"this will take {exact_amount(total - standing.bond)} from the miner's balance of "
        f"{exact_amount(standing.balance)}, for a bond of {exact_amount(total)}"
    )
    if standing.unbonding:
        text += f". It does not cancel the unbonding of {exact_amount(standing.unbonding)}"
    if standing.epoch < standing.jailed_until_epoch:
        text += f". The miner stays jailed until {standing.date_of(standing.jailed_until_epoch)}"
    return text
