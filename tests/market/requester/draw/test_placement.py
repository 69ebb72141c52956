"""How a job finds its miners: the wait for the draw, and further draws for a long job."""

import asyncio

import pytest

from noria.bindings.market.calls import MINERS_MAX
from noria.market.requester.errors import NoMiners
from noria.market.requester.lifecycle.draw import REFUSED_BLOCKS
from noria.market.requester.rebalancing import BUSY_SECONDS
from tests.market.requester.fakes import Behaviour, truth
from tests.market.requester.far_miner import FarMiner
from tests.market.requester.verification.audited_jobs import audited, virtually

UNIT_SECONDS = 4


def machines(*cores):
    def machine(number, count):
        free = asyncio.Semaphore(count)

        async def run(data, fuel_limit):
            async with free:
                await asyncio.sleep(UNIT_SECONDS)
            return truth(data, fuel_limit)

        return FarMiner(number, Behaviour(workers=count, run=run, tells_running=True))

    return [machine(number, count) for number, count in enumerate(cores)]


def job_on(miners, may_grow=True):
    """A job whose first draw finds the first four miners."""
    return audited(miners[:4], spare=miners[4:], audit=0, may_grow=may_grow)


@pytest.mark.long
@virtually
async def test_a_long_job_reaches_the_large_machines():
    async with job_on(machines(*[2] * 8, 16, 16)) as user:
        await user.run(240)
        view = user.runner.view()
    assert user.endings() == {True: 240}
    done = [each.done for each in view.assignments]
    assert min(done[8:]) > 2 * max(done[:8])
    # Six draws find a miner, and the job sends none after the refusal.
    assert user.job.chain.calls.count("extend") == 7
    # The first four miners alone would need 240 s.
    assert view.seconds < 80


@pytest.mark.long
@virtually
async def test_a_job_stops_growing_at_sixteen_miners():
    async with job_on(machines(*[1] * 20)) as user:
        user.submit(200)
        await user.until(lambda: len(user.job.chain.rows) == MINERS_MAX)
        await asyncio.sleep(BUSY_SECONDS + 1)
        assert user.runner.scheduler.waiting
        assert user.job.chain.calls.count("extend") == MINERS_MAX - 4


@pytest.mark.long
@pytest.mark.parametrize(("units", "may_grow"), [(6, True), (16, False)], ids=["short job", "miners set"])
@virtually
async def test_other_jobs_keep_their_miners(units, may_grow):
    async with job_on(machines(*[1] * 6), may_grow) as user:
        await user.run(units)
    assert "extend" not in user.job.chain.calls


@pytest.mark.long
@virtually
async def test_a_job_grows_only_once_the_fork_has_begun():
    async with job_on(machines(*[1] * 6)) as user:
        user.job.chain.wages = False
        user.submit(100)
        await asyncio.sleep(2 * BUSY_SECONDS)
        assert "extend" not in user.job.chain.calls
        user.job.chain.wages = True
        await user.until(lambda: len(user.job.chain.rows) == 6)


@pytest.mark.parametrize("wages", [False, True])
@virtually
async def test_a_job_whose_miners_are_all_too_dear_gives_up_after_64_blocks(wages):
    async with job_on(machines(1, 1, 1, 1)) as user:
        chain = user.job.chain
        chain.wages, chain.refuses = wages, {"assign"}
        user.submit(1)
        await user.until(lambda: not user.runner.scheduler.live)
    with pytest.raises(NoMiners, match=r"within 64 blocks: no miner asks .* raise max_price"):
        user.units[0].future.result()
    assert REFUSED_BLOCKS < chain.block - chain.job_now.opened_block < REFUSED_BLOCKS + 8


@pytest.mark.parametrize(
    ("wages", "blocks", "limit"), [(False, 100, 64), (True, 100, None), (True, 1100, 1024)]
)
@virtually
async def test_a_slow_draw_may_take_as_long_as_the_chain_allows(wages, blocks, limit):
    async with job_on(machines(1, 1, 1, 1)) as user:
        chain, assign = user.job.chain, user.job.chain.assign

        async def slowly(number, **_):
            await asyncio.sleep(blocks * chain.block_seconds)
            await assign(number)

        chain.wages, chain.assign = wages, slowly
        user.submit(1)
        await user.until(lambda: not user.runner.scheduler.live)
    if limit is None:
        assert user.endings() == {True: 1}
    else:
        with pytest.raises(NoMiners, match=f"within {limit} blocks: no block has included its draw"):
            user.units[0].future.result()
