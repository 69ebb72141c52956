"""From the fork ``handover`` on, an anchor proves both voting sets, and its step needs both quorums."""

import pytest

from noria.consensus.votes.messages import encode_votes
from noria.light.anchors import read_anchor
from noria.light.errors import FalseProof
from noria.light.steps import check_step, leads_to, read_step
from noria.primitives import rlp
from tests.light.forge import FORKED, FOUR, RULES, STRANGERS, miners, paired_step, step

EXCHANGED = miners([0, 1, 2, 4])


def read(made):
    return read_step(FORKED, made.anchor.encoded, made.finality)


@pytest.mark.parametrize("signers", [[0, 1, 3], [0, 1, 4]], ids=["rear", "front"])
def test_a_step_with_one_quorum_fails(signers) -> None:
    sets = {7: FOUR, 8: EXCHANGED}
    read(paired_step(9, sets, signers=[0, 1, 3, 4]))
    with pytest.raises(FalseProof, match="two thirds"):
        read(paired_step(9, sets, signers=signers))


def test_a_server_cannot_choose_the_old_rule() -> None:
    old, new = step(5), paired_step(5, {3: FOUR, 4: FOUR})
    check_step(FORKED, read(step(4)).anchor, read(new))
    stripped = rlp.encode(rlp.decode(new.anchor.encoded)[:5])
    assert read_anchor(RULES, stripped).checkpoint == new.anchor.checkpoint
    for anchor, finality in (
        (old.anchor.encoded, old.finality),
        (old.anchor.encoded, encode_votes(old.votes)),
        (stripped, new.finality),
        (new.anchor.encoded, old.finality),
    ):
        with pytest.raises(FalseProof):
            read_step(FORKED, anchor, finality)


def test_a_client_that_has_learnt_the_fork_from_a_state_never_returns_to_the_old_rule() -> None:
    encoded = paired_step(9, {7: FOUR, 8: FOUR}).anchor.encoded
    with pytest.raises(FalseProof):
        read_anchor(RULES, encoded)
    with pytest.raises(FalseProof, match="ignores the fork"):
        check_step(RULES, read_anchor(RULES, encoded, learns_fork=True), step(12))


def test_a_server_cannot_choose_the_voters() -> None:
    *fields, (rear, front) = rlp.decode(paired_step(9, {7: FOUR, 8: EXCHANGED}).anchor.encoded)
    for voters in ([], [rear], [front], [front, rear], [rear, rear], [rear, front, front], [rear, [[]]]):
        with pytest.raises(FalseProof):
            read_anchor(FORKED, rlp.encode([*fields, voters]))


def test_only_its_age_excuses_a_set() -> None:
    read(paired_step(80, {70: FOUR}, pair=(16, 70)))
    for made in (paired_step(80, {70: FOUR}, pair=(17, 70)), paired_step(80, {}, pair=(15, 16))):
        with pytest.raises(FalseProof, match="does not prove all miners"):
            read(made)


def test_an_aggregate_with_a_leaver_and_a_joiner_counts_once_both_keys_are_known() -> None:
    mixed = paired_step(10, {8: FOUR, 9: EXCHANGED}, EXCHANGED)
    assert leads_to(paired_step(9, {7: FOUR, 8: FOUR}, EXCHANGED).anchor, mixed)
    assert not leads_to(paired_step(8, {6: FOUR, 7: FOUR}).anchor, mixed)


def test_the_rear_set_alone_leads_nowhere() -> None:
    trusted = paired_step(9, {7: STRANGERS, 8: FOUR}).anchor
    assert not leads_to(trusted, paired_step(12, {10: STRANGERS, 11: STRANGERS}), trusts_front=True)
