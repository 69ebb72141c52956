"""`Consensus` derives the same checkpoints, pairs and voting sets as `noria.consensus.votes.finality`."""

from dataclasses import replace
from random import Random

import pytest

from noria.chain.contract_view import ContractView
from noria.consensus.rules import chain_rules
from noria.consensus.votes.finality import count_vote, enter_epoch, genesis_finality
from noria.consensus.votes.messages import AggregatedVote
from noria.consensus.votes.voting_sets import VotingSet
from noria.execution.block_start import Ballot
from tests.cases import CASES
from tests.consensus.votes.voter_sets import voters
from tests.contracts.network import SMALL, network_spec, with_handover

PARAMETERS = replace(SMALL, leak_epochs=4)
EPOCH = PARAMETERS.epoch_slots
FOUR = VotingSet([voters(1, 1, 1, 1)])


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2 * CASES))
@pytest.mark.parametrize(("fork_slot", "first_epoch"), [(0, 0), (4 * EPOCH, 4), (4 * EPOCH + 1, 5)])
def test_they_agree_through_the_fork_with_gaps_stalls_and_late_votes(start, fork_slot, first_epoch, seed):
    dice = Random(f"{fork_slot} {seed}")
    network = start(with_handover(network_spec(parameters=PARAMETERS), fork_slot))
    assert chain_rules(network.spec, network.engine.head).handover_epoch == first_epoch
    root = network.genesis_root()
    state = genesis_finality(root)
    for _ in range(60):
        slot = network.slot + dice.choices([2, 5, EPOCH, 3 * EPOCH], [8, 8, 3, 1])[0]
        epochs = network.epoch, slot // EPOCH
        state = enter_epoch(PARAMETERS, state, network.parent_root(), *epochs, handover_epoch=first_epoch)
        ballots = []
        for tally in state.tallies:
            if bits := dice.choice([0, 0, 0b0001, 0b0111, 0b1111]):
                state = count_vote(state, AggregatedVote(tally.vote, bits, bytes(96)), FOUR)
                ballots.append(Ballot(tally.target.epoch, bits, FOUR.has_quorum(tally.bits | bits)))
        network.extend(slot=slot, votes=ballots)
        assert ContractView(network.state(), root, root).finality(lambda _, bits: bits) == state
    assert state.pair is not None
