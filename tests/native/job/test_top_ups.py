"""A group's native job without a budget takes the money that it needs. All tests run in virtual time."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import msgspec

from noria.bindings.sending import CLOSING_GAS_WEI, TransactionOverdue
from noria.market.requester.errors import BudgetSpent, JobStalled, TopUpRefused
from noria.market.requester.lifecycle import top_ups
from noria.primitives.types import NOR
from tests.native.fake_miners import CORE_SECOND, Miner, Submitted, call_of, ended, native_job, now
from tests.native.virtual_jobs import calls, virtual

DAYS_3 = 3 * 86_400


@asynccontextmanager
async def sponsored_job(*miners, allowance=10**6 * NOR, **options):
    """Run a job whose wallet is empty after the opening."""
    warnings = []
    async with native_job(*miners, warn=warnings.append, **{"tops_up": True} | options) as world:
        world.chain.money = 0
        world.chain.allowance = allowance
        world.warnings = warnings
        yield world


def errors(units):
    return {type(unit.error) for unit in units if unit.error}


@virtual
async def test_one_top_up_gives_long_limits_all_cores():
    miners = [Miner(1, cores=8), Miner(2, cores=8)]
    async with sponsored_job(*miners, first=call_of(limit=DAYS_3)) as world:
        assert not errors(await world.run(*calls(16, 20, limit=DAYS_3)))
        assert [each.most_running for each in miners] == [8, 8]
        assert world.chain.calls.count("top_up") == 1
        assert (world.chain.money, world.warnings) == (CLOSING_GAS_WEI, [])


@virtual
async def test_a_single_call_may_reserve_more_than_the_first_budget():
    call = call_of(cores=4, limit=DAYS_3)
    async with sponsored_job(Miner(1, cores=4, latency=1), first=call) as world:
        assert (await world.run(call))[0].result().cost == 4 * CORE_SECOND


@virtual
async def test_a_small_job_takes_no_more():
    async with sponsored_job(Miner(1, cores=4)) as world:
        assert not errors(await world.run(*calls(8, 1)))
        assert "top_up" not in world.chain.calls


@virtual
async def test_a_budget_is_a_hard_limit_and_says_once_that_it_keeps_cores_idle():
    miner = Miner(1, cores=6)
    async with sponsored_job(miner, tops_up=False) as world:
        assert not errors(await world.run(*calls(6, 10, limit=DAYS_3)))
        assert errors(await world.run(call_of(cores=4, limit=DAYS_3))) == {BudgetSpent}
        assert (miner.most_running, world.chain.calls.count("top_up")) == (3, 0)
        assert ["cores are idle" in each for each in world.warnings] == [True]


@virtual
async def test_a_bounded_reserve_carries_a_sweep_while_the_sponsor_is_off(monkeypatch):
    monkeypatch.setattr(top_ups, "RESERVE_WEI_MAX", 200 * CORE_SECOND)
    async with sponsored_job(Miner(1, cores=4), budget=120 * CORE_SECOND, first=call_of(limit=10)) as world:
        began = now()
        assert not errors(await world.run(*calls(80, 10, limit=10)))
        assert 100 * CORE_SECOND <= int(world.job.view().free) <= 300 * CORE_SECOND
        world.chain.is_sponsor_up = False
        assert not errors(await world.run(*calls(8, 10, limit=10)))
        assert now() - began < 225
        assert not any("top_up" in each for each in world.warnings)


@virtual
async def test_calls_wait_for_a_silent_sponsor_beyond_the_usual_patience():
    async with sponsored_job(Miner(1, cores=4), patience=20) as world:
        world.chain.is_sponsor_up = False
        units = world.submit(call_of(cores=4, limit=DAYS_3))
        await asyncio.sleep(70)
        assert "the sponsor is off" in world.job.view().problem
        assert world.warnings.count(world.job.view().problem) == 1
        assert world.chain.calls.count("fund") == 4
        world.chain.is_sponsor_up = True
        assert not errors(await ended(units))


@virtual
async def test_the_wait_for_a_silent_sponsor_has_a_limit():
    async with sponsored_job(Miner(1, cores=4), queue=20) as world:
        world.chain.is_sponsor_up = False
        assert errors(await world.run(call_of(cores=4, limit=DAYS_3))) == {JobStalled}


@virtual
async def test_calls_use_up_an_allowance_fail_with_its_reason_and_run_after_an_extension():
    options = {"budget": 100 * CORE_SECOND, "first": call_of(limit=10)}
    async with sponsored_job(Miner(1), allowance=50 * CORE_SECOND + CLOSING_GAS_WEI, **options) as world:
        units = await world.run(*calls(17, 10, limit=10))
        assert [type(each.error) for each in units if each.error] == [TopUpRefused] * 2
        assert "the allowance is too small" in str(units[-1].error)
        assert world.warnings == [f"{units[-1].error}. {top_ups.AFTER_REFUSAL}"]
        world.chain.allowance = NOR
        await asyncio.sleep(top_ups.RETRY_SECONDS)
        assert not errors(await world.run(call_of(limit=10)))


@virtual
async def test_the_refusal_of_a_large_call_fails_no_smaller_one():
    async with sponsored_job(Miner(1, cores=8), allowance=1_000 * NOR) as world:
        assert errors(await world.run(call_of(cores=8, limit=DAYS_3))) == {TopUpRefused}
        assert not errors(await world.run(call_of(cores=4, limit=DAYS_3)))


@virtual
async def test_money_at_a_sleeping_miner_keeps_no_other_idle():
    large, small = Miner(1, cores=8), Miner(2)
    async with sponsored_job(large, small, budget=8_000 * NOR) as world:
        await world.run(call_of(cores=3, limit=DAYS_3))
        large.is_up = False
        await asyncio.sleep(60)
        assert not errors(await world.run(call_of(limit=DAYS_3)))
        assert len(small.begun) == 1


@virtual
async def test_an_overdue_top_up_is_repeated_only_after_a_new_block():
    attempts = []

    async def overdue(number, amount):
        attempts.append(amount)
        raise TransactionOverdue("no block")

    async with sponsored_job(Miner(1, cores=4)) as world:
        world.chain.is_up = False
        await asyncio.sleep(3)
        world.chain.top_up = overdue
        units = world.submit(call_of(cores=4, limit=DAYS_3))
        await asyncio.sleep(30)
        assert len(attempts) == 1
        del world.chain.top_up
        world.chain.is_up = True
        assert not errors(await ended(units))


@virtual
async def test_a_top_up_that_the_chain_loses_is_replaced():
    async with sponsored_job(Miner(1, cores=4)) as world:
        chain = world.chain
        before = chain.job_now.free
        chain.refuses.add("raise_cap")
        units = world.submit(call_of(cores=4, limit=DAYS_3))
        await asyncio.sleep(5)
        chain.stored = replace(chain.job_now, free=before)
        chain.refuses.clear()
        assert not errors(await ended(units))
        assert chain.calls.count("top_up") == 2


@virtual
async def test_a_refused_job_takes_what_the_wallet_has_except_for_gas():
    async with sponsored_job(Miner(1, cores=4), allowance=0) as world:
        world.chain.money = 500 * NOR
        assert not errors(await world.run(call_of(cores=4, limit=DAYS_3)))
        assert world.chain.money == CLOSING_GAS_WEI


@virtual
async def test_a_slow_sponsor_is_asked_one_amount_at_a_time_until_one_fits():
    asked = []
    async with sponsored_job(Miner(1), budget=8 * NOR, allowance=9 * NOR) as world:
        fund = world.chain.fund

        async def slowly(amount):
            asked.append(amount - CLOSING_GAS_WEI)
            await asyncio.sleep(2)
            return await fund(amount)

        world.chain.fund = slowly
        assert not errors(await world.run(call_of(limit=1_000)))
        assert asked[:2] == [10 * NOR, 10 * NOR // top_ups.SHRINK_FACTOR]
        # The call has left nothing free, but an idle job needs no reserve.
        await asyncio.sleep(10)
        assert len(asked) == 2
        await world.run(call_of(5, limit=10))
        assert asked[2:] == [8 * NOR]


@virtual
async def test_a_kept_result_that_is_not_paid_yet_gets_its_money():
    miner = Miner(1)
    kept = Submitted(call_of(5))
    miner.machine = msgspec.structs.replace(miner.machine, kept=[kept.unit.unit_id])
    async with sponsored_job(miner, budget=CORE_SECOND) as world:
        world.job.add(kept.unit)
        assert not errors(await ended([kept]))
        assert kept.result().cost == 5 * CORE_SECOND
