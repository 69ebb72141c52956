"""Requesters of both tiers fill a large miner and notice its growth. All tests run in virtual time."""

import asyncio

import pytest

from noria.market.protocol import LARGE_WINDOW, units_ahead
from noria.primitives.types import NOR
from tests.market.requester.fakes import Behaviour, FakeMiner
from tests.market.requester.job_inputs import inputs, right
from tests.market.requester.jobs import running_job
from tests.native.fake_miners import GIB, Miner, native_job
from tests.native.virtual_jobs import calls, virtual


def test_a_miners_claim_has_a_limit():
    assert units_ahead(2**53, 2**53) == LARGE_WINDOW


@pytest.mark.long
@pytest.mark.parametrize(("window", "at_first", "expected"), [(512, 100, 60), (LARGE_WINDOW, 1, 200)])
@virtual
async def test_units_follow_the_workers_of_a_large_miner_but_not_of_an_ordinary_one(
    window, at_first, expected
):
    miner = FakeMiner(1, Behaviour(workers=at_first, window=window, delay_seconds=2))
    async with running_job([miner], replicas=1, budget=20 * NOR) as job:
        await job.results(first := job.order(b"first"))
        right(first)
        miner.behaviour.workers = 100
        await job.results(job.order(b"second"))
        units = job.order(*inputs(210))
        await asyncio.sleep(1)
        assert len(next(iter(miner.assignments.values())).units) == expected
        await job.results(units)
        right(units)
        job.check_money()


@pytest.mark.long
@pytest.mark.parametrize(("window", "at_first", "expected"), [(2048, 80, 64), (LARGE_WINDOW, 1, 100)])
@virtual
async def test_calls_follow_the_workers_of_a_large_miner_but_not_of_an_ordinary_one(
    window, at_first, expected
):
    miner = Miner(1, cores=at_first, memory=at_first * GIB)
    miner.free_cores = asyncio.Semaphore(110)
    miner.behaviour.window = window
    async with native_job(miner) as world:
        await world.run(*calls(1))
        miner.behaviour.workers = 80
        await world.run(*calls(110, seconds=10, limit=20))
        assert miner.most_running == expected
