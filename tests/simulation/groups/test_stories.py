"""A group survives its recorded stories, and each breaks an invariant in the variant that lacks its rule."""

import pytest

from tests.node.virtual_group import COVERED_FUEL, GRANT
from tests.simulation.groups import invariants
from tests.simulation.groups.life import LONG
from tests.simulation.groups.machines import DAY
from tests.simulation.groups.scenario import EVERYBODY, SCENARIO, found, live, meet
from tests.simulation.groups.steps import (
    BackUp,
    Founders,
    Join,
    Laptop,
    Leave,
    Partition,
    PowerCut,
    Restore,
    ShutDown,
    Sleep,
    Start,
    Wait,
    Work,
)
from tests.simulation.kernel.client import simulate

pytestmark = pytest.mark.long

FOUR = Founders((10, 10, 10, 10), pruning=EVERYBODY)


def forgotten_majority(grants, *, from_keys):
    """The first two finalise without the third. The first is then restored, and meets only the third."""
    return [
        Founders(grants, pruning=EVERYBODY),
        Wait(3),
        BackUp(0),
        Start((0,)),
        ShutDown((2,)),
        Wait(DAY + 8),
        ShutDown((1,)),
        Restore(0, from_keys),
        Start((2,)),
        Start((0,)),
        Wait(2 * DAY + 4),
    ]


STORIES = {
    # The third founder has most of the others' weight, but the first two are a majority without it.
    "keys": forgotten_majority((14, 10, 13), from_keys=True),
    "folder": forgotten_majority((10, 10, 10), from_keys=False),
    # As after `chown` on every machine. Two of three must wait, but all three are each other's witnesses.
    "all copied": [
        Founders((10, 10, 10), pruning=EVERYBODY),
        Wait(3),
        *map(BackUp, range(3)),
        *map(Restore, range(3)),
        Wait(4),
        Start((0, 1)),
        Wait(DAY + 4),
    ],
    # The backup's voters lack the third founder, which has voted since. The later member knows none of it.
    "inactive in the backup": [
        Founders((12, 11, 10)),
        Wait(2.4),
        Partition((2,)),
        Wait(2 * DAY),
        Join(3, bonds=8),
        Wait(0.7),
        Partition(),
        Wait(3),
        BackUp(2),
        Start((2,)),
        Wait(0.5),
        Sleep((3,)),
        Wait(DAY + 8),
        ShutDown((0, 1)),
        Restore(2),
        Start((2, 3)),
        Wait(DAY + 8),
    ],
    # The first founder has a majority of what remains without the third, but not of the whole group.
    "shrink": [
        Founders((11, 10, 14), pruning=EVERYBODY),
        Wait(3),
        Partition((2,)),
        Wait(DAY + 8),
        Partition((0,)),
        Wait(DAY + 8),
    ],
    "halves": [FOUR, Wait(3), Partition((0, 1)), Wait(2 * DAY + 4)],
    # The founder has a quorum alone, but has forgotten what it has finalised.
    "restore": [
        Founders((10,), pruning=EVERYBODY),
        Wait(3),
        Join(1),
        Wait(6),
        BackUp(0),
        Start((0,)),
        Wait(6),
        ShutDown((1,)),
        Restore(0),
        Start((0,)),
        Wait(2 * DAY),
        Laptop(beside=0),
    ],
    # A vote from the backup's source would surround the forgotten ones.
    "restore apart": [
        Founders((10, 30)),
        Wait(3),
        BackUp(0),
        Start((0,)),
        Wait(4),
        Restore(0),
        Partition((0,)),
        Start((0,)),
        Wait(1.5),
        ShutDown((0,)),
    ],
    # The leaver holds half of the expired pair, and no block can include its votes any more.
    "exit in a stall": [Founders(), Wait(3), ShutDown((1,)), Leave(0), Wait(2 * DAY)],
    # The stall lasts long enough for the proposer to skip most blocks.
    "idle weeks": [
        Founders(pruning=EVERYBODY),
        Wait(4),
        Sleep((1,)),
        Wait(14 * DAY),
        Laptop(beside=0),
        Join(2, at_checkpoint=True),
        PowerCut((0,)),
        Start((0,)),
        Laptop(beside=0),
    ],
    "holiday": [Founders((30, 10)), Wait(3), Sleep((1,)), Wait(LONG)],
    "stall": [Founders(), Wait(3), Sleep((1,)), Wait(LONG), Laptop(beside=0)],
}


def soak(*values):
    return pytest.param(*values, marks=pytest.mark.soak)


@pytest.mark.parametrize(
    "story",
    [
        "shrink",
        "halves",
        "restore",
        "keys",
        "folder",
        "exit in a stall",
        soak("all copied"),
        *map(soak, ("idle weeks", "inactive in the backup", "restore apart", "holiday", "stall")),
    ],
)
def test_the_group_ends_with_one_chain_all_voters_and_whole_bonds(story):
    outcome = SCENARIO.run(1, STORIES[story])
    assert not outcome.invariant, outcome
    # A laptop does not try without an active founder.
    laptops = sum(isinstance(step, Laptop) for step in STORIES[story])
    assert str(outcome).count("the laptop's job: opened") == laptops, outcome


@pytest.mark.parametrize(
    ("story", "variant", "invariant"),
    [
        ("halves", "time_replaces_voters", invariants.ONE_CHAIN),
        soak("shrink", "time_replaces_voters", invariants.ONE_CHAIN),
        soak("restore", "records_are_trusted", invariants.ONE_CHAIN),
        soak("restore apart", "records_are_trusted", invariants.BONDS),
        soak("keys", "restores_are_restarts", invariants.ONE_CHAIN),
        soak("inactive in the backup", "restores_are_restarts", invariants.BONDS),
        soak("folder", "copies_pass_unnoticed", invariants.ONE_CHAIN),
        soak("holiday", "nobody_wakes", invariants.VOTERS),
        soak("stall", "nobody_is_a_witness", invariants.FINALITY),
        ("stall", "laptops_need_finality", invariants.LAPTOP),
    ],
)
def test_a_missing_rule_is_noticed(story, variant, invariant):
    outcome = SCENARIO.run(1, STORIES[story], variant)
    assert outcome.invariant == invariant, outcome


async def weekend(world, late_epochs):
    group = await found(world, FOUR)
    server = group.nodes[0]
    await live(group, Wait(3), Sleep((1, 2)), ShutDown((3,)))
    friday = group.epoch
    for epoch in range(3 * DAY + 1):
        assert server.weight(), "the server can no longer propose"
        if epoch % DAY == 0:
            await live(group, Laptop(beside=0))
        await live(group, Wait(1))
    assert server.final < friday
    assert group.is_believed
    if late_epochs:
        await live(group, Partition((0,)), Start(EVERYBODY), Wait(late_epochs))
    await meet(group)
    await live(group, Laptop(beside=0))
    assert not group.is_believed, "the laptop still takes a node's word"


@pytest.mark.parametrize("late_epochs", [soak(0), 5], ids=["with a link", "before the link"])
def test_a_laptop_works_through_a_weekend_and_verifies_again_when_the_others_return(late_epochs):
    outcome = simulate(weekend, late_epochs)
    assert not outcome.invariant, outcome


async def succession(world):
    group = await found(world, Founders(pruning=EVERYBODY))
    await live(group, Wait(4), Join(2, bonds=8, at_checkpoint=True), Wait(2), Work(2, bonds=8), Wait(3))
    founder, leaver, newcomer = group.nodes
    assert newcomer.engine.start_block > 0
    assert newcomer.weight() >= 8 * COVERED_FUEL > 2 * GRANT
    await live(group, Partition((2,)), Wait(LONG), PowerCut(EVERYBODY), Wait(DAY))
    await meet(group)
    await live(group, Leave(1), Wait(2))
    assert leaver.has_left
    await meet(group)
    assert founder.engine.first_state > 0


def test_a_newcomer_from_a_checkpoint_earns_most_weight_and_a_founder_leaves():
    outcome = simulate(succession)
    assert not outcome.invariant, outcome
