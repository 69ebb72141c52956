"""The steps by which a miner gets its bonds back, from the registry and from the oracle."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import typer

from noria.bindings.access import ChainAccess
from noria.bindings.attestation_registry import ATTESTATION_REGISTRY, read_enclave, retire_call
from noria.bindings.sending import TransactionSender, send_transaction
from noria.cli.mining.enclave import notify_if_simulated
from noria.cli.shared.node_access import connected
from noria.client.providers.rpc_access import RpcAccess
from noria.execution.system_contracts import ORACLE_HUB, REPORTER_REGISTRY
from noria.operate.miner.folder import ACCOUNT, PASSWORD
from noria.operate.miner.registration import Bond, read_bond, send_to_registry, unbond_call, withdraw_call
from noria.oracle.hub import calls, views
from noria.oracle.panel.seat import term_begins
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import format_amount
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address


async def leave_registry(node: str | None, account: PrivateKey) -> dict[str, Any]:
    """Take the next step of `noria miner exit`, and return its result with a line for the user."""
    shown = checksum_address(account.address)
    async with connected(node, pays=True) as access:
        if seat := await leave_oracle(access, account):
            typer.echo(seat, err=True)
        bond = await read_bond(access, account.address)
        if await read_enclave(access, account.address) is not None:
            await send_transaction(access, account, ATTESTATION_REGISTRY, retire_call())
            parameters = await access.ask("noria_parameters", kind=dict)
            notify_if_simulated(bool(parameters.get("simulatedEnclaves")))
            if bond is None:
                text = f"the enclave of {shown} is retired, until its node starts with --enclave again"
                return {"address": shown, "retired": True, "text": text}
        if bond is None:
            raise OperationError(f"{shown} is not registered as a miner: it has no bond to withdraw")
        if bond.wei:
            await send_to_registry(access, account, unbond_call(bond.wei))
            bond = await read_bond(access, account.address)
            assert bond is not None, "a miner stays registered until its bond is paid out"
        epoch = int(await access.ask("noria_epoch", kind=int))
        answer = {"address": shown, "unbonding_wei": str(bond.unbonding), "free_epoch": bond.free_epoch}
        if epoch >= bond.free_epoch:
            return answer | {"paid_out": True, "text": await pay_out(access, account)}
        seconds, text = _wait_for(bond, epoch, access, "this again")
    return answer | {"paid_out": False, "seconds": seconds, "text": text}


async def pay_out(access: RpcAccess, account: PrivateKey) -> str:
    """Withdraw the unbonded amount, and return a line that names it."""
    bond = await read_bond(access, account.address)
    shown = checksum_address(account.address)
    if bond is None:
        raise OperationError(f"{shown} is not registered as a miner: it has no bond to withdraw")
    await send_to_registry(access, account, withdraw_call(account.address))
    return f"{format_amount(bond.unbonding)} paid out to {shown}"


def send_command(folder: Path, address: str) -> str:
    """Return the command that moves money from the account in a miner's folder."""
    return (
        f"`noria send --from {address} --keystore {folder / ACCOUNT} --password-file {folder / PASSWORD} "
        "--to ADDRESS --value AMOUNT`"
    )


async def why_bound(access: RpcAccess, miner: Address) -> str:
    """Return what a miner must do or wait for before `noria miner withdraw`."""
    bond = await read_bond(access, miner)
    if bond is None or not bond.free_epoch:
        return f"{checksum_address(miner)} has unbonded nothing: run `noria miner unbond` first"
    epoch = int(await access.ask("noria_epoch", kind=int))
    return _wait_for(bond, epoch, access, "`noria miner withdraw`")[1]


def _wait_for(bond: Bond, epoch: int, access: RpcAccess, command: str) -> tuple[float, str]:
    """Return the seconds until the unbonded amount is free, and a line that says so."""
    seconds = (bond.free_epoch - epoch) * access.facts.epoch_seconds
    when = time.strftime("%Y-%m-%d %H:%M", time.localtime(time.time() + seconds))
    return seconds, (
        f"{format_amount(bond.unbonding)} can be withdrawn from epoch {bond.free_epoch}, at about {when} "
        f"(now epoch {epoch}): run {command} then"
    )


async def leave_oracle(access: ChainAccess, account: PrivateKey) -> str | None:
    """Take the next step of leaving and describe it. Return None if the miner has no bond in the oracle."""
    miner = account.address
    sender = TransactionSender(access, account)
    if not await views.has_oracle(access):
        return None
    seat = await views.read_seat(access, miner)
    if seat is not None and not seat.free_term:
        await sender.send_call(REPORTER_REGISTRY, calls.retire_call())
        seat = await views.read_seat(access, miner)
    if seat is not None:
        calendar = await views.read_calendar(access)
        if calendar.term((await access.head()).timestamp) < seat.free_term:
            when = term_begins(calendar, seat.free_term)
            return f"the seat in the oracle is retired; its bond of {format_amount(seat.bond)} is free {when}"
        await sender.send_call(REPORTER_REGISTRY, calls.withdraw_call(miner))
    if not (credit := await views.read_credit(access, miner)):
        return None
    await sender.send_call(ORACLE_HUB, calls.claim_call(miner))
    return f"the oracle has paid out {format_amount(credit)}"
