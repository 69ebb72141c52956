"""Justification and finality, computed from the votes in blocks (protocol 4.7).

When a chain enters epoch e, it opens a `Tally` that fixes the target ``checkpoint(e)``, the source (its
highest justified checkpoint at that moment) and the voting set. All votes for a target are therefore
identical, and one bitfield counts them.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from noria.consensus.parameters import ChainParameters
from noria.consensus.votes import AggregatedVote, Checkpoint, Vote
from noria.consensus.weight import Snapshot
from noria.primitives.errors import Error
from noria.primitives.types import Hash32


class ForeignVote(Error, ValueError):
    """A vote in a block matches neither the current nor the previous epoch's tally on this chain."""


@dataclass(frozen=True, slots=True)
class Tally:
    """The votes that a chain has included for one target (protocol 4.7).

    Attributes
    ----------
    target
        The epoch's checkpoint on this chain.
    source
        The highest justified checkpoint when the epoch began.
    voting_epoch
        Epoch of the snapshot that gives the voters and their weights.
    bits
        Bitfield of the miners that have voted, in snapshot order.
    """

    target: Checkpoint
    source: Checkpoint
    voting_epoch: int
    bits: int = 0

    @property
    def vote(self) -> Vote:
        """The only vote that this tally counts."""
        return Vote(self.source, self.target)


@dataclass(frozen=True, slots=True)
class FinalityState:
    """A chain's finality state after a block (protocol 4.7).

    Attributes
    ----------
    justified, finalised
        The highest justified and the highest final checkpoint.
    tallies
        Tallies of the previous and the current epoch, oldest first. Empty in epoch 0.
    """

    justified: Checkpoint
    finalised: Checkpoint
    tallies: tuple[Tally, ...] = ()


def genesis_finality(genesis_root: Hash32) -> FinalityState:
    """Return the state after genesis, whose checkpoint of epoch 0 is justified and final (protocol 4.7)."""
    checkpoint = Checkpoint(0, genesis_root)
    return FinalityState(checkpoint, checkpoint)


def voting_epoch(parameters: ChainParameters, finalised: Checkpoint, epoch: int) -> int:
    """Return the epoch whose snapshot is the voting set for a target in `epoch` (protocol 4.7).

    This is the epoch of the last final checkpoint in the target's ancestry, so competing chains use the same
    weights. If that checkpoint is more than ``LEAK`` epochs old, it is `epoch` itself, so offline miners
    cannot halt finality for ever.
    """
    return finalised.epoch if epoch - finalised.epoch <= parameters.leak_epochs else epoch


def enter_epoch(
    parameters: ChainParameters, state: FinalityState, parent_root: Hash32, parent_epoch: int, epoch: int
) -> FinalityState:
    """Return the state at the start of a block, before its votes (protocol 4.7).

    Parameters
    ----------
    state
        Finality state after the parent.
    parent_root, parent_epoch
        The parent block. It is the checkpoint of every epoch that starts between it and the block.
    epoch
        Epoch of the new block.
    """
    if epoch == parent_epoch:
        return state
    kept = tuple(tally for tally in state.tallies if tally.target.epoch >= epoch - 1)
    begun = tuple(
        Tally(
            target=Checkpoint(number, parent_root),
            source=state.justified,
            voting_epoch=voting_epoch(parameters, state.finalised, number),
        )
        for number in range(max(parent_epoch + 1, epoch - 1), epoch + 1)
    )
    return replace(state, tallies=kept + begun)


def tally_for(state: FinalityState, vote: Vote) -> Tally:
    """Return the tally that counts a vote (protocol 4.7).

    Raises
    ------
    ForeignVote
        If the source or target differs from this chain's, or the target is older than the previous epoch.
    """
    for tally in state.tallies:
        if tally.vote == vote:
            return tally
    raise ForeignVote(
        f"a vote from epoch {vote.source.epoch} to {vote.target.epoch}, 0x{vote.target.root.hex()}, is not"
        f" for this chain's checkpoints of epochs {[tally.target.epoch for tally in state.tallies]}"
    )


def count_vote(state: FinalityState, aggregate: AggregatedVote, voting_set: Snapshot) -> FinalityState:
    """Return the state after counting an aggregated vote (protocol 4.7).

    A target with more than two thirds of the voting set's weight is justified. If its source is the
    checkpoint of the previous epoch, the source becomes final.

    Parameters
    ----------
    aggregate
        A vote whose signature and voters the caller has verified.
    voting_set
        Snapshot of the tally's ``voting_epoch``. Miners slashed since then still count in its total.

    Raises
    ------
    ForeignVote
        If no open tally matches the vote.
    """
    tally = tally_for(state, aggregate.vote)
    counted = replace(tally, bits=tally.bits | aggregate.bits)
    tallies = tuple(counted if other is tally else other for other in state.tallies)
    justified = state.justified
    finalised = state.finalised
    if 3 * voting_set.weight_of(counted.bits) > 2 * voting_set.total_weight:
        if tally.target.epoch > justified.epoch:
            justified = tally.target
        if tally.source.epoch + 1 == tally.target.epoch and tally.source.epoch > finalised.epoch:
            finalised = tally.source
    return FinalityState(justified, finalised, tallies)
