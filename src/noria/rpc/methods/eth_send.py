"""``eth_*``: submitting signed transactions."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from typing import Any, Final

from msgspec import Raw

from noria._core import NoriaError
from noria.execution.errors import InvalidTimestamp, TransactionNotMined
from noria.execution.mempool.admission import Outcome
from noria.execution.mempool.rejections import RejectedTransaction
from noria.rpc.context import Context
from noria.rpc.deadline import seconds_left
from noria.rpc.dispatch import rpc_error
from noria.rpc.errors import RpcError, not_mined
from noria.rpc.params import HASH, CountArg, DataArg, an_object
from noria.rpc.registry import Registry

registry: Final = Registry()

_WAIT_SHARE: Final = 0.9
"""The share of a request's remaining time that it may wait for a block, so that it can name the hash."""


def _longest_wait(context: Context) -> float:
    return _WAIT_SHARE * min(seconds_left(), context.node.config.request_seconds)


async def _after_automine(context: Context, outcomes: list[Outcome]) -> list[Outcome]:
    """With automine, wait until the accepted transactions are mined, and reject those that cannot be."""
    chain = context.node.dev_chain
    if chain is None or not chain.automine:
        return outcomes
    accepted = [outcome for outcome in outcomes if isinstance(outcome, bytes)]
    # A failed block has dropped its transactions, and those of a slow block stay: `final` reports both.
    with chain.awaiting(accepted), suppress(NoriaError, InvalidTimestamp, TimeoutError):
        async with asyncio.timeout(_longest_wait(context)):
            await chain.include(accepted)
            if stand_in := context.node.stand_in:
                await stand_in.answer()
    base_fee = chain.next_base_fee

    def final(tx_hash: bytes) -> Outcome:
        waiting = chain.mempool.get(tx_hash)
        if waiting is not None and chain.mempool.is_first(tx_hash) and waiting.max_fee_per_gas < base_fee:
            # Without blocks the base fee never falls, so the transaction would never be mined.
            chain.drop([waiting])
            return RejectedTransaction(
                "fee-too-low",
                "max fee per gas less than block base fee: "
                f"maxFeePerGas: {waiting.max_fee_per_gas}, baseFee: {base_fee}",
            )
        dropped = chain.mempool.departure(tx_hash)
        return (
            tx_hash
            if dropped is None or dropped.kind == "replaced"
            else RejectedTransaction(dropped.kind, dropped.message)
        )

    return [final(outcome) if isinstance(outcome, bytes) else outcome for outcome in outcomes]


async def sent_hash(context: Context, outcome: Outcome) -> str:
    """Return a submitted transaction's hash, with automine once it is mined; raise `RejectedTransaction`."""
    (outcome,) = await _after_automine(context, [outcome])
    if isinstance(outcome, Exception):
        raise outcome
    return "0x" + outcome.hex()


async def _send_batch(context: Context, calls: Sequence[tuple[Any, ...]]) -> Sequence[str | RpcError]:
    outcomes = await context.node.chain.submit([arguments[0] for arguments in calls])
    return [
        rpc_error(outcome, "eth_sendRawTransaction")
        if isinstance(outcome, Exception)
        else "0x" + outcome.hex()
        for outcome in await _after_automine(context, outcomes)
    ]


@registry.method("eth_sendRawTransaction", HASH, batch=_send_batch)
async def send_raw_transaction(context: Context, transaction: DataArg) -> str:
    """Submit a signed transaction in its network encoding and return its hash."""
    (outcome,) = await context.node.chain.submit([transaction])
    return await sent_hash(context, outcome)


@registry.method("eth_sendRawTransactionSync", an_object("Receipt"))
async def send_raw_transaction_sync(
    context: Context, transaction: DataArg, milliseconds: CountArg = 0
) -> Raw:
    """Submit a signed transaction, wait at most the given time for its receipt, and return it (EIP-7966)."""
    tx_hash = await context.call("eth_sendRawTransaction", transaction)
    return await receipt_once_mined(context, tx_hash, milliseconds / 1_000)


async def receipt_once_mined(context: Context, tx_hash: str, seconds: float = 0.0) -> Raw:
    """Wait for a receipt, at most `seconds` or else as long as a request may take.

    Raises
    ------
    RpcError
        4 with the hash as data if the time passes. The transaction then stays in the mempool.
    """
    node = context.node
    wanted = bytes.fromhex(tx_hash[2:])
    longest = _longest_wait(context)
    seconds = min(seconds or longest, longest)
    try:
        with nullcontext() if node.dev_chain is None else node.dev_chain.awaiting([wanted]):
            at = await node.chain.wait_for_transaction(wanted, seconds)
    except TransactionNotMined:
        raise not_mined(tx_hash, round(seconds, 3)) from None
    return Raw(node.engine.receipt_json(at.block_hash, at.index) or b"null")
