"""A cartel of miners plays against a verified job.

A seed draws the job, its units, a few of the cartel's habits and some trouble for honest miners. The cartel
keeps its habits until the job has ended, or has shown that it gets on in spite of them. At the end, its
members cash every voucher.
"""

import random
from collections.abc import Callable

from noria.market.protocol import LARGE_WINDOW
from tests.simulation.collusion import habits
from tests.simulation.collusion.calls import seconds_of
from tests.simulation.collusion.habits import CONDITIONS, FOR_EVER
from tests.simulation.collusion.invariants import Referee
from tests.simulation.collusion.stage import PATIENCE_SECONDS, Hire, JobStage
from tests.simulation.collusion.steps import Outage, SlowDown, Submit
from tests.simulation.collusion.variants import VARIANTS
from tests.simulation.jobs.steps import Pause
from tests.simulation.kernel.storms import Scenario
from tests.simulation.kernel.trace import now
from tests.simulation.kernel.world import World

STORM_SECONDS = 200
STALL_SECONDS = 8 * PATIENCE_SECONDS
STALL_FACTOR = 20
"""Some unit must end within `STALL_SECONDS` and so many times the longest unit's time.

The client waits ten times as long as a unit usually takes, and longer for each further duplicate.
"""
HELD_SECONDS = 2_000
"""Without a runtime, the client believes for this long that a miner works on the highest fuel limit."""


async def play(world: World, steps: list) -> JobStage:
    referee = Referee(world, next((each for each in steps if isinstance(each, Hire)), Hire()))
    stage = referee.stage
    for step in steps:
        if not isinstance(step, Hire):
            await step.play(stage)
    calm_at = now() + STORM_SECONDS
    scheduler = stage.runner.scheduler
    seconds = STALL_SECONDS + STALL_FACTOR * max(map(seconds_of, stage.units), default=0)
    while scheduler.live:
        seen = stage.progress_at
        has_moved = await world.until(lambda seen=seen: stage.progress_at > seen, seconds, pause=1)
        if not has_moved and not stage.hire.has_runtime and referee.is_budget_captured():
            # No miner can be paid, and this machine cannot run the units instead.
            return stage
        if not has_moved and not stage.hire.has_runtime:
            has_moved = await world.until(lambda seen=seen: stage.progress_at > seen, HELD_SECONDS, pause=1)
        world.require(has_moved, "the job finishes", f"{scheduler.live} units wait")
        if now() > calm_at:
            stage.cartel.give_up()
    stage.commit()
    await stage.close()
    referee.check_end()
    return stage


def draw(dice: random.Random) -> list:
    hire = _hire(dice)
    kinds = _habits(dice, (hire.miners + hire.spares).count("C"))
    strategy = [kinds[0](), *(dice.choice(kinds)() for _ in range(dice.randint(1, 4)))]
    seconds = dice.choice(((0.1,), (1,), (1,), (4,), (40,), (0.1, 0.1, 0.1, 40), (0.2, 1, 5), (1, 1, 1, 130)))
    timeline = []
    for _ in range(dice.randint(1, 3)):
        count = dice.choice((2, 5, 10) if max(seconds) > 5 else (2, 8, 20, 40))
        pace = dice.choice((0, 0, 0.2, 1))
        timeline += [
            Submit(count, seconds, pace, dice.random() < (0.7 if hire.tight else 0.15)),
            Pause(dice.choice((0, 5, 15))),
        ]
    if dice.random() < 0.35:
        slow = SlowDown(dice.randrange(4), dice.choice((3, 20)), dice.choice((5, 30)))
        outage = Outage(dice.randrange(4), dice.choice((3, 13, 40)), dice.choice((2, 8, 12)))
        timeline.insert(dice.randrange(0, len(timeline), 2), dice.choice((slow, outage, outage)))
    if dice.random() < 0.25:
        timeline.insert(dice.randint(0, len(timeline)), strategy.pop(dice.randrange(len(strategy))))
    if hire.tight and dice.random() < 0.5:
        # Only these jobs have units whose limits are worth a false demand, and a lie would risk a ban.
        strategy = [each for each in strategy if not isinstance(each, habits.Lie)]
        strategy += [kinds[-1](), kinds[-1]()]
    return [hire, *strategy, *timeline]


def _hire(dice: random.Random) -> Hire:
    replicas = dice.choice((1, 1, 2, 2, 2, 3))
    audit = dice.choice((0.0, 0.2, 1.0)) if replicas == 1 else 0.0
    colluders = dice.choice((1, 2, 2, 2, 3, 3, 4))
    # The honest miners can finish the job alone.
    miners = ["C"] * colluders + ["H"] * (max(2, replicas) + dice.choice((0, 0, 1, 2)))
    dice.shuffle(miners)
    choose = dice.choice(("best", "lot"))
    places = range(len(miners))
    tickets = [*places, *dice.choices(places, k=dice.randint(0, 8))]
    dice.shuffle(tickets)
    return Hire(
        miners="".join(miners),
        spares=dice.choice(("", "", "H", "CH")),
        tickets=tuple(tickets) if dice.random() < 0.5 else (),
        choose=choose,
        replicas=replicas,
        sample=dice.choice((0.0, 0.0, 0.0, 0.3)),
        audit=audit,
        has_runtime=dice.random() < 0.75,
        may_grow=dice.random() < 0.3,
        has_offsets=dice.random() < 0.2,
        tight=dice.random() < 0.15,
    )


def _habits(dice: random.Random, members: int) -> list[Callable[[], object]]:
    """Return the kinds of habit, first the lie and last the demand. Waits come most often."""

    def member() -> int | None:
        return dice.choice((None, None, dice.randrange(members)))

    def scope() -> dict:
        return {"when": dice.choice(list(CONDITIONS)), "member": member(), "share": dice.choice((1, 1, 0.3))}

    def move() -> dict:
        return {"at": dice.choice(("order", "order", "commitment", "reveal")), **scope()}

    def seconds() -> int:
        # A miner is replaced after 12 s, and a replica is stuck after 30 s at the earliest.
        return dice.choice((2, 5, 11, 14, 28, 45, FOR_EVER))

    def lie() -> habits.Lie:
        about = dice.choice(("output", "output", "fuel", "status"))
        when = dice.choice(("always", "shared", "shared", "enough", "enough", "enough", "later"))
        return habits.Lie(about, dice.choice((0, 0, 0, 12)), when=when, share=dice.choice((1, 1, 0.3)))

    refusals = ("full", "unpaid", "fuel-limit", "input-too-large", "number-taken", "closing")
    return [
        lie,
        lambda: habits.Hold(seconds(), **move()),
        lambda: habits.Hold(seconds(), True, when=dice.choice(("alone", "too few")), member=member()),
        lambda: habits.Hold(seconds(), True, **move()),
        lambda: habits.Leave(seconds(), dice.random() < 0.3, **move()),
        lambda: habits.Leave(dice.choice((14, 28)), when=dice.choice(("alone", "too few")), member=member()),
        lambda: habits.Fail(dice.choice(("machine", "machine", "cancelled", "fuel-limit")), **move()),
        lambda: habits.Refuse(dice.choice(refusals), **scope()),
        lambda: habits.SendTogether(**scope()),
        lambda: habits.Announce(
            *dice.choice(((1, 1), (30, 512), (30, 512), (2_000, LARGE_WINDOW))), member()
        ),
        lambda: habits.Outrun(dice.choice((0.01, 0.2)), member()),
        lambda: habits.Demand(dice.choice((0.1, 0.2, 0.5, 1, 1_000)), seconds(), **move()),
    ]


SCENARIO = Scenario(draw, play, VARIANTS)
