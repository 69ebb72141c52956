"""Noria's executors run unchanged on the models of the miners and of the user's computer."""

import os

import pytest

from noria import Executor, NativeExecutor
from noria.client.job.guard import GUARD_VARIABLE
from tests.simulation.jobs.calls import argument, value
from tests.simulation.jobs.functions import compute
from tests.simulation.jobs.laptop import WALLET, Laptop
from tests.simulation.jobs.miners import Miner, start_chain
from tests.simulation.kernel.client import simulate

pytestmark = pytest.mark.long


def verified(_):
    with Executor(wallet=WALLET, miners=3, resume="sweep") as executor:
        return executor.submit(compute, argument(1, 5)).result()


def native(miners, **options):
    options |= {"wallet": WALLET, "miners": miners, "memory": "1 GiB", "time_limit": 20, "resume": "sweep"}
    with NativeExecutor("1 NOR", **options) as executor:
        return executor.submit_command(["compute", argument(1, 5)]).result()


def detached(miners):
    return native(miners, detach="1d")


async def one_call(world, script):
    os.environ[GUARD_VARIABLE] = "off"
    await start_chain(world, 3)
    miners = [Miner(world, number) for number in range(3)]
    for miner in miners:
        miner.start()
    laptop = Laptop(world)
    await world.until(lambda: all(miner.service for miner in miners), 10)
    result = await laptop.run(laptop.new_process(), lambda: script([miner.key.address for miner in miners]))
    world.require(result == value(1), "the call returns its value", result)


@pytest.mark.parametrize("script", [verified, native, detached])
def test_a_call_returns_its_value(script):
    outcome = simulate(one_call, script)
    assert not outcome.invariant, str(outcome)
