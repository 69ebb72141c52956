"""In a group, time alone never replaces the voters (protocol 4.7).

After ``LEAK`` epochs a tally stops asking its pair, so each part of a group could finalise alone. A proposer
therefore leaves out the votes that would justify a target, unless each expired snapshot *consents*: the
vote's signers hold more than half of it. Two such majorities share a miner, whose signing record forbids one
of two conflicting final chains. Validity does not depend on this rule, so every proposer must keep it.

A miner of an expired snapshot keeps voting even if it has become inactive or has unbonded. No block can
include that vote, but it binds its signer like any other, so it counts for consent.

An owner can declare miners lost. The declaration is a file beside the signing record.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence, Set
from pathlib import Path

import msgspec

from noria.chain.vote_pool import VotePool
from noria.consensus.validity import ParentView, voting_set_of
from noria.consensus.votes.finality import FinalityState, Tally
from noria.consensus.votes.messages import AggregatedVote
from noria.consensus.votes.voting_sets import VotingSet
from noria.consensus.weight import Snapshot
from noria.primitives.disk.files import write_atomically
from noria.primitives.types import Address

LostMiners = Mapping[Address, int]
"""The epoch in which each miner was declared lost. Later snapshots still wait for it."""


def pair_epochs(tally: Tally, final_epoch: int) -> list[int]:
    """Return the epochs of a tally's pair, however old. Before ``handover``, that is the final epoch."""
    return [final_epoch] if tally.pair is None else sorted({tally.pair.rear, tally.pair.front})


def expired_epochs(tally: Tally, final_epoch: int) -> list[int]:
    """Return the epochs of the snapshots that a tally would ask if they had not expired."""
    return [epoch for epoch in pair_epochs(tally, final_epoch) if epoch < min(tally.voting_epochs)]


def former_voters(view: ParentView, tally: Tally) -> VotingSet | None:
    """Return the miners of a tally's expired snapshots, or `None` if the node knows no such snapshot."""
    epochs = expired_epochs(tally, view.block.finality.finalised.epoch)
    snapshots = [snapshot for snapshot in map(view.snapshot, epochs) if snapshot is not None]
    return VotingSet(snapshots) if snapshots else None


def consented(
    view: ParentView, finality: FinalityState, votes: Sequence[AggregatedVote], journal: Path, pool: VotePool
) -> tuple[AggregatedVote, ...]:
    """Return those of a new block's votes that a group's proposer may include.

    Parameters
    ----------
    view, finality
        The block's parent, and the finality state at the start of the block.
    journal, pool
        The proposer's signing record, and the verified votes that its node holds.
    """
    refused = set()
    for tally in finality.tallies:
        voting_set = voting_set_of(view, tally)
        bits = tally.bits
        for aggregate in votes:
            if aggregate.vote == tally.vote:
                bits |= aggregate.bits
        if voting_set.has_quorum(tally.bits) or not voting_set.has_quorum(bits):
            continue
        signers = pool.signers(tally.vote).union(voting_set.miners(bits))
        for epoch in expired_epochs(tally, finality.finalised.epoch):
            snapshot = view.snapshot(epoch)
            # A node that lacks the snapshot leaves the decision to the other proposers.
            if snapshot is None or not consents(snapshot, signers, read_lost(journal)):
                refused.add(tally.vote)
    return tuple(aggregate for aggregate in votes if aggregate.vote not in refused)


def consents(snapshot: Snapshot, signers: Set[Address], lost: LostMiners) -> bool:
    """Return whether the signers hold most of a snapshot, or include all its miners that are not lost.

    A majority of the remaining miners would not do: an absent one may have finalised with the lost ones.
    """
    absent = [row for row in snapshot.rows if row.miner not in signers]
    if 2 * sum(row.weight for row in absent) < snapshot.total_weight:
        return True
    return all(snapshot.epoch <= lost.get(row.miner, -1) for row in absent)


def declare_lost(journal: Path, miners: Collection[Address], epoch: int) -> None:
    """Add miners to the owner's declaration, for the snapshots up to an epoch. Raises `OSError`."""
    _write_lost(journal, {**read_lost(journal), **dict.fromkeys(miners, epoch)})


def withdraw_lost(journal: Path, miners: Collection[Address]) -> None:
    """Remove miners from the owner's declaration. Raises `OSError`."""
    _write_lost(journal, {miner: epoch for miner, epoch in read_lost(journal).items() if miner not in miners})


def read_lost(journal: Path) -> LostMiners:
    """Return the owner's declaration. A damaged one declares nothing, so status shows the miners again."""
    try:
        declared = msgspec.json.decode(_lost_file(journal).read_bytes(), type=dict[str, int])
        return {Address(bytes.fromhex(miner)): epoch for miner, epoch in declared.items()}
    except (OSError, ValueError, msgspec.DecodeError):
        return {}


def _write_lost(journal: Path, lost: LostMiners) -> None:
    data = msgspec.json.encode({miner.hex(): epoch for miner, epoch in lost.items()})
    write_atomically(_lost_file(journal), data, sync="folder")


def _lost_file(journal: Path) -> Path:
    return journal.with_name(f"{journal.name}.lost")
