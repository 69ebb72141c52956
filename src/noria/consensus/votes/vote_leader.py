"""The vote leader, whom the other miners follow while finality is stalled (protocol 4.7).

A cartel can split the nodes around any deadline, but not around one miner's choice. An honest leader knows
all that the others knew a little earlier. They therefore judge its vote by that earlier view, and add only
what speaks for its target. This is the *view merge* of Goldfish (D'Amato, Neu, Tas and Tse, 2022).
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass
from itertools import accumulate
from typing import Final

from noria.consensus.fork_choice import (
    Blocks,
    ancestors,
    checkpoint,
    choose_head,
    descendants,
    highest_justified,
    unviable,
    with_ancestors,
)
from noria.consensus.parameters import ChainParameters
from noria.consensus.slots import first_slot, last_waiting_slot
from noria.consensus.votes.messages import Checkpoint
from noria.consensus.weight import Snapshot
from noria.primitives.hashes import blake3
from noria.primitives.types import Address, Hash32

LEADER_TAG: Final = b"noria/leader/1"
STALLED_EPOCHS: Final = 4
"""The age of the final checkpoint from which an epoch has a leader. At an ordinary vote its age is 2."""
FREEZE_SLOTS: Final = 2
"""A block needs up to a slot to reach the leader, and the leader's vote needs another to come back."""


@dataclass(frozen=True, slots=True)
class ForkChoiceView:
    """What a node knows at one moment.

    Attributes
    ----------
    blocks
        The known blocks that are not deserted.
    avoided
        The flagged blocks that are not pardoned.
    voted
        See `noria.consensus.fork_choice.highest_justified`.
    """

    blocks: Blocks
    avoided: frozenset[Hash32] = frozenset()
    voted: frozenset[Checkpoint] = frozenset()


def vote_leader(snapshot: Snapshot, eta: Hash32, epoch: int) -> Address:
    """Draw an epoch's leader by weight, from the snapshot and the seed of the final epoch (protocol 4.7)."""
    drawn = int.from_bytes(blake3(LEADER_TAG + eta + epoch.to_bytes(8, "big")), "big") % snapshot.total_weight
    ends = list(accumulate(row.weight for row in snapshot.rows))
    return snapshot.rows[bisect_right(ends, drawn)].miner


def leader_deadline(parameters: ChainParameters, epoch: int) -> int:
    """Return the first slot in which miners no longer wait for the leader (protocol 4.7).

    It follows the leader's own wait for checks, which a cartel can prolong with one slow unit.
    """
    return last_waiting_slot(parameters, epoch) + 1 + parameters.epoch_slots // 16


def may_follow(
    parameters: ChainParameters,
    final: Checkpoint,
    target: Checkpoint,
    heard_slot: int,
    frozen: ForkChoiceView,
    now: ForkChoiceView,
) -> bool:
    """Return whether a leader that knew the frozen view can have chosen this target (protocol 4.7).

    Parameters
    ----------
    final, target
        The node's final checkpoint, and the target of the leader's vote.
    heard_slot
        The slot in which that vote arrived.
    frozen, now
        The node's view `FREEZE_SLOTS` before that slot, and its present one.
    """
    blocks = now.blocks
    start = first_slot(parameters, target.epoch)
    if target.root not in blocks or blocks[target.root].slot >= start:
        return False
    chain = {node.root for node in ancestors(blocks, target.root)}
    # A child from an earlier epoch would replace the target. The leader cannot have known later slots.
    branch = {target.root}
    for node in descendants(blocks, target.root):
        if node.parent_root in branch and start <= node.slot <= heard_slot + 1:
            branch.add(node.root)
    rivals = frozen.blocks.keys() - unviable(frozen.blocks, final, frozen.avoided)
    merged = {root: blocks[root] for root in with_ancestors(blocks, rivals | branch)}
    excluded = unviable(blocks, final, now.avoided)
    # The leader may have learnt of a justification from pooled votes, or from a block on another branch.
    reported = now.voted | {node.justified for node in blocks.values() if node.root not in excluded}
    least = highest_justified(merged, final, excluded, frozen.voted)
    starts = {least} | {each for each in reported if each.epoch > least.epoch and each.root in chain}
    # Blocks outside the merged view never compete, but their justifications may have bound the leader.
    avoided = now.avoided | (blocks.keys() - merged.keys())
    heads = (
        choose_head(binding, final, target.epoch, avoided, voted=[justified])
        for binding in (merged, blocks)
        for justified in starts
    )
    return any(checkpoint(parameters, blocks, head, target.epoch) == target for head in heads)
