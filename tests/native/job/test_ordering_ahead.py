"""Calls that wait in their miners' queues, and are paid in advance. All tests run in virtual time."""

import asyncio
from concurrent.futures import CancelledError
from dataclasses import replace
from random import Random

import pytest

from noria.market.requester.closing_report import closing_lines, shortfalls
from noria.market.requester.errors import BudgetSpent
from noria.native.assignment import state
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import short_amount
from tests.native.fake_miners import CORE_SECOND, Miner, Submitted, call_of, ended, native_job, now
from tests.native.virtual_jobs import calls, miner_of, restart, virtual

SHORT = 0.02
TRIP = 0.04


def current(number, **more):
    return Miner(number, latency=TRIP, **more)


async def warm_up(world):
    for _ in range(2):
        await world.run(*calls(len(world.chain.miners), SHORT))
    await asyncio.sleep(0.2)


def check_ran_and_paid_once(world, replicas=1):
    miners = world.chain.miners
    view = world.job.view()
    assert sum(len(each.begun) for each in miners) == replicas * view.done
    assert sum(len(each.side.receipts) for each in miners) == replicas * view.done
    assert int(view.spent) == sum(each.side.earned for each in miners)
    assert shortfalls(view) == []


@virtual
async def test_warm_calls_take_one_round_trip_also_if_they_come_one_by_one():
    async with native_job(current(1, cores=2)) as world:
        await warm_up(world)
        began = now()
        first = world.submit(call_of(SHORT + 0.005))
        await asyncio.sleep(0.005)
        second = world.submit(call_of(SHORT))
        await asyncio.sleep(TRIP + 0.001)
        assert world.chain.miners[0].running == 2
        await asyncio.wait(first + second, return_when=asyncio.FIRST_COMPLETED)
        assert now() - began < SHORT + 1.5 * TRIP
        await ended(first + second)
    check_ran_and_paid_once(world)


@pytest.mark.parametrize("replicas", [1, 2])
@virtual
async def test_short_calls_share_orders_and_leave_no_core_idle(replicas):
    async with native_job(current(1), current(2), replicas=replicas) as world:
        await warm_up(world)
        began = now()
        await world.run(*calls(32 // replicas, SHORT))
        assert now() - began < 16 * SHORT + 3 * TRIP
    assert all(max(each.orders) > 8 for each in world.chain.miners)
    assert "raise_cap" not in world.chain.calls
    check_ran_and_paid_once(world, replicas)


@pytest.mark.parametrize("seconds", [0.3, 0.35, 0.4, 0.45, 0.5, 5])
@virtual
async def test_calls_behind_a_long_one_go_to_an_idle_miner_and_run_once(seconds):
    async with native_job(current(1), current(2)) as world:
        await warm_up(world)
        began = now()
        long, *short = world.submit(call_of(seconds), *calls(8, SHORT))
        await ended(short)
        assert now() - began < 1
        await long
    check_ran_and_paid_once(world)


@virtual
async def test_a_prepaid_call_leaves_a_miner_that_is_busy_with_other_jobs():
    busy, idle = current(1), current(2)
    async with native_job(busy, idle) as world:
        await warm_up(world)
        busy.busy_until = 1000
        units = await world.run(*calls(6, SHORT))
    assert {miner_of(unit) for unit in units} == {idle.address}
    check_ran_and_paid_once(world)


@pytest.mark.parametrize("earlier", [0, 1])
@virtual
async def test_a_call_that_overtakes_another_is_the_one_that_runs(earlier, monkeypatch):
    miner = current(1)
    async with native_job(miner) as world:
        await warm_up(world)
        world.submit(*calls(earlier, 0.2))
        await asyncio.sleep(0.005)
        monkeypatch.setattr(miner, "latency", 2 * TRIP)
        (overtaken,) = world.submit(call_of(SHORT))
        await asyncio.sleep(0.005)
        monkeypatch.setattr(miner, "latency", TRIP)
        (long,) = world.submit(call_of(20))
        for seconds in 1.5, 10:
            await asyncio.sleep(seconds)
            assert miner.running_calls == [long.call]
            assert (long.is_running, overtaken.is_running) == (True, False)
        await ended([long, overtaken])
    assert overtaken.is_running
    check_ran_and_paid_once(world)


@virtual
async def test_a_waiting_call_is_not_running_costs_nothing_and_keeps_its_time_limit(monkeypatch):
    monkeypatch.setattr(state, "SETUP_SECONDS", 0)
    miner = current(1)
    async with native_job(miner) as world:
        await warm_up(world)
        units = _, cancelled, last = world.submit(call_of(4), *calls(2, SHORT, limit=1))
        await asyncio.sleep(0.2)
        assert (miner.queued, [unit.is_running for unit in units]) == (2, [True, False, False])
        world.job.stop(cancelled.unit)
        await ended(units)
    assert isinstance(cancelled.error, CancelledError)
    assert last.result().cost == CORE_SECOND // 50
    check_ran_and_paid_once(world)


@virtual
async def test_no_call_is_ordered_ahead_that_the_budget_cannot_cover_in_full():
    async with native_job(current(1), budget=5 * CORE_SECOND, first=call_of(limit=2)) as world:
        for _ in range(2):
            await world.run(call_of(SHORT, limit=2))
        units = await world.run(*calls(4, 2, limit=2))
    assert [type(unit.error) for unit in units[2:]] == [BudgetSpent] * 2
    check_ran_and_paid_once(world)


@pytest.mark.parametrize("seconds", [SHORT, 1])
@virtual
async def test_a_miner_that_cashes_its_advance_gets_it_only_once_and_is_named(seconds):
    cheat = current(1)
    async with native_job(cheat) as world:
        await world.run(call_of(seconds))
        cheat.failure = "it keeps the money"
        for _ in range(5):
            await world.run(call_of(seconds))
            world.chain.rows[0] = replace(world.chain.rows[0], committed=cheat.side.allowed)
            await asyncio.sleep(2 * world.chain.block_seconds)
    taken = cheat.side.allowed - cheat.side.earned
    assert taken / CORE_SECOND == pytest.approx(2 * seconds + 0.5)
    view = world.job.view()
    assert int(view.spent) == cheat.side.allowed
    named = f"{checksum_address(cheat.address)} has charged {short_amount(taken)} more"
    assert closing_lines(view)[-1].startswith(named)


@virtual
async def test_a_false_demand_does_not_pass_for_an_unused_advance():
    cheat = current(1)
    async with native_job(cheat) as world:
        await warm_up(world)
        cheat.behaviour.demands = 3_000 * CORE_SECOND
        await world.run(call_of(2))
    (line,) = shortfalls(world.job.view())
    assert line.startswith(f"{checksum_address(cheat.address)} has demanded more than its receipts")
    assert "another 30 NOR" in line


@virtual
async def test_a_restarted_miner_gets_its_queue_again():
    miner = current(1)
    async with native_job(miner) as world:
        await warm_up(world)
        units = world.submit(call_of(1), *calls(4, SHORT))
        await asyncio.sleep(0.2)
        await restart(miner)
        await ended(units)
    assert [miner.begun.count(unit.call.nonce) for unit in units] == [2, 1, 1, 1, 1]


@virtual
async def test_resumable_calls_get_no_queue_and_no_advance():
    miner = Miner(1)
    async with native_job(miner) as world:
        await world.run(*calls(6, SHORT, is_resumable=True))
    assert (miner.orders, miner.side.allowed) == ([1] * 6, miner.side.earned)


@virtual
async def test_the_data_of_one_further_call_travels_while_a_long_call_runs():
    miner = current(1)
    async with native_job(miner) as world:
        units = [Submitted(call, data=Random(call.nonce).randbytes(300_000)) for call in calls(3, 4)]
        for unit in units:
            world.job.add(unit.unit)
        await asyncio.sleep(3.5)
        assert (miner.running, miner.queued) == (1, 1)
        await ended(units)
    check_ran_and_paid_once(world)


@virtual
async def test_an_idle_job_polls_rarely_and_wakes_at_once():
    miner = current(1)
    async with native_job(miner) as world:
        await warm_up(world)
        polls = miner.side.collects
        await asyncio.sleep(25)
        assert miner.side.collects - polls < 6
        assert not miner.side.results
        world.submit(call_of(5))
        await asyncio.sleep(1.5)
        assert world.job.view().assignments[0].running == 1
