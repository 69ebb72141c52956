"""A native job keeps within ``max_running``, whatever happens to its calls. All jobs run in virtual time."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from noria import NativeExecutor, WorkersExceeded
from noria.client.job.exceeded_workers import note_exceeded_workers
from noria.market.requester.errors import JobClosed
from noria.market.requester.status import explain
from noria.primitives.types import NOR
from tests.market.requester.sinks import sink_for
from tests.native import fake_miners
from tests.native.fake_miners import CORE_SECOND, GIB, Miner, call_of, ended, native_job, now
from tests.native.virtual_jobs import calls, miner_of, virtual


@asynccontextmanager
async def limited_job(most, *miners, **options):
    """Run a job, and check at its end that all miners together have run exactly `most` calls at once."""
    counts = []

    class Running(list):
        def append(self, call):
            super().append(call)
            counts.append(sum(each.running for each in miners))

    for miner in miners:
        miner.running_calls = Running()
    native_config = fake_miners.native_config
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            fake_miners,
            "native_config",
            lambda config, *others: native_config(replace(config, max_running=most), *others),
        )
        async with native_job(*miners, **options) as world:
            yield world
    assert max(counts) == most


@pytest.mark.parametrize("seconds", [0.05, 5])
@virtual
async def test_the_limit_holds_across_miners_and_stays_in_use(seconds):
    async with limited_job(3, Miner(1, cores=2), Miner(2, cores=2)) as world:
        began = now()
        units = await world.run(*calls(18, seconds))
        assert now() - began < 6 * seconds + 1
    assert [unit.error for unit in units] == [None] * 18


@virtual
async def test_each_replica_counts():
    async with limited_job(4, Miner(1, cores=4), Miner(2, cores=4), replicas=2) as world:
        units = await world.run(*calls(6, 5))
    assert [len(unit.result().replicas) for unit in units] == [2] * 6


@virtual
async def test_held_calls_are_explained_outlast_the_patience_and_can_be_cancelled():
    miner = Miner(1, cores=4)
    async with limited_job(1, miner, patience=5) as world:
        first, cancelled, second, last = world.submit(*calls(4, 40))
        await asyncio.sleep(2)
        assert "max_running=1 (--jobs) holds back 3 units" in str(explain(world.job.view()))
        assert not cancelled.is_running
        world.job.stop(cancelled.unit)
        await ended([first])
        await asyncio.sleep(2)
    assert first.error is None
    assert miner.begun == [first.call.nonce, second.call.nonce]
    assert isinstance(second.error, JobClosed)
    assert isinstance(last.error, JobClosed)


@virtual
async def test_a_stopped_call_keeps_its_place_until_its_miner_has_ended_it():
    far, near = Miner(1, cores=2, memory=4 * GIB, latency=1.0), Miner(2)
    async with limited_job(1, far, near) as world:
        await asyncio.sleep(10)
        stopped, following = world.submit(call_of(100, cores=2), call_of(5, memory=8 * GIB))
        await asyncio.sleep(10)
        assert far.running
        world.job.stop(stopped.unit)
        await ended([following])
        assert now() < 50
    assert miner_of(following) == near.address


@pytest.mark.parametrize(("limit", "returns_at", "resumes_at"), [(150, None, 150), (3600, 100, 100)])
@virtual
async def test_a_call_on_a_silent_miner_keeps_its_place_for_at_most_its_time_limit(
    limit, returns_at, resumes_at
):
    silent, other = Miner(1, cores=2), Miner(2)
    async with limited_job(1, silent, other, patience=5, warn=lambda _: None) as world:
        (unit,) = world.submit(call_of(120, limit=limit))
        await asyncio.sleep(2)
        assert silent.running
        silent.is_up = False
        await asyncio.sleep(60)
        assert "1 call may still be running on" in world.job.view().problem
        if returns_at:
            await asyncio.sleep(returns_at - now())
            silent.is_up = True
        await ended([unit])
        assert resumes_at + 120 < now() < resumes_at + 170
    assert miner_of(unit) == other.address


@virtual
async def test_a_call_that_leaves_a_busy_miner_needs_no_second_place():
    busy, idle = Miner(1, cores=2), Miner(2)
    async with limited_job(1, busy, idle) as world:
        busy.busy_until = 1000
        units = await world.run(*calls(2))
        assert now() < 50
    assert {miner_of(unit) for unit in units} == {idle.address}


@virtual
async def test_no_money_is_set_aside_for_held_calls():
    reserved = 3600 * CORE_SECOND
    async with limited_job(1, Miner(1, cores=64), budget=NOR, tops_up=True) as world:
        await world.run(*calls(64))
        assert int(world.job.view().budget) < 4 * reserved
    async with limited_job(1, Miner(1, cores=64), budget=1000 * reserved) as world:
        await world.run(*calls(4))
        assert world.chain.rows[0].cap <= 3 * reserved


@pytest.mark.parametrize(("max_workers", "replicas", "notes"), [(1, 1, 1), (4, 1, 0), (1, 2, 1), (2, 2, 0)])
@virtual
async def test_max_workers_is_named_once_and_only_if_more_calls_really_run(max_workers, replicas, notes):
    said = []
    async with native_job(Miner(1, cores=2), Miner(2, cores=2), replicas=replicas) as world:
        warn = sink_for({WorkersExceeded: said})
        watching = asyncio.create_task(note_exceeded_workers(max_workers, world.job.view, warn))
        await world.run(*calls(12, 5))
        watching.cancel()
    assert [f"set max_running={max_workers}" in each for each in said] == [True] * notes


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"max_running": 2, "detach": "1d", "resume": "run"}, "orders them all in advance"),
        ({"max_running": 1, "replicas": 2}, "at least 2"),
        ({"max_running": 0}, "above 0"),
        ({"max_running": "2"}, "above 0"),
    ],
)
def test_a_limit_that_cannot_be_kept_is_refused(options, words, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ValueError, match=f"^max_running .*{words}"):
        NativeExecutor(node=str(tmp_path), **options)
    assert not (tmp_path / "run").exists()
