"""Checks on chain that the miners of a receipt file were paid for it."""

from __future__ import annotations

from enum import Enum

from noria.bindings.access import ChainAccess
from noria.bindings.market.views import read_batch
from noria.client.receipt_files import CheckedFile, CheckedReplica


class ReceiptPayment(Enum):
    """What the chain's head shows of a receipt's batch. The value says it in words."""

    PAID = "paid"
    PENDING = "its batch is on chain, but not paid yet: try again later"
    VOID = "the court has voided its batch"
    NO_BATCH = "unknown, because the file names no batch: it gets one when the running job approves it"
    NOT_FOUND = "unknown, because its batch is not on chain: the miner may yet commit it, or has used another"


async def read_payment(access: ChainAccess, file: CheckedFile, replica: CheckedReplica) -> ReceiptPayment:
    """Return the state of one miner's payment. `access` must belong to the file's chain."""
    if replica.batch_root is None:
        return ReceiptPayment.NO_BATCH
    batch = await read_batch(access, replica.miner, replica.batch_root)
    # The contract does not look into a root, so a miner could commit it for another job, or for less fuel.
    if batch is None or (batch.job, batch.k, batch.fuel) != (file.job, replica.k, replica.batch_fuel):
        return ReceiptPayment.NOT_FOUND
    if batch.void:
        return ReceiptPayment.VOID
    return ReceiptPayment.PAID if batch.paid else ReceiptPayment.PENDING
