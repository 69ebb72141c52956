"""The terms of an assignment, and the miner's interface to the market contracts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from noria.bindings.access import TransactionResult
from noria.bindings.market.values import ChainAssignment, Job, SettledBatch
from noria.primitives.hashes import blake3
from noria.primitives.types import Hash32, Signature
from noria.work.units.batches import BatchCommitment

AGREEMENT_TAG: Final = b"noria/place/1"


@dataclass(frozen=True, slots=True)
class HeldVoucher:
    """An assignment's latest payment voucher. The miner may charge up to `total` wei."""

    total: int
    signature: Signature


def agreement_hash(job: Job, assignment: ChainAssignment) -> Hash32:
    """Return a hash that identifies an assignment by its agreed terms.

    A reorganisation can give the job number to another job, or change the assignment's price. The hash keeps
    the receipts of the two versions apart.
    """
    numbers = (
        job.number,
        assignment.k,
        job.royalty,
        assignment.price,
        job.directed,
        job.public,
        job.replicas,
    )
    return blake3(
        AGREEMENT_TAG
        + job.requester
        + job.session_key
        + job.terms
        + assignment.miner
        + b"".join(int(number).to_bytes(32, "big") for number in numbers)
    )


class MarketChain(Protocol):
    """A miner's interface to the market contracts at this node's head.

    All methods raise `noria.bindings.access.ChainAccessError` if the chain is unavailable or rejects a
    transaction. Methods that send a transaction raise `CallReverted` if it would revert,
    and return None if it was sent but is not yet in a block.
    """

    async def job(self, job: int) -> Job | None:
        """Return a job, or None if it does not exist."""
        ...

    async def assignment(self, job: int, k: int) -> ChainAssignment | None:
        """Return an assignment, or None if it does not exist."""
        ...

    async def batch(self, root: Hash32) -> SettledBatch | None:
        """Return a batch that this miner has committed."""
        ...

    async def credit_of(self, root: Hash32) -> int:
        """Return the credit that a batch of this miner has earned, in fuel."""
        ...

    async def has_wages(self) -> bool:
        """Return whether the contracts follow the fork ``wages``."""
        ...

    async def assigned(self, first: int, last: int) -> list[tuple[int, int]]:
        """Return (job, k) for each assignment of this miner in blocks `first` to `last`."""
        ...

    async def ask_price(self) -> int | None:
        """Return this miner's ask price in wei per fuel, or None if it is not registered."""
        ...

    async def gas_price(self) -> int:
        """Return the current base fee plus tip, in wei per gas."""
        ...

    async def settle(
        self, batch: BatchCommitment, voucher: HeldVoucher, approval: Signature | None
    ) -> TransactionResult | None:
        """With ``wages``: commit, pay and credit a batch. An approval lets blocks show its receipts."""
        ...

    async def commit(
        self, batch: BatchCommitment, voucher: HeldVoucher | None, approval: Signature | None
    ) -> TransactionResult | None:
        """Before ``wages``: commit a batch with its approval, or else with the payment voucher."""
        ...

    async def approve(
        self, job: int, k: int, batches: Sequence[tuple[Hash32, Signature]]
    ) -> TransactionResult | None:
        """Before ``wages``: claim payment for batches that were approved after their commit."""
        ...

    async def finalize(self, job: int, k: int, roots: Sequence[Hash32]) -> TransactionResult | None:
        """Claim payment for batches whose challenge period has ended."""
        ...

    async def credit(self, job: int, k: int, roots: Sequence[Hash32]) -> TransactionResult | None:
        """Before ``wages``: claim credit for paid batches."""
        ...
