"""Eviction when a miner has more assignments than it can keep active."""

from __future__ import annotations

import asyncio

import pytest

from noria.market.miner import assignment_table
from noria.work.units.ids import ProgramId
from tests.market.miner.fake_chain import PRICE
from tests.market.miner.world import Miner, Requester, declined
from tests.work.modules import turns

ENOUGH = 10**13
HIGH_GAS_PRICE = 10**9
"""A gas price at which no batch in these tests covers its commit."""


@pytest.fixture(autouse=True)
def few_assignments(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(assignment_table, "ASSIGNMENTS_MAX", 3)


async def greeted(miner: Miner, program: ProgramId, job: int) -> Requester:
    miner.chain.open(job, program=program)
    requester = Requester(miner, program, job=job)
    await requester.hello()
    return requester


async def with_result(miner: Miner, program: ProgramId, job: int, units: int = 1) -> Requester:
    requester = await greeted(miner, program, job)
    await requester.order(
        *[requester.unit(number, b"%d" % number) for number in range(units)], voucher=ENOUGH
    )
    await requester.collect_all(units)
    return requester


def jobs(miner: Miner) -> list[int]:
    return sorted(assignment.record.job for assignment in miner.service.status().assignments)


async def test_idle_assignments_are_evicted(miner: Miner, echo: ProgramId) -> None:
    idle = [await greeted(miner, echo, job) for job in (1, 2, 3)]
    new = await with_result(miner, echo, 4)
    assert jobs(miner) == [2, 3, 4]
    assert await declined(idle[0].collect(0)) == "no-session"
    # Reconnecting does not raise its rank.
    assert await declined(idle[0].hello()) == "busy"
    await greeted(miner, echo, 5)
    await greeted(miner, echo, 6)
    assert jobs(miner) == [4, 5, 6]
    await new.collect(0)


async def test_eviction_cancels_units_in_flight(miner: Miner, spin: ProgramId) -> None:
    requester = await greeted(miner, spin, 1)
    slow = turns(10**12)
    await requester.order(
        *[requester.unit(number, slow, limit=5 * 10**12) for number in range(4)], voucher=ENOUGH
    )
    await miner.wait_until(lambda: miner.pool.stats().running)
    await requester.collect(0)
    waiting = asyncio.create_task(requester.collect(20_000))
    await asyncio.sleep(0)
    for job in (2, 3, 4):
        await greeted(miner, spin, job)
    await asyncio.wait_for(waiting, 15)
    assert requester.failures == dict.fromkeys(range(4), "cancelled")
    await miner.wait_until(lambda: miner.pool.stats().running == 0)


@pytest.mark.long
async def test_an_assignment_to_which_money_is_owed_stays(miner: Miner, echo: ProgramId) -> None:
    rich = [await with_result(miner, echo, job) for job in (1, 2, 3)]
    miner.chain.open(4, program=echo)
    late = Requester(miner, echo, job=4)
    assert await declined(late.hello()) == "busy"
    # This also holds between the commit and its finality.
    async with asyncio.timeout(20):
        while len(miner.chain.state.batches) < 3:
            miner.chain.mine()
            await asyncio.sleep(0.05)
    assert await declined(late.hello()) == "busy"
    async with asyncio.timeout(20):
        while any(active.settler.has_pending_batches for active in miner.service._assignments):
            miner.chain.mine(1, final=True)
            await asyncio.sleep(0.05)
    assert all(assignment.paid for assignment in miner.service.status().assignments)
    await late.hello()
    assert len(jobs(miner)) == 3
    assert 4 in jobs(miner)
    await rich[-1].collect(0)


async def test_earnings_below_the_gas_cost_do_not_prevent_eviction(miner: Miner, echo: ProgramId) -> None:
    miner.chain.gas_price_wei = HIGH_GAS_PRICE
    most = await with_result(miner, echo, 1, units=5)
    least = await with_result(miner, echo, 2)
    middle = await with_result(miner, echo, 3, units=3)
    new = await greeted(miner, echo, 4)
    assert jobs(miner) == [1, 3, 4]
    # Its earnings rank it above the idle assignments.
    await least.hello()
    assert jobs(miner) == [1, 2, 3]
    assert await declined(new.hello()) == "busy"
    for requester in (most, least, middle):
        total = sum(int(result.fuel) for result in requester.results.values()) * PRICE
        answer = await requester.collect(0)
        assert answer.earned == str(total)
    # The number of a released unit stays reserved.
    assert await least.order(least.unit(0, b"other")) == [(0, "number-taken")]


async def test_unpaid_assignments_resume_first_after_a_restart(
    miner: Miner, echo: ProgramId, monkeypatch: pytest.MonkeyPatch
) -> None:
    miner.chain.gas_price_wei = HIGH_GAS_PRICE
    await with_result(miner, echo, 1)
    await greeted(miner, echo, 2)
    await greeted(miner, echo, 3)
    monkeypatch.setattr(assignment_table, "ASSIGNMENTS_MAX", 2)
    await miner.restart()
    assert jobs(miner) == [1, 3]
    # Assignment ids continue after the restart.
    monkeypatch.setattr(assignment_table, "ASSIGNMENTS_MAX", 3)
    await greeted(miner, echo, 4)
    assert jobs(miner) == [1, 3, 4]
