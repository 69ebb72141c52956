"""The inherited pairs of the fork ``handover``, and their two quorums (protocol 4.7)."""

from dataclasses import replace
from fractions import Fraction

import pytest

from noria.consensus.parameters import DEVNET
from noria.consensus.votes.finality import checkpoint_pair, count_vote, enter_epoch, genesis_finality
from noria.consensus.votes.messages import AggregatedVote
from noria.consensus.votes.voting_sets import Pair, VotingSet
from noria.consensus.weight import Snapshot
from tests.consensus.votes.voter_sets import voters

PARAMETERS = replace(DEVNET, leak_epochs=6)
SOLE_VOTER = VotingSet([voters(1)])


def history(votes: str, handover_epoch: int | None = 0):
    """Return the state after each epoch from 1 on. Its votes are on time (+), late (l) or missing (-)."""
    state, states = genesis_finality(bytes(32)), []
    for epoch in range(1, len(votes) + 1):
        root = epoch.to_bytes(32)
        state = enter_epoch(PARAMETERS, state, root, epoch - 1, epoch, handover_epoch=handover_epoch)
        for tally in state.tallies:
            if votes[tally.target.epoch - 1] == ("+" if tally.target.epoch == epoch else "l"):
                state = count_vote(state, AggregatedVote(tally.vote, 1, bytes(96)), SOLE_VOTER)
        states.append(state)
    return states


def asked(votes: str, handover_epoch: int | None = 0):
    return [state.tallies[-1].voting_epochs for state in history(votes, handover_epoch)]


def test_a_healthy_chain_asks_the_final_epochs_voters_and_their_predecessors():
    assert asked("+++++") == [(0,), (0,), (0, 1), (1, 2), (2, 3)]
    assert asked("+++++", None) == [(0,), (0,), (1,), (2,), (3,)]


def test_a_link_that_skips_an_epoch_hands_its_pair_on():
    assert asked("+++-+++")[3:] == [(1, 2), (1, 2), (1, 2), (2, 5)]


def test_a_checkpoint_has_the_same_pair_whenever_its_votes_are_included():
    before = history("+++")[-1]
    expected = checkpoint_pair(before.pair, before.justified.epoch, before.finalised.epoch, 4)
    assert history("++++-")[-1].pair == history("+++l-")[-1].pair == expected == Pair(2, 3)


def test_late_votes_finalise_but_do_not_change_the_next_checkpoints_pair():
    late, missing = history("+++l+")[-1], history("+++-+")[-1]
    assert (late.finalised.epoch, missing.finalised.epoch) == (3, 2)
    assert late.pair == missing.pair == Pair(1, 2)


def test_expired_snapshots_are_skipped_but_stay_in_the_pair():
    assert asked("+++-----++++")[6:] == [(1, 2), (2,), (9,), (10,), (9,), (9, 10)]
    assert history("+++-----++")[-1].pair == Pair(2, 9)


def test_the_first_pair_comes_from_the_final_epoch():
    assert asked("++++++", 4)[2:] == [(1,), (2,), (2, 3), (3, 4)]
    assert history("++l-", 4)[-1].pair is None


@pytest.mark.parametrize(
    ("bits", "quarters"), [(0b01110, 3), (0b11011, 3), (0b00111, 2), (0b11100, 2), (0b111100, 2)]
)
def test_a_quorum_exceeds_two_thirds_of_each_snapshot(bits, quarters):
    rear = Snapshot(1, voters(*[1] * 5).rows[1:])
    front = Snapshot(2, voters(*[100] * 5).rows[:4])
    both = VotingSet([rear, front])
    assert [row.miner for row in both.rows] == sorted({row.miner for row in rear.rows + front.rows})
    assert both.share(bits) == Fraction(quarters, 4)
    assert both.has_quorum(bits) == (quarters == 3)
