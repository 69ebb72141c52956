"""The receipts that the journal keeps of a job's units."""

from __future__ import annotations

from typing import Any

from noria.market.requester.journal_rows import StoredReceipt
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import OperationError
from noria.primitives.keys import InvalidKey, recover_address
from noria.primitives.types import Signature
from noria.work.units.receipts import ReceiptError, decode_receipt


def verified_receipt_values(stored: StoredReceipt) -> dict[str, Any]:
    """Return a receipt as JSON values. Raise `OperationError` unless its miner has signed it."""
    try:
        receipt = decode_receipt(stored.receipt)
        signer = recover_address(receipt.leaf().hash, Signature(stored.signature))
    except (ReceiptError, InvalidKey) as error:
        raise OperationError(f"a receipt in the journal is damaged: {error}") from error
    if signer != receipt.miner:
        raise OperationError(
            f"receipt {receipt.index} of assignment {receipt.k} in the journal is not signed by its miner"
        )
    return {
        "unit": "0x" + receipt.unit_id.hex(),
        "miner": checksum_address(receipt.miner),
        "job": receipt.job,
        "k": receipt.k,
        "index": receipt.index,
        "status": receipt.status.name.lower(),
        "fuel": receipt.fuel,
        "weight": receipt.weight,
        "output_id": "0x" + receipt.output_id.hex(),
        "price_wei": stored.price,
        "milliseconds": stored.milliseconds,
        "sealed": stored.seal is not None,
        "receipt": "0x" + stored.receipt.hex(),
        "signature": "0x" + stored.signature.hex(),
    }
