"""Justification and finality, computed from the votes in blocks (protocol 4.7).

When a chain enters epoch e, it opens a `Tally` that fixes the target ``checkpoint(e)``, the source (its
highest justified checkpoint at that moment) and the voting set. All votes for a target are therefore
identical, and one bitfield counts them.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from noria.consensus.parameters import ChainParameters
from noria.consensus.votes.messages import AggregatedVote, Checkpoint, Vote
from noria.consensus.votes.voting_sets import Pair, VotingSet, inherited_pair, live_epochs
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
        Epoch of the newest snapshot that gives voters and their weights.
    bits
        Bitfield of the miners that have voted, in the voting set's order.
    pair
        The source's pair, even if it has expired. `None` if the epoch began before the fork ``handover``.
    rear_epoch
        Epoch of an older snapshot whose quorum the target needs too, if there is one.
    """

    target: Checkpoint
    source: Checkpoint
    voting_epoch: int
    bits: int = 0
    pair: Pair | None = None
    rear_epoch: int | None = None

    @property
    def voting_epochs(self) -> tuple[int, ...]:
        """The epochs of the snapshots that this tally asks, oldest first."""
        return (self.voting_epoch,) if self.rear_epoch is None else (self.rear_epoch, self.voting_epoch)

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
    pair
        The justified checkpoint's pair. `None` for genesis, and for epochs before the fork ``handover``.
    """

    justified: Checkpoint
    finalised: Checkpoint
    tallies: tuple[Tally, ...] = ()
    pair: Pair | None = None


def genesis_finality(genesis_root: Hash32) -> FinalityState:
    """Return the state after genesis, whose checkpoint of epoch 0 is justified and final (protocol 4.7)."""
    checkpoint = Checkpoint(0, genesis_root)
    return FinalityState(checkpoint, checkpoint)


def checkpoint_pair(pair: Pair | None, justified: int, finalised: int, epoch: int) -> Pair:
    """Return the pair of an epoch's checkpoint under the fork ``handover`` (protocol 4.7).

    Parameters
    ----------
    pair, justified, finalised
        `FinalityState.pair`, and the justified and the final epoch, after the checkpoint's own block.
    """
    return inherited_pair(pair or Pair(finalised, finalised), justified, epoch)


def _open_tally(
    parameters: ChainParameters, state: FinalityState, target: Checkpoint, handover_epoch: int | None
) -> Tally:
    """Return a target's empty tally, from the state after its block (protocol 4.7)."""
    # No source has a pair before the fork, so the final epoch's snapshot then votes alone.
    pair = state.pair or Pair(state.finalised.epoch, state.finalised.epoch)
    # After LEAK epochs the target's own snapshot decides, so offline miners cannot halt finality for ever.
    epochs = live_epochs(parameters, pair, target.epoch) or (target.epoch,)
    has_handover = handover_epoch is not None and target.epoch >= handover_epoch
    return Tally(
        target=target,
        source=state.justified,
        voting_epoch=epochs[-1],
        pair=pair if has_handover else None,
        rear_epoch=epochs[0] if len(epochs) > 1 else None,
    )


def enter_epoch(
    parameters: ChainParameters,
    state: FinalityState,
    parent_root: Hash32,
    parent_epoch: int,
    epoch: int,
    *,
    handover_epoch: int | None,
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
    handover_epoch
        The first epoch that begins under the fork ``handover``, if the chain has scheduled it.
    """
    if epoch == parent_epoch:
        return state
    kept = tuple(tally for tally in state.tallies if tally.target.epoch >= epoch - 1)
    begun = tuple(
        _open_tally(parameters, state, Checkpoint(number, parent_root), handover_epoch)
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


def count_vote(state: FinalityState, aggregate: AggregatedVote, voting_set: VotingSet) -> FinalityState:
    """Return the state after counting an aggregated vote (protocol 4.7).

    A target with a quorum of the voting set is justified. If its source is the checkpoint of the previous
    epoch, the source becomes final.

    Parameters
    ----------
    aggregate
        A vote whose signature and voters the caller has verified.
    voting_set
        The snapshots of the tally's ``voting_epochs``. Miners slashed since then still count in their totals.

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
    pair = state.pair
    if voting_set.has_quorum(counted.bits):
        if tally.target.epoch > justified.epoch:
            justified = tally.target
            if tally.pair is not None:
                pair = inherited_pair(tally.pair, tally.source.epoch, tally.target.epoch)
        if tally.source.epoch + 1 == tally.target.epoch and tally.source.epoch > finalised.epoch:
            finalised = tally.source
    return FinalityState(justified, finalised, tallies, pair)
