"""Fork choice: by justification, then height, then tie-break; respects finality; independent of order."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.consensus.fork_choice import (
    KNOWN_EPOCHS,
    LONG_STALL_EPOCHS,
    BlockNode,
    UnknownAncestor,
    checkpoint,
    choose_head,
    descends,
    final_checkpoint,
    highest_justified,
    pardoned,
    pardoned_in_stall,
    snapshot_block,
    unviable,
)
from noria.consensus.parameters import DEVNET
from noria.consensus.votes.messages import Checkpoint
from noria.primitives.types import Hash32
from tests.consensus.votes.block_trees import FINAL, GENESIS, Tree, grow, root, set_checkpoints


@pytest.fixture
def tree() -> Tree:
    """g - a1 - a2 - a3 and, from a1, b2."""
    tree = {GENESIS.root: GENESIS}
    grow(tree, "a1", "a2", "a3", on="g")
    grow(tree, "b2", on="a1")
    return tree


def head(
    tree: Tree,
    final: Checkpoint = FINAL,
    refuted: Sequence[str] = (),
    pending: Sequence[str] = (),
    epoch: int = 1,
) -> str:
    found = choose_head(
        tree, final, epoch, [root(name) for name in refuted], [root(name) for name in pending]
    )
    return found.rstrip(b"\0").decode()


def test_alone_genesis_is_the_head() -> None:
    assert head({GENESIS.root: GENESIS}) == "g"


def test_the_chain_with_the_most_blocks_wins(tree: Tree) -> None:
    assert head(tree) == "a3"
    grow(tree, "b3", "b4", on="b2")
    assert head(tree) == "b4"


def test_blocks_count_and_slots_do_not(tree: Tree) -> None:
    grow(tree, "b3", on="b2", slot=1000, tie=200)
    assert head(tree) == "a3"


def test_a_tie_goes_to_the_lower_lot_where_the_chains_part(tree: Tree) -> None:
    grow(tree, "b3", on="b2", tie=0)  # lower only at the second difference
    assert head(tree) == "a3"  # equal at the first one, where the lower root wins
    tree[root("b2")] = replace(tree[root("b2")], tie=Hash32(bytes([127]) * 32))
    assert head(tree) == "b3"
    tree[root("b2")] = replace(tree[root("b2")], tie=Hash32(bytes([129]) * 32))
    assert head(tree) == "a3"


def test_equal_lots_go_to_the_lower_root(tree: Tree) -> None:
    grow(tree, "b3", on="b2")
    assert head(tree) == "a3"  # a2 < b2


def test_a_justified_checkpoint_outweighs_any_number_of_blocks(tree: Tree) -> None:
    grow(tree, "a4", "a5", "a6", on="a3")
    set_checkpoints(tree, "b2", justified=(1, "b2"))
    assert head(tree) == "b2"
    grow(tree, "b3", on="b2")
    assert head(tree) == "b3"
    set_checkpoints(tree, "a6", justified=(2, "a3"))
    assert head(tree) == "a6"


def test_a_justification_learned_on_one_branch_counts_at_once_for_where_it_starts(tree: Tree) -> None:
    # b2 justifies a1; the longer chain goes through a1 too.
    set_checkpoints(tree, "b2", justified=(1, "a1"))
    grow(tree, "c1", "c2", "c3", "c4", on="g")
    assert head(tree) == "a3"


def test_a_longer_chain_that_does_not_know_the_justification_for_two_epochs_is_given_up(tree: Tree) -> None:
    # Miners that voted from a1 cannot vote on a3, whose source is genesis.
    set_checkpoints(tree, "b2", justified=(1, "a1"))
    assert [head(tree, epoch=epoch) for epoch in range(5)] == ["a3", "a3", "a3", "b2", "b2"]
    grow(tree, "a4", "a5", on="a3")
    assert head(tree, epoch=3) == "b2"
    set_checkpoints(tree, "a5", justified=(1, "a1"))
    assert head(tree, epoch=3) == "a5"


def test_a_first_block_with_the_votes_takes_no_block_back(tree: Tree) -> None:
    # Both chains justify every epoch. In epoch 5, b2 has the votes and a3 is about to include them.
    grow(tree, "a4", "a5", on="a3")
    for name in ("a1", "a2", "a3", "a4", "a5"):
        set_checkpoints(tree, name, justified=(4, "g"))
    set_checkpoints(tree, "b2", justified=(5, "a1"))
    assert head(tree, epoch=5) == "a5"
    assert head(tree, epoch=6) == "a5"
    assert head(tree, epoch=7) == "b2"


def test_a_new_justification_takes_no_block_back_however_old_the_last_one_is(tree: Tree) -> None:
    # Too many miners were offline for many epochs. A side block is the first to include their votes.
    set_checkpoints(tree, "b2", justified=(30, "a1"))
    assert [head(tree, epoch=epoch) for epoch in (30, 31, 32)] == ["a3", "a3", "b2"]
    # By then the chain has justified a newer checkpoint, so it stays the head.
    set_checkpoints(tree, "a3", justified=(31, "a1"))
    assert [head(tree, epoch=epoch) for epoch in (31, 32, 33, 50)] == ["a3", "a3", "a3", "a3"]


def test_of_chains_that_all_justified_long_ago_the_newest_justification_wins(tree: Tree) -> None:
    set_checkpoints(tree, "a3", justified=(1, "a1"))
    set_checkpoints(tree, "b2", justified=(2, "a1"))
    assert [head(tree, epoch=epoch) for epoch in (3, 4, 50)] == ["a3", "b2", "b2"]


def test_what_is_known_beside_the_highest_justified_checkpoint_binds_its_voters_too(tree: Tree) -> None:
    # Miners that voted from c1's checkpoint cannot vote from genesis. An attacker's newer side block in each
    # epoch, here b2, must not preserve the chain that lacks both justifications.
    grow(tree, "c1", on="g")
    set_checkpoints(tree, "c1", justified=(4, "g"))
    set_checkpoints(tree, "b2", justified=(5, "a1"))
    assert [head(tree, epoch=epoch) for epoch in (5, 6, 7)] == ["a3", "b2", "b2"]
    # Their records bind them even if c1 is refuted afterwards.
    assert head(tree, epoch=6, refuted=["c1"]) == "b2"
    # Blocks that do not descend from the final checkpoint have no effect.
    assert head(tree, Checkpoint(1, root("a1")), epoch=6) == "a3"


def test_a_final_checkpoint_of_which_no_viable_block_knows_stops_nothing(tree: Tree) -> None:
    # A refuted block reports this checkpoint.
    final = Checkpoint(7, root("a1"))
    assert head(tree, final, epoch=50) == "a3"
    grow(tree, "b3", "b4", on="b2")
    assert head(tree, final, epoch=50) == "b4"
    assert head(tree, final, epoch=50, refuted=["b4", "a3"]) == "b3"


def test_nothing_below_the_final_checkpoint_is_chosen(tree: Tree) -> None:
    grow(tree, "a4", "a5", on="a3")
    set_checkpoints(tree, "a5", justified=(9, "a3"))
    assert head(tree, Checkpoint(1, root("b2"))) == "b2"


def test_the_final_block_must_be_known(tree: Tree) -> None:
    with pytest.raises(UnknownAncestor, match="is not among the 5 known ones"):
        choose_head(tree, Checkpoint(1, root("x")), 1)


def test_a_refuted_block_and_what_follows_it_cannot_be_head(tree: Tree) -> None:
    assert head(tree, refuted=["a2"]) == "b2"
    assert head(tree, refuted=["a2", "b2"]) == "a1"
    assert head(tree, pending=["a3"]) == "a2"
    assert head(tree, refuted=["a1"]) == "g"


def test_what_only_refuted_blocks_say_is_not_justified(tree: Tree) -> None:
    set_checkpoints(tree, "b2", justified=(1, "b2"))
    assert head(tree, refuted=["b2"]) == "a3"


def pardons(tree: Tree, epoch: int, *flagged: str, voted: Sequence[Checkpoint] = ()) -> set[str]:
    found = pardoned(tree, FINAL, epoch, {root(name) for name in flagged}, voted)
    return {each.rstrip(b"\0").decode() for each in found}


def test_a_justification_that_only_flagged_chains_report_is_pardoned_after_two_epochs(tree: Tree) -> None:
    grow(tree, "a4", on="a3")
    for name in ("a3", "a4"):
        set_checkpoints(tree, name, justified=(1, "a2"))
    assert pardons(tree, 2, "a2", "a4") == set()
    # A later lie on the same chain is not needed, although it inherits the justification.
    assert pardons(tree, 3, "a2", "a4", "b2") == {"a2"}


def test_nothing_is_pardoned_once_a_viable_chain_has_caught_up(tree: Tree) -> None:
    set_checkpoints(tree, "a3", justified=(1, "a1"))
    assert pardons(tree, 3, "a2", voted=[Checkpoint(2, root("a3"))]) == {"a2"}
    assert pardons(tree, 3, "a2", voted=[Checkpoint(2, root("b2"))]) == set()
    set_checkpoints(tree, "b2", justified=(1, "a1"))
    assert pardons(tree, 3, "a2") == set()


def test_a_pardon_stays_with_the_chain_that_it_has_let_justify_again(tree: Tree) -> None:
    grow(tree, "a4", on="a3")
    set_checkpoints(tree, "a3", justified=(1, "a2"))
    set_checkpoints(tree, "a4", justified=(3, "a3"))
    set_checkpoints(tree, "b2", justified=(2, "b2"))
    assert pardons(tree, 4, "a2", "b2") == {"a2"}


def test_a_final_epoch_that_only_flagged_chains_have_justified_needs_a_pardon_too(tree: Tree) -> None:
    set_checkpoints(tree, "a2", justified=(1, "a1"))
    set_checkpoints(tree, "a3", justified=(2, "a2"), final=(1, "a1"))
    assert pardoned(tree, Checkpoint(1, root("a1")), 3, {root("a2")}) == {root("a2")}


def test_the_chains_with_the_fewest_flagged_blocks_are_pardoned(tree: Tree) -> None:
    grow(tree, "c2", on="a1")
    for name in ("a3", "b2", "c2"):
        set_checkpoints(tree, name, justified=(1, "a1"))
    assert pardons(tree, 3, "a2", "a3", "b2", "c2") == {"b2", "c2"}


def test_a_block_of_a_long_stall_is_pardoned_with_its_ancestors_even_if_it_ends_the_stall(tree: Tree) -> None:
    flagged = {root(name) for name in ("a2", "a4", "a5", "a6", "b2")}
    grow(tree, "a4", on="a3", slot=LONG_STALL_EPOCHS * DEVNET.epoch_slots - 1)
    assert pardoned_in_stall(DEVNET, tree, flagged) == set()
    grow(tree, "a5", on="a4")
    set_checkpoints(tree, "a5", final=(1, "a1"))
    grow(tree, "a6", on="a5")
    assert pardoned_in_stall(DEVNET, tree, flagged) == {root("a2"), root("a4"), root("a5")}


def test_a_viable_target_with_two_thirds_of_the_pooled_votes_counts_as_justified(
    tree: Tree,
) -> None:
    voted = [Checkpoint(1, root("b2"))]
    assert choose_head(tree, FINAL, 1, voted=voted) == root("b2")
    assert choose_head(tree, FINAL, 1, [root("b2")], voted=voted) == root("a3")
    assert choose_head(tree, FINAL, 1, voted=[Checkpoint(1, root("unknown"))]) == root("a3")


def test_finality_makes_a_refuted_block_valid_for_ever(tree: Tree) -> None:
    grow(tree, "a4", on="a3")
    set_checkpoints(tree, "a4", final=(1, "a3"))
    final = final_checkpoint(tree, FINAL)
    assert final == Checkpoint(1, root("a3"))
    assert head(tree, final, refuted=["a2"]) == "a4"
    assert unviable(tree, final, [root("a2"), root("b2")]) == {root("b2")}


def test_the_highest_final_checkpoint_on_the_own_chain_counts(tree: Tree) -> None:
    set_checkpoints(tree, "a3", final=(1, "a2"))
    set_checkpoints(tree, "b2", final=(2, "b2"))
    assert final_checkpoint(tree, FINAL) == Checkpoint(2, root("b2"))
    # A node that holds a2 as final never leaves it.
    assert final_checkpoint(tree, Checkpoint(1, root("a2"))) == Checkpoint(1, root("a2"))


def test_the_root_breaks_ties_between_justified_checkpoints(tree: Tree) -> None:
    set_checkpoints(tree, "a3", justified=(1, "a2"))
    set_checkpoints(tree, "b2", justified=(1, "b2"))
    assert highest_justified(tree, FINAL, ()) == Checkpoint(1, root("a2"))
    assert head(tree) == "a3"


def test_a_mapping_that_bites_its_tail_is_still_walked_to_an_end(tree: Tree) -> None:
    tree[root("g")] = replace(GENESIS, parent_root=root("a3"))
    assert head(tree) == "a3"
    assert not descends(tree, root("a1"), root("x"))
    assert unviable(tree, FINAL, [root("b2")]) == {root("b2")}


def test_descent(tree: Tree) -> None:
    assert descends(tree, root("a3"), root("a1"))
    assert descends(tree, root("a1"), root("a1"))
    assert not descends(tree, root("a1"), root("a3"))
    assert not descends(tree, root("b2"), root("a2"))
    assert not descends(tree, root("x"), root("a1"))
    assert not descends(tree, root("a1"), root("x"))


def test_checkpoints_are_the_last_blocks_before_an_epoch() -> None:
    tree = {GENESIS.root: GENESIS}
    for name, on, slot in (("a", "g", 3), ("b", "a", 15), ("c", "b", 16), ("d", "c", 50)):
        grow(tree, name, on=on, slot=slot)
    found = [checkpoint(DEVNET, tree, root("d"), epoch).root for epoch in range(6)]
    assert found == [root(name) for name in ("g", "b", "c", "c", "d", "d")]
    # Snapshots come from one epoch earlier.
    assert [snapshot_block(DEVNET, tree, root("d"), epoch) for epoch in range(6)] == [
        root(name) for name in ("g", "g", "b", "c", "c", "d")
    ]
    del tree[root("a")]
    with pytest.raises(UnknownAncestor, match="checkpoint of epoch 0"):
        checkpoint(DEVNET, tree, root("d"), 0)


def test_the_head_is_the_same_in_every_order_of_arrival(tree: Tree) -> None:
    grow(tree, "b3", on="b2", tie=1)
    expected = head(tree)
    for order in permutations(tree):
        assert choose_head({key: tree[key] for key in order}, FINAL, 1).rstrip(b"\0").decode() == expected


@st.composite
def trees(draw: st.DrawFn) -> Tree:
    nodes = [GENESIS]
    for number in range(draw(st.integers(0, 14))):
        parent = nodes[draw(st.integers(0, len(nodes) - 1))]
        node = BlockNode(
            root(f"n{number}"),
            parent.root,
            parent.slot + draw(st.integers(1, 3)),
            parent.height + 1,
            Hash32(bytes([draw(st.integers(0, 2))]) * 32),
            parent.justified,
            parent.finalised,
        )
        if draw(st.integers(0, 3)) == 0:
            ancestors = [node]
            while ancestors[-1].parent_root in {other.root for other in nodes}:
                ancestors.append(next(other for other in nodes if other.root == ancestors[-1].parent_root))
            target = draw(st.sampled_from(ancestors))
            reported = Checkpoint(draw(st.integers(1, 5)), target.root)
            node = replace(node, justified=max(reported, node.justified, key=lambda one: one.epoch))
        nodes.append(node)
    return {node.root: node for node in nodes}


@pytest.mark.long
@given(trees(), st.integers(0, 8), st.data())
def test_any_order_gives_the_same_viable_head(tree: Tree, epoch: int, data: st.DataObject) -> None:
    shuffled = {key: tree[key] for key in data.draw(st.permutations(list(tree)))}
    refuted = data.draw(st.sets(st.sampled_from(list(tree)), max_size=3)) - {GENESIS.root}
    found = choose_head(tree, FINAL, epoch, refuted)
    assert choose_head(shuffled, FINAL, epoch, refuted) == found
    out = unviable(tree, FINAL, refuted)
    assert found not in out
    start = highest_justified(tree, FINAL, out)
    assert all(node.justified.epoch <= start.epoch for node in tree.values() if node.root not in out)
    # An independent version of the rule: find the viable candidates above the justified block, ...
    rivals = [node for key, node in tree.items() if key not in out and descends(tree, key, start.root)]
    old = [node.justified.epoch for node in tree.values() if epoch - node.justified.epoch >= KNOWN_EPOCHS]
    allowed = [node for node in rivals if all(node.justified.epoch >= min(one, start.epoch) for one in old)]
    assert allowed
    # ... and none of these is higher.
    assert tree[found] in allowed
    assert tree[found].height == max(node.height for node in allowed)
    for key in tree:
        tainted = any(descends(tree, key, bad) for bad in refuted)
        assert (key in out) == tainted


@pytest.mark.long
@given(trees(), st.integers(0, 8), st.data())
def test_with_pardons_no_miner_has_voted_from_a_newer_source_than_the_heads(
    tree: Tree, epoch: int, data: st.DataObject
) -> None:
    flagged = data.draw(st.sets(st.sampled_from(list(tree)), max_size=5)) - {GENESIS.root}
    found = tree[choose_head(tree, FINAL, epoch, flagged - pardoned(tree, FINAL, epoch, flagged))]
    # The last vote was for an earlier epoch, so its source is at least two epochs old.
    sources = [node.justified.epoch for node in tree.values() if node.justified.epoch + 2 <= epoch]
    assert found.justified.epoch >= max(sources, default=0)
