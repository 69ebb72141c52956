"""Changing the head's state without a transaction."""

from __future__ import annotations

from typing import Final

import msgspec

from noria._core import Engine, keccak256
from noria.execution.dev.chain import Edits
from noria.execution.dev.dumps import InvalidDump, dump_state, load_state
from noria.primitives.hexes import format_data
from noria.rpc.context import Context
from noria.rpc.errors import invalid_params, server_error
from noria.rpc.methods.dev.control import control, dev_chain, restore_panel
from noria.rpc.params import (
    BOOLEAN,
    DATA,
    MAX_UINT256,
    AddressArg,
    AmountArg,
    BoolArg,
    CountArg,
    DataArg,
    SlotArg,
)
from noria.rpc.registry import Registry

registry: Final = Registry()

_BALANCE_OF: Final = bytes.fromhex("70a08231")
_ALLOWANCE: Final = bytes.fromhex("dd62ed3e")
_PROBES_MAX: Final = 64
_PROBE: Final = bytes(22) + keccak256(b"noria/dev/probe/1")[:10]
"""A value that no slot has by chance, and that fits the 96 bits in which some tokens keep balances."""


@control(registry, "anvil_setBalance")
@control(registry, "evm_setAccountBalance")
async def set_balance(context: Context, address: AddressArg, wei: AmountArg) -> None:
    """Set an account's balance in wei."""
    await dev_chain(context).edit({format_data(address): {"balance": hex(wei)}})


@control(registry, "anvil_addBalance")
async def add_balance(context: Context, address: AddressArg, wei: AmountArg) -> None:
    """Add wei to an account's balance."""

    def edits(head: bytes) -> Edits:
        balance = context.node.engine.account(head, address).balance
        return {format_data(address): {"balance": hex(min(balance + wei, MAX_UINT256))}}

    await dev_chain(context).edit(edits)


@control(registry, "anvil_setNonce")
@control(registry, "evm_setAccountNonce")
async def set_nonce(context: Context, address: AddressArg, nonce: CountArg) -> None:
    """Set an account's nonce."""
    await dev_chain(context).edit({format_data(address): {"nonce": hex(nonce)}})


@control(registry, "anvil_setCode")
@control(registry, "evm_setAccountCode")
async def set_code(context: Context, address: AddressArg, code: DataArg) -> None:
    """Set an account's code; its storage stays."""
    await dev_chain(context).edit({format_data(address): {"code": format_data(code)}})


@control(registry, "anvil_setStorageAt", BOOLEAN)
async def set_storage_at(context: Context, address: AddressArg, slot: SlotArg, value: SlotArg) -> bool:
    """Set a storage slot."""
    await dev_chain(context).edit(_slot_edit(format_data(address), format_data(slot), value))
    return True


def _slot_edit(address: str, slot: str, value: bytes) -> Edits:
    return {address: {"stateDiff": {slot: format_data(value)}}}


# ---------------------------------------------------------------- tokens


@control(registry, "anvil_dealERC20")
@control(registry, "anvil_setERC20Balance")
async def deal_erc20(context: Context, address: AddressArg, token: AddressArg, amount: AmountArg) -> None:
    """Set an account's balance of an ERC-20 token; the total supply stays."""
    await _set_result(context, token, _BALANCE_OF + address.rjust(32, b"\0"), amount)


@control(registry, "anvil_setERC20Allowance")
async def set_erc20_allowance(
    context: Context, owner: AddressArg, spender: AddressArg, token: AddressArg, amount: AmountArg
) -> None:
    """Set the amount of an ERC-20 token that a spender may take from an owner."""
    await _set_result(context, token, _ALLOWANCE + owner.rjust(32, b"\0") + spender.rjust(32, b"\0"), amount)


async def _set_result(context: Context, token: bytes, data: bytes, amount: int) -> None:
    """Write `amount` into the slot whose value a call returns."""
    node = context.node
    call = msgspec.json.encode({"to": format_data(token), "data": format_data(data)})

    def edits(head: bytes) -> Edits:
        found = _returned_slot(node.engine, head, call, node.config.call_gas_cap)
        if found is None:
            raise server_error(
                f"unable to find the storage slot: {format_data(token)} is not an ERC-20 token, or computes "
                "this amount; use anvil_setStorageAt, or impersonate a holder"
            )
        return _slot_edit(*found, amount.to_bytes(32))

    await dev_chain(context).edit(edits)


def _returned_slot(engine: Engine, head: bytes, call: bytes, gas_cap: int) -> tuple[str, str] | None:
    accessed = msgspec.json.decode(engine.access_list_json(head, call, gas_cap=gas_cap))["accessList"]
    slots = [(entry["address"], slot) for entry in accessed for slot in entry["storageKeys"]]
    for address, slot in slots[:_PROBES_MAX]:
        probe = msgspec.json.encode(_slot_edit(address, slot, _PROBE))
        if engine.call(head, call, gas_cap=gas_cap, state_overrides=probe).output == _PROBE:
            return address, slot
    return None


# ---------------------------------------------------------------- dumps


@control(registry, "anvil_dumpState", DATA)
async def dump(context: Context, with_old_states: BoolArg = False) -> str:
    """Return all accounts with the head's number and time, for anvil_loadState."""
    if with_old_states:
        raise invalid_params("a dump has no old states: use --dir to keep a chain's history")
    return format_data(await dump_state(dev_chain(context)))


@control(registry, "anvil_loadState", BOOLEAN)
async def load(context: Context, state: DataArg) -> bool:
    """Overwrite the accounts that a dump lists, and advance to its block number and time."""
    try:
        await load_state(dev_chain(context), state)
    except InvalidDump as error:
        raise invalid_params(f"invalid argument 0: {error}") from None
    await restore_panel(context)
    return True
