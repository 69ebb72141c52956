"""Work certificates: the lottery is an audit (protocol 4.5).

The proof that wins a slot also selects a point in the winner's credited work. If nodes can repeat that work,
the block contains its receipt, the receipt's path, and the unit's program, input id and fuel limit. Otherwise
it names the paid batch, which needs the fork ``wages``. If the draw falls on the grant, it shows nothing.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from noria.consensus.parameters import ChainParameters, weight_rules
from noria.consensus.state import CreditEntry, StateView
from noria.consensus.weight import SnapshotRow
from noria.consensus.wire import FieldTooLong, Reader, integer_to_bytes
from noria.primitives import rlp
from noria.primitives.errors import Error
from noria.primitives.hashes import blake3
from noria.primitives.sum_tree import SumTreeError
from noria.primitives.types import HASH_BYTES, Hash32
from noria.work.units.batches import (
    PROOF_BYTES_MAX,
    BatchCommitment,
    BatchError,
    ReceiptProof,
    decode_proof,
    verify_draw,
)
from noria.work.units.ids import BlobId, ProgramId, blob_id
from noria.work.units.receipts import ReceiptError, check_unit, check_weight

CERTIFICATE_TAG: Final = b"noria/certificate/1"
CHUNKS_MAX: Final = 48
"""Enough for the largest input, even if each of its 16 parts ends in a short chunk."""
CERTIFICATE_BYTES_MAX: Final = PROOF_BYTES_MAX + (2 + CHUNKS_MAX) * HASH_BYTES + 32
"""Maximum encoded size of a certificate."""


class CertificateError(Error, ValueError):
    """A certificate does not prove the work that the draw selects. Base class of the errors below."""


class CertificateMissing(CertificateError):
    """The certificate is empty although the draw selects credited work."""


class CertificateNotEmpty(CertificateError):
    """The certificate is not empty although the draw falls on the grant."""


class CreditMissing(CertificateError):
    """The draw selects credit that is not in the ledger."""


class CreditVoid(CertificateError):
    """The draw selects a batch that the court has voided."""


class WrongReceipt(CertificateError):
    """The receipt is not the selected one, or does not belong to the batch."""


class WrongBatch(CertificateError):
    """The draw selects work that nodes cannot repeat, and the certificate does not name exactly its batch."""


class WrongProgram(CertificateError):
    """The chain specification does not pin the unit's program."""


class WrongUnitShown(CertificateError):
    """Program, input and fuel limit do not match the receipt, or the unit cannot carry weight."""


class WrongInput(CertificateError):
    """The input does not match the unit's input id, or is too long."""


@dataclass(frozen=True, slots=True)
class Certificate:
    """A block's proof of its proposer's work (protocol 4.5).

    Parameters
    ----------
    proof
        The selected receipt and its path in the batch's sum tree.
    program, input_id, fuel_limit
        The unit that the receipt describes.
    chunks
        The ids of a large input's chunks, in order; empty if the input accompanies the block.
    """

    proof: ReceiptProof
    program: ProgramId
    input_id: BlobId
    fuel_limit: int
    chunks: tuple[BlobId, ...] = ()


@dataclass(frozen=True, slots=True)
class PaidBatch:
    """A block's certificate for paid work that nodes cannot repeat: the batch's job, assignment and root."""

    job: int
    k: int
    root: Hash32


@dataclass(frozen=True, slots=True)
class SelectedReceipt:
    """The location of the receipt that a draw selects (protocol 4.5).

    Attributes
    ----------
    batch_root
        Root of the credited batch.
    weight_offset
        A number in ``[0, batch weight)``. The sum tree maps it to one receipt.
    """

    batch_root: Hash32
    weight_offset: int


def selected_position(row: SnapshotRow, x: int) -> int | None:
    """Return the position in the miner's cumulative credit that a draw selects (protocol 4.5).

    The position is ``lo + (x - grant)·(hi - lo)/(w - grant)``, rounded down. Different draws select different
    positions, so a miner that cannot show some receipts loses that share of its wins.

    Parameters
    ----------
    row
        The proposer's row of the snapshot.
    x
        The draw, from 0 to ``row.weight``, exclusive.

    Returns
    -------
    int or None
        `None` if the draw falls on the grant.
    """
    if not 0 <= x < row.weight:
        raise ValueError(f"a draw must be at least 0 and below the weight {row.weight}, not {x}")
    if x < row.grant:
        return None
    return row.lo + (x - row.grant) * (row.hi - row.lo) // (row.weight - row.grant)


def selected_batch(credits: Sequence[CreditEntry], position: int) -> tuple[CreditEntry, int, int]:
    """Return the ledger entry that contains a position, the offset within it and its credit (protocol 4.5).

    Raises
    ------
    CreditMissing
        If the ledger ends before the position.
    """
    index = bisect_right(credits, position, key=lambda entry: entry.cumulative)
    if position < 0 or index == len(credits):
        raise CreditMissing(f"position {position} is not in the miner's credit")
    before = credits[index - 1].cumulative if index else 0
    entry = credits[index]
    return entry, position - before, entry.cumulative - before


def selected_work(
    state: StateView, row: SnapshotRow, x: int, *, wages: bool
) -> tuple[BatchCommitment, SelectedReceipt | PaidBatch] | None:
    """Return the batch and the receipt that a draw selects (protocol 4.5), or None for the grant.

    Under the fork ``wages`` the draw can also select a batch as a whole. The batch's credit then spans all
    its fuel, and the fuel that nodes can repeat comes first.

    Parameters
    ----------
    state
        State after the parent block. Ledgers are append-only, so it still holds the snapshot's credit.
    row
        The proposer's row of the snapshot.
    x
        The draw, in ``[0, row.weight)``.

    Raises
    ------
    CreditMissing, CreditVoid
        If the selected credit is missing or void. No valid block exists for this draw.
    """
    position = selected_position(row, x)
    if position is None:
        return None
    entry, offset, credit = selected_batch(state.credits(row.miner), position)
    if entry.void:
        raise CreditVoid(f"the draw selects batch 0x{entry.batch_root.hex()}, which the court has voided")
    commitment = state.commitment(row.miner, entry.batch_root)
    if commitment is None:
        raise CreditMissing(f"batch 0x{entry.batch_root.hex()} has no commitment")
    offset = offset * (commitment.fuel if wages else commitment.weight) // credit
    if wages and offset >= commitment.weight:
        return commitment, PaidBatch(commitment.job, commitment.k, entry.batch_root)
    return commitment, SelectedReceipt(entry.batch_root, offset)


def check_certificate(
    parameters: ChainParameters,
    state: StateView,
    pinned: Collection[ProgramId],
    row: SnapshotRow,
    x: int,
    certificate: Certificate | PaidBatch | None,
    *,
    wages: bool = False,
) -> None:
    """Run the certificate checks that need neither the input nor execution (protocol 4.5).

    Parameters
    ----------
    state
        State after the parent block.
    pinned
        Programs that the chain specification pins.
    row
        The proposer's row of the snapshot.
    x
        The draw, in ``[0, row.weight)``.
    certificate
        The block's certificate; `None` if it is empty.
    wages
        Whether the block follows the fork ``wages``.

    Raises
    ------
    CertificateError
        If a check fails. The subclass names the check.
    """
    selected = selected_work(state, row, x, wages=wages)
    if selected is None:
        if certificate is not None:
            raise CertificateNotEmpty(
                f"draw {x} is below the grant {row.grant}, so the certificate must be empty"
            )
        return
    if certificate is None:
        raise CertificateMissing(f"draw {x} is not below the grant {row.grant}, so it needs a certificate")
    commitment, location = selected
    if isinstance(location, PaidBatch):
        if certificate != location:
            raise WrongBatch(
                f"the draw selects work that nodes cannot repeat, so the certificate must name job"
                f" {location.job}, assignment {location.k} and batch 0x{location.root.hex()}"
            )
        return
    if isinstance(certificate, PaidBatch):
        raise WrongReceipt(
            "the draw selects a unit that nodes can repeat, but the certificate has no receipt"
        )
    try:
        verify_draw(commitment, certificate.proof, location.weight_offset)
    except (BatchError, SumTreeError, ReceiptError) as error:
        raise WrongReceipt(str(error)) from error
    if certificate.program not in pinned:
        raise WrongProgram(f"program {certificate.program.hex()} is not pinned by the chain's specification")
    try:
        receipt = certificate.proof.receipt
        check_unit(receipt, certificate.program, certificate.input_id, certificate.fuel_limit)
        # Only batches of public jobs have weight. `check_input` checks the input's length.
        check_weight(
            receipt,
            weight_rules(parameters),
            fuel_limit=certificate.fuel_limit,
            input_bytes=0,
            pinned=True,
            public=True,
        )
    except ReceiptError as error:
        raise WrongUnitShown(str(error)) from error


def check_input(parameters: ChainParameters, certificate: Certificate, input_bytes: bytes) -> None:
    """Check the unit input that a peer sent with a block (protocol 4.5).

    A wrong input is the sender's fault. The node rejects the message but can still accept the block later.

    Raises
    ------
    WrongInput
        If the bytes do not match the input id, or are longer than ``INPUT_MAX``.
    """
    if blob_id(input_bytes) != certificate.input_id:
        raise WrongInput(f"{len(input_bytes)} bytes do not match input {certificate.input_id.hex()}")
    if input_refutes(parameters, certificate, len(input_bytes)):
        raise WrongInput(
            f"the unit's input has {len(input_bytes)} bytes, above {parameters.input_bytes_max}, and"
            " carries no weight"
        )


def input_refutes(parameters: ChainParameters, certificate: Certificate, input_bytes: int) -> bool:
    """Return whether the certificate claims weight for an input that is too long (protocol 3, 4.5)."""
    return certificate.proof.receipt.weight > 0 and input_bytes > parameters.input_bytes_max


def encode_certificate(certificate: Certificate | PaidBatch | None) -> bytes:
    """Return a certificate's RLP: ``[proof, program, input_id, fuel_limit]``, or ``[]`` for none.

    A fifth field holds the joined chunk ids, if there are any. A paid batch is ``[job, k, root]``.
    """
    if certificate is None:
        return rlp.encode([])
    if isinstance(certificate, PaidBatch):
        return rlp.encode(
            [integer_to_bytes(certificate.job), integer_to_bytes(certificate.k), certificate.root]
        )
    return rlp.encode(
        [
            certificate.proof.encode(),
            certificate.program,
            certificate.input_id,
            integer_to_bytes(certificate.fuel_limit),
            *([b"".join(certificate.chunks)] if certificate.chunks else []),
        ]
    )


def decode_certificate(data: bytes) -> Certificate | PaidBatch | None:
    """Decode a certificate (protocol 4.1).

    Raises
    ------
    InvalidMessage, BatchError, ReceiptError, SumTreeError
        If the bytes are not a valid encoding.
    """
    reader = Reader.open(data, "certificate", max_bytes=CERTIFICATE_BYTES_MAX)
    if reader.at_end:
        return None
    first = reader.blob("proof", max_bytes=PROOF_BYTES_MAX)
    if len(first) <= HASH_BYTES:  # Every proof is longer than a job's number.
        reader = Reader.open(data, "certificate", max_bytes=CERTIFICATE_BYTES_MAX)
        job = reader.integer("job", 256)
        k = reader.integer("k", 32)
        batch = PaidBatch(job, k, Hash32(reader.fixed("root", HASH_BYTES)))
        reader.close()
        return batch
    proof = decode_proof(first)
    program = ProgramId(Hash32(reader.fixed("program", HASH_BYTES)))
    input_id = BlobId(Hash32(reader.fixed("input_id", HASH_BYTES)))
    fuel_limit = reader.integer("fuel_limit", 64)
    ids = b"" if reader.at_end else reader.blob("chunks", min_bytes=1, max_bytes=CHUNKS_MAX * HASH_BYTES)
    reader.close()
    if len(ids) % HASH_BYTES:
        raise FieldTooLong(f"certificate: chunks has {len(ids)} bytes, not a multiple of {HASH_BYTES}")
    chunks = tuple(BlobId(Hash32(ids[at : at + HASH_BYTES])) for at in range(0, len(ids), HASH_BYTES))
    return Certificate(proof, program, input_id, fuel_limit, chunks)


def certificate_hash(certificate: Certificate | PaidBatch | None) -> Hash32:
    """Return the certificate hash for the block header (protocol 4.1)."""
    return blake3(CERTIFICATE_TAG + encode_certificate(certificate))
