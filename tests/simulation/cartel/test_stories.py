"""Recorded attacks fail, and each succeeds against the variant that lacks its defence."""

from dataclasses import replace

import pytest

from tests.simulation.cartel import invariants
from tests.simulation.cartel.genesis import EPOCH, LEAK, LONG_STALL
from tests.simulation.cartel.scenario import DEADLINE, FREEZE, LAST_WAIT, SCENARIO, VOTE, play
from tests.simulation.cartel.steps import Ambush, Build, Founders, Publish
from tests.simulation.kernel.client import simulate

pytestmark = pytest.mark.long

# The mismatch comes just after the honest miners have voted from a checkpoint above the lie.
LATE_REFUTATION = 1, [Founders(percent=21, false_units=24), Build(at=1.1, lie_seconds=37.2)]
# The mismatch comes before they do, so nobody needs the lie.
TIMELY_REFUTATION = 1, [Founders(percent=21, false_units=24), Build(at=1.1, lie_seconds=30)]
QUICK_LIE = 1, [Founders(percent=21, false_units=24), Build(at=1.1, lie_seconds=0.001)]
# One slow lie after another flags each branch soon after it is justified.
SLOW_LIES = (
    121,
    [
        Founders(percent=21, false_units=24, delay=0.2),
        Build(at=10.5, times=6 * EPOCH, lie_seconds=20.4, to=(2,)),
    ],
)
# In every epoch, one node finds a mismatch just before its vote, and the others just after theirs.
LIES_IN_EVERY_VOTE = (
    1,
    [
        Founders(percent=30, keys=16, false_units=24, delay=0.2),
        Ambush(at=0.55, times=12 * EPOCH, aim=LAST_WAIT + 0.1, to=(0,)),
    ],
)
# Just after each vote, the cartel draws the nodes to the other branch with the previous epoch's honest votes.
BRANCHES_TAKE_TURNS = (
    2,
    [
        Founders(percent=33),
        Build(at=20.5, on="race", honest_votes=False),
        Build(at=36.5, every=EPOCH, times=2, on="target", blocks=1),
    ],
)
# Absent weight stalls finality. The cartel's private branch drops everybody else, and finalises first.
TAKEOVER = (
    1,
    [
        Founders(percent=25, absent_percent=15),
        Build(at=1.1, every=2, times=74, on="private", honest_votes=False, own_votes=True, to=()),
        Publish(at=147.2),
    ],
)
EARLY_BLOCKS = 1, [Founders(percent=33), Build(at=1.55, times=30, on="race")]
# One honest miner changes its branch just before each vote. The cartel keeps the others' deciding votes.
SPLIT_VOTES = [
    Founders(percent=33, delay=0.2),
    Build(at=19.66, on="race", honest_votes=False, to=(0,)),
    Build(at=35.66, every=EPOCH, times=LEAK + 2, on="target", blocks=1, own_votes=True, to=(0,)),
]


def split_votes_aimed_at(slot):
    """The cartel leads epoch 4 and splits its vote at the deadline. Then it aims at this slot."""
    founders, start, turns = SPLIT_VOTES
    own_epoch = replace(turns, at=4 * EPOCH + DEADLINE - 0.34, times=1)
    return [founders, start, replace(turns, times=2), own_epoch, replace(turns, at=5 * EPOCH + slot, times=2)]


CATCHES = {
    "nobody_leads": (invariants.STALL, (2, SPLIT_VOTES)),
    "no_view_is_merged": (invariants.UNITED, (2, split_votes_aimed_at(VOTE - 0.1))),
    "nothing_is_pardoned": (invariants.FINALITY, LATE_REFUTATION),
    "no_stall_pardons_lies": (invariants.STALL, LIES_IN_EVERY_VOTE),
    "pardons_come_late": (invariants.VOTES, LATE_REFUTATION),
    "pardons_come_early": (invariants.PARDONS, TIMELY_REFUTATION),
    "nobody_checks": (invariants.LIES, QUICK_LIE),
    "votes_count_only_in_blocks": (invariants.VOTED, BRANCHES_TAKE_TURNS),
    "no_branch_is_deserted": (invariants.WEIGHT, TAKEOVER),
    "proposers_yield_to_early_blocks": (invariants.GROWTH, EARLY_BLOCKS),
    "a_sibling_never_wins": (invariants.SHORT_CUTS, EARLY_BLOCKS),
    "the_head_is_final": (invariants.AGREEMENT, (1, [])),
}


def events_of(story, *names):
    """Play a story that must break nothing, and return which of these events the nodes have logged."""
    outcome = SCENARIO.run(*story)
    assert not outcome.invariant, str(outcome)
    return {name for name in names if name in str(outcome)}


def test_a_late_refutation_is_pardoned_and_every_miner_keeps_voting():
    """Attack: a liar delays its refutation until the others have voted from its branch.

    After two epochs, nodes pardon the blocks without which miners could not vote.
    """
    assert events_of(LATE_REFUTATION, "block_pardoned", "vote_withheld") == {"block_pardoned"}


def test_a_lie_that_binds_nobody_is_not_pardoned():
    assert events_of(TIMELY_REFUTATION, "block_pardoned", "certificate_differs") == {"certificate_differs"}


def test_pardons_do_not_let_two_flagged_branches_take_turns():
    assert events_of(SLOW_LIES, "block_pardoned")


def test_nodes_stay_on_the_branch_that_they_have_voted_for():
    """Attack: two branches take turns, because a cartel includes the honest votes late.

    A target with two thirds of the pooled votes counts as justified.
    """
    assert events_of(BRANCHES_TAKE_TURNS, "the cartel sends")


def test_a_private_branch_does_not_become_final_after_a_long_stall():
    assert events_of(TAKEOVER, "minority_finality_ignored")


def test_an_early_block_silences_no_winner():
    """Attack: an early block silences the slot's other winners.

    A winner builds on the head of the earlier slots.
    """
    assert events_of(EARLY_BLOCKS, "the cartel sends")


async def _stall_ends(world, steps, epochs):
    lag = (await play(world, steps)).longest_stall
    world.require(epochs - 1 <= lag <= epochs, "the stall begins and ends", lag)


@pytest.mark.parametrize("aim", [FREEZE - 0.34, VOTE - 0.34, VOTE - 0.1, DEADLINE - 0.34])
def test_an_honest_leader_ends_split_votes_wherever_the_cartel_aims(aim):
    """Attack: a cartel splits every vote by the timing of one block.

    In a stall, miners follow a leader's vote, and judge it by their view from before it.
    """
    # The first honest leader comes in epoch 5. Its checkpoint is final by the end of the next epoch.
    outcome = simulate(_stall_ends, split_votes_aimed_at(aim), 5, seed=2)
    assert not outcome.invariant, str(outcome)


def test_a_long_stall_ends_although_a_lie_falls_into_every_vote():
    seed, steps = LIES_IN_EVERY_VOTE
    outcome = simulate(_stall_ends, steps, LONG_STALL, seed=seed)
    assert not outcome.invariant, str(outcome)


def test_a_justification_that_follows_the_target_costs_a_miner_one_vote():
    founders, start, turns = SPLIT_VOTES
    spent = Build(at=67.55, on="target", to=(0, 1))
    assert events_of((21, [founders, start, replace(turns, times=3), spent]), "vote_withheld")


@pytest.mark.soak
@pytest.mark.parametrize("variant", SCENARIO.variants)
def test_an_invariant_catches_its_variant(variant):
    invariant, story = CATCHES[variant]
    outcome = SCENARIO.run(*story, variant)
    assert outcome.invariant == invariant, str(outcome)


def test_every_invariant_has_a_variant():
    assert {invariant for invariant, _ in CATCHES.values()} == set(invariants.BY_GRAVITY)
