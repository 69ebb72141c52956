"""``txpool_*``: the mempool in geth's formats. Transactions behind a nonce gap are ``queued``."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

from msgspec import Raw

from noria._core import Transaction
from noria.primitives.addresses import checksum_address
from noria.primitives.types import Address
from noria.rpc.context import Context
from noria.rpc.errors import response_too_large
from noria.rpc.params import AddressArg, an_object
from noria.rpc.registry import Registry

registry: Final = Registry()

_Listing = dict[str, dict[str, dict[str, Any]]]
"""Descriptions by part of the pool, sender and nonce."""


@registry.method("txpool_status", an_object("Counts"))
def status(context: Context) -> dict[str, str]:
    """Return the numbers of pending and of queued transactions."""
    pool = context.node.chain.mempool
    return {"pending": hex(len(pool) - pool.gapped), "queued": hex(pool.gapped)}


@registry.method("txpool_content", an_object("Transactions"))
async def content(context: Context) -> _Listing:
    """Return all waiting transactions by sender and nonce."""
    pool = context.node.chain.mempool
    if 2 * pool.size_bytes > context.node.config.max_response_bytes:
        raise response_too_large()
    return await _listing(context, pool, _whole)


@registry.method("txpool_contentFrom", an_object("Transactions"))
async def content_from(context: Context, sender: AddressArg) -> dict[str, dict[str, Any]]:
    """Return one sender's waiting transactions by nonce."""
    listing = await _listing(context, context.node.chain.mempool.by_sender(sender), _whole)
    return {part: next(iter(senders.values()), {}) for part, senders in listing.items()}


@registry.method("txpool_inspect", an_object("Summaries"))
async def inspect(context: Context) -> _Listing:
    """Return one line for each waiting transaction, by sender and nonce."""
    return await _listing(context, context.node.chain.mempool, _summary)


async def _listing(
    context: Context, transactions: Iterable[Transaction], describe: Callable[[Transaction], Any]
) -> _Listing:
    is_executable = context.node.chain.mempool.is_executable
    found = [(transaction, is_executable(transaction.hash)) for transaction in transactions]
    # geth's keys have checksums. Tests that were written for anvil expect lower case.
    name = (lambda sender: "0x" + sender.hex()) if context.node.dev else checksum_address

    def build() -> _Listing:
        listing: _Listing = {"pending": {}, "queued": {}}
        for transaction, is_pending in sorted(found, key=lambda pair: pair[0].nonce):
            senders = listing["pending" if is_pending else "queued"]
            nonces = senders.setdefault(name(Address(transaction.sender)), {})
            nonces[str(transaction.nonce)] = describe(transaction)
        return listing

    return await context.node.workers.run(build)


def _whole(transaction: Transaction) -> Raw:
    return Raw(transaction.to_json())


def _summary(transaction: Transaction) -> str:
    to = "contract creation" if transaction.to is None else "0x" + transaction.to.hex()
    return f"{to}: {transaction.value} wei + {transaction.gas_limit} gas × {transaction.max_fee_per_gas} wei"
