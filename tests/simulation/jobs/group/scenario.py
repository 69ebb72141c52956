"""A group's verified, native and detached jobs, on branches that lose.

The wallet's money comes from an issuer that is sometimes off. The chain rests, machines come late, and the
wallet's other jobs leave transactions that return under other numbers. All machines are honest, so only a
scarce budget may fail a call.
"""

import random
from collections import Counter
from contextlib import closing

from noria.market.requester.errors import BudgetSpent
from noria.market.requester.journal import JobJournal
from noria.primitives.keys import PrivateKey
from tests.simulation.jobs.group.member import Member
from tests.simulation.jobs.group.steps import ComeLate, IssuerAway, OtherJob, Rest, Unbond
from tests.simulation.jobs.group.variants import VARIANTS
from tests.simulation.jobs.invariants import own_jobs
from tests.simulation.jobs.steps import BeginBranch, Congest, Kill, LoseBranch, Pause
from tests.simulation.jobs.sweep import LIMIT, Run, Sweep
from tests.simulation.kernel.storms import Scenario
from tests.simulation.kernel.trace import say
from tests.simulation.kernel.world import World

END_SECONDS = 1_500
"""The time for the last script. The longest absence and the longest pause between attempts fit in twice."""
AMPLE = 8
"""A budget of this many limits for each call pays for two replicas on each of three branches, and more."""
SETTLE_SECONDS = 8
"""Miners have committed a closed job's receipts after this time."""


async def play(world: World, steps: list) -> Member:
    member = Member(world, next((each for each in steps if isinstance(each, Sweep)), Sweep(wallet=0)))
    await member.prepare()
    for step in steps:
        if not isinstance(step, Sweep):
            await step.play(member)
    world.require(await member.wait(END_SECONDS), "the script ends")
    await Pause(SETTLE_SECONDS).play(member)
    await _check_budgets(member)
    _check_calls(member, steps)
    return member


async def _check_budgets(member: Member) -> None:
    """Compare each script's budget with all that its jobs have signed, and with what the chain has paid."""
    with closing(JobJournal()) as journal:
        rows = sorted(journal.jobs(), key=lambda row: -row.id)
    titles = {PrivateKey(row.session_key).address: row.title for row in rows}
    signed = Counter()
    paid = Counter()
    for key, totals in member.vouchers.items():
        signed[titles[key]] += sum(totals.values())
    for found in await own_jobs(member):
        paid[titles.get(found.job.session_key)] += found.committed
    for index, program in enumerate(member.programs):
        name = program.process.name
        say(name, "has signed", signed[name] / LIMIT, "and paid", paid[name] / LIMIT)
        if (cost := member.costs.get(name)) is not None:
            member.world.require(cost >= paid[name], "the reported cost covers all pay", cost / LIMIT)
        if program.step.budget is not None:
            # A later script may adopt a detached job, and top it up.
            runs = member.programs[index:] if member.sweep.kind == "detached" else [program]
            allowed = round((program.step.budget + sum(each.step.top_up for each in runs)) * LIMIT)
            details = f"{name} has signed {signed[name]} and paid {paid[name]} of {allowed} wei"
            member.world.require(max(signed[name], paid[name]) <= allowed, "no budget is exceeded", details)


def _check_calls(member: Member, steps: list) -> None:
    budgets = [each.step.budget for each in member.programs if each.step.budget is not None]
    is_scarce = any(budget < AMPLE * len(member.numbers) for budget in budgets)
    errors = [error for each in member.programs for error in each.errors]
    unexcused = [each for each in errors if not (is_scarce and isinstance(each, BudgetSpent))]
    member.world.require(not unexcused, "no call fails", unexcused)
    starts_and_kills = [each for each in steps if isinstance(each, Run | Kill)]
    if not errors and starts_and_kills and isinstance(starts_and_kills[-1], Run):
        member.world.require(member.seen == set(member.numbers), "no call fails", member.seen)


def draw(dice: random.Random) -> list:
    kind = dice.choice(("detached", "native", "verified"))
    seconds = tuple(dice.choice((3, 7, 15, 19)) for _ in range(dice.randint(2, 6)))
    miners = 3 if kind == "verified" else dice.randint(1, 3)
    sweep = Sweep(kind, seconds, (1,) * miners, wallet=dice.choice((0, 0, 20)))
    count = len(seconds)
    budget = dice.choice((None, None, AMPLE * count, AMPLE * count, count, 2))
    run = Run(budget, top_up=dice.choice((0, 0, 2)))

    def sometimes(chance: float, *steps: object) -> tuple:
        return steps if dice.random() < chance else ()

    def pause() -> Pause:
        return Pause(round(dice.uniform(1, 12), 1))

    steps = [sweep, *sometimes(0.5, Rest())]
    if miners > 1:
        steps += sometimes(0.4, ComeLate(miners - 1, dice.choice((10, 25))))
    steps += sometimes(0.1, IssuerAway(30))
    # In the second order, the opening is final, and the branch has only top-ups, raises and commits.
    opens_first = dice.random() < 0.2
    steps += [run, Pause(10), BeginBranch()] if opens_first else [BeginBranch()]
    steps += sometimes(0.3, OtherJob(30, dice.choice((0, 60))))
    steps += [] if opens_first else [run]
    for loss in range(dice.choice((1, 1, 1, 2))):
        steps += [*([BeginBranch()] if loss else []), pause(), *sometimes(0.3, OtherJob())]
        is_killed = dice.random() < 0.2
        steps += [Kill(dice.randrange(8))] if is_killed else []
        steps += sometimes(0.35, IssuerAway(dice.choice((60, 200))))
        steps.append(LoseBranch(renumbers=dice.random() < 0.5, replays=dice.random() < 0.8))
        if miners == 3 and not loss:
            steps += sometimes(0.15, Unbond(1))
        steps += sometimes(0.05, Congest(240))
        steps += [pause(), run] if is_killed else [Pause(dice.choice((1, 50)))]
    return steps


SCENARIO = Scenario(draw, play, VARIANTS)
