"""Tells whose votes finality still needs, and warns if these voters no longer change (protocol 4.7)."""

from __future__ import annotations

from typing import Final

from noria.chain.consensus_chain import ConsensusChain
from noria.consensus.parameters import ChainParameters
from noria.consensus.slots import epoch_of
from noria.consensus.votes.finality import FinalityState, checkpoint_pair
from noria.consensus.votes.voting_sets import live_epochs
from noria.light.anchors import has_pair

REAR_AGE_MAX: Final = 6
"""Twice the age of a healthy chain's rear set, in epochs, so that one late quorum causes no warning."""


def paired_epochs(chain: ConsensusChain) -> list[int]:
    """Return the epochs in the pairs that can still vote. Before ``handover``, only a group has one.

    The head's pair is not enough: late votes or another branch can bring back the final checkpoint's.
    """
    parameters = chain.rules.parameters
    final = chain.tree.final
    head = chain.head.state.finality
    pairs = [head.pair, *(tally.pair for tally in head.tallies if tally.target.epoch > final.epoch)]
    if has_pair(chain.rules, final.epoch) and (block := chain.tree.get(final.root)) is not None:
        state = block.state.finality
        pairs.append(checkpoint_pair(state.pair, state.justified.epoch, state.finalised.epoch, final.epoch))
    if chain.rules.is_group:
        # Expired snapshots must consent too (`noria.chain.group.consent`).
        epochs = {epoch for pair in filter(None, pairs) for epoch in (pair.rear, pair.front)}
        return sorted(epoch for epoch in epochs or {final.epoch} if chain.snapshot(epoch) is not None)
    now = epoch_of(parameters, chain.head.node.slot)
    return sorted({epoch for pair in filter(None, pairs) for epoch in live_epochs(parameters, pair, now)})


def handover_problem(parameters: ChainParameters, state: FinalityState) -> str | None:
    """Return a warning if the rear set is old. Late votes can advance finality, but not the pair."""
    if not state.tallies:
        return None
    tally = state.tallies[-1]
    if tally.pair is None:
        return None
    age = tally.target.epoch - tally.pair.rear
    # After a pause, the first timely votes renew the front set, and the rear follows one epoch later.
    has_new_front = state.pair is not None and state.pair.front + 1 == state.justified.epoch
    is_recovering = has_new_front and state.justified in (tally.source, tally.target)
    if age <= REAR_AGE_MAX or is_recovering:
        return None
    return (
        f"the oldest voting set is {age} epochs old, because votes enter blocks late, and beyond"
        f" {parameters.leak_epochs} epochs a partition can finalise two chains: check the miners' clocks,"
        " load and connections"
    )
