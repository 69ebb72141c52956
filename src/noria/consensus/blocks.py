"""Blocks and their encoding: a consensus envelope around an execution payload (protocol 4.1)."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from noria.consensus.certificates.certificate import (
    CERTIFICATE_BYTES_MAX,
    Certificate,
    PaidBatch,
    certificate_hash,
    decode_certificate,
    encode_certificate,
)
from noria.consensus.headers import SIGNED_HEADER_BYTES_MAX, BlockHeader, SignedHeader, block_root
from noria.consensus.payloads import PAYLOAD_BYTES_MAX, read_payload_header
from noria.consensus.slashing import (
    EVIDENCE_BYTES_MAX,
    Evidence,
    decode_evidence,
    encode_evidence,
    evidence_hash,
)
from noria.consensus.votes.messages import (
    AGGREGATE_BYTES_MAX,
    AGGREGATES_MAX,
    AggregatedVote,
    decode_votes,
    encode_votes,
    votes_hash,
)
from noria.consensus.wire import InvalidMessage, Reader, integer_to_bytes
from noria.primitives import rlp
from noria.primitives.types import (
    ADDRESS_BYTES,
    BLS_SIGNATURE_BYTES,
    HASH_BYTES,
    Address,
    BlsSignature,
    Hash32,
)

VOTES_BYTES_MAX: Final = AGGREGATES_MAX * AGGREGATE_BYTES_MAX + 9
ENVELOPE_BYTES_MAX: Final = (
    SIGNED_HEADER_BYTES_MAX + CERTIFICATE_BYTES_MAX + VOTES_BYTES_MAX + EVIDENCE_BYTES_MAX + 64
)
"""Maximum encoded size of a block without its payload."""
BLOCK_BYTES_MAX: Final = ENVELOPE_BYTES_MAX + PAYLOAD_BYTES_MAX
"""Maximum encoded size of a block."""


class InvalidCertificateForm(InvalidMessage):
    """A block's certificate contains a malformed receipt or path."""


@dataclass(frozen=True, slots=True)
class Block:
    """A block (protocol 4.1).

    Parameters
    ----------
    header
        The fields that the block root covers. `make_block` and `decode_block` compute its hashes from the
        body, so header and body always match.
    certificate
        The proposer's work certificate, if it shows a receipt.
    votes, evidence
        Aggregated votes and slashing evidence that the proposer included.
    payload
        Ethereum's block encoding, ``[header, transactions, [], []]``.
    signature
        The proposer's signature over the block root.
    paid_batch
        The proposer's work certificate, if it names only a batch. If both are `None`, a grant won the slot.
    """

    header: BlockHeader
    certificate: Certificate | None
    votes: tuple[AggregatedVote, ...]
    evidence: tuple[Evidence, ...]
    payload: bytes
    signature: BlsSignature
    paid_batch: PaidBatch | None = None

    @property
    def shown(self) -> Certificate | PaidBatch | None:
        """The work certificate in any of its three forms."""
        return self.certificate or self.paid_batch

    @property
    def signed_header(self) -> SignedHeader:
        """The header and signature, without the body."""
        return SignedHeader(self.header, self.signature)

    def root(self, genesis_root: Hash32) -> Hash32:
        """Return the block's root (protocol 4.1)."""
        return block_root(genesis_root, self.header)


def make_block(
    *,
    slot: int,
    parent_root: Hash32,
    proposer: Address,
    vrf_proof: BlsSignature,
    certificate: Certificate | PaidBatch | None,
    votes: tuple[AggregatedVote, ...],
    evidence: tuple[Evidence, ...],
    payload: bytes,
    signature: BlsSignature,
) -> Block:
    """Assemble a block and compute its header (protocol 4.1).

    A proposer then signs the block root and attaches the signature with `signed`.

    Raises
    ------
    InvalidMessage
        If the payload is malformed.
    """
    header = BlockHeader(
        slot=slot,
        parent_root=parent_root,
        proposer=proposer,
        vrf_proof=vrf_proof,
        certificate_hash=certificate_hash(certificate),
        votes_hash=votes_hash(votes),
        evidence_hash=evidence_hash(evidence),
        payload_hash=read_payload_header(payload).block_hash,
    )
    if isinstance(certificate, PaidBatch):
        return Block(header, None, votes, evidence, payload, signature, certificate)
    return Block(header, certificate, votes, evidence, payload, signature)


def signed(block: Block, signature: BlsSignature) -> Block:
    """Return a block with its proposer's signature (protocol 4.1)."""
    return replace(block, signature=signature)


def encode_block(block: Block) -> bytes:
    """Return a block's RLP (protocol 4.1).

    ``[slot, parent_root, proposer, vrf_proof, certificate, votes, evidence, payload, signature]``, where
    certificate, votes, evidence and payload are byte strings that hold RLP of their own.
    """
    header = block.header
    return rlp.encode(
        [
            integer_to_bytes(header.slot),
            header.parent_root,
            header.proposer,
            header.vrf_proof,
            encode_certificate(block.shown),
            encode_votes(block.votes),
            encode_evidence(block.evidence),
            block.payload,
            block.signature,
        ]
    )


def decode_block(data: bytes) -> Block:
    """Decode a block and compute the header's hashes from its body.

    Raises
    ------
    InvalidMessage
        If the bytes are not a valid encoding.
    """
    reader = Reader.open(data, "block", max_bytes=BLOCK_BYTES_MAX)
    slot = reader.integer("slot", 64, least=1)
    parent_root = Hash32(reader.fixed("parent_root", HASH_BYTES))
    proposer = Address(reader.fixed("proposer", ADDRESS_BYTES))
    vrf_proof = BlsSignature(reader.fixed("vrf_proof", BLS_SIGNATURE_BYTES))
    certificate_data = reader.blob("certificate", max_bytes=CERTIFICATE_BYTES_MAX)
    votes_data = reader.blob("votes", max_bytes=VOTES_BYTES_MAX)
    evidence_data = reader.blob("evidence", max_bytes=EVIDENCE_BYTES_MAX)
    payload = reader.blob("payload", max_bytes=PAYLOAD_BYTES_MAX)
    signature = BlsSignature(reader.fixed("signature", BLS_SIGNATURE_BYTES))
    reader.close()
    try:
        certificate = decode_certificate(certificate_data)
    except InvalidMessage:
        raise
    except ValueError as error:
        raise InvalidCertificateForm(f"block: certificate: {error}") from error
    return make_block(
        slot=slot,
        parent_root=parent_root,
        proposer=proposer,
        vrf_proof=vrf_proof,
        certificate=certificate,
        votes=decode_votes(votes_data),
        evidence=decode_evidence(evidence_data),
        payload=payload,
        signature=signature,
    )
