"""Steps: the proof that a checkpoint is final, for a verifier that trusts an earlier one (protocol 4.9).

A step is an anchor and its finality. It names no earlier checkpoint, so one step serves every verifier that
knows enough of its signers.

An anchor with a pair proves its voters, so its finality is just the votes. Before the fork ``handover``,
``finality = rlp(voting epoch, rows of the voting set or none if they equal the anchor's, [[trie node]…],
votes)``.
"""

from __future__ import annotations

from collections.abc import Sequence, Set
from dataclasses import dataclass, field, replace
from typing import Final

from noria.consensus.bitfield import bits_of, positions_of
from noria.consensus.parameters import ChainParameters
from noria.consensus.validity import ChainRules
from noria.consensus.votes.messages import AggregatedVote, check_aggregate, decode_votes, encode_votes
from noria.consensus.votes.voting_sets import VotingSet, live_epochs
from noria.consensus.weight import Snapshot, read_rows, row_fields
from noria.consensus.wire import Reader, integer_to_bytes
from noria.light.anchors import Anchor, check_root, proven_words, read_anchor, read_nodes, storage_slots
from noria.light.checkpoints import EPOCH_BITS
from noria.light.errors import FalseProof, Unproven, as_false_proof
from noria.primitives import rlp

VOTES_MAX: Final = 256
"""Aggregated votes in one step."""
FINALITY_BYTES_MAX: Final = 8 << 20
"""Enough for the rows and votes of 65,536 miners."""


@dataclass(frozen=True, slots=True)
class Step:
    """An anchor and the votes that finalise it. `finality` is the encoding of all but the anchor."""

    anchor: Anchor
    voting_set: VotingSet
    votes: tuple[AggregatedVote, ...]
    finality: bytes = field(repr=False, compare=False)


def finality_slots(voting_epoch: int) -> list[bytes]:
    """Return the storage slots that a step without a pair proves in addition to its anchor's."""
    return storage_slots([voting_epoch], "_finalised")


def voting_epochs(parameters: ChainParameters, epoch: int, finalised: int) -> list[int]:
    """Return the snapshots that can finalise a checkpoint without a pair, newest first.

    ``finalised`` is the final epoch in the state of the checkpoint of ``epoch``. Before the next epoch
    begins, votes can finalise only the two checkpoints before that one. A set that replaces a final
    checkpoint's after ``LEAK`` epochs has no root in this state, so it never finalises a step.
    """
    oldest = max(finalised, epoch + 1 - parameters.leak_epochs)
    return sorted({found for found in (finalised, epoch - 2, epoch - 1) if found >= oldest}, reverse=True)


def encode_finality(
    anchor: Anchor, voting_set: Snapshot, nodes: Sequence[bytes], votes: Sequence[AggregatedVote]
) -> bytes:
    """Encode the finality of an anchor without a pair. ``nodes`` prove `finality_slots` in its state."""
    rows = [] if voting_set.rows == anchor.snapshot.rows else row_fields(voting_set)
    proof: rlp.RlpItem = [[node] for node in nodes]
    return rlp.encode([integer_to_bytes(voting_set.epoch), rows, proof, encode_votes(votes)])


def read_step(rules: ChainRules, anchor_data: bytes, finality: bytes, *, learns_fork: bool = False) -> Step:
    """Decode a step and check all that needs no signature and no trust, or raise `FalseProof`."""
    anchor = read_anchor(rules, anchor_data, learns_fork=learns_fork)
    epoch = anchor.checkpoint.epoch
    with as_false_proof():
        if anchor.pair is None:
            voting_set, encoded_votes = _read_single_set(rules, anchor, finality)
        elif 0 < len(anchor.voters) == len(live_epochs(rules.parameters, anchor.pair, epoch + 1)):
            voting_set = VotingSet(anchor.voters)
            encoded_votes = finality
        else:
            raise FalseProof(f"the checkpoint of epoch {epoch} does not prove all miners that finalise it")
        votes = decode_votes(encoded_votes, VOTES_MAX)
    signers = 0
    for aggregate in votes:
        vote = aggregate.vote
        if vote.source != anchor.checkpoint or vote.target.epoch != epoch + 1 or vote != votes[0].vote:
            raise FalseProof(f"the votes do not link the checkpoint of epoch {epoch} to one next checkpoint")
        # Each aggregate must add a signer, so repeated votes cannot multiply the signature checks.
        if aggregate.bits >> len(voting_set.rows) or not aggregate.bits & ~signers:
            raise FalseProof("a vote has an unknown signer, or adds no signer")
        signers |= aggregate.bits
    if not voting_set.has_quorum(signers):
        raise FalseProof(f"at most two thirds of the weight have finalised epoch {epoch}")
    return Step(anchor, voting_set, votes, finality)


def _read_single_set(rules: ChainRules, anchor: Anchor, finality: bytes) -> tuple[VotingSet, bytes]:
    """Return the voters and the encoded votes of a checkpoint from before ``handover``."""
    epoch = anchor.checkpoint.epoch
    reader = Reader.open(finality, "step", max_bytes=FINALITY_BYTES_MAX)
    voting_epoch = reader.integer("voting epoch", EPOCH_BITS)
    rows = read_rows(reader, rules.parameters, voting_epoch).rows or anchor.snapshot.rows
    nodes = read_nodes(reader)
    votes = reader.blob("votes", max_bytes=FINALITY_BYTES_MAX)
    reader.close()
    snapshot = Snapshot(voting_epoch, rows)
    root, finalised = proven_words(anchor.payload.state_root, nodes, finality_slots(voting_epoch))
    check_root(rules, snapshot, root)
    if voting_epoch not in voting_epochs(rules.parameters, epoch, int.from_bytes(finalised, "big")):
        raise FalseProof(f"the miners of epoch {voting_epoch} cannot finalise epoch {epoch}")
    return VotingSet((snapshot,)), votes


def leads_to(trusted: Anchor, step: Step, *, trusts_front: bool = False) -> bool:
    """Return whether a step's signers hold more than two thirds of one trusted snapshot.

    That is the anchor's newest snapshot or, with ``trusts_front``, the front set of its pair. After a pause
    of finality, only the front set signs the next step. It can be much older, so the caller checks its age.

    An aggregate with even one unknown key does not count. That key has no proof of possession, so a forger
    could have chosen it to cancel the known keys.
    """
    signers = _known_signers(trusted, step)
    snapshots = [trusted.snapshot]
    if trusts_front and trusted.pair is not None:
        snapshots += [each for each in trusted.voters if each.epoch == trusted.pair.front]
    return any(3 * _weight(signers, snapshot) > 2 * snapshot.total_weight for snapshot in snapshots)


def is_signed_by_a_third(rules: ChainRules, trusted: Anchor, step: Step) -> bool:
    """Return whether over a third of a trusted weight has signed a step, or raise `FalseProof`.

    An honest miner has then accepted the step's checkpoint, so its chain exists, though perhaps as a rival.
    """
    if 3 * _weight(_known_signers(trusted, step), trusted.snapshot) <= trusted.snapshot.total_weight:
        return False
    _check_known_first(rules, trusted, step)
    return True


def _known_signers(trusted: Anchor, step: Step) -> Set[bytes]:
    unknown = _unknown_voters(trusted, step)
    counted = 0
    for aggregate in step.votes:
        if not aggregate.bits & unknown:
            counted |= aggregate.bits
    return {step.voting_set.rows[position].bls_key for position in positions_of(counted)}


def _weight(keys: Set[bytes], snapshot: Snapshot) -> int:
    weights = {row.bls_key: row.weight for row in snapshot.rows if row.bls_key in keys}
    return sum(weights.values())


def _unknown_voters(trusted: Anchor, step: Step) -> int:
    """Return the bits of the voters without a trusted key. A repeated key is known only in its last row."""
    positions = {row.bls_key: position for position, row in enumerate(step.voting_set.rows)}
    # A registered key has proven its possession for good, so the age of its snapshot does not matter here.
    keys = {row.bls_key for snapshot in (trusted.snapshot, *trusted.voters) for row in snapshot.rows}
    known = bits_of(positions[key] for key in keys if key in positions)
    return ((1 << len(step.voting_set.rows)) - 1) & ~known


def check_signatures(rules: ChainRules, step: Step) -> None:
    """Raise `FalseProof` unless the voting set's keys signed all votes. It stops at the first false one."""
    with as_false_proof():
        for aggregate in step.votes:
            check_aggregate(rules.scheme, rules.genesis_root, step.voting_set, aggregate)


def check_step(rules: ChainRules, trusted: Anchor, step: Step, *, trusts_front: bool = False) -> None:
    """Check that a step from `read_step` proves a newer checkpoint. The caller checks all ages.

    Raises
    ------
    Unproven
        If the miners have changed too much. A step to an earlier checkpoint may succeed.
    FalseProof
        If the step leads backwards or to the old rule, or a signature is invalid.
    """
    before = trusted.checkpoint.epoch
    epoch = step.anchor.checkpoint.epoch
    if epoch <= before:
        raise FalseProof(f"the step to epoch {epoch} does not lead beyond epoch {before}")
    if trusted.proves_handover and step.anchor.pair is None:
        raise FalseProof(f"the step to epoch {epoch} ignores the fork handover, which has begun")
    if not leads_to(trusted, step, trusts_front=trusts_front):
        raise Unproven(f"too few miners of epoch {before} have signed the checkpoint of epoch {epoch}")
    _check_known_first(rules, trusted, step)


def _check_known_first(rules: ChainRules, trusted: Anchor, step: Step) -> None:
    # A forger's own keys can sign enough aggregates to take minutes to verify.
    unknown = _unknown_voters(trusted, step)
    votes = sorted(step.votes, key=lambda aggregate: bool(aggregate.bits & unknown))
    check_signatures(rules, replace(step, votes=tuple(votes)))
