"""Unlocked and impersonated accounts."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec
from msgspec import Raw

from noria._core import Transaction, build_transaction
from noria.execution.accounts import load_eth_account
from noria.primitives.hexes import format_data
from noria.rpc.context import Context
from noria.rpc.errors import invalid_params, server_error
from noria.rpc.methods.dev.control import control, dev_state
from noria.rpc.methods.eth_fill import complete, with_encoding
from noria.rpc.methods.eth_send import receipt_once_mined, sent_hash
from noria.rpc.params import (
    ADDRESS,
    DATA,
    HASH,
    AddressArg,
    BoolArg,
    CallArg,
    DataArg,
    JsonArg,
    an_object,
    array_of,
)
from noria.rpc.registry import Registry

registry: Final = Registry()


def _keys(context: Context) -> Mapping[bytes, bytes]:
    held = context.node.accounts
    return {} if held is None else held.private_keys


def _key(context: Context, address: bytes) -> bytes:
    key = _keys(context).get(address)
    if key is None:
        raise server_error(f"unknown account 0x{address.hex()}: this node holds no key for it")
    return key


@registry.method("eth_accounts", array_of(ADDRESS), also=["eth_requestAccounts"])
def accounts(context: Context) -> list[str]:
    """Return the addresses that this node can send from."""
    dev = context.node.dev
    return [format_data(address) for address in {**_keys(context), **(dev.impersonated if dev else {})}]


@control(registry, "anvil_impersonateAccount")
def impersonate(context: Context, address: AddressArg) -> None:
    """Let eth_sendTransaction send from any account or contract, without its key."""
    dev_state(context).impersonated[address] = None


@control(registry, "anvil_stopImpersonatingAccount")
def stop_impersonating(context: Context, address: AddressArg) -> None:
    """End the impersonation of an address."""
    dev_state(context).impersonated.pop(address, None)


@control(registry, "anvil_autoImpersonateAccount")
def impersonate_all(context: Context, enabled: BoolArg) -> None:
    """Set whether eth_sendTransaction may send from every address."""
    dev_state(context).impersonates_all = enabled


# ---------------------------------------------------------------- transactions


async def _signed(context: Context, transaction: bytes | None, *, impersonate: bool) -> Transaction:
    """Complete a transaction, and sign it or, if its sender is impersonated, mark it."""
    dev = dev_state(context)
    keys = _keys(context)
    sender, request = await complete(context, transaction, default_sender=next(iter(keys), None))
    if impersonate or sender in dev.impersonated or (dev.impersonates_all and sender not in keys):
        return build_transaction(request, impersonate=True)
    return build_transaction(request, private_key=_key(context, sender))


async def send(context: Context, transaction: bytes | None, *, impersonate: bool = False) -> str:
    """Complete and submit a transaction, and return its hash. With automine, its receipt then exists."""
    # Hold the lock: the next nonce is known only once the previous transaction is in the mempool.
    async with dev_state(context).sending:
        signed = await _signed(context, transaction, impersonate=impersonate)
        (outcome,) = await context.node.chain.submit_decoded([signed])
    return await sent_hash(context, outcome)


@registry.method("eth_sendTransaction", HASH)
async def send_transaction(context: Context, transaction: CallArg) -> str:
    """Complete, sign and submit a transaction of an unlocked or impersonated account; return its hash."""
    return await send(context, transaction)


@registry.method("eth_sendUnsignedTransaction", HASH)
async def send_unsigned_transaction(context: Context, transaction: CallArg) -> str:
    """Complete and submit a transaction of any account, without its key; return its hash."""
    return await send(context, transaction, impersonate=True)


@registry.method("eth_sendTransactionSync", an_object("Receipt"))
async def send_transaction_sync(context: Context, transaction: CallArg) -> Raw:
    """Like eth_sendTransaction, but wait for the receipt and return it."""
    return await receipt_once_mined(context, await send(context, transaction))


@registry.method("eth_signTransaction", an_object("Signed transaction"))
async def sign_only(context: Context, transaction: CallArg) -> dict[str, Any]:
    """Complete and sign a transaction of an unlocked account without submitting it."""
    sender, request = await complete(context, transaction, default_sender=next(iter(_keys(context)), None))
    return with_encoding(build_transaction(request, private_key=_key(context, sender)))


# ---------------------------------------------------------------- messages


@registry.method("eth_sign", DATA)
async def sign(context: Context, address: AddressArg, message: DataArg) -> str:
    """Return the EIP-191 signature of a message by an unlocked account."""
    signature = await context.node.workers.run(sign_message, message, _key(context, address))
    return "0x" + signature.hex()


@registry.method("personal_sign", DATA)
async def personal_sign(context: Context, message: DataArg, address: AddressArg) -> str:
    """Return the EIP-191 signature of a message; like eth_sign, but message first, as ethers expects."""
    return str(await sign(context, address, message))


@registry.method("eth_signTypedData_v4", DATA, also=["eth_signTypedData"])
async def sign_typed(context: Context, address: AddressArg, document: JsonArg) -> str:
    """Return the EIP-712 signature of a typed document by an unlocked account."""
    key = _key(context, address)
    try:
        # Wallets send the document as an object or as its JSON text.
        decoded = msgspec.json.decode(document)
        if isinstance(decoded, str):
            decoded = msgspec.json.decode(decoded)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        decoded = None
    if not isinstance(decoded, dict):
        raise invalid_params("invalid argument 1: typed data must be an object or its JSON text")
    return "0x" + (await context.node.workers.run(sign_typed_data, decoded, key)).hex()


# Signing messages with the unlocked accounts of a development node.


def sign_message(message: bytes, private_key: bytes) -> bytes:
    """Return the 65-byte EIP-191 personal signature of a message."""
    account = load_eth_account()
    from eth_account.messages import encode_defunct

    return bytes(account.sign_message(encode_defunct(message), private_key).signature)


def sign_typed_data(document: dict[str, Any], private_key: bytes) -> bytes:
    """Return the 65-byte EIP-712 signature of a typed document.

    Raises
    ------
    RpcError
        -32602 if the document is not valid EIP-712.
    """
    account = load_eth_account()
    try:
        return bytes(account.sign_typed_data(private_key, full_message=document).signature)
    except Exception as error:
        # The library raises many different exception types for invalid documents.
        raise invalid_params(
            f"invalid argument 1: not valid EIP-712 typed data: {str(error)[:200]}"
        ) from None
