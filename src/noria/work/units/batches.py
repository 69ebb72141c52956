"""Batches: an assignment's receipts under one Merkle root, with inclusion proofs (protocol 3).

A miner builds a `Batch` and submits its `BatchCommitment` to the chain. `verify` checks a `ReceiptProof`
against the commitment. `verify_draw` also checks that a weight offset selects the receipt.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from noria.primitives.errors import Error
from noria.primitives.hashes import keccak256
from noria.primitives.sum_tree import (
    LEAVES_MAX,
    NODE_BYTES,
    PATH_NODES_MAX,
    SumNode,
    SumTree,
    decode_path,
    encode_path,
    fold,
)
from noria.primitives.types import ADDRESS_BYTES, HASH_BYTES, UINT64_MAX, UINT256_MAX, Address, Hash32
from noria.work.units.ids import BlobId, UnitId
from noria.work.units.receipts import (
    RECEIPT_BYTES,
    RECEIPT_PREFIX,
    RECEIPT_SUFFIX,
    RECEIPT_TAG,
    UINT32_MAX,
    Receipt,
    decode_receipt,
    status_of,
)

BATCH_RECEIPTS_MAX: Final = LEAVES_MAX
"""Maximum number of receipts in a batch."""
BATCH_TAG: Final = b"noria/batch/1"

_HEAD: Final = struct.Struct(">13s32s32sI20sQI")
_ROW: Final = struct.Struct(">32s32sBQQ")
_SUMS: Final = struct.Struct(">QQ")

BATCH_BYTES_MAX: Final = _HEAD.size + BATCH_RECEIPTS_MAX * _ROW.size
"""Maximum size of an encoded batch."""
PROOF_BYTES_MAX: Final = RECEIPT_BYTES + PATH_NODES_MAX * NODE_BYTES
"""Maximum size of an encoded proof."""


class BatchError(Error, ValueError):
    """Base class of errors for invalid batches and proofs."""


class InvalidBatch(BatchError):
    """A batch's count, field or encoding is invalid."""


class MixedBatch(BatchError):
    """The receipts belong to different chains, jobs, assignments or miners."""


class IndexGap(BatchError):
    """The indices are not consecutive, or overflow 64 bits."""


class InvalidProof(BatchError):
    """An encoded proof has an invalid length."""


class ForeignReceipt(BatchError):
    """A receipt's chain, job, assignment, miner or index does not match the batch."""


class WrongRoot(BatchError):
    """A proof does not lead to the committed root and sums."""


class OffsetElsewhere(BatchError):
    """The weight offset does not select this receipt."""


@dataclass(frozen=True, slots=True)
class BatchCommitment:
    """The on-chain commitment to a batch.

    Parameters
    ----------
    genesis_root, job, k, miner
        The fields common to every `Receipt` in the batch.
    first_index
        The index of the first receipt, which equals the contract's ``next_index`` at submission.
    count
        The number of receipts, 1 to `BATCH_RECEIPTS_MAX`.
    root
        The root hash of the sum tree.
    fuel, weight
        The totals over all receipts.

    Raises
    ------
    InvalidBatch
        If a field is out of range.
    """

    genesis_root: Hash32
    job: int
    k: int
    miner: Address
    first_index: int
    count: int
    root: Hash32
    fuel: int
    weight: int

    def __post_init__(self) -> None:
        for name, value, size in (
            ("genesis_root", self.genesis_root, HASH_BYTES),
            ("miner", self.miner, ADDRESS_BYTES),
            ("root", self.root, HASH_BYTES),
        ):
            if len(value) != size:
                raise InvalidBatch(f"a batch's {name} has {size} bytes, not {len(value)}")
        if not 1 <= self.count <= BATCH_RECEIPTS_MAX:
            raise InvalidBatch(f"a batch has 1 to {BATCH_RECEIPTS_MAX} receipts, not {self.count}")
        for name, number, limit in (
            ("job", self.job, UINT256_MAX),
            ("k", self.k, UINT32_MAX),
            ("first_index", self.first_index, UINT64_MAX - self.count + 1),
            ("fuel", self.fuel, UINT64_MAX),
            # Each receipt's weight is its fuel or 0.
            ("weight", self.weight, self.fuel),
        ):
            if not 0 <= number <= limit:
                raise InvalidBatch(f"a batch's {name} is 0 to {limit} here, not {number}")


@dataclass(frozen=True, slots=True)
class ReceiptProof:
    """A receipt and its Merkle path.

    `siblings` runs from the leaf upwards. The leaf's position follows from the receipt's index.
    """

    receipt: Receipt
    siblings: tuple[SumNode, ...]

    def encode(self) -> bytes:
        """Encode the receipt followed by its path, in at most `PROOF_BYTES_MAX` bytes."""
        return self.receipt.encode() + encode_path(self.siblings)


@dataclass(frozen=True, slots=True)
class ReceiptLocation:
    """The location of a verified receipt in its batch.

    Attributes
    ----------
    position
        The zero-based position of its leaf.
    fuel_before, weight_before
        The totals over the preceding receipts.
    """

    position: int
    fuel_before: int
    weight_before: int


@dataclass(frozen=True, slots=True)
class Batch:
    """Receipts in index order, with their sum tree and commitment. Created by `build_batch`."""

    receipts: tuple[Receipt, ...]
    commitment: BatchCommitment
    _tree: SumTree = field(repr=False, compare=False)

    def proof(self, position: int) -> ReceiptProof:
        """Prove the receipt at `position`, which is its index minus the batch's first index.

        Raises
        ------
        PositionOutOfRange
            If the batch has no such position.
        """
        siblings = self._tree.path(position)
        return ReceiptProof(self.receipts[position], siblings)

    def proof_at_weight(self, weight_offset: int) -> ReceiptProof:
        """Prove the receipt that a weight offset selects.

        Raises
        ------
        OffsetOutOfRange
            If the offset is not in ``[0, commitment.weight)``.
        """
        return self.proof(self._tree.position_at(weight_offset))

    def encode(self) -> bytes:
        """Encode the batch for storage or transfer, in at most `BATCH_BYTES_MAX` bytes.

        Common fields appear once, and derived values are omitted.
        """
        c = self.commitment
        head = _HEAD.pack(
            BATCH_TAG, c.genesis_root, c.job.to_bytes(32, "big"), c.k, c.miner, c.first_index, c.count
        )
        rows = [_ROW.pack(r.unit_id, r.output_id, r.status, r.fuel, r.weight) for r in self.receipts]
        return head + b"".join(rows)


def build_batch(receipts: Sequence[Receipt]) -> Batch:
    """Build a batch from an assignment's consecutive receipts, given in index order.

    Raises
    ------
    InvalidBatch
        If there are no receipts, or more than `BATCH_RECEIPTS_MAX`.
    MixedBatch
        If they belong to different chains, jobs, assignments or miners.
    IndexGap
        If their indices are not consecutive.
    SumOverflow
        If their total fuel is 2^64 or more.
    """
    if not 1 <= len(receipts) <= BATCH_RECEIPTS_MAX:
        raise InvalidBatch(f"a batch has 1 to {BATCH_RECEIPTS_MAX} receipts, not {len(receipts)}")
    first = receipts[0]
    tree = SumTree.build(b"".join(_leaves(receipts, first)))
    commitment = BatchCommitment(
        genesis_root=first.genesis_root,
        job=first.job,
        k=first.k,
        miner=first.miner,
        first_index=first.index,
        count=tree.count,
        root=tree.root.hash,
        fuel=tree.root.fuel,
        weight=tree.root.weight,
    )
    return Batch(tuple(receipts), commitment, tree)


def decode_batch(data: bytes) -> Batch:
    """Decode an untrusted batch and rebuild its tree.

    The commitment is computed from the receipts. The caller must compare it with the expected one.

    Raises
    ------
    InvalidBatch
        If the tag, count or length is invalid.
    IndexGap
        If the indices overflow 64 bits.
    ReceiptError
        If a receipt is invalid.
    SumOverflow
        If the total fuel is 2^64 or more.
    """
    if len(data) < _HEAD.size:
        raise InvalidBatch(f"a batch has at least {_HEAD.size + _ROW.size} bytes, not {len(data)}")
    tag, genesis_root, job, k, miner, first_index, count = _HEAD.unpack_from(data)
    if tag != BATCH_TAG:
        raise InvalidBatch(f"a batch begins with {BATCH_TAG!r}, not {tag!r}")
    if not 1 <= count <= BATCH_RECEIPTS_MAX:
        raise InvalidBatch(f"a batch has 1 to {BATCH_RECEIPTS_MAX} receipts, not {count}")
    if len(data) != _HEAD.size + count * _ROW.size:
        raise InvalidBatch(f"{count} receipts take {_HEAD.size + count * _ROW.size} bytes, not {len(data)}")
    if first_index + count - 1 > UINT64_MAX:
        raise IndexGap(f"{count} indices from {first_index} run past 64 bits")
    job_number = int.from_bytes(job, "big")
    rows = _ROW.iter_unpack(memoryview(data)[_HEAD.size :])
    return build_batch(
        [
            Receipt(
                genesis_root=Hash32(genesis_root),
                job=job_number,
                k=k,
                miner=Address(miner),
                index=index,
                unit_id=UnitId(Hash32(unit)),
                output_id=BlobId(Hash32(output)),
                status=status_of(status),
                fuel=fuel,
                weight=weight,
            )
            for index, (unit, output, status, fuel, weight) in enumerate(rows, first_index)
        ]
    )


def decode_proof(data: bytes) -> ReceiptProof:
    """Decode an untrusted proof. Use `verify` to check it.

    Raises
    ------
    InvalidProof
        If `data` is too short or too long.
    ReceiptError, SumTreeError
        If the receipt or the path is malformed.
    """
    if not RECEIPT_BYTES <= len(data) <= PROOF_BYTES_MAX:
        raise InvalidProof(f"a proof has {RECEIPT_BYTES} to {PROOF_BYTES_MAX} bytes, not {len(data)}")
    return ReceiptProof(decode_receipt(data[:RECEIPT_BYTES]), decode_path(data[RECEIPT_BYTES:]))


def verify(commitment: BatchCommitment, proof: ReceiptProof) -> ReceiptLocation:
    """Verify an untrusted proof against an on-chain commitment, and return the receipt's location.

    Raises
    ------
    ForeignReceipt
        If the receipt's fields do not match the batch.
    WrongPathLength, SumOverflow
        If the path is invalid for the receipt's position.
    WrongRoot
        If the path leads to a different root or different sums.
    """
    receipt = proof.receipt
    for name in ("genesis_root", "job", "k", "miner"):
        mine = getattr(receipt, name)
        theirs = getattr(commitment, name)
        if mine != theirs:
            raise ForeignReceipt(f"the receipt's {name} is {_shown(mine)}, the batch's is {_shown(theirs)}")
    position = receipt.index - commitment.first_index
    if not 0 <= position < commitment.count:
        raise ForeignReceipt(
            f"the receipt's index {receipt.index} is not among the batch's {commitment.count} from "
            f"{commitment.first_index}"
        )
    folded = fold(receipt.leaf(), proof.siblings, position, commitment.count)
    committed = SumNode(commitment.root, commitment.fuel, commitment.weight)
    if folded.root != committed:
        raise WrongRoot(
            f"receipt and path give root {_node(folded.root)}, but {_node(committed)} was committed"
        )
    return ReceiptLocation(position, folded.fuel_before, folded.weight_before)


def verify_draw(commitment: BatchCommitment, proof: ReceiptProof, weight_offset: int) -> ReceiptLocation:
    """Verify a proof, and check that `weight_offset`, in ``[0, commitment.weight)``, selects its receipt.

    Raises
    ------
    OffsetElsewhere
        If the offset does not select this receipt.
    ForeignReceipt, WrongPathLength, SumOverflow, WrongRoot
        If `verify` fails.
    """
    located = verify(commitment, proof)
    end = located.weight_before + proof.receipt.weight
    if not located.weight_before <= weight_offset < end:
        raise OffsetElsewhere(
            f"weight offset {weight_offset} is not in [{located.weight_before}, {end}), the receipt at "
            f"position {located.position}"
        )
    return located


def _leaves(receipts: Sequence[Receipt], first: Receipt) -> Iterator[bytes]:
    """Encode the leaves as `Receipt.leaf` does. Packing the common prefix once halves the time."""
    genesis_root = first.genesis_root
    job = first.job
    k = first.k
    miner = first.miner
    shared = RECEIPT_PREFIX.pack(RECEIPT_TAG, genesis_root, job.to_bytes(32, "big"), k, miner)
    own = RECEIPT_SUFFIX.pack
    sums = _SUMS.pack
    for index, r in enumerate(receipts, first.index):
        if r.index != index:
            raise IndexGap(f"expected index {index}, not {r.index}; indices must be consecutive")
        if r.job != job or r.k != k or r.miner != miner or r.genesis_root != genesis_root:
            raise MixedBatch(f"receipt {index} differs from the first in chain, job, assignment or miner")
        fuel = r.fuel
        weight = r.weight
        leaf = keccak256(shared + own(index, r.unit_id, r.output_id, r.status, fuel, weight))
        yield leaf + sums(fuel, weight)


def _shown(value: bytes | int) -> str:
    return str(value) if isinstance(value, int) else "0x" + value.hex()


def _node(node: SumNode) -> str:
    return f"0x{node.hash.hex()} (fuel {node.fuel}, weight {node.weight})"
