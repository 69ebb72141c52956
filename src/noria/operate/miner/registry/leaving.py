"""The steps by which a miner gets its bond back."""

from __future__ import annotations

import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import CallReverted
from noria.bindings.attestation_registry import ATTESTATION_REGISTRY, read_enclave, retire_call
from noria.bindings.market.views import has_wages, read_miner_terms
from noria.bindings.miner_list import read_miner_addresses
from noria.bindings.sending import send_transaction
from noria.bindings.views import read_view
from noria.execution.contract import MinerRegistry
from noria.execution.spec.parameters import unbonding_epochs
from noria.market.standing import MinerStanding
from noria.operate.miner.folder import ACCOUNT, PASSWORD, known_folders
from noria.operate.miner.registry.registration import (
    Agree,
    NotRegistered,
    send_to_registry,
    standing_of,
    unbond_call,
    withdraw_call,
)
from noria.operate.miner.seat import leave_oracle
from noria.operate.miner.settings import SIMULATED_NETWORK
from noria.operate.reports import Report
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount, format_amount
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.times import format_untrusted_time
from noria.primitives.types import Address

ENDS_THE_CHAIN: Final = (
    "no other miner is active, so this would end the chain: its blocks would stop before the bond is free,"
    " and nobody could withdraw or register again. Let another miner join first"
)
_NOT_FREE: Final = ("MinerRegistry: still bound", "MinerRegistry: a case is open")


@dataclass(frozen=True, slots=True)
class RegistryExit:
    """The outcome of one step by which a miner leaves the registry.

    Attributes
    ----------
    text
        A line for the user.
    standing
        The standing after the unbonding has begun, or None if the miner had only an enclave.
    is_paid_out
        Whether this step has withdrawn the bond.
    """

    text: str
    standing: MinerStanding | None = None
    is_paid_out: bool = False


async def leave_registry(
    access: RpcAccess, account: PrivateKey, report: Report, agree: Agree | None = None
) -> RegistryExit:
    """Retire a miner's seat and enclave, unbond everything, and withdraw the bond if it is free."""
    shown = checksum_address(account.address)
    standing = await standing_of(access, account.address)
    if standing.bond:
        await _require_successor(access, account.address)
    if standing.bond and agree is not None:
        await _announce(access, standing, standing.bond, agree, report)
    if seat := await leave_oracle(access, account):
        report("note", seat.text)
    if await read_enclave(access, account.address) is not None:
        await send_transaction(access, account, ATTESTATION_REGISTRY, retire_call())
        parameters = await access.ask("noria_parameters", kind=dict)
        if parameters.get("simulatedEnclaves"):
            report("note", SIMULATED_NETWORK)
        if not standing.is_registered:
            return RegistryExit(
                f"the enclave of {shown} is retired, until its node starts with --enclave again"
            )
    if not standing.is_registered:
        raise NotRegistered(standing)
    if standing.bond:
        await send_to_registry(access, account, unbond_call(standing.bond), report=report, bond=standing.bond)
        standing = await standing_of(access, account.address)
    # A slashed miner gets nothing, but its withdrawal ends the registration.
    is_free = standing.epoch >= standing.free_epoch and not standing.open_cases and not standing.bond
    paid = await pay_out(access, account, report) if is_free else 0
    text = describe_payout(paid, account.address) if paid else describe_wait(standing, "this again")
    return RegistryExit(text, standing, is_free)


async def start_unbonding(
    access: RpcAccess, account: PrivateKey, wei: int | None, agree: Agree, report: Report
) -> MinerStanding:
    """Unbond an amount, by default the whole bond, and return the new standing."""
    standing = await standing_of(access, account.address)
    if not standing.is_registered:
        raise NotRegistered(standing)
    if not standing.bond:
        raise OperationError(f"nothing is left to unbond, because {standing.line}")
    wei = standing.bond if wei is None else wei
    if wei != standing.bond and not 0 < wei <= standing.bond - standing.bond_min:
        raise OperationError(
            f"cannot unbond {exact_amount(wei)} of {exact_amount(standing.bond)}: take a part that leaves "
            f"the minimum of {exact_amount(standing.bond_min)}, or pass --all"
        )
    if wei == standing.bond:
        await _require_successor(access, account.address)
    await _announce(access, standing, wei, agree, report)
    await send_to_registry(access, account, unbond_call(wei), report=report, bond=standing.bond)
    return await standing_of(access, account.address)


async def _require_successor(access: RpcAccess, miner: Address) -> None:
    """Raise `OperationError` if the registry would refuse to unbond a miner's whole bond."""
    try:
        is_refused = await read_view(access, MinerRegistry, "is_last", miner)
    except CallReverted:
        return  # The fork ``handover`` adds this view and the refusal.
    if is_refused:
        raise OperationError(f"the registry refuses to unbond the whole bond: {ENDS_THE_CHAIN}")


async def _announce(
    access: RpcAccess, standing: MinerStanding, wei: int, agree: Agree, report: Report
) -> None:
    """Say what an unbonding will do, and return if the owner agrees."""
    is_all = wei == standing.bond
    is_last = is_all and await is_last_miner(access, standing.address)
    # The wait begins with the transaction's block, however old this node's head is.
    epoch = max(standing.epoch, int(time.time() - standing.genesis_seconds) // standing.epoch_seconds)
    free = standing.date_of(epoch + unbonding_epochs(access.facts.number("window_epochs")))
    rest = "ends its jobs and blocks" if is_all else f"leaves a bond of {format_amount(standing.bond - wei)}"
    text = (
        f"this will unbond {format_amount(wei)} of {checksum_address(standing.address)}, which {rest}. "
        f"The money stays locked, and can be slashed, until about {free}. Unbonding cannot be cancelled"
    )
    if standing.unbonding:
        text += (
            f". {format_amount(standing.unbonding)} was unbonded before, and will be locked until then too"
        )
    if is_last:
        report("warning", ENDS_THE_CHAIN)
    await agree(text)
    # The others may have left while the owner was thinking.
    if is_all and not is_last and await is_last_miner(access, standing.address):
        raise OperationError(f"nothing has changed, because by now {ENDS_THE_CHAIN}")


async def is_last_miner(access: RpcAccess, miner: Address) -> bool:
    """Return whether no other miner has a right to make blocks and uses it (protocol 4.3)."""
    bond_min = access.facts.number("bond_min_wei")
    least = (bond_min + 1) // 2 if await has_wages(access) else bond_min
    for address in await read_miner_addresses(access):
        if address != miner:
            other = await standing_of(access, address)
            if other.bond >= least and other.epoch >= other.jailed_until_epoch and not other.is_inactive:
                return False
    return True


async def pay_out(access: RpcAccess, account: PrivateKey, report: Report) -> int:
    """Withdraw the unbonded amount and return it in wei, or raise `OperationError` if it is not free."""
    standing = await standing_of(access, account.address)
    if not standing.is_registered:
        raise NotRegistered(standing)
    try:
        await send_to_registry(access, account, withdraw_call(account.address), report=report)
    except CallReverted as error:
        if error.reason not in _NOT_FREE:
            raise
        raise OperationError(f"nothing was withdrawn: {describe_wait(standing)}") from error
    # A bond that has been too small for a vote is paid out too, and the miner has then left.
    has_left = await read_miner_terms(access, account.address) is None
    return standing.unbonding + (standing.bond if has_left else 0)


def describe_payout(wei: int, miner: Address) -> str:
    """Return a line about the result of `pay_out`."""
    return f"{format_amount(wei)} paid out to {checksum_address(miner)}"


def send_command(folder: Path, address: str) -> str:
    """Return the command that moves money from the account in a miner's folder."""
    is_found = folder.resolve() in [known.resolve() for known in known_folders()]
    options = f" --keystore {folder / ACCOUNT} --password-file {folder / PASSWORD} --node NODE"
    return f"`noria send --from {address}{'' if is_found else options} --to ADDRESS --amount AMOUNT`"


def describe_wait(standing: MinerStanding, command: str = "`noria miner withdraw`") -> str:
    """Return what a registered miner must do or wait for before `command` pays it."""
    if standing.unbonding:
        when = format_untrusted_time(standing.start_of(standing.free_epoch))
        cases = ", once the court has closed its cases" if standing.open_cases else ""
        return (
            f"{format_amount(standing.unbonding)} can be withdrawn from epoch {standing.free_epoch}, "
            f"at about {when} (now epoch {standing.epoch}){cases}: run {command} then"
        )
    if standing.bond:
        return f"{checksum_address(standing.address)} has unbonded nothing: run `noria miner unbond` first"
    return f"{standing.summary}, so there is nothing to withdraw"
