"""Derives the arguments of `Consensus.begin_slot` from a block and its parent (protocol 4.1)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from noria.chain.contract_view import ContractView
from noria.consensus.bitfield import bits_of, positions_of
from noria.consensus.lottery import prev_randao
from noria.consensus.slots import epoch_of
from noria.consensus.validity import (
    ChainRules,
    ParentView,
    finality_in,
    snapshot_of,
    voting_set_of,
)
from noria.consensus.votes.finality import FinalityState, count_vote, tally_for
from noria.consensus.votes.messages import AggregatedVote
from noria.consensus.votes.voting_sets import VotingSet
from noria.consensus.weight import snapshot_root
from noria.execution.block_start import Ballot, SlotStart
from noria.primitives.types import Address, BlsSignature


class Parent(ParentView, Protocol):
    """A `noria.consensus.validity.ParentView` whose state comes from the system contracts."""

    @property
    def state(self) -> ContractView:
        """The system contracts' state after the parent."""
        ...


def finality_with(
    rules: ChainRules, parent: Parent, slot: int, votes: Sequence[AggregatedVote]
) -> FinalityState:
    """Return the finality state after a child block with these verified votes (protocol 4.7)."""
    finality = finality_in(rules, parent.block, epoch_of(rules.parameters, slot))
    for aggregate in votes:
        voting_set = voting_set_of(parent, tally_for(finality, aggregate.vote))
        finality = count_vote(finality, aggregate, voting_set)
    return finality


def slot_start(
    rules: ChainRules,
    parent: Parent,
    *,
    slot: int,
    vrf_proof: BlsSignature,
    votes: Sequence[AggregatedVote],
    finality: FinalityState,
    guilty: Sequence[Address],
    shows_receipt: bool = False,
) -> SlotStart:
    """Return the arguments of a block's system call (protocol 4.1).

    Parameters
    ----------
    rules, parent
        The consensus rules and the state after the block's parent.
    slot, vrf_proof, votes
        The block's fields, already validated.
    finality
        The finality state after counting ``votes``.
    guilty
        The miners that the block's evidence convicts, in ascending order.
    shows_receipt
        Whether the block's certificate contains a receipt.
    """
    parameters = rules.parameters
    epoch = epoch_of(parameters, slot)
    before = epoch_of(parameters, parent.block.slot)
    first = parent.block.height == 0
    roots = []
    members = []
    inactive = 0
    if first or epoch > before:
        start = max(epoch - 1, 0) if first else max(before + 2, epoch - 1)
        roots = [
            snapshot_root(rules.genesis_root, snapshot_of(parent, number))
            for number in range(start, epoch + 2)
        ]
    if epoch > before:
        tallies = {tally.target.epoch: tally for tally in finality.tallies}
        for number in range(max(before + 1, epoch - 1), epoch + 1):
            rows = voting_set_of(parent, tallies[number]).rows
            members.append(parent.state.contracts.index_bits(row.miner for row in rows))
        inactive = parent.state.contracts.newly_inactive
    return SlotStart(
        prev_randao=prev_randao(parent.block.payload.prev_randao, vrf_proof),
        vrf_proof=vrf_proof,
        snapshot_roots=tuple(roots),
        members=tuple(members),
        newly_inactive=inactive,
        votes=_ballots(parent, votes, finality),
        guilty=tuple(guilty),
        shows_receipt=shows_receipt if rules.has_wages(slot) else None,
    )


def positions_in(voting_set: VotingSet, state: ContractView, indices: int) -> int:
    """Convert a bitfield of registry indices to a bitfield of a voting set's rows."""
    by_index = {found.index: address for address, found in state.contracts.miners.items()}
    rows = (voting_set.position(by_index[index]) for index in positions_of(indices) if index in by_index)
    return bits_of(row for row in rows if row is not None)


def _ballots(parent: Parent, votes: Sequence[AggregatedVote], finality: FinalityState) -> tuple[Ballot, ...]:
    voters: dict[int, int] = {}
    justified: dict[int, bool] = {}
    for aggregate in votes:
        tally = tally_for(finality, aggregate.vote)
        voting_set = voting_set_of(parent, tally)
        miners = [voting_set.rows[position].miner for position in positions_of(aggregate.bits)]
        target = tally.target.epoch
        voters[target] = voters.get(target, 0) | parent.state.contracts.index_bits(miners)
        # The tally already includes all votes of this block.
        justified[target] = voting_set.has_quorum(tally.bits)
    return tuple(Ballot(target, voters[target], justified[target]) for target in sorted(voters))
