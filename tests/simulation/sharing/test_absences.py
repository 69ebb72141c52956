"""A job on machines that rest, restart, wake and join."""

import asyncio
from dataclasses import replace

import pytest

from noria.market.requester.errors import JobStalled, NoMachine
from noria.market.requester.lifecycle.warnings import CallRetried
from noria.native import thread
from noria.native.assignment.state import REPEATS_MAX
from tests.native.fake_miners import CORE_SECOND, now
from tests.native.virtual_jobs import virtual
from tests.simulation.sharing.chain import answering
from tests.simulation.sharing.lab import BRISK, DAY, HOUR, QUICK, shared_lab


@virtual
async def test_a_job_uses_machines_that_wake_or_join_and_more_than_an_opening_can_name():
    async with shared_lab(BRISK) as lab:
        machines = [await lab.machine(1) for _ in range(18)]
        await machines[0].stop()
        lab.job("ada").sweep(30, HOUR)
        await asyncio.sleep(30)
        await machines[0].start()
        machines.append(await lab.machine(2))
        await asyncio.sleep(45)

        assert [each.free_cores for each in machines] == [0] * 19
        assert not lab.ledger.refusals


@virtual
async def test_a_drawn_stranger_gets_neither_a_message_nor_money(monkeypatch):
    async with shared_lab(BRISK) as lab:
        first, *strangers, late = [await lab.machine(1) for _ in range(6)]
        with monkeypatch.context() as patch:
            patch.setattr(thread, "read_members", answering([first.key.address, late.key.address]))
            await late.stop()
            lab.job("ada").sweep(9, HOUR)
            await asyncio.sleep(5)
            await late.start()
            await asyncio.sleep(90)

        drawn = [row for row in lab.ledger.rows[1][1:] if row.miner != late.key.address]
        assert late.running
        assert {row.cap for row in drawn} == {0}
        assert not any(each.service.status().assignments for each in strangers)


@virtual
async def test_a_job_keeps_to_the_number_of_miners_that_its_user_has_set():
    async with shared_lab(BRISK) as lab:
        await lab.machine(1)
        lab.job("ada", miners=2).sweep(9, HOUR)
        await asyncio.sleep(5)
        for _ in range(3):
            await lab.machine(1)
        await asyncio.sleep(90)

        assert sum(len(each.running) for each in lab.machines.values()) == 2


@virtual
async def test_a_later_call_finds_a_new_or_enlarged_machine_or_fails_with_the_reason():
    async with shared_lab(BRISK) as lab:
        first = await lab.machine(1, memory=1 << 40)
        job = lab.job("ada")
        await job.submit(15).ended.wait()
        second = await lab.machine(2)
        await (double := job.submit(15, cores=2)).ended.wait()
        await first.stop()
        first.cores = 4
        await first.start()
        await asyncio.sleep(15)
        large, huge = job.submit(1, cores=4), job.submit(1, cores=5)
        await job.finish()

        assert (double.miner, large.miner) == (second.key.address, first.key.address)
        assert isinstance(huge.error, NoMachine)


@virtual
async def test_calls_leave_a_resting_machine_even_for_a_busy_one():
    async with shared_lab(BRISK) as lab:
        resting, busy = await lab.machine(4), await lab.machine(2)
        await resting.rest()
        lab.job("ben").sweep(20, 20)
        await asyncio.sleep(10)
        large = lab.job("ada").submit(1, cores=2)
        await large.ended.wait()

        assert large.miner == busy.key.address
        assert now() < 30


@virtual
async def test_a_large_call_leaves_the_queue_of_a_machine_that_its_owner_fills():
    async with shared_lab(BRISK) as lab:
        owned, other = await lab.machine(4, owner="ada"), await lab.machine(2)
        sweep = lab.job("ada")
        for seconds in range(20, 60):
            sweep.submit(seconds)
        await asyncio.sleep(10)
        large = lab.job("ben").submit(1, cores=2)
        await large.ended.wait()

        assert large.miner == other.key.address
        assert owned.running
        assert now() < 40


@virtual
async def test_no_number_of_clean_restarts_fails_a_call():
    async with shared_lab() as lab:
        machine = await lab.machine(1)
        call = lab.job("ada").submit(10)
        for _ in range(REPEATS_MAX + 2):
            await asyncio.sleep(6)
            await machine.stop()
            await machine.start()
        await call.ended.wait()

        assert call.error is None
        assert len(call.runs) == REPEATS_MAX + 3


@pytest.mark.parametrize("options", [{}, {"patience": HOUR}])
@virtual
async def test_a_call_waits_over_a_weekend_for_its_only_machine_unless_its_user_is_impatient(options):
    async with shared_lab(replace(QUICK, tick_seconds=1_000), 4 * DAY) as lab:
        machine = await lab.machine(1)
        job = lab.job("ada", **options)
        call = job.submit(60)
        await asyncio.sleep(10)
        await machine.stop()
        await asyncio.sleep(2.5 * DAY)
        await machine.start()
        await call.ended.wait()

        assert isinstance(call.error, JobStalled) if options else call.error is None
        assert any("0 of 1 miners are ready" in each for each in job.warnings)


@virtual
async def test_the_user_learns_of_a_call_that_outlasts_its_machines_days():
    async with shared_lab(QUICK, DAY) as lab:
        machine = await lab.machine(1)
        lab.job("ada").submit(DAY, limit=DAY)

        async def three_days():
            for _ in range(3):
                await asyncio.sleep(HOUR)
                await machine.stop()
                await machine.start()
            await asyncio.sleep(HOUR)

        with pytest.warns(CallRetried, match="stopped 3 times"):
            await three_days()


@pytest.mark.parametrize("habit", [("stop", "start"), ("rest", "work")])
@virtual
async def test_a_small_budget_waits_for_the_machine_whose_cap_holds_it(habit):
    async with shared_lab(BRISK) as lab:
        for _ in range(2):
            await lab.machine(1)
        job = lab.job("ada", budget=f"{3 * HOUR * CORE_SECOND // 2} wei")
        await job.submit(5).ended.wait()
        machine = job.calls[0].runs[0].machine
        await getattr(machine, habit[0])()
        await asyncio.sleep(5)
        job.sweep(2, 5)
        await asyncio.sleep(400)
        await getattr(machine, habit[1])()
        await job.finish()

        assert [call.error for call in job.calls] == [None] * 3
        assert any("raise the budget" in each for each in job.warnings)


@virtual
async def test_a_job_tops_itself_up_to_move_a_call_from_a_stopped_machine():
    async with shared_lab(BRISK) as lab:
        for _ in range(2):
            await lab.machine(4)
        call = lab.job("ada").submit(20, cores=4, limit=9 * DAY)
        await asyncio.sleep(15)
        await call.runs[0].machine.stop()
        await call.ended.wait()

        assert call.error is None
