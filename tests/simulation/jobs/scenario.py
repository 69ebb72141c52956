"""Verified, native and detached jobs with ``resume``, from the user's executor to the contracts.

A story runs one script several times in a storm. Then the weather calms, the script runs to its end, and the
accounts are audited.
"""

import asyncio
import random
from collections.abc import Callable
from dataclasses import replace

from tests.simulation.jobs import invariants
from tests.simulation.jobs.steps import (
    Congest,
    Cut,
    Delay,
    FillDisk,
    Interrupt,
    Kill,
    Lose,
    Pause,
    Reorganise,
    Restart,
    Skew,
    Slow,
    Stall,
    StallFinality,
    StayAway,
    Wait,
)
from tests.simulation.jobs.sweep import DAY, Collect, Run, Sweep, User
from tests.simulation.jobs.variants import VARIANTS
from tests.simulation.kernel.storms import Scenario
from tests.simulation.kernel.trace import now, say
from tests.simulation.kernel.world import World

SHORT_DEADLINE = 25
"""Just above a call's time limit, so that stories reach the deadline while calls run or wait."""


async def play(world: World, steps: list) -> User:
    user = User(world, next((each for each in steps if isinstance(each, Sweep)), Sweep()))
    await user.prepare()
    for step in steps:
        if not isinstance(step, Sweep):
            await step.play(user)
    await user.interrupt()
    await _calm(user)
    await invariants.check_calm_run(user)
    await invariants.check_refunds(user)
    await invariants.audit(user)
    return user


async def _calm(user: User) -> None:
    say("the weather calms")
    user.world.calm()
    for miner in user.miners:
        miner.start()
    await asyncio.sleep(max(miner.process.stalled_until for miner in user.miners) - now())
    await invariants.wait_for_finality(user)


def draw(dice: random.Random) -> list:
    kind = dice.choice(("detached", "detached", "detached", "native", "verified"))
    # Only long calls are still at their miners when the script leaves.
    times = dice.choice(((1, 3, 7, 15), (12, 15, 19))) if kind == "detached" else (1, 3, 7, 15)
    seconds = tuple(dice.choice(times) for _ in range(dice.randint(1, 5)))
    cores = tuple(dice.choice((1, 2)) for _ in range(3 if kind == "verified" else dice.randint(1, 3)))
    sweep = Sweep(
        kind,
        seconds,
        cores,
        collects=kind == "detached" and dice.random() < 0.4,
        pause=dice.choice((0, 0, 0.7)),
    )
    faults = [each for each in _faults(dice, len(cores)) if dice.random() < 0.25]
    budget = _budget(dice, sweep)
    deadline = dice.choice((SHORT_DEADLINE, SHORT_DEADLINE, DAY))
    steps = [sweep]
    for number in range(dice.choice((1, 1, 2, 2, 3))):
        if dice.random() < 0.2:
            budget = _budget(dice, sweep)
        top_up = dice.choice((0, 1, len(seconds)))
        leaves = kind == "detached" and dice.random() < 0.5
        collects = kind == "detached" and number and dice.random() < 0.3
        steps.append(Collect(dice.random() < 0.5) if collects else Run(budget, deadline, top_up, leaves))
        for _ in range(dice.randint(0, 3) if faults else 0):
            steps += [Pause(round(dice.uniform(0, 5), 1)), dice.choice(faults)()]
        if leaves:
            steps += [Wait(30), *([dice.choice(faults)()] if faults else []), StayAway()]
        else:
            ending = dice.choice((Kill(dice.randrange(40)), Kill(dice.randrange(8)), Interrupt(), Wait()))
            steps += [Pause(round(dice.uniform(0, 10), 1)), ending]
        if kind == "detached" and deadline == SHORT_DEADLINE and dice.random() < 0.7:
            steps.append(Pause(dice.choice((10, 20, 25))))
    if kind == "detached" and dice.random() < 0.3:
        # A user who expects only paid results returns with the budget of one call.
        steps += [Run(1), Wait()]
    return _with_a_slow_line(dice, *steps) if dice.random() < 0.2 else steps


def _with_a_slow_line(dice: random.Random, sweep: Sweep, *steps: object) -> list:
    """Give the calls data, and one computer a line on which the largest takes 9 s."""
    sizes = 0, 200_000, 1_100_000
    sweep = replace(sweep, shared_bytes=dice.choice(sizes), result_bytes=dice.choice(sizes))
    computer = dice.choice(("laptop", f"miner{dice.randrange(len(sweep.cores))}"))
    at = dice.choice((0, dice.randrange(len(steps))))
    return [sweep, *steps[:at], Slow(computer, 1, dice.choice((1, 8))), *steps[at:]]


def _budget(dice: random.Random, sweep: Sweep) -> float | None:
    count = len(sweep.seconds)
    return dice.choice((None, 1, 1.5, max(1, count - 1), count, 3 * count))


def _faults(dice: random.Random, miners: int) -> list[Callable[[], object]]:
    def miner() -> str:
        return f"miner{dice.randrange(miners)}"

    def anyone() -> str:
        return dice.choice(("laptop", miner()))

    def seconds() -> int:
        return dice.choice((2, 6, 12, 20, 35))

    def step() -> int:
        return dice.randrange(20)

    return [
        lambda: Restart(dice.randrange(miners), seconds()),
        lambda: Restart(dice.randrange(miners), seconds(), step()),
        lambda: Stall(anyone(), seconds(), step()),
        lambda: FillDisk(anyone(), seconds(), step()),
        lambda: Cut(anyone(), seconds()),
        lambda: Delay(anyone(), seconds(), dice.choice((0.5, 2, 11))),
        lambda: Lose(anyone(), seconds(), dice.choice((0.1, 0.5))),
        lambda: Skew(anyone(), dice.choice((-600, -20, 20, 600))),
        lambda: Congest(seconds()),
        lambda: StallFinality(seconds()),
        lambda: Reorganise(dice.randint(1, 6), renumbers=dice.random() < 0.5),
        lambda: Reorganise(6, copies=dice.choice((1, 1, 9))),
    ]


SCENARIO = Scenario(draw, play, VARIANTS)
