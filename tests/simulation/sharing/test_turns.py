"""Whose call a miner starts next, when several users want its cores."""

import asyncio

import pytest

from noria.market.messages import Shape
from noria.market.miner.scheduling.calls import HOLD_SECONDS, PAUSE_SECONDS, CallQueue
from noria.market.miner.scheduling.turns import HEAD_START_SECONDS
from tests.native.fake_miners import GIB, now
from tests.native.virtual_jobs import virtual
from tests.simulation.sharing.figures import delay_seconds, overtakers
from tests.simulation.sharing.lab import BRISK, DAY, HOUR, QUICK, shared_lab


def core_seconds(job):
    runs = [run for call in job.calls for run in call.runs]
    return sum(run.call.header.cores * ((run.ended_at or now()) - run.started_at) for run in runs)


@pytest.mark.parametrize("size", [{"cores": 2}, {"memory": 8 * GIB}], ids=["cores", "memory"])
@pytest.mark.parametrize("user", ["ada", "ben"])
@virtual
async def test_a_call_for_a_whole_machine_waits_only_for_the_running_calls(user, size):
    async with shared_lab(BRISK) as lab:
        for _ in range(2):
            await lab.machine(2)
        sweep = lab.job("ada")
        for seconds in (30, 30, 200, 200, *[600] * 8):
            sweep.submit(seconds)
        await asyncio.sleep(10)
        large = lab.job(user).submit(5, **size)
        await large.ended.wait()

        assert delay_seconds(large) < 1
        assert not overtakers(large)


@virtual
async def test_a_later_large_call_of_an_idle_user_waits_no_longer():
    async with shared_lab(QUICK, DAY) as lab:
        await lab.machine(4)
        job = lab.job("ben")
        await job.submit(100).ended.wait()
        for user, seconds in (("ada", 700), ("cleo", 1_100)):
            lab.job(user).sweep(20, seconds)
        await asyncio.sleep(2_000)
        large = job.submit(5, cores=4)
        await large.ended.wait()

        assert not overtakers(large)


@virtual
async def test_a_call_settles_between_miners_that_both_promise_room(monkeypatch):
    monkeypatch.setattr(CallQueue, "_room_for", lambda *_: Shape(1, 4 * GIB))
    async with shared_lab(BRISK) as lab:
        for _ in range(2):
            await lab.machine(1)
        lab.job("ada").sweep(2, HOUR)
        await asyncio.sleep(5)
        job = lab.job("ben")
        job.submit(1)
        await asyncio.sleep(200)

        assert 2 < sum(each.started for each in job.runner.lifecycle.roster.current) < 9


@pytest.mark.parametrize("owner", ["ada", None])
@virtual
async def test_a_users_own_sweep_does_not_starve_her_large_calls(owner):
    async with shared_lab(QUICK, DAY) as lab:
        await lab.machine(2, owner=owner)
        sweep, large = lab.job("ada"), lab.job("ada")
        for seconds in range(100, 1_000, 30):
            sweep.submit(seconds)
        await asyncio.sleep(150)
        large.sweep(4, 50, cores=2)
        await large.finish()

        assert now() < 2_000


@virtual
async def test_a_stream_of_new_users_cannot_take_reserved_cores():
    async with shared_lab(BRISK) as lab:
        await lab.machine(2)
        lab.job("ada").submit(60)
        job = lab.job("ben")
        await job.submit(10).ended.wait()
        large = job.submit(5, cores=2)
        for number in range(4):
            await asyncio.sleep(10)
            lab.job(f"user {number}").submit(600)
        await large.ended.wait()

        assert not overtakers(large)


@pytest.mark.parametrize(("has_many_jobs", "cores"), [(False, 2), (True, 2), (False, 1)])
@virtual
async def test_calls_for_the_whole_machine_get_as_much_as_small_ones(has_many_jobs, cores):
    async with shared_lab(QUICK, DAY) as lab:
        await lab.machine(2)
        sweep = lab.job("ada")
        sweep.sweep(40, 100)
        jobs = [lab.job("ben") for _ in range(12)] if has_many_jobs else [lab.job("ben")] * 12
        for job in jobs:
            job.submit(100, cores=cores, memory=8 * GIB)
        await asyncio.sleep(1_600)

        assert core_seconds(sweep) > 1_000
        assert 2 / cores * sum(map(core_seconds, set(jobs))) == pytest.approx(core_seconds(sweep), abs=400)


@virtual
async def test_calls_of_a_day_leave_half_of_the_cores_to_calls_of_seconds():
    async with shared_lab(BRISK) as lab:
        machine = await lab.machine(4)
        lab.job("ada").sweep(100, 3)
        await asyncio.sleep(10)
        lab.job("ben").sweep(8, DAY, limit=DAY)
        await asyncio.sleep(60)

        assert sum(run.call.user == "ben" for run in machine.runs) == 2


@virtual
async def test_the_owner_comes_first_but_ends_no_call():
    async with shared_lab(BRISK) as lab:
        machine = await lab.machine(1, owner="ada")
        running, _ = lab.job("ben").sweep(2, 30)
        await asyncio.sleep(5)
        waiting = lab.job("cleo").submit(1)
        await asyncio.sleep(5)
        lab.job("ada").sweep(3, 40)
        await waiting.ended.wait()

        assert [run.call.user for run in machine.runs[:5]] == ["ben", "ada", "ada", "ada", "cleo"]
        assert running.runs[0].worked_seconds == pytest.approx(30)


@pytest.mark.parametrize("first_free", [0, 1])
@virtual
async def test_steps_in_a_row_wait_once_for_the_first_free_core_of_any_machine(first_free):
    async with shared_lab(BRISK) as lab:
        for index in range(2):
            machine = await lab.machine(2)
            for user in ("ada", "ben"):
                job = lab.job(user, miners=[machine.key.address])
                job.submit(100 if (index, user) == (first_free, "ada") else HOUR)
        await asyncio.sleep(10)
        for job in lab.jobs:
            job.sweep(2, HOUR)
        steps = lab.job("cleo")
        for _ in range(3):
            await steps.submit(1).ended.wait()
            await asyncio.sleep(1)

        assert now() < 115


@virtual
async def test_jobs_that_never_use_their_holds_waste_little():
    async with shared_lab(BRISK) as lab:
        await lab.machine(1)
        sweep = lab.job("ada")
        await sweep.submit(HEAD_START_SECONDS).ended.wait()
        for liar in [lab.job("ben") for _ in range(4)]:
            await liar.submit(0.1).ended.wait()
            liar.runner._placement.seek_room = lambda: None
            liar.runner.lifecycle.roster.current[0].set_wanted(Shape(1, 0))
        sweep.sweep(60, 5)
        await asyncio.sleep(3 * PAUSE_SECONDS)

        wasted = HEAD_START_SECONDS + 3 * PAUSE_SECONDS - core_seconds(sweep)
        assert 2 * HOLD_SECONDS < wasted < 5 * HOLD_SECONDS


@virtual
async def test_a_client_that_renews_its_hold_with_empty_calls_gets_only_its_share():
    async with shared_lab(BRISK) as lab:
        await lab.machine(1)
        sweep = lab.job("ada")
        sweep.sweep(30, 10)
        holder = lab.job("ben")
        while now() < 200:
            await holder.submit(0.001).ended.wait()
            await asyncio.sleep(HOLD_SECONDS - 0.5)

        assert core_seconds(sweep) > 90
