"""The decision to vote, and the rules of slashing protection (protocol 4.5, 4.7, 4.8, invariant 6).

A node writes its new `SigningRecord` to disk before it sends a signed message. The record is minimal: if
targets rise and sources never fall, no two votes can be a double vote or a surround vote.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from enum import Enum
from itertools import takewhile

from noria.consensus.fork_choice import Blocks, ancestors, highest_justified, unviable
from noria.consensus.parameters import ChainParameters
from noria.consensus.slots import epoch_of, last_waiting_slot, vote_slot
from noria.consensus.votes.finality import FinalityState, Tally, enter_epoch
from noria.consensus.votes.messages import Checkpoint, Vote
from noria.primitives.errors import Error
from noria.primitives.types import Hash32


class WouldBeSlashable(Error):
    """Signing this vote or block could conflict with an earlier signature."""


@dataclass(frozen=True, slots=True)
class SigningRecord:
    """A durable summary of a miner's signatures (protocol 4.7, invariant 6).

    Attributes
    ----------
    vote
        The last vote, which has the highest target.
    source_epoch
        Highest source epoch of any vote. Before the first vote, the lowest source that it may have.
    proposed_slot
        Highest slot of any signed block; 0 before the first.
    """

    vote: Vote | None = None
    source_epoch: int = 0
    proposed_slot: int = 0


class AbstainReason(Enum):
    """The reason why a miner does not vote."""

    TOO_EARLY = "the epoch's vote is not due yet"
    NO_VOTE_IN_EPOCH_0 = "epoch 0 has no vote: its checkpoint is genesis"
    WOULD_BE_SLASHABLE = "a vote that was signed before, or may have been, forbids it"
    NOT_A_VOTER = "the miner is not in the voting set, or in jail"
    TARGET_REFUTED = "the target's chain has a refuted block"
    CHECKS_PENDING = "certificates on the way to the target are still being checked"


@dataclass(frozen=True, slots=True)
class Cast:
    """Write `record` to disk, then sign `vote`."""

    vote: Vote
    record: SigningRecord


@dataclass(frozen=True, slots=True)
class Wait:
    """Decide again later, no later than `until_slot`."""

    reason: AbstainReason
    until_slot: int


@dataclass(frozen=True, slots=True)
class Abstain:
    """Do not vote on this head. A later head of the same epoch may allow the vote."""

    reason: AbstainReason


def record_vote(record: SigningRecord, vote: Vote) -> SigningRecord:
    """Return the record after a vote (protocol 4.7, 4.8).

    Raises
    ------
    WouldBeSlashable
        If the target does not rise or the source falls. Repeating the last vote is safe, because it gives the
        same signature.
    """
    last = record.vote
    if vote == last:
        return record
    target_epoch = -1 if last is None else last.target.epoch
    if vote.target.epoch <= target_epoch or vote.source.epoch < record.source_epoch:
        raise WouldBeSlashable(
            f"a vote from epoch {vote.source.epoch} to {vote.target.epoch} after targets up to {target_epoch}"
            f" and sources up to {record.source_epoch}"
        )
    return replace(record, vote=vote, source_epoch=vote.source.epoch)


def record_proposal(record: SigningRecord, slot: int) -> SigningRecord:
    """Return the record after a block is signed (protocol 4.8).

    Raises
    ------
    WouldBeSlashable
        If a block for this slot or a later one has been signed.
    """
    if slot <= record.proposed_slot:
        raise WouldBeSlashable(f"a block for slot {slot} after one for slot {record.proposed_slot}")
    return replace(record, proposed_slot=slot)


def due_tally(
    parameters: ChainParameters,
    head_root: Hash32,
    head_slot: int,
    state: FinalityState,
    epoch: int,
    *,
    handover_epoch: int | None,
) -> Tally | None:
    """Return the target, source and voting set of an epoch on the head's chain (protocol 4.7).

    Parameters
    ----------
    head_root, head_slot
        The head block. Its slot must be in `epoch` or earlier.
    state
        Finality state after the head.
    epoch
        Target epoch of the vote.
    handover_epoch
        See `noria.consensus.votes.finality.enter_epoch`.

    Returns
    -------
    Tally or None
        `None` in epoch 0, which has no vote.
    """
    entered = enter_epoch(
        parameters, state, head_root, epoch_of(parameters, head_slot), epoch, handover_epoch=handover_epoch
    )
    return entered.tallies[-1] if entered.tallies else None


def fallback_record(blocks: Blocks, final: Checkpoint, before_epoch: int) -> SigningRecord:
    """Return a safe substitute for a lost signing record (protocol 4.7, 4.8).

    Two bounds limit the sources of earlier votes. Their targets precede `before_epoch`, so their sources are
    at most `latest_source`. Each source was also a justified checkpoint, so it is at most the highest known
    one, provided that the node has recovered the checkpoints that it knew. A vote from the lower of these
    bounds surrounds no earlier vote.

    Parameters
    ----------
    blocks, final
        Known blocks, including unviable ones, and the node's final checkpoint.
    before_epoch
        The first epoch in which the miner certainly has not voted.
    """
    known = highest_justified(blocks, final, ()).epoch
    return SigningRecord(source_epoch=min(known, latest_source(before_epoch)))


def latest_source(before_epoch: int) -> int:
    """Return the highest possible source epoch of a vote for a target before an epoch (protocol 4.7)."""
    return max(before_epoch - 2, 0)


def unfinalised_ancestors(blocks: Blocks, final: Checkpoint, target: Hash32) -> frozenset[Hash32]:
    """Return the target and its non-final ancestors, whose certificates a vote vouches for (protocol 4.5)."""
    above = takewhile(lambda node: node.root != final.root, ancestors(blocks, target))
    return frozenset(node.root for node in above)


def decide_vote(
    parameters: ChainParameters,
    *,
    slot: int,
    tally: Tally | None,
    voter: bool,
    blocks: Blocks,
    final: Checkpoint,
    refuted: Collection[Hash32],
    unchecked: Collection[Hash32],
    record: SigningRecord,
    position: int = 0,
) -> Cast | Wait | Abstain:
    """Decide whether to vote in this epoch (protocol 4.5, 4.7).

    Parameters
    ----------
    slot
        The current slot by the node's clock.
    tally
        Result of `due_tally` for the head.
    voter
        Whether the miner is in the tally's voting set and not in jail.
    blocks, final, refuted
        See `noria.consensus.fork_choice.unviable`.
    unchecked
        Blocks whose certificate checks are still pending.
    record
        The miner's current signing record.
    position
        The miner's row in the voting set.
    """
    if tally is None:
        return Abstain(AbstainReason.NO_VOTE_IN_EPOCH_0)
    epoch = tally.target.epoch
    if slot < (due := vote_slot(parameters, epoch, position)):
        return Wait(AbstainReason.TOO_EARLY, due)
    if not voter:
        return Abstain(AbstainReason.NOT_A_VOTER)
    if tally.target.root in unviable(blocks, final, refuted):
        return Abstain(AbstainReason.TARGET_REFUTED)
    last_wait = last_waiting_slot(parameters, epoch, position)
    may_wait = slot < last_wait and bool(unchecked)
    if may_wait and not unfinalised_ancestors(blocks, final, tally.target.root).isdisjoint(unchecked):
        return Wait(AbstainReason.CHECKS_PENDING, last_wait)
    try:
        return Cast(tally.vote, record_vote(record, tally.vote))
    except WouldBeSlashable:
        return Abstain(AbstainReason.WOULD_BE_SLASHABLE)
