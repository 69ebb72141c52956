"""Branches that the majority of the voters has deserted (protocol 4.7).

After ``LEAK`` epochs without their votes, a chain drops the absent miners, and the others finalise alone. A
minority can therefore finalise a private branch, on which everybody else looks absent. If finality has
stalled for that long, nothing else would stop a node from accepting it. The node can tell the difference,
because it knows other branches on which these miners have voted all the time.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping

from noria.consensus.bitfield import positions_of
from noria.consensus.fork_choice import KNOWN_EPOCHS, Blocks, with_ancestors
from noria.consensus.parameters import ChainParameters
from noria.consensus.votes.finality import Tally
from noria.consensus.votes.messages import Checkpoint
from noria.consensus.votes.voting_sets import VotingSet
from noria.consensus.weight import Snapshot
from noria.primitives.types import Hash32


def has_majority(tally: Tally, voting_set: Snapshot | VotingSet, trusted: Snapshot) -> bool:
    """Return whether a tally's signers hold more than half of a trusted snapshot's weight (protocol 4.7).

    Parameters
    ----------
    voting_set
        The tally's voters, on the tally's chain. It only names the signers.
    trusted
        Snapshot of the node's final epoch, which no branch can change.
    """
    rows = (trusted.row(voting_set.rows[position].miner) for position in positions_of(tally.bits))
    return 2 * sum(row.weight for row in rows if row is not None) > trusted.total_weight


def may_be_deserted(parameters: ChainParameters, final: Checkpoint, epoch: int) -> bool:
    """Return whether finality has stalled for so long that `deserted` can find a block (protocol 4.7)."""
    return epoch - KNOWN_EPOCHS - final.epoch > parameters.leak_epochs // 2


def deserted(
    parameters: ChainParameters,
    blocks: Blocks,
    final: Checkpoint,
    epoch: int,
    majorities: Mapping[Hash32, int],
) -> frozenset[Hash32]:
    """Return the blocks that fork choice and finality disregard (protocol 4.7).

    A chain is deserted if, since it last counted a majority, other chains have counted one in more than half
    of the last ``LEAK`` epochs. One epoch would not do: miners that return from a long absence may vote on
    their old head, and must still accept what the others have finalised meanwhile. Older epochs expire, so
    that a majority that has vanished keeps nobody on its branch. The newest `KNOWN_EPOCHS` do not count yet,
    because a chain may be about to include their votes.

    A block whose new final checkpoint precedes its last majority is never deserted. That finality is no
    minority's, and other nodes have accepted it. A faulty minority could otherwise finalise with one side of
    a partition, and hide that from the other side by making a majority there.

    Parameters
    ----------
    blocks, final
        The final block with its known descendants, and the node's final checkpoint.
    epoch
        The epoch of the newest block. Unlike the clock, it gives the same answer after a restart.
    majorities
        For each block, the last epoch whose tally on its chain `has_majority`, but at least the final epoch.
    """
    last = epoch - KNOWN_EPOCHS
    recent = sorted({each for each in majorities.values() if last - parameters.leak_epochs < each <= last})

    def is_attended(root: Hash32) -> bool:
        if final.epoch < blocks[root].finalised.epoch < majorities[root]:
            return True
        missed = len(recent) - bisect_right(recent, majorities[root])
        return missed <= parameters.leak_epochs // 2

    return frozenset(blocks.keys() - with_ancestors(blocks, filter(is_attended, blocks)))
