"""Block headers. A signed header can serve as evidence without the block's body (protocol 4.1)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from noria.consensus.wire import Reader, integer_to_bytes
from noria.primitives import rlp
from noria.primitives.hashes import blake3
from noria.primitives.types import (
    ADDRESS_BYTES,
    BLS_SIGNATURE_BYTES,
    HASH_BYTES,
    Address,
    BlsSignature,
    Hash32,
)

BLOCK_TAG: Final = b"noria/block/1"
SIGNED_HEADER_BYTES_MAX: Final = (
    9 + 5 * (HASH_BYTES + 1) + ADDRESS_BYTES + 1 + 2 * (BLS_SIGNATURE_BYTES + 2) + 3
)
"""Maximum encoded size of a signed header."""


@dataclass(frozen=True, slots=True)
class BlockHeader:
    """The fields that a block root covers (protocol 4.1).

    Parameters
    ----------
    slot
        The block's slot, 1 or higher.
    parent_root
        Root of the parent block; the genesis root for the first block.
    proposer
        The miner that won the slot.
    vrf_proof
        The lottery proof that won the slot.
    certificate_hash, votes_hash, evidence_hash
        Hashes of the block's certificate, votes and evidence.
    payload_hash
        Ethereum's hash of the payload header.
    """

    slot: int
    parent_root: Hash32
    proposer: Address
    vrf_proof: BlsSignature
    certificate_hash: Hash32
    votes_hash: Hash32
    evidence_hash: Hash32
    payload_hash: Hash32


@dataclass(frozen=True, slots=True)
class SignedHeader:
    """A header and its proposer's signature over the block's root."""

    header: BlockHeader
    signature: BlsSignature


def block_root(genesis_root: Hash32, header: BlockHeader) -> Hash32:
    """Return the block root, which the proposer signs (protocol 4.1)."""
    return blake3(BLOCK_TAG + genesis_root + rlp.encode(_fields(header)))


def signed_header_fields(signed: SignedHeader) -> list[rlp.RlpItem]:
    """Return a signed header's fields for RLP."""
    return [*_fields(signed.header), signed.signature]


def read_signed_header(reader: Reader) -> SignedHeader:
    """Read a signed header's fields.

    Raises
    ------
    InvalidMessage
        If a field is missing or malformed.
    """
    header = BlockHeader(
        slot=reader.integer("slot", 64, least=1),
        parent_root=Hash32(reader.fixed("parent_root", HASH_BYTES)),
        proposer=Address(reader.fixed("proposer", ADDRESS_BYTES)),
        vrf_proof=BlsSignature(reader.fixed("vrf_proof", BLS_SIGNATURE_BYTES)),
        certificate_hash=Hash32(reader.fixed("certificate_hash", HASH_BYTES)),
        votes_hash=Hash32(reader.fixed("votes_hash", HASH_BYTES)),
        evidence_hash=Hash32(reader.fixed("evidence_hash", HASH_BYTES)),
        payload_hash=Hash32(reader.fixed("payload_hash", HASH_BYTES)),
    )
    return SignedHeader(header, BlsSignature(reader.fixed("signature", BLS_SIGNATURE_BYTES)))


def _fields(header: BlockHeader) -> list[rlp.RlpItem]:
    return [
        integer_to_bytes(header.slot),
        header.parent_root,
        header.proposer,
        header.vrf_proof,
        header.certificate_hash,
        header.votes_hash,
        header.evidence_hash,
        header.payload_hash,
    ]
