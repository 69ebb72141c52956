"""``max_running`` limits the calls of every executor, and ``max_workers`` says that it does not."""

import asyncio
import time
import warnings
from collections import Counter

import pytest

from noria import LocalExecutor, NativeExecutor, Pool, WorkersExceeded
from noria.work.units.receipts import Status
from noria.work.workers import Outcome
from tests.client.network_world import executor, world
from tests.client.runtime import python_runtime
from tests.market.requester.fakes import Behaviour, TruthfulRuns
from tests.market.requester.scheduler_harness import Harness
from tests.native.jails import require_jail


@pytest.mark.parametrize(("replicas", "options"), [(2, {}), (2, {"choose": "lot"}), (1, {"audit": 0.5})])
async def test_miners_get_no_more_units_than_the_limit_also_while_some_are_late(replicas, options):
    harness = Harness(4, replicas, TruthfulRuns(), max_running=2, **options)
    counts = []

    def watch(miner, order):
        def watched(replica):
            order(replica)
            replicas = (one for each in harness.assignments for one in each.replicas.values())
            counts.append(len({each.state for each in replicas if not each.is_dropped}))

        miner.order = watched

    for miner in harness.assignments:
        watch(miner, miner.order)
    for _ in range(12):
        harness.add()
    assert harness.scheduler.held_back == 10
    harness.now += 100
    harness.scheduler.tick()
    await harness.run_to_end()
    assert max(counts) == 2
    assert all(each.future.result().output == each.expected.output for each in harness.wanted)


@pytest.mark.slow
def test_dependent_calls_maps_and_views_share_a_limit_of_one(monkeypatch, tmp_path):
    running, counts = Counter(), []
    with world(monkeypatch, tmp_path) as made:

        async def run(data, *others, **named):
            running[data] += 1
            counts.append(len(+running))
            try:
                return await made.runs.run(data, *others, **named)
            finally:
                running[data] -= 1

        for miner in made.miners:
            miner.behaviour.run = run
        with executor(max_running=1) as limited:
            total = limited.submit(sum, [limited.options().submit(abs, -each) for each in (1, 2)])
            assert list(limited.map(abs, range(-4, 0), chunksize=2)) == [4, 3, 2, 1]
            assert total.result(60) == 3
    assert max(counts) == 1


@pytest.mark.slow
def test_max_workers_says_once_that_it_is_no_limit_and_raises_nothing(monkeypatch, tmp_path):
    shown = []

    async def run(data, fuel_limit, *_, **__):
        while not shown:
            await asyncio.sleep(0.02)
        return Outcome(Status.OK, b"", b"", 1, 0.0)

    miners = [Behaviour(workers=2, run=run, tells_running=True) for _ in range(2)]
    with world(monkeypatch, tmp_path, miners), warnings.catch_warnings():
        warnings.simplefilter("error")
        warnings.showwarning = lambda message, *_: shown.append(message)
        unlimited = executor(max_workers=1, fuel_limit=1000)
        try:
            futures = [unlimited.submit_archive("f", b"%d" % each, lambda _: 7) for each in range(4)]
            assert [each.result(30) for each in futures] == [7] * 4
        finally:
            unlimited.shutdown(stop_running=True)
    assert [type(each) for each in shown] == [WorkersExceeded]
    assert "max_workers=1" in str(shown[0])


@pytest.mark.slow
def test_a_local_sandbox_starts_no_more_workers_than_the_limit():
    with LocalExecutor(3, max_running=2, runtime=python_runtime()) as local:
        assert local._max_workers == 2
    with Pool(2, local=True, max_running=1, runtime=python_runtime()) as pool:
        assert pool.executor._max_workers == 1


@pytest.mark.slow
def test_a_local_jail_runs_one_call_after_the_other():
    def nap():
        begin = time.time()
        time.sleep(0.2)
        return begin, time.time()

    require_jail()
    with NativeExecutor.local(max_running=1, memory="256 MiB") as local:
        futures = [local.submit(nap), local.options(time_limit=60).submit(nap), local.submit(nap)]
        moments = [moment for each in futures for moment in each.result(60)]
    assert moments == sorted(moments)
