"""The programs of one laptop take turns at opening their jobs."""

import asyncio
from functools import partial

import pytest

from noria import NativeExecutor
from noria.account.wallet import GroupDeclines
from noria.client.job import setup
from noria.market.requester.job_contract import JobContract
from noria.market.requester.lifecycle.unlocking import TURN_SECONDS
from noria.primitives.types import NOR
from tests.simulation.jobs import calls
from tests.simulation.jobs.laptop import WALLET
from tests.simulation.jobs.shared_stories import check
from tests.simulation.kernel.processes import current
from tests.simulation.kernel.trace import now
from tests.simulation.submit.group import Group

pytestmark = pytest.mark.long
SOON_SECONDS = 40


async def decline(*_):
    raise GroupDeclines("the invitation's money is used up")


def program(number):
    with NativeExecutor(wallet=WALLET, memory="256 MiB", time_limit=40) as executor:
        return executor.submit_command(["compute", calls.argument(number, 10)]).result()


async def four_programs_share_one_wallet(world, accident):
    """Each first counts on half of the wallet. The accident meets the first one in its turn."""
    group = Group(world, (4,), [], lambda *_: None)
    await group.start(200 * NOR)
    setup.faucet = decline
    victims = []
    open_job = JobContract.open

    async def meet_accident(*arguments):
        if accident and not victims:
            victims.append(victim := current())
            act = victim.kill if accident == "kill" else partial(victim.stall, 10 * TURN_SECONDS)
            victim.before_step(0, act, "receipt")
        return await open_job(*arguments)

    JobContract.open = meet_accident

    async def time_to_run(numbers):
        began = now()
        runs = {}
        for number in numbers:
            process = group.laptop.new_process()
            runs[process] = asyncio.create_task(group.laptop.run(process, partial(program, number)))
        await world.until(lambda: all(run.done() or each in victims for each, run in runs.items()), 600)
        for number, (process, run) in zip(numbers, runs.items(), strict=True):
            assert process in victims or run.result() == calls.value(number)
        return now() - began

    assert await time_to_run(range(4)) < SOON_SECONDS + (TURN_SECONDS if accident == "stall" else 0)
    assert await time_to_run([4]) < SOON_SECONDS


@pytest.mark.parametrize("accident", ["", "kill", "stall"])
def test_four_programs_share_one_wallet(accident):
    check(four_programs_share_one_wallet, accident)
