"""The receipts of one assignment, its batch approvals and inclusion proofs (protocol 3, 5.4)."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from noria.bindings.typed_data import Domain, sign_approval
from noria.market.messages import Approval, BatchOffer
from noria.market.requester.verification.claim_checks import Claimant, InvalidClaim, check_offer
from noria.market.requester.verification.verified_result import InclusionProof
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Hash32
from noria.work.units.batches import Batch
from noria.work.units.receipts import Receipt, decode_receipt

APPROVALS_MAX: Final = 64
INDEX_AHEAD_MAX: Final = 4_096
"""How far a receipt's index may be ahead of the first missing index."""
OVERLAPPING_MAX: Final = 8
"""Maximum number of overlapping batches searched for one receipt."""
EXTRA_BATCHES: Final = 64
"""A miner gets at most two approvals per receipt, plus this number."""


@dataclass(slots=True)
class _HeldReceipt:
    """A receipt that has arrived, and is in no approved batch yet."""

    receipt: Receipt
    is_verified: bool = False


class ReceiptLedger:
    """Receipts and approvals of one assignment.

    Parameters
    ----------
    claimant
        The assignment that the receipts name.
    domain, session_key
        EIP-712 domain and key for signing approvals.
    """

    def __init__(self, claimant: Claimant, domain: Domain, session_key: PrivateKey) -> None:
        self._claimant = claimant
        self._domain = domain
        self._key = session_key
        self._held: dict[int, _HeldReceipt] = {}
        self._next = 0
        """Lowest index not yet received."""
        self._batches: list[Batch] = []
        self._signed: dict[Hash32, Approval] = {}
        self._unacknowledged: dict[Hash32, None] = {}
        self._deferred: tuple[int, BatchOffer] | None = None
        """The latest offer that came too early, and the index of the first receipt that it waits for."""
        self._earlier: dict[int, bytes] = {}
        self._watchers: dict[int, list[Callable[[], None]]] = {}
        self.committed_count = 0
        """Receipts below this index were on chain when the job was adopted, and need no approval."""

    def begin_after(self, count: int, last_receipts: Sequence[bytes]) -> None:
        """Continue after `count` approved receipts. The last ones may appear in a further batch."""
        self._next = count
        self._earlier = dict(enumerate(last_receipts, count - len(last_receipts)))

    @property
    def count(self) -> int:
        """The number of receipts before the first missing one."""
        return self._next

    def last_receipts(self, most: int) -> tuple[bytes, ...]:
        """Return the argument for `begin_after`."""
        found: list[bytes] = []
        for index in reversed(range(max(0, self._next - most), self._next)):
            if index in self._earlier:
                found.append(self._earlier[index])
            elif (receipt := self._verified_receipt(index)) is not None:
                found.append(receipt.encode())
            else:
                break
        return tuple(reversed(found))

    def has(self, index: int) -> bool:
        """Return whether a receipt with this index has arrived."""
        return index < self._next or index in self._held or self._batch_of(index) is not None

    def receive(self, receipt: Receipt) -> None:
        """Record a receipt.

        Raises
        ------
        InvalidClaim
            If its index is already used or too far ahead.
        """
        index = receipt.index
        if self.has(index):
            raise InvalidClaim(f"it used index {index} for two receipts")
        if index > self._next + INDEX_AHEAD_MAX:
            raise InvalidClaim(f"its receipt has index {index}, but the next index is {self._next}")
        self._held[index] = _HeldReceipt(receipt)
        while self.has(self._next):
            self._next += 1

    def verified(self, index: int) -> bool:
        """Mark a receipt as verified; return whether there is a new approval to send.

        A miner waits only a few blocks for an approval, so an early offer must not wait for the next poll.
        """
        held = self._held.get(index)
        if held is not None:
            held.is_verified = True
        if self._deferred is not None and self._deferred[0] == index:
            _, offer = self._deferred
            self._deferred = None
            # The miner repeats an invalid offer, and is banned then.
            with suppress(InvalidClaim):
                return self.consider(offer)
        return False

    def consider(self, offer: BatchOffer) -> bool:
        """Check an offered batch; return whether there is a new approval to send.

        A batch with missing or unverified receipts waits for `verified`, or until the miner offers it again.
        Approved batches may overlap, because the chain accepts each receipt only once.

        Raises
        ------
        InvalidClaim
            If the batch does not match its receipts, or the miner offers too many batches.
        """
        root = Hash32(offer.root)
        if root in self._signed:
            # Offered again: the approval was lost.
            is_new = root not in self._unacknowledged
            self._unacknowledged[root] = None
            return is_new
        if len(self._signed) >= EXTRA_BATCHES + 2 * self._next:
            raise InvalidClaim(
                f"it offered too many batches: over {len(self._signed)} for {self._next} receipts"
            )
        found: list[Receipt] = []
        for index in range(offer.first_index, offer.first_index + offer.count):
            receipt = self._verified_receipt(index)
            if receipt is None:
                self._deferred = index, offer
                return False
            found.append(receipt)
        batch = check_offer(offer, found)
        signature = sign_approval(
            self._key, self._domain, self._claimant.job, self._claimant.index, batch.commitment
        )
        self._signed[root] = Approval(root, signature)
        self._unacknowledged[root] = None
        self._deferred = None
        self._keep(batch)
        return True

    def _verified_receipt(self, index: int) -> Receipt | None:
        """Return the receipt with this index if it is verified."""
        held = self._held.get(index)
        if held is not None:
            return held.receipt if held.is_verified else None
        if index in self._earlier:
            return decode_receipt(self._earlier[index])
        batch = self._batch_of(index)
        return None if batch is None else batch.receipts[index - batch.commitment.first_index]

    def _batch_of(self, index: int) -> Batch | None:
        """Return the last batch that contains a receipt."""
        position = bisect_right(self._batches, index, key=lambda each: each.commitment.first_index)
        for batch in reversed(self._batches[max(0, position - OVERLAPPING_MAX) : position]):
            if index < batch.commitment.first_index + batch.commitment.count:
                return batch
        return None

    def _keep(self, batch: Batch) -> None:
        first = batch.commitment.first_index
        count = batch.commitment.count
        # Drop the batches that the new one covers.
        begin = bisect_left(self._batches, first, key=lambda each: each.commitment.first_index)
        end = begin
        while end < len(self._batches):
            other = self._batches[end].commitment
            if other.first_index + other.count > first + count:
                break
            end += 1
        del self._batches[begin:end]
        position = bisect_right(self._batches, first, key=lambda each: each.commitment.first_index)
        self._batches.insert(position, batch)
        for index in range(first, first + count):
            self._held.pop(index, None)
            for watcher in self._watchers.get(index, ()):
                watcher()

    def watch(self, index: int, watcher: Callable[[], None]) -> None:
        """Call `watcher` whenever a receipt enters an approved batch. Any thread may ask for this.

        It can happen more than once, because a miner may join a batch with later receipts.
        """
        self._watchers.setdefault(index, []).append(watcher)

    @property
    def is_complete(self) -> bool:
        """Whether the miner has an approval for every receipt."""
        return all(index < self.committed_count for index in self._held) and not self._unacknowledged

    def approvals(self) -> list[Approval]:
        """Return the approvals that the miner has not acknowledged."""
        return [self._signed[root] for root in list(self._unacknowledged)[:APPROVALS_MAX]]

    def acknowledge(self, approvals: list[Approval]) -> None:
        """Record that the miner received these approvals."""
        for approval in approvals:
            self._unacknowledged.pop(Hash32(approval.root), None)

    def find_proof(self, index: int) -> InclusionProof | None:
        """Return the proof that a receipt is in an approved batch, if it is."""
        batch = self._batch_of(index)
        if batch is None:
            return None
        return InclusionProof(batch.commitment, batch.proof(index - batch.commitment.first_index))


@dataclass(frozen=True, slots=True)
class ProofFinder:
    """The `SignedReceipt.find_proof` of a running job. It leads to the ledger, which can be watched."""

    ledger: ReceiptLedger
    index: int

    def __call__(self) -> InclusionProof | None:
        """Return the receipt's latest proof, if it has one."""
        return self.ledger.find_proof(self.index)
