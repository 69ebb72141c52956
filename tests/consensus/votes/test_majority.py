"""A branch is deserted only while a majority keeps voting on others."""

from dataclasses import replace

from noria.consensus.parameters import DEVNET
from noria.consensus.votes.finality import Tally
from noria.consensus.votes.majority import deserted, has_majority, may_be_deserted
from noria.consensus.votes.messages import Checkpoint
from noria.consensus.weight import Snapshot
from tests.consensus.votes.block_trees import FINAL, GENESIS, grow, root, set_checkpoints
from tests.consensus.votes.voter_sets import voters

PARAMETERS = replace(DEVNET, leak_epochs=6)


def left_out(epoch, **branches):
    """Grow branches from the final block, with a block for each epoch in which they count a majority."""
    tree = {GENESIS.root: GENESIS}
    majorities = {GENESIS.root: 0}
    for name, epochs in branches.items():
        names = [f"{name} {each}" for each in (0, *epochs)]
        grow(tree, *names, on="g")
        majorities.update(zip(map(root, names), (0, *epochs), strict=True))
    found = deserted(PARAMETERS, tree, FINAL, epoch, majorities)
    assert not found or may_be_deserted(PARAMETERS, FINAL, epoch)
    return {each.split()[0].decode() for each in found}


def test_a_private_branch_is_deserted_before_it_can_drop_the_others():
    assert left_out(5, public=range(1, 6), private=[]) == set()
    assert left_out(6, public=range(1, 7), private=[]) == {"private"}
    assert left_out(50, public=range(1, 51), private=[1]) == {"private"}


def test_branches_that_take_turns_both_stay():
    assert left_out(12, odd=range(1, 13, 2), even=range(2, 13, 2), private=[]) == {"private"}


def test_a_majority_that_returns_to_its_old_head_accepts_what_the_others_have_finalised():
    assert left_out(22, returned=range(18, 23), stayed=[]) == set()


def test_a_majority_that_has_vanished_keeps_nobody_on_its_branch():
    assert left_out(14, vanished=range(1, 11), rest=[]) == {"rest"}
    assert left_out(15, vanished=range(1, 11), rest=[]) == set()


def test_a_majoritys_finality_counts_but_shelters_no_private_branch():
    tree = {GENESIS.root: GENESIS}
    grow(tree, "j", "by most", "by few", on="g")
    public = [f"public {epoch}" for epoch in range(3, 11)]
    grow(tree, *public, on="j")
    set_checkpoints(tree, "by most", final=(1, "j"))
    set_checkpoints(tree, "by few", final=(9, "by most"))
    names = ["g", "j", "by most", "by few", *public]
    majorities = dict(zip(map(root, names), [0, 0, 2, 2, *range(3, 11)], strict=True))
    assert deserted(PARAMETERS, tree, FINAL, 10, majorities) == {root("by few")}
    advanced = Checkpoint(1, root("j"))
    assert deserted(PARAMETERS, tree, advanced, 10, majorities) == {root("by most"), root("by few")}


def test_only_the_trusted_weights_count():
    trusted = voters(20, 30, 50)
    alone = Snapshot(9, trusted.rows[:1])
    assert not has_majority(Tally(FINAL, FINAL, 9, 0b1), alone, trusted)
    assert not has_majority(Tally(FINAL, FINAL, 0, 0b011), trusted, trusted)
    assert has_majority(Tally(FINAL, FINAL, 9, 0b11), Snapshot(9, trusted.rows[1:]), trusted)
