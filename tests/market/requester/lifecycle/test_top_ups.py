"""A group's verified job without a budget takes the money that it needs. All tests run in virtual time."""

import asyncio

import pytest

from noria.market.requester.errors import JobStalled, TopUpRefused
from noria.market.requester.lifecycle import patience
from noria.primitives.types import NOR
from tests.market.requester.fakes import PRICE, UNIT_FUEL_MAX, Behaviour, FakeMiner, UninstalledRuns, truth
from tests.market.requester.jobs import running_job
from tests.native.virtual_jobs import virtual

LONG = 10**13
COST = 2 * PRICE * truth(b"heavy 00", LONG).fuel


def poor_job(*miners, **options):
    """Return a job whose first budget does not pay for one call."""
    honest = [FakeMiner(number, Behaviour(workers=1)) for number in range(3)]
    options.setdefault("local_runs", UninstalledRuns())
    return running_job([*miners, *honest], budget=COST // 2, tops_up=True, **options)


def order(job, count):
    data = [b"heavy %02d" % number for number in range(count)]
    return job.order(*data, fuel_limit=UNIT_FUEL_MAX, long_limit=LONG, kind="heavy")


def errors(units):
    return {type(each.future.exception()) for each in units if each.future.exception()}


async def empty_wallet(job):
    await asyncio.sleep(0.1)
    job.chain.money = 0
    job.chain.block_seconds = 1


@virtual
async def test_calls_get_their_money_and_their_full_limit_in_few_top_ups():
    async with poor_job() as job:
        await job.results(units := order(job, 40))
        assert not errors(units)
        assert units[-1].unit.long_limit == LONG
        assert job.chain.calls.count("top_up") < 16
        job.check_money()


@virtual
async def test_a_false_demand_does_not_drain_the_wallet():
    async with poor_job(FakeMiner(9, Behaviour(demands=5 * NOR))) as job:
        units = order(job, 8)
        await asyncio.wait([each.future for each in units], timeout=600)
        assert not errors(units)
        assert job.runner.budget.total < NOR
        assert job.runner.assignments[0].budget.allowed < 8 * COST


@virtual
async def test_a_refusal_fails_the_calls():
    async with poor_job() as job:
        await empty_wallet(job)
        await job.results(units := order(job, 3))
        assert errors(units) == {TopUpRefused}


@pytest.mark.parametrize(("off_seconds", "expected"), [(30, set()), (120, {JobStalled})])
@virtual
async def test_calls_wait_a_limited_time_for_a_silent_sponsor(monkeypatch, off_seconds, expected):
    monkeypatch.setattr(patience, "wait_seconds", lambda _: 50)
    async with poor_job(patience=10) as job:
        await empty_wallet(job)
        job.chain.allowance = NOR
        job.chain.is_sponsor_up = False
        units = order(job, 3)
        await asyncio.sleep(25)
        # A script's other steps read this in the journal, and then do not wait for this job's refund.
        view = job.runner.view()
        assert (patience.AWAITS_MONEY in view.problem, view.waiting) == (True, 3)
        await asyncio.sleep(off_seconds - 25)
        job.chain.is_sponsor_up = True
        await asyncio.wait([each.future for each in units], timeout=60)
        assert errors(units) == expected
        assert patience.AWAITS_MONEY not in job.runner.view().problem
