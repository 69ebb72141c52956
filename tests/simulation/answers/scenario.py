"""A cartel of hired miners tries to pass wrong answers through a model's gateway.

One gateway bans a liar after a few answers, which is too few to test a probability. A story therefore starts
a new gateway whenever the last liar is banned, until its requests are used up.
"""

import asyncio
import random

from tests.simulation.answers.invariants import Tally
from tests.simulation.answers.stage import Stage, replace_model_and_chain
from tests.simulation.answers.steps import (
    Announce,
    BrokenMachine,
    Habit,
    LateHonestMiners,
    Serve,
    SlowChecks,
    SpentCaps,
)
from tests.simulation.answers.variants import VARIANTS
from tests.simulation.kernel.storms import Scenario
from tests.simulation.kernel.trace import say
from tests.simulation.kernel.world import World

PROMPT_TOKENS = 5
TURNS = 3


async def play(world: World, steps: list) -> None:
    replace_model_and_chain()
    tally = Tally(world)
    dice = world.dice("miners")
    while True:
        before = tally.requests
        stage = Stage(steps, dice, tally.on_ban)
        await asyncio.gather(*(_converse(stage, tally, client) for client in range(stage.options.clients)))
        await stage.stop()
        tally.on_stop(stage)
        if tally.requests in (before, stage.options.requests):
            break
    say(f"{tally.requests} requests; {tally.liars} liars have passed {len(tally.passed)} wrong answers")


async def _converse(stage: Stage, tally: Tally, client: int) -> None:
    """Ask in short conversations, in which each prompt extends the one before."""
    turn = 0
    while stage.has_liar and tally.requests < stage.options.requests:
        tally.requests += 1
        conversation, length = divmod(turn, TURNS)
        prompt = (client, conversation, *[0] * (PROMPT_TOKENS + length))
        tally.on_reply(stage, *await stage.ask(prompt))
        turn += 1


def draw(dice: random.Random) -> list:
    miners = dice.choice((2, 3, 4, 4, 4, 6))
    members = dice.randint(min(2, miners - 1), min(3, miners - 1))
    is_machine_broken = dice.random() < 0.25
    serve = Serve(
        check=dice.choice(("sample", "sample", "all", "all", "before")),
        checker=dice.choice(("miner",) * 7 + ("local",)),
        miners=miners,
        members=members,
        clients=dice.choice((1, 3, 8)),
        is_streamed=dice.random() < 0.5,
        # No statistics apply to a broken machine, so a few requests show all.
        requests=100 if is_machine_broken else Serve.requests,
    )
    # A member that waits for its first check, or its first ten, has earned all the trust that there is.
    liars = range(dice.choice((1, 1, members)))
    steps = [serve]
    steps += [Habit(each, "question", "lie", dice.choice((0, 1, 1, 3, 12)), _chance(dice)) for each in liars]
    for _ in range(dice.choice((0, 1, 2, 3, 6))):
        on, act, amount = _deed(dice)
        chance = _chance(dice)
        actors = dice.choice(([dice.randrange(members)], range(members)))
        steps += [Habit(member, on, act, amount, chance) for member in actors]
    others = [
        Announce(dice.randrange(members), dice.choice((0, 64))),
        SlowChecks(dice.choice((5, 100))),
        LateHonestMiners(),
        SpentCaps(),
    ]
    steps += [step for step in others if dice.random() < 0.3]
    return steps + [BrokenMachine()] * is_machine_broken


def _chance(dice: random.Random) -> float:
    return dice.choice((1, 1, 1, 0.5, 0.1))


def _deed(dice: random.Random) -> tuple[str, str, float]:
    # A unit is given up after 30 s, and its miner is then avoided for a minute.
    anywhere = [
        ("delay", dice.choice((2, 25, 100))),
        ("leave", dice.choice((1, 70))),
        ("refuse", 0),
        ("fail", 0),
    ]
    on = dice.choice(("question", "lie", "truth"))
    special = ("abort", dice.choice((1, 2))) if on == "question" else ("accuse", 0)
    return on, *dice.choice([*anywhere, special, special])


SCENARIO = Scenario(draw, play, VARIANTS)
