"""Where a large call reserves, which calls use the gap before it, and what liars gain."""

import asyncio

import pytest
from msgspec import ValidationError, msgpack
from msgspec.structs import replace

from noria.jail.protocol.shapes import TRANSFER_SECONDS
from noria.market.messages import Forecast, Start, WaitGroup
from noria.market.miner.scheduling.backfill import STOP_SECONDS
from noria.market.miner.scheduling.calls import CallQueue
from noria.market.miner.scheduling.waits import WaitReason
from noria.market.miner.unit_scheduler import UnitScheduler
from tests.native.fake_miners import GIB, now
from tests.native.virtual_jobs import virtual
from tests.simulation.sharing.figures import overtakers
from tests.simulation.sharing.lab import BRISK, DAY, HOUR, shared_lab
from tests.simulation.sharing.machines import TimedRun

SLACK = TRANSFER_SECONDS + STOP_SECONDS


def scheduler_of(machine) -> UnitScheduler:
    return machine.service._assignments.scheduler


def waits_at(machine) -> dict:
    """Return what a machine says of its waiting calls, by their headers' nonces."""
    return {
        each.units[wait.number].native.call.nonce: wait
        for each in machine.service.status().assignments
        for wait in scheduler_of(machine).waits(each)
    }


def announced(machine, call) -> float | None:
    seconds = waits_at(machine)[call.header.nonce].latest_seconds
    return None if seconds is None else now() + seconds


def on(machine) -> dict:
    return {"miners": [machine.key.address]}


async def reserve(lab, cores=2, **size):
    """Let a call for a whole machine wait behind one that uses its whole limit of 600 s."""
    machine = await lab.machine(cores)
    lab.job("ada").submit(600, limit=600)
    await asyncio.sleep(10)
    large = lab.job("ben").submit(5, **(size or {"cores": cores}))
    await asyncio.sleep(10)
    return machine, large


@pytest.mark.parametrize("size", [{"cores": 2}, {"memory": 8 * GIB}], ids=["cores", "memory"])
@pytest.mark.parametrize("is_same_job", [False, True])
@virtual
async def test_only_calls_that_end_in_time_use_the_gap(size, is_same_job):
    async with shared_lab(BRISK) as lab:
        machine, large = await reserve(lab, **size)
        latest = announced(machine, large)
        job = lab.jobs[-1] if is_same_job else lab.job("cleo")
        long = job.sweep(3, 10, limit=700)
        short = job.sweep(10, 100, limit=100)
        await large.ended.wait()

        assert overtakers(large) == short[:5]
        assert large.runs[0].started_at <= latest < 600 + SLACK + 10
        await long[-1].ended.wait()


@virtual
async def test_a_call_of_any_length_runs_beside_the_reserved_room():
    async with shared_lab(BRISK) as lab:
        machine = await lab.machine(4)
        lab.job("ada").submit(100, cores=2, limit=100)
        await asyncio.sleep(10)
        large = lab.job("ben").submit(5, cores=3)
        await asyncio.sleep(10)
        beside, behind = lab.job("cleo").sweep(2, 1_000, limit=DAY)
        await asyncio.sleep(10)
        reasons = {nonce: each.reason for nonce, each in waits_at(machine).items()}
        await large.ended.wait()

        assert reasons == {large.header.nonce: WaitReason.CORES, behind.header.nonce: WaitReason.RESERVED}
        assert overtakers(large) == [beside]
        assert large.runs[0].started_at < 110


@virtual
async def test_the_gap_leaves_the_large_call_its_members_quota():
    async with shared_lab(BRISK) as lab:
        machine = await lab.machine(4, cores_per_member=3)
        lab.job("ada").submit(100, cores=2, limit=100)
        await asyncio.sleep(10)
        large = lab.job("ben").submit(5, cores=3)
        await asyncio.sleep(10)
        latest = announced(machine, large)
        lab.job("ben").submit(1_000)
        await large.ended.wait()

        assert large.runs[0].started_at <= latest


@pytest.mark.parametrize("slow", [0, 1])
@pytest.mark.parametrize("is_same_job", [False, True])
@virtual
async def test_a_large_call_reserves_where_the_limits_end_first(slow, is_same_job):
    async with shared_lab(BRISK) as lab:
        machines = [await lab.machine(4), await lab.machine(4)]
        quick = machines[1 - slow]
        lab.job("ada", **on(machines[slow])).submit(DAY, limit=3 * DAY)
        await asyncio.sleep(10)
        sweep = lab.job("ben") if is_same_job else lab.job("ben", **on(quick))
        short = [sweep.submit(20 + number % 7, limit=30) for number in range(14)]
        await asyncio.sleep(10)
        large = (sweep if is_same_job else lab.job("cleo")).submit(5, cores=4, limit=60)
        short += sweep.sweep(40, 20, limit=30)
        await large.ended.wait()

        assert [run.machine for run in large.runs] == [quick]
        assert large.runs[0].started_at < 120


@virtual
async def test_a_large_call_behind_its_own_jobs_calls_reserves_and_leaves_them_the_gap():
    async with shared_lab(BRISK) as lab:
        machines = [await lab.machine(2), await lab.machine(2)]
        job = lab.job("ada")
        for seconds in (DAY, 300):
            job.submit(seconds, limit=seconds)
            await asyncio.sleep(10)
        soonest = job.calls[-1].runs[0].machine
        large = job.submit(5, cores=2)
        short = job.sweep(20, 100, limit=100)
        await asyncio.sleep(10)
        latest = announced(soonest, large)
        await large.ended.wait()

        assert {call.runs[0].machine for call in job.calls[:2]} == set(machines)
        assert large.runs[0].started_at <= latest < 400
        assert len(overtakers(large)) == 2
        assert set(overtakers(large)) < set(short)


@virtual
async def test_a_call_that_overstays_in_the_gap_gives_way_and_runs_again(monkeypatch):
    """It stands for all that a limit leaves out: packages, files, pauses and restarts."""
    thaw = TimedRun.thaw

    def stall(run) -> None:
        thaw(run)
        if run.call.user == "mallory" and len(run.call.runs) == 1:
            run.freeze()
            run.limit_ends_at = None

    monkeypatch.setattr(TimedRun, "thaw", stall)
    async with shared_lab(BRISK) as lab:
        machine, large = await reserve(lab)
        latest = announced(machine, large)
        false = lab.job("mallory").submit(1, limit=500)
        await asyncio.sleep(30)
        assert announced(machine, large) == pytest.approx(latest)
        await false.ended.wait()

        assert large.runs[0].started_at <= latest
        assert false.runs[0].ended_at == pytest.approx(large.runs[0].started_at, abs=1)
        assert false.error is None
        assert false.runs[1].started_at >= large.runs[0].ended_at


@virtual
async def test_a_call_whose_repeat_a_server_would_see_stays_out_of_the_gap(monkeypatch):
    monkeypatch.setattr("noria.jail.miner.runs.may_be_evicted", lambda call: False)
    async with shared_lab(BRISK) as lab:
        _, large = await reserve(lab)
        lab.job("cleo").submit(1, limit=10)
        await large.ended.wait()

        assert not overtakers(large)


@virtual
async def test_no_start_is_announced_that_the_owner_or_an_installation_can_delay():
    async with shared_lab(BRISK) as lab:
        machine = await lab.machine(2, owner="olga")
        running = lab.job("ada").submit(600)
        await asyncio.sleep(10)
        large = lab.job("ben").submit(5, cores=2)
        await asyncio.sleep(10)
        assert announced(machine, large) is not None

        running.runs[0].limit_ends_at = None
        assert announced(machine, large) is None

        running.runs[0].limit_ends_at = HOUR
        lab.job("olga").submit(5, cores=2)
        await asyncio.sleep(10)
        assert announced(machine, large) is None
        assert waits_at(machine)[large.header.nonce].reason is WaitReason.OWNER


@pytest.mark.parametrize("is_certain", [True, False], ids=["promise", "estimate"])
@virtual
async def test_a_miner_that_always_says_soon_cannot_hold_a_call(monkeypatch, is_certain):
    async with shared_lab(BRISK, 2 * HOUR) as lab:
        liar, honest = await lab.machine(2), await lab.machine(2)
        start_of = CallQueue.start_of

        def soon(queue, assignment, shape) -> Start:
            if queue is scheduler_of(liar)._queue:
                return Start(int(now()) + 1, is_certain)
            return start_of(queue, assignment, shape)

        monkeypatch.setattr(CallQueue, "start_of", soon)
        lab.job("ada", **on(liar)).submit(DAY, limit=DAY)
        lab.job("ada", **on(honest)).submit(600, limit=600)
        await asyncio.sleep(10)
        # The honest machine is never free, so only its forecast can get the call back.
        lab.job("cleo", **on(honest)).sweep(60, 200, limit=200)
        await asyncio.sleep(10)
        job = lab.job("ben")
        large = job.submit(5, cores=2)
        await large.ended.wait()

        orders = {each.claimant.miner: each.started for each in job.runner.lifecycle.roster.current}
        assert orders[liar.key.address] == 1
        assert large.runs[0].machine is honest
        assert large.runs[0].started_at < (700 if is_certain else 1_200)


@pytest.mark.parametrize("field", ["starts", "waits"])
def test_a_forecast_of_too_many_entries_is_malformed(field):
    entry = Start(1, True) if field == "starts" else WaitGroup("cores", 1, None)
    forecast = replace(Forecast(0, None, (), ()), **{field: (entry,) * 17})
    with pytest.raises(ValidationError, match="length"):
        msgpack.decode(msgpack.encode(forecast), type=Forecast)
