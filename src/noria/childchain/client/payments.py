"""Ordinary transactions, sent to an operator that may lie.

The chain id comes from the main chain, the fee has a limit, and all versions of a transaction have one nonce.
An operator can therefore neither use it on another chain or twice, nor take the balance as a tip. It can
report a false failure.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

from noria._core import Transaction, decode_transaction
from noria.account.providers.endpoint import Endpoint
from noria.account.providers.endpoint_sending import Payment
from noria.account.providers.node_url import WAIT_SECONDS
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import CallReverted, ChainAccessError, TransactionRefused, TransactionResult
from noria.bindings.sending import MAX_FEE_WEI as MAX_FEE_WEI
from noria.bindings.sending import REPEATS_MAX
from noria.bindings.transactions import needed_tip, sign_transaction, with_margin
from noria.childchain.client.errors import ChildError, OperatorFailed
from noria.childchain.client.names import KnownChild
from noria.childchain.rules import BASE_FEE_WEI, MAX_WORK
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount, format_amount
from noria.primitives.backoff import Backoff
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Hash32

POLL_SECONDS_MAX: Final = 0.5
_FOLLOWERS_REFUSAL: Final = "this node only follows the child"

Signing = Callable[..., Awaitable[Transaction]]
"""`sign_payment`, bound to all but `gas`, `nonce` and `tip`."""


@asynccontextmanager
async def reach_operator(child: KnownChild, chain_id: int) -> AsyncIterator[RpcAccess]:
    """Connect to a child's RPC. Its failures, also within the block, raise `OperatorFailed`."""
    bypass = "`noria child force`, `withdraw --force` and `leave` need no operator"
    adding = f"`noria child add {child.name or 'NAME'} {child.number} --url URL`"
    if child.url is None:
        raise OperatorFailed(
            f"this machine does not know the URL of {child.label}: set it with {adding}; {bypass}"
        )
    try:
        async with RpcAccess(child.url) as operator:
            if operator.chain_id != chain_id:
                raise ChainAccessError(f"{child.url} serves chain {operator.chain_id}, not {chain_id}")
            yield operator
    except CallReverted:
        raise
    except ChainAccessError as error:
        if _FOLLOWERS_REFUSAL in str(error):
            # A hostile operator can say this too, so the error's caution against paying twice stays.
            raise OperatorFailed(
                f"{child.url} answers as a keeper or a follower of {child.label}: set the operator's URL "
                f"with {adding} ({error}); {bypass}"
            ) from error
        raise OperatorFailed(f"the operator of {child.label} failed: {error}; {bypass}") from error


async def send_to_operator(
    child: KnownChild, chain_id: int, key: PrivateKey, payment: Payment, max_fee: int = MAX_FEE_WEI
) -> tuple[Endpoint, Hash32]:
    """Sign and send a transaction. Return the operator's endpoint and the hash, but do not await a block."""
    async with reach_operator(child, chain_id) as operator:
        sign = partial(sign_payment, operator, key, payment.to, payment.value, payment.data, max_fee=max_fee)
        signed = await sign()
        try:
            signed = await send_payment(operator, signed, sign)
        except ChainAccessError as error:
            raise ChainAccessError(f"{error}; {repeat_caution(signed)}") from error
    return Endpoint(operator.url), Hash32(signed.hash)


async def sign_payment(
    operator: RpcAccess,
    key: PrivateKey,
    to: Address,
    value: int,
    data: bytes,
    *,
    gas: int | None = None,
    max_fee: int = MAX_FEE_WEI,
    nonce: int | None = None,
    tip: int | None = None,
) -> Transaction:
    """Sign a transaction at the price of an operator from `reach_operator`, up to `max_fee` wei in all."""
    balance = await operator.balance(key.address)
    if tip is None:
        tip = await operator.asked_tip()
    if nonce is None:
        nonce = await operator.nonce(key.address)
    if gas is None and value < balance:
        gas = min(with_margin(await operator.estimate_gas(key.address, to, data, value), data), MAX_WORK)
    gas = max(gas or 0, 21_000)
    if nonce >= 2**64 - 1:
        raise ChainAccessError("it reports an impossible nonce")
    if (fee := gas * (BASE_FEE_WEI + tip)) > max_fee:
        raise ChainAccessError(
            f"its price of {format_amount(tip, 'gwei')} per gas exceeds the fee limit of "
            f"{exact_amount(max_fee)} "
            "(--max-fee)"
        )
    if not value and fee > balance:
        raise ChildError(
            f"according to the operator, {checksum_address(key.address)} has {exact_amount(balance)} on the "
            f"child, but needs up to {exact_amount(fee)} for gas; `noria child deposit` adds money"
        )
    if value + fee > balance:
        raise ChildError(
            f"according to the operator, {checksum_address(key.address)} has {exact_amount(balance)} on the "
            f"child, but needs {exact_amount(value)} and up to {exact_amount(fee)} for gas: "
            "send less, or take everything with `noria child leave`"
        )
    raw = sign_transaction(
        key,
        chain_id=operator.chain_id,
        nonce=nonce,
        tip=tip,
        fee=BASE_FEE_WEI + tip,
        gas=gas,
        to=to,
        value=value,
        data=data,
    )
    return decode_transaction(raw)


async def send_payment(operator: RpcAccess, transaction: Transaction, sign: Signing | None) -> Transaction:
    """Send a transaction, and return the version that the operator has accepted.

    If it does not pay for its data, `sign` makes it again with the tip that the operator names.
    """
    repeats = 0
    while True:
        try:
            await operator.send(transaction.raw)
        except TransactionRefused as error:
            tip = needed_tip(error)
            if tip is None or sign is None or (repeats := repeats + 1) > REPEATS_MAX:
                raise
        else:
            return transaction
        try:
            transaction = await sign(gas=transaction.gas_limit, nonce=transaction.nonce, tip=tip)
        except ChildError as error:
            raise TransactionRefused(str(error)) from None  # The operator has seen a signature by now.


async def submit(
    operator: RpcAccess, transaction: Transaction, sign: Signing | None = None
) -> TransactionResult:
    """Send as `send_payment` does, and return the operator's receipt, which is unverified."""
    caution = repeat_caution(transaction)
    backoff = Backoff(0.002, POLL_SECONDS_MAX)
    try:
        async with asyncio.timeout(WAIT_SECONDS):
            transaction = await send_payment(operator, transaction, sign)
            while (result := await operator.result(Hash32(transaction.hash))) is None:
                await asyncio.sleep(backoff.next_pause())
    except TimeoutError:
        raise ChainAccessError(
            f"it has not run {_name(transaction)} within {WAIT_SECONDS:g} s; {caution}"
        ) from None
    except ChainAccessError as error:
        raise ChainAccessError(f"{error}; {caution}") from error
    if not result.ok:
        raise ChildError(
            f"the transaction {_name(transaction)} reverted in block {result.block_number}; {caution}"
        )
    return result


def _name(transaction: Transaction) -> str:
    return f"0x{transaction.hash.hex()} (nonce {transaction.nonce})"


def repeat_caution(transaction: Transaction) -> str:
    """Return the remedy for a failure that an operator reports after it has seen the signature."""
    return (
        "a dishonest operator can still run the transaction, so a new one could pay twice: "
        f"`noria child force` with --nonce {transaction.nonce} repeats it safely"
    )
