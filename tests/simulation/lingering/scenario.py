"""Scripts leave their jobs lingering, later ones adopt them, and guards close them.

Scripts and commands start side by side in a storm. Then the weather calms, all programs and guards must end,
and the accounts are audited.
"""

import asyncio
import random
from collections.abc import Callable
from dataclasses import replace

from tests.simulation.jobs import invariants as accounts
from tests.simulation.jobs.steps import (
    Congest,
    Cut,
    Delay,
    FillDisk,
    Kill,
    Lose,
    Pause,
    Reorganise,
    Restart,
    Skew,
    Stall,
    StallFinality,
    Wait,
)
from tests.simulation.kernel.processes import PROCESSES
from tests.simulation.kernel.storms import Scenario
from tests.simulation.kernel.trace import now, say
from tests.simulation.kernel.world import World
from tests.simulation.lingering import invariants
from tests.simulation.lingering.desk import Desk, Market
from tests.simulation.lingering.steps import Cancel, CtrlC, KillGuard, Pay, Reboot, Script, StallGuard
from tests.simulation.lingering.variants import VARIANTS


async def play(world: World, steps: list) -> Desk:
    desk = Desk(world, next((each for each in steps if isinstance(each, Market)), Market()))
    await desk.prepare()
    invariants.watch(desk)
    for step in steps:
        if not isinstance(step, Market):
            await step.play(desk)
    await _calm(desk)
    world.require(await desk.wait(invariants.PROGRAM_SECONDS), "in calm weather a program ends")
    invariants.check_errors(desk)
    await invariants.check_guards(desk)
    await accounts.check_refunds(desk)
    await invariants.audit(desk)
    return desk


async def _calm(desk: Desk) -> None:
    say("the weather calms")
    desk.world.calm()
    for miner in desk.miners:
        miner.start()
    await asyncio.sleep(max(each.stalled_until for each in PROCESSES.values()) - now())
    await accounts.wait_for_finality(desk)


def draw(dice: random.Random) -> list:
    market = Market(dice.choice((1, 1, 2)))
    events = [each for each in _events(dice, market.miners) if dice.random() < 0.25] or [lambda: Pause(1)]
    linger = dice.choice((2, 6, 12))
    terms = {"budget": dice.choice((500, 500, 30)), "miners": dice.randint(1, market.miners)}

    def script() -> Script:
        seconds = tuple(dice.choice((1, 1, 3)) for _ in range(dice.randint(1, 3)))
        other = dice.choice(({},) * 8 + ({"budget": 400}, {"linger": 0}, {"executors": 2}))
        return Script(seconds, **{"linger": linger} | terms | other)

    def pause() -> Pause:
        # An adoption takes about a tenth of a second.
        return Pause(dice.choice((0, 0.1, round(dice.uniform(0, 3), 1))))

    def some_events() -> list:
        count = dice.choice((0, 0, 1, 1, 2))
        return [step for _ in range(count) for step in (pause(), dice.choice(events)())]

    steps = [script(), *(some_events() if dice.random() < 0.3 else []), Wait()]
    for _ in range(dice.randint(1, 3)):
        # The next script often comes just as the guard's time is over.
        steps += [*some_events(), Pause(dice.choice((0, 0, 1, round(linger + dice.uniform(-0.4, 0.2), 2))))]
        steps += [script() for _ in range(dice.choice((1, 1, 2)))]
        steps += [*some_events(), Wait()]
    steps += [*some_events(), Pause(dice.choice((0, 0, linger)))]
    return [replace(market, is_native=dice.random() < 0.5), *steps]


def _events(dice: random.Random, miners: int) -> list[Callable[[], object]]:
    def anyone() -> str:
        return dice.choice(("laptop", f"miner{dice.randrange(miners)}"))

    def seconds() -> int:
        return dice.choice((2, 6, 12, 35))

    def step() -> int:
        return dice.randrange(12)

    return [
        lambda: Kill(step()),
        lambda: Kill(dice.randrange(60)),
        CtrlC,
        Cancel,
        lambda: Pay(dice.choice((0, 0.55, 1)), dice.choice((1, 20)), by_node=dice.random() < 0.3),
        lambda: KillGuard(dice.choice((None, dice.randrange(6)))),
        lambda: StallGuard(seconds(), dice.randrange(4)),
        Reboot,
        lambda: Stall(anyone(), seconds(), step()),
        lambda: FillDisk("laptop", seconds(), step()),
        lambda: Restart(dice.randrange(miners), seconds(), dice.choice((None, step()))),
        lambda: Cut(anyone(), seconds()),
        lambda: Delay(anyone(), seconds(), dice.choice((0.5, 2))),
        lambda: Lose(anyone(), seconds(), dice.choice((0.1, 0.5))),
        lambda: Skew("laptop", dice.choice((-600, -5, 5, 600))),
        lambda: Congest(seconds()),
        lambda: StallFinality(seconds()),
        lambda: Reorganise(dice.randint(1, 6), renumbers=dice.random() < 0.5),
        lambda: Reorganise(6, copies=dice.choice((1, 1, 9))),
    ]


SCENARIO = Scenario(draw, play, VARIANTS)
