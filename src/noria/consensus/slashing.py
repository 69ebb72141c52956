"""The three slashable offences and their evidence (protocol 4.8)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from noria.consensus.headers import (
    SIGNED_HEADER_BYTES_MAX,
    SignedHeader,
    block_root,
    read_signed_header,
    signed_header_fields,
)
from noria.consensus.parameters import ChainParameters
from noria.consensus.signatures import SignatureScheme
from noria.consensus.slots import epoch_of
from noria.consensus.state import MinerRecord, StateView
from noria.consensus.votes.messages import SIGNERS_MAX, Vote, read_vote, vote_fields, vote_message
from noria.consensus.wire import FieldOutOfRange, Reader, integer_to_bytes
from noria.primitives import rlp
from noria.primitives.errors import Error
from noria.primitives.hashes import blake3
from noria.primitives.types import ADDRESS_BYTES, BLS_SIGNATURE_BYTES, Address, BlsSignature, Hash32

EVIDENCE_TAG: Final = b"noria/evidence/1"
EVIDENCE_ITEMS_MAX: Final = 8
"""Maximum pieces of evidence in a block."""
_SIGNER_BYTES: Final = ADDRESS_BYTES + 1
EVIDENCE_BYTES_MAX: Final = 2 * (SIGNERS_MAX * _SIGNER_BYTES + 2 * SIGNED_HEADER_BYTES_MAX)
"""Maximum encoded size of all evidence in a block: one pair of the largest aggregated votes fits."""

_PROPOSALS: Final = 1
_VOTES: Final = 2


class EvidenceError(Error, ValueError):
    """Evidence does not prove a punishable offence. Base class of the errors below."""


class NoOffence(EvidenceError):
    """An honest miner could have signed both messages."""


class FutureOffence(EvidenceError):
    """The offence is from a future epoch. It becomes punishable when that epoch starts."""


class NobodyGuilty(EvidenceError):
    """No miner that signed both messages can still be punished for them."""


class WrongEvidenceSignature(EvidenceError):
    """A signature does not belong to the accused miners."""


@dataclass(frozen=True, slots=True)
class AttributedVote:
    """A vote with its signers' addresses. Keys never change, so verifying it needs no snapshot.

    Parameters
    ----------
    signers
        Addresses of the signers, in ascending order.
    signature
        The aggregate of their signatures, or the signature of a single signer.
    """

    vote: Vote
    signers: tuple[Address, ...]
    signature: BlsSignature


@dataclass(frozen=True, slots=True)
class ProposalEvidence:
    """Two different blocks of one proposer for one slot (protocol 4.8)."""

    first: SignedHeader
    second: SignedHeader


@dataclass(frozen=True, slots=True)
class VoteEvidence:
    """Two conflicting votes: a double vote or a surround vote (protocol 4.8)."""

    first: AttributedVote
    second: AttributedVote


Evidence = ProposalEvidence | VoteEvidence


def double_vote(first: Vote, second: Vote) -> bool:
    """Return whether two different votes have the same target epoch (protocol 4.8)."""
    return first != second and first.target.epoch == second.target.epoch


def surrounds(outer: Vote, inner: Vote) -> bool:
    """Return whether one vote surrounds another (protocol 4.8)."""
    return outer.source.epoch < inner.source.epoch and inner.target.epoch < outer.target.epoch


def slashable(first: Vote, second: Vote) -> bool:
    """Return whether signing both votes is an offence (protocol 4.8)."""
    return double_vote(first, second) or surrounds(first, second) or surrounds(second, first)


def double_proposal(genesis_root: Hash32, first: SignedHeader, second: SignedHeader) -> bool:
    """Return whether two headers are different blocks of one proposer for one slot (protocol 4.8)."""
    return (
        first.header.slot == second.header.slot
        and first.header.proposer == second.header.proposer
        and block_root(genesis_root, first.header) != block_root(genesis_root, second.header)
    )


def punishable(record: MinerRecord | None, offence_epoch: int) -> bool:
    """Return whether a miner can still be slashed for an offence (protocol 4.8).

    A full slash covers all offences up to its epoch.
    """
    return record is not None and (record.slashed_epoch is None or offence_epoch > record.slashed_epoch)


def epoch_of_offence(parameters: ChainParameters, evidence: Evidence) -> int:
    """Return the epoch of an offence (protocol 4.8)."""
    if isinstance(evidence, ProposalEvidence):
        return epoch_of(parameters, evidence.first.header.slot)
    # The later vote completes the offence.
    return max(evidence.first.vote.target.epoch, evidence.second.vote.target.epoch)


def check_evidence(
    parameters: ChainParameters,
    scheme: SignatureScheme,
    genesis_root: Hash32,
    state: StateView,
    evidence: Evidence,
    epoch: int,
) -> tuple[Address, ...]:
    """Verify evidence, cheapest checks first, and return the guilty miners (protocol 4.8).

    Parameters
    ----------
    state
        State after the parent block. It gives the miners' keys and earlier slashes.
    evidence
        Untrusted evidence from a block or a peer.
    epoch
        Epoch of the including block. A slash covers offences only up to this epoch, so evidence from a later
        epoch could convict a miner repeatedly.

    Returns
    -------
    tuple of Address
        At least one miner, in ascending order.

    Raises
    ------
    NoOffence, FutureOffence, NobodyGuilty, WrongEvidenceSignature
        If the evidence proves no punishable offence.
    """
    if isinstance(evidence, ProposalEvidence):
        return _check_proposals(parameters, scheme, genesis_root, state, evidence, epoch)
    return _check_votes(parameters, scheme, genesis_root, state, evidence, epoch)


def _check_proposals(
    parameters: ChainParameters,
    scheme: SignatureScheme,
    genesis_root: Hash32,
    state: StateView,
    evidence: ProposalEvidence,
    epoch: int,
) -> tuple[Address, ...]:
    first = evidence.first
    second = evidence.second
    if not double_proposal(genesis_root, first, second):
        raise NoOffence("the headers are not different blocks of one proposer for one slot")
    proposer = first.header.proposer
    slot = first.header.slot
    offence_epoch = epoch_of_offence(parameters, evidence)
    _require_begun(offence_epoch, epoch)
    record = state.miner(proposer)
    if record is None or not punishable(record, offence_epoch):
        raise NobodyGuilty(f"proposer 0x{proposer.hex()} is unknown or already slashed for slot {slot}")
    for signed in (first, second):
        if not scheme.verify(record.bls_key, block_root(genesis_root, signed.header), signed.signature):
            raise WrongEvidenceSignature(f"a header of slot {slot} is not signed by 0x{proposer.hex()}")
    return (proposer,)


def _check_votes(
    parameters: ChainParameters,
    scheme: SignatureScheme,
    genesis_root: Hash32,
    state: StateView,
    evidence: VoteEvidence,
    epoch: int,
) -> tuple[Address, ...]:
    first = evidence.first
    second = evidence.second
    if not slashable(first.vote, second.vote):
        raise NoOffence("the votes neither share a target epoch nor does one surround the other")
    offence_epoch = epoch_of_offence(parameters, evidence)
    _require_begun(offence_epoch, epoch)
    both = sorted(set(first.signers) & set(second.signers))
    guilty = tuple(miner for miner in both if punishable(state.miner(miner), offence_epoch))
    if not guilty:
        raise NobodyGuilty(f"none of the {len(both)} miners that signed both votes can be slashed")
    for attributed in (first, second):
        records = [state.miner(miner) for miner in attributed.signers]
        keys = [record.bls_key for record in records if record is not None]
        if len(keys) != len(records) or not scheme.verify_aggregate(
            keys, vote_message(genesis_root, attributed.vote), attributed.signature
        ):
            raise WrongEvidenceSignature(f"a vote is not signed by the {len(records)} miners that it names")
    return guilty


def _require_begun(offence_epoch: int, epoch: int) -> None:
    if offence_epoch > epoch:
        raise FutureOffence(f"an offence of epoch {offence_epoch} cannot be punished in epoch {epoch}")


# ---------------------------------------------------------------- codecs


def encode_evidence(items: Sequence[Evidence]) -> bytes:
    """Encode a list of evidence as RLP (protocol 4.1).

    Each piece is ``[1, header, header]`` or ``[2, attributed vote, attributed vote]``.
    """
    return rlp.encode([_fields(item) for item in items])


def decode_evidence(data: bytes) -> tuple[Evidence, ...]:
    """Decode a block's evidence, or a gossip message, which is a list of one piece.

    Raises
    ------
    InvalidMessage
        If the bytes are malformed or hold more than `EVIDENCE_ITEMS_MAX` pieces.
    """
    outer = Reader(data, "block", 0, len(data))
    items = tuple(_read(reader) for reader in outer.lists("evidence", max_items=EVIDENCE_ITEMS_MAX))
    outer.close()
    return items


def evidence_hash(items: Sequence[Evidence]) -> Hash32:
    """Return the evidence hash for the block header (protocol 4.1)."""
    return blake3(EVIDENCE_TAG + encode_evidence(items))


def _fields(evidence: Evidence) -> list[rlp.RlpItem]:
    if isinstance(evidence, ProposalEvidence):
        pair: list[rlp.RlpItem] = [
            signed_header_fields(evidence.first),
            signed_header_fields(evidence.second),
        ]
        return [integer_to_bytes(_PROPOSALS), *pair]
    return [integer_to_bytes(_VOTES), _vote_fields(evidence.first), _vote_fields(evidence.second)]


def _vote_fields(attributed: AttributedVote) -> rlp.RlpItem:
    return [*vote_fields(attributed.vote), b"".join(attributed.signers), attributed.signature]


def _read(reader: Reader) -> Evidence:
    kind = reader.integer("kind", 8)
    first = reader.list("first")
    second = reader.list("second")
    evidence: Evidence
    if kind == _PROPOSALS:
        evidence = ProposalEvidence(read_signed_header(first), read_signed_header(second))
    elif kind == _VOTES:
        evidence = VoteEvidence(_read_attributed(first), _read_attributed(second))
    else:
        raise FieldOutOfRange(f"{reader.what}: kind is {kind}, not {_PROPOSALS} or {_VOTES}")
    first.close()
    second.close()
    return evidence


def _read_attributed(reader: Reader) -> AttributedVote:
    vote = read_vote(reader)
    data = reader.blob("signers", min_bytes=ADDRESS_BYTES, max_bytes=SIGNERS_MAX * ADDRESS_BYTES)
    if len(data) % ADDRESS_BYTES:
        raise FieldOutOfRange(f"{reader.what}: {len(data)} bytes are not a whole number of signers")
    signers = tuple(Address(data[at : at + ADDRESS_BYTES]) for at in range(0, len(data), ADDRESS_BYTES))
    if any(left >= right for left, right in pairwise(signers)):
        raise FieldOutOfRange(f"{reader.what}: signers are not ascending")
    return AttributedVote(vote, signers, BlsSignature(reader.fixed("signature", BLS_SIGNATURE_BYTES)))
