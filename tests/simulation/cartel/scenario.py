"""A cartel with less than a third of the weight plays against three honest miners on real nodes.

The cartel follows a few habits, each in every slot or at one point of every epoch. Honest vote leaders must
end a stall meanwhile. Then the cartel falls silent, and finality must return.
"""

import asyncio
import random
from dataclasses import replace

from noria.consensus import fork_choice
from noria.consensus.slots import last_waiting_slot, vote_slot
from noria.consensus.votes.vote_leader import FREEZE_SLOTS, STALLED_EPOCHS, leader_deadline
from tests.chain import harness
from tests.simulation.cartel import invariants
from tests.simulation.cartel.cartel import Cartel
from tests.simulation.cartel.genesis import EPOCH, LEAK, LONG_STALL, PARAMETERS, QUICK_SECONDS, create_network
from tests.simulation.cartel.steps import EVERYBODY, Ambush, Build, Founders, Publish, Vote
from tests.simulation.cartel.variants import VARIANTS
from tests.simulation.kernel.storms import Scenario
from tests.simulation.kernel.trace import now, say
from tests.simulation.kernel.world import World

CALM_EPOCHS = 8
"""Finality needs two epochs, a pardon two more, and slow lies can still revert blocks for a few."""
VOTE = vote_slot(PARAMETERS, 0)
FREEZE = VOTE - FREEZE_SLOTS
LAST_WAIT = last_waiting_slot(PARAMETERS, 0)
DEADLINE = leader_deadline(PARAMETERS, 0)


async def play(world: World, steps: list) -> invariants.Auditor:
    founders = next((step for step in steps if isinstance(step, Founders)), Founders())
    # Each story has a process of its own.
    fork_choice.LONG_STALL_EPOCHS = LONG_STALL
    network, keys = create_network(world.folder, founders, world.seed)
    honest = (await harness.running(network, len(EVERYBODY))).nodes.copy()
    cartel = Cartel(network, founders, keys)
    network.nodes.append(cartel)
    await cartel.start()
    auditor = invariants.Auditor(founders, honest)
    watching = honest[0].chain.spawn(auditor.watch())
    habits = [step for step in steps if not isinstance(step, Founders)]
    moves = [(step.at + step.every * turn, step) for step in habits for turn in range(step.times)]
    for time, step in sorted(moves, key=lambda move: move[0]):
        await asyncio.sleep(time - now())
        await step.play(cartel)
    say("the cartel falls silent")
    epoch = int(now()) // EPOCH
    # Absent weight delays finality until it is inactive. The last fork can restart that count.
    epochs = CALM_EPOCHS + (2 * LEAK if founders.absent_percent else 0)
    returns = await world.until(
        lambda: all(node.chain.tree.final.epoch > epoch for node in honest), epochs * EPOCH
    )
    auditor.require(returns, invariants.FINALITY, f"not within {epochs} epochs after epoch {epoch}")
    assert not watching.done()
    auditor.check_final_blocks(cartel.lies)
    auditor.report(world)
    return auditor


def draw(dice: random.Random) -> list:
    # The honest miners that are online keep a majority, and more than twice the cartel's weight.
    percent, absent_percent = dice.choice(((21, 0), (25, 0), (30, 0), (33, 0), (33, 0), (25, 15)))
    founders = Founders(
        percent=percent,
        keys=dice.choice((1, 1, 2, 4)),
        false_units=dice.choice((0, 6, 12, 24)),
        absent_percent=absent_percent,
        key_tries=dice.choice((1, 1, 1, 4)),
        delay=dice.choice((0.02, 0.1, 0.2)),
    )
    epochs = dice.choice((2, 3, 4, 6, LEAK + 6))
    habits = [_habit(dice, founders, epochs) for _ in range(dice.randint(1, 5))]
    if dice.random() < 0.3:
        # Habits alone seldom stall finality for long enough to meet a leader.
        habits = [*_splits(dice, founders), *habits[: dice.randrange(3)]]
    elif dice.random() < 0.2:
        # Each well-timed lie uses up a key.
        founders = replace(founders, keys=16, false_units=24)
        aim = dice.choice(
            (FREEZE, LAST_WAIT, LAST_WAIT, LAST_WAIT, DEADLINE)
        ) + founders.delay * dice.uniform(-1, 2)
        to = dice.choice((EVERYBODY, (dice.randrange(3),), (0, 1)))
        habits = [
            Ambush(at=0.55, times=(LEAK + 6) * EPOCH, aim=round(aim, 2), to=to),
            *habits[: dice.randrange(3)],
        ]
    return [founders, *habits]


def _splits(dice: random.Random, founders: Founders) -> list[Build]:
    """Try to split the first votes, and then aim at any moment of the leaders' epochs."""
    early = -1.7 * founders.delay
    steps = [Build(at=round(EPOCH + VOTE + early, 2), on="race", honest_votes=False, to=(0,))]
    for epoch in range(2, LEAK + 6):
        aims = (FREEZE + early, VOTE + early, VOTE - founders.delay / 2, DEADLINE + early, DEADLINE + early)
        at = epoch * EPOCH + (VOTE + early if epoch < STALLED_EPOCHS else dice.choice(aims))
        steps.append(Build(at=round(at, 2), on="target", blocks=1, own_votes=True, to=(dice.randrange(3),)))
    return steps


def _habit(dice: random.Random, founders: Founders, epochs: int) -> Build | Publish | Vote:
    first = dice.choice((0, 0, dice.randrange(epochs)))
    lasts = dice.choice((1, epochs - first, epochs - first))
    # Most happens at an epoch's start, at its vote, at the ends of the waits, and at its seed.
    slot = dice.choice((0, FREEZE, VOTE, VOTE, LAST_WAIT, DEADLINE, 2 * EPOCH // 3, dice.randrange(EPOCH)))
    # A message that is sent between one and two delays before a slot reaches only its recipients in time.
    offset = dice.choice((-0.45, -1.7 * founders.delay, -founders.delay / 2, 0.1, 0.5))
    every = dice.choice((1, EPOCH, EPOCH))
    at = round(max(1, first * EPOCH + slot) + offset, 2)
    when = {"at": at, "every": every, "times": lasts * EPOCH // every}
    to = dice.choice((EVERYBODY, EVERYBODY, (dice.randrange(3),), (0, 1)))
    kind = dice.choice((Build, Build, Build, Build, Publish, Vote))
    if kind is Publish:
        return Publish(**when, keep=dice.choice((0, 0, 1)), to=to)
    if kind is Vote:
        return Vote(**when, like=dice.randrange(3), to=to)
    # U_MAX lets a unit run for two minutes.
    slow = round(dice.uniform(1, 3 * EPOCH), 1)
    on = dice.choice(("head", "head", "private", "target", "race", "race", "seed"))
    return Build(
        **when,
        on=on,
        back=dice.choice((0, 0, 0, 1, 2)),
        blocks=dice.choice((1, 99, 99)),
        honest_votes=dice.random() < 0.6,
        own_votes=dice.random() < 0.5,
        lie_seconds=dice.choice((None, QUICK_SECONDS, 0.3, slow, slow)),
        true_seconds=dice.choice((QUICK_SECONDS, QUICK_SECONDS, 0.3, slow)),
        to=() if dice.random() < (0.8 if on == "private" else 0.1) else to,
    )


SCENARIO = Scenario(draw, play, VARIANTS)
