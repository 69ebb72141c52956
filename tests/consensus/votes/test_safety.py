"""Invariant 5 on a small model: with less than a third faulty, final checkpoints never conflict.

The adversary is stronger than in the simulation. It chooses the chain that each honest voter sees, the votes
in each block and the order of events, and its own voters sign any vote. Honest voters only obey their signing
record, so safety must follow from the voting rules alone.
"""

from __future__ import annotations

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from noria.consensus.slashing import slashable
from tests.cases import CASES
from tests.consensus.votes.safety_model import Model, ModelBlock, random_history

places = st.integers(0, 2**16)


class Adversary(RuleBasedStateMachine):
    """Schedules everything."""

    def __init__(self) -> None:
        super().__init__()
        self.model = Model(1, 3)

    @initialize(sizes=st.sampled_from([(1, 3), (2, 5), (0, 3), (3, 7)]))
    def begin(self, sizes: tuple[int, int]) -> None:
        self.model = Model(*sizes)

    def _block(self, place: int) -> ModelBlock:
        # Prefer recent blocks, because forks matter most there.
        blocks = self.model.blocks
        return blocks[-1 - min(place % len(blocks), place % 7)]

    @rule(place=places, ahead=st.sampled_from([0, 1, 1, 1, 2]), seen=st.just(-1) | st.integers(0, 2**10))
    def make_block(self, place: int, ahead: int, seen: int) -> None:
        self.model.extend(self._block(place), ahead, seen)

    @rule(place=places, voter=places, ahead=st.sampled_from([0, 0, 1]))
    def one_votes(self, place: int, voter: int, ahead: int) -> None:
        self.model.vote(voter % self.model.honest, self._block(place), ahead)

    @rule(place=places, who=st.just(-1) | st.integers(1, 2**10), ahead=st.sampled_from([0, 1, 1]))
    def several_vote_and_a_block_counts_it(self, place: int, who: int, ahead: int) -> None:
        block = self._block(place)
        for voter in range(self.model.honest):
            if who >> voter & 1:
                self.model.vote(voter, block, ahead)
        self.model.extend(block, ahead, -1)

    @precondition(lambda self: len(self.model.blocks) > 1)
    @invariant()
    def finality_is_one_line(self) -> None:
        assert self.model.conflict() is None

    @invariant()
    def no_honest_voter_can_be_punished(self) -> None:
        for votes in self.model.signed.values():
            for vote in votes[:-1]:
                assert not slashable(vote, votes[-1])


TestAdversary = Adversary.TestCase
TestAdversary.settings = settings(max_examples=100, stateful_step_count=40)


def story(byzantine: int, honest: int, *, forgetful: bool = False) -> Model:
    """The shortest attack: two forks from genesis, each justified twice with double votes."""
    model = Model(byzantine, honest)
    forks = [model.extend(model.blocks[0], 0, 0) for _ in range(2)]
    for epoch in range(1, 4):
        for side, head in enumerate(forks):
            for voter in range(honest):
                if forgetful:
                    model.records.pop(voter, None)
                if voter % 2 == side or forgetful:
                    model.vote(voter, head, epoch - head.epoch)
        forks = [model.extend(head, epoch - head.epoch, -1) for head in forks]
    return model


def test_the_attack_fails_below_a_third_and_works_above() -> None:
    assert story(3, 7).conflict() is None
    assert story(4, 6).conflict() is not None


def test_the_model_notices_voters_that_forget_what_they_signed() -> None:
    assert story(0, 4).conflict() is None
    assert story(0, 4, forgetful=True).conflict() is not None


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
def test_a_vote_that_would_surround_is_what_keeps_a_final_checkpoint(order: tuple[int, int]) -> None:
    """All vote on a chain until it is final; a rival with an older source then gets no honest vote."""
    model = Model(1, 3)
    left, right = (model.extend(model.blocks[0], 0, 0) for _ in range(2))
    left, right = (left, right) if order == (0, 1) else (right, left)
    for epoch in (1, 2):
        for voter in range(3):
            assert model.vote(voter, left, epoch - left.epoch)
        left = model.extend(left, 1, -1)
    assert left.state.finalised.epoch == 1
    # The rival's epochs 1 and 2 are refused as second votes; epoch 3 has genesis as source, which would be
    # fine against the vote from 0 to 1 and surrounds the one from 1 to 2.
    assert [model.vote(voter, right, 3) for voter in range(3)] == [False] * 3


@pytest.mark.long
@pytest.mark.parametrize(
    ("moves_weight", "handover_epoch", "is_safe"), [(True, 0, True), (False, 4, True), (True, None, False)]
)
def test_moving_weight_finalises_two_chains_only_without_the_fork(
    moves_weight, handover_epoch, is_safe
) -> None:
    seeds = range(200 * CASES)
    models = (
        random_history(seed, moves_weight=moves_weight, handover_epoch=handover_epoch) for seed in seeds
    )
    assert all(model.conflict() is None for model in models) == is_safe
