"""The receipts and bans that the requester's journal holds."""

from dataclasses import dataclass

from noria.primitives.types import Address, Hash32
from noria.work.units.receipts import Receipt


@dataclass(frozen=True, slots=True)
class StoredReceipt:
    """An encoded receipt with its signature, result commitment, price and log."""

    k: int
    index: int
    unit: Hash32
    receipt: bytes
    signature: bytes
    nonce: bytes
    seal: bytes | None
    price: str
    milliseconds: int
    log: bytes


@dataclass(frozen=True, slots=True)
class StoredBan:
    """A miner that sent this user an invalid claim."""

    miner: Address
    reason: str
    at: float


def first_series(receipt: Receipt) -> int:
    """Return a receipt's series in a job that no reorganisation has changed. See `journal.BRANCH_STRIDE`."""
    return receipt.k
