"""A stranger makes any calls of the court, the job market and the registry, while a requester disputes.

The stranger holds the miner that has cheated the requester, a second miner, an account and the hostile
contract. When it has finished, the requester runs its command to the end, and the jurors finish their work.
"""

import asyncio
import random

from noria.client.disputes.values import State
from noria.execution.spec.forks import WAGES
from tests.simulation.court import invariants
from tests.simulation.court.parties import PARAMETERS, Parties, Setup
from tests.simulation.court.steps import (
    AwaitVerdict,
    BaseFee,
    Call,
    Dispute,
    FallAsleep,
    Offend,
    Pause,
    Reorganise,
    Reply,
    RestartJuror,
)
from tests.simulation.court.stranger import ACTORS, CALLS, HOSTILE, MINERS, Stranger
from tests.simulation.court.variants import VARIANTS
from tests.simulation.kernel.chain import FINAL_DEPTH
from tests.simulation.kernel.storms import Scenario
from tests.simulation.kernel.trace import now, say
from tests.simulation.kernel.world import World

CALM_SECONDS = 600
"""Enough for a case behind one of each of the stranger's units, twice."""
OPENINGS = {
    "court": ("ask", "ask", "seal", "convict"),
    "market": ("open", "open_directed"),
    "registry": ("unbond",),
}
UNBONDING = Pause(PARAMETERS.unbonding_epochs * PARAMETERS.epoch_slots)


def with_preparation(name: str, actor: int, first: int, second: int) -> list:
    """Return a call after the steps that it needs, which chance alone would rarely put in this order."""

    def call(name: str, patience: int = 4, actor: int = actor) -> Call:
        return Call(name, actor, first, second, patience)

    def hire(miner: int) -> list:
        """Open a job for a miner of the stranger, with a session key of the stranger and 40 NOR."""
        return [Call("open_directed", actor, 2, miner, 4), Pause(1)]

    # Only a contract can fail to take a payment.
    contract = ACTORS.index(HOSTILE)
    decided = [call("ask"), AwaitVerdict()]
    refunded = [call("open", actor=contract), Pause(1), call("close", actor=contract)]
    paid = [call("register", 12, contract), Pause(1), *hire(contract), Call("commit", contract, 2, 1, 4)]
    before = {
        **dict.fromkeys(("settle", "convict"), decided),
        **dict.fromkeys(("extend", "top_up", "raise_cap", "close"), (call("open_directed"), Pause(1))),
        "assign": [call("open")],
        "draw": [call("ask")],
        "claim_fees": [call("ask"), call("seal", 12), Pause(30), call("reveal", 8), AwaitVerdict()],
        "seal": [call("ask"), Pause(8)],
        "reveal": [call("ask"), call("seal", 12), Pause(30)],
        "collect": [*decided, call("convict"), Pause(1), call("commit")],
        "refund": [call("open_directed"), Pause(1), call("close"), Pause(3)],
        "commit_approved": hire(1),
        "approve": [*hire(1), Call("commit", 1, 2, 1, 4), Pause(1)],
        "finalize": [call("commit"), Pause(3)],
        "claim": paid if second % 2 else refunded,
        "withdraw": [call("unbond"), UNBONDING],
        # The first two actors are miners from the start.
        **dict.fromkeys(("suspend", "wake"), (FallAsleep(actor % 2), Pause(1))),
    }
    return [*before.get(name, []), call(name, 8)]


async def play(world: World, steps: list):
    """Return the parties, and the dispute at its end."""
    parties = Parties(world, next((each for each in steps if isinstance(each, Setup)), Setup()))
    await parties.prepare()
    stranger = Stranger(parties)
    for step in steps:
        if not isinstance(step, Setup):
            await step.play(parties, stranger)
    dispute = await _calm(parties)
    await invariants.end_job(parties)
    await invariants.check_verdicts(parties)
    await invariants.check_requester(parties, dispute)
    await invariants.check_jurors(parties)
    await invariants.check_places(parties)
    await invariants.check_balances(parties)
    return parties, dispute


async def _calm(parties: Parties):
    world = parties.world
    # Dropped transactions return, and the last calls get their block.
    await asyncio.sleep(FINAL_DEPTH)
    say("the stranger has finished")
    if parties.dispute is not None:
        world.require(await world.until(parties.dispute.done, CALM_SECONDS, 1), "every follower reads on")
    await asyncio.sleep(parties.setup.fork_seconds + 1 - now())
    parties.start_dispute()

    def is_quiet() -> bool:
        return parties.dispute.done() and not any(service.duty.open_cases for _, service in parties.jurors)

    world.require(await world.until(is_quiet, CALM_SECONDS, 1), "every follower reads on")
    for process in parties.chain.process, *(process for process, _ in parties.jurors):
        process.kill()
    parties.dev.set_mining(automine=True)
    [dispute] = parties.dispute.result()
    say("the dispute ends as", dispute.state)
    world.require(dispute.state is not State.ACQUITTED, "an honest case gets a verdict", dispute)
    return dispute


def draw(dice: random.Random) -> list:
    # A case that was drawn before the fork has no reserved time, so only a quick unit is sure of a verdict.
    setup = dice.choice((Setup(), Setup(0, 12), Setup(dice.choice((12, 50, 90)))))
    # Few kinds of call and few actors, so that the calls meet. Most calls need a case or a job first.
    groups = dice.choice(([*CALLS], ["court"], ["court"], ["court", "market"], ["market"], ["registry"]))
    names = [name for group in groups for name in dice.sample(CALLS[group], len(CALLS[group]) // 2)]
    names += [name for group in groups for name in OPENINGS[group]]
    # A suspension changes the draws of juries and jobs, so it also meets the other groups.
    names += ["suspend"] * (dice.random() < 0.2)
    if {"commit_approved", "approve", "finalize"} & set(names) and dice.random() < 0.7:
        setup = Setup(90, first_fork=WAGES)
    actors = dice.sample(range(4), dice.randint(1, 3))
    faults = [
        lambda: Reorganise(dice.randint(1, 5)),
        lambda: BaseFee(dice.choice((2, invariants.BASE_FEE_MAX // 10**9))),
        lambda: Reply(dice.random() < 0.5),
        lambda: Offend(dice.choice(actors), dice.randrange(len(MINERS))),
        lambda: FallAsleep(dice.choice(actors)),
        Dispute,
    ]
    steps = []
    pauses = [Pause(1), Pause(3), Pause(3), Pause(10), Pause(25), AwaitVerdict()]
    if groups == ["registry"]:
        pauses.append(UNBONDING)
    prepared = set()
    for _ in range(dice.randint(3, 8)):
        for _ in range(dice.randint(1, 6)):
            name = dice.choice(names)
            call = name, dice.choice(actors), dice.randrange(12), dice.randrange(12)
            if name not in prepared and dice.random() < 0.7:
                prepared.add(name)
                steps += with_preparation(*call)
            else:
                steps.append(Call(*call, patience=dice.choice((0, 0, 0, 0, 4, 4, 4, 12))))
        if dice.random() < 0.4:
            steps.append(dice.choice(faults)())
        steps.append(dice.choice(pauses))
    steps.insert(dice.randrange(len(steps)), Dispute())
    # One restart repeats a run. More could use up a phase, and so take half of the seats away.
    if dice.random() < 0.2:
        steps.insert(dice.randrange(len(steps)), RestartJuror(dice.randrange(2)))
    return [setup, *steps]


SCENARIO = Scenario(draw, play, VARIANTS)
