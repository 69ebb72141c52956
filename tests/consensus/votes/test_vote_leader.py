"""Who leads a stalled epoch's vote, and which targets the others accept (protocol 4.7)."""

import random
from collections import Counter
from dataclasses import replace

import pytest

from noria.consensus.fork_choice import BlockNode, checkpoint, choose_head, genesis_node
from noria.consensus.parameters import DEVNET
from noria.consensus.slots import last_waiting_slot
from noria.consensus.votes.messages import Checkpoint
from noria.consensus.votes.vote_leader import ForkChoiceView, leader_deadline, may_follow, vote_leader
from noria.consensus.weight import Snapshot, SnapshotRow
from tests.cases import CASES

SIZE = DEVNET.epoch_slots
EPOCH = 5
START = EPOCH * SIZE
HEARD = START + SIZE // 4
FINAL = Checkpoint(0, b"g")
GENESIS = {b"g": genesis_node(b"g")}


def grow(blocks, parent, name, *slots, justifies=None):
    """Add the chain name1, name2 and so on. It reports its own checkpoint of the epoch `justifies`."""
    blocks = dict(blocks)
    for number, slot in enumerate(slots, 1):
        root = name + b"%d" % number
        below = blocks[parent]
        justified = checkpoint(DEVNET, blocks, parent, justifies) if justifies else below.justified
        blocks[root] = BlockNode(root, parent, slot, below.height + 1, root, justified, FINAL)
        parent = root
    return blocks


def follows(root, frozen, now, **more):
    views = ForkChoiceView(frozen), ForkChoiceView(now, **more)
    return may_follow(DEVNET, FINAL, Checkpoint(EPOCH, root), HEARD, *views)


# The branch a is the longer one. Some miners have voted for b1 in the previous epoch.
FORK = grow(grow(GENESIS, b"g", b"a", 60, 65, 70, 75), b"g", b"b", 61, 66, 67)


def test_leaders_are_drawn_by_weight():
    rows = [SnapshotRow(bytes([weight]) * 20, bytes(48), 0, 0, weight, weight) for weight in (1, 3, 6)]
    drawn = Counter(vote_leader(Snapshot(0, tuple(rows)), bytes(32), epoch) for epoch in range(3_000))
    assert [round(drawn[row.miner] / 300) for row in rows] == [1, 3, 6]


@pytest.mark.parametrize("size", [8, 9, 16, 32, 1024])
def test_the_wait_outlasts_the_leaders_checks_and_leaves_half_of_the_epoch_for_blocks(size):
    parameters = replace(DEVNET, epoch_slots=size)
    assert last_waiting_slot(parameters, 0) < leader_deadline(parameters, 0) <= size // 2


def test_a_justification_beside_the_target_may_have_reached_the_leader_or_not():
    now = grow(FORK, b"b1", b"c", START + 1, justifies=EPOCH - 1)
    assert [follows(root, FORK, now) for root in (b"a4", b"b3", b"b1")] == [True, True, False]


def test_pooled_votes_may_have_reached_the_leader_or_not():
    voted = frozenset({Checkpoint(EPOCH - 1, b"b1")})
    assert all(follows(root, FORK, FORK, voted=voted) for root in (b"a4", b"b3"))


def test_a_late_child_from_the_previous_epoch_does_not_replace_the_target():
    assert follows(b"a4", FORK, grow(FORK, b"a4", b"c", START - 1))


@pytest.mark.parametrize("root", [b"b3", b"a3", b"g", b"unknown", b"c1"])
def test_a_faulty_leader_cannot_choose_a_target_that_loses(root):
    blocks = grow(FORK, b"a4", b"c", START)
    assert not follows(root, blocks, blocks)


def test_a_faulty_leader_gains_nothing_from_blocks_of_later_slots():
    assert follows(b"b3", FORK, grow(FORK, b"b3", b"c", HEARD, HEARD + 1))
    assert not follows(b"b3", FORK, grow(FORK, b"b3", b"c", HEARD, HEARD + 2))


def test_a_new_flag_counts_against_the_target_and_against_its_rivals():
    avoided = frozenset({b"a2"})
    assert [follows(root, FORK, FORK, avoided=avoided) for root in (b"a4", b"b3")] == [False, True]


def _history(dice):
    """Return a tree after each new block. At most one checkpoint of each epoch is ever justified."""
    trees = [GENESIS]
    justified = {}
    for number in range(dice.randint(4, 16)):
        blocks = trees[-1]
        parent = dice.choice([node for node in blocks.values() if node.slot < HEARD])
        slot = dice.randint(max(parent.slot + 1, 2 * SIZE), min(max(parent.slot, 2 * SIZE) + 24, HEARD))
        epoch = min(slot // SIZE - dice.randrange(2), EPOCH - 1)
        target = checkpoint(DEVNET, blocks, parent.root, epoch)
        justifies = (
            dice.random() < 0.4
            and epoch > parent.justified.epoch
            and justified.setdefault(epoch, target) == target
        )
        trees.append(grow(blocks, parent.root, b"%d-" % number, slot, justifies=justifies and epoch))
    return trees


@pytest.mark.long
def test_an_honest_leader_is_followed_whatever_comes_before_and_after_its_vote():
    for seed in range(3_000 * CASES):
        dice = random.Random(seed)
        trees = _history(dice)
        frozen, leaders, now = sorted(dice.choices(trees, k=3), key=len)
        target = checkpoint(DEVNET, leaders, choose_head(leaders, FINAL, EPOCH), EPOCH)
        assert follows(target.root, frozen, now), seed
