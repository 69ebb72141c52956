"""Executors choose the runtime, or say at once why they cannot use it."""

import asyncio
from dataclasses import replace
from itertools import repeat
from unittest.mock import AsyncMock, Mock

import numpy as np
import pytest

from noria import LocalExecutor
from noria.client.calls import PreparedFunction
from noria.client.job import thread
from noria.client.receipt_files import verify_receipt_file
from noria.client.runtime_choice import RuntimeChoice
from noria.functions.capture.origins import CannotTravel
from noria.functions.captured import capture
from noria.functions.preludes.patch_code import packed_modules
from noria.functions.results.notices import SandboxWarning
from noria.market.messages import encode_message
from noria.market.requester.errors import NoMachine
from noria.market.requester.lifecycle.warnings import UnitsWithoutWeight
from noria.work.errors import ArchiveTooLarge
from noria.work.runtimes import SCIENCE, DownloadFailed, UnknownRuntime, local
from noria.work.workers import ProgramSource
from tests.client.network_world import UNIT_FUEL_MAX, executor, world
from tests.client.runtime import python_runtime
from tests.client.runtimes import science_tasks as tasks
from tests.market.requester.fakes import Behaviour, FakeMiner

pytestmark = pytest.mark.slow


@pytest.fixture
def plain(monkeypatch, tmp_path):
    with world(monkeypatch, tmp_path) as made:
        yield made


@pytest.fixture
def scientific(science, monkeypatch, tmp_path):
    miners = [Behaviour(workers=1) for _ in range(2)]
    with world(
        monkeypatch, tmp_path, miners, program=ProgramSource(science.program_id, science.path)
    ) as made:
        made.access.facts.programs["python"] = python_runtime().program_id
        yield made


@pytest.fixture
def received(monkeypatch):
    """The bytes that each miner has received, before any compression."""
    counts, respond = {}, FakeMiner.respond

    def counting(miner, request, *rest):
        counts[miner] = counts.get(miner, 0) + len(encode_message(request))
        return respond(miner, request, *rest)

    monkeypatch.setattr(FakeMiner, "respond", counting)
    return counts


@pytest.fixture(scope="module")
def here(science):
    with LocalExecutor(1, progress=False) as made:
        yield made


def test_each_local_call_gets_what_it_needs(here):
    assert here.submit(tasks.total, 100_000).result() == 4_999_950_000
    assert list(here.map(len, ["a", "bc", np.ones(3), ""], chunksize=2)) == [1, 2, 3, 0]
    with LocalExecutor(1, runtime="python") as fixed:
        futures = [each.submit(abs, -1) for each in (here, fixed)]
        assert [future.result() for future in futures] == [1, 1]
        assert futures[0].receipt.unit_id == futures[1].receipt.unit_id
        with pytest.raises(CannotTravel, match='runtime="python-science"'):
            fixed.map(tasks.total, [1])


def test_an_estimate_reports_types_and_finds_no_overflow(here):
    comparison = here.estimate(tasks.ranks, [1, 2**30], compare=True).comparison
    assert comparison.differences == ()
    with pytest.warns(SandboxWarning, match="both positions and int32"):
        mixed = here.estimate(
            lambda size: np.arange(size, dtype=np.int32).argsort(), [5], compare=True
        ).comparison
    assert str(mixed).splitlines()[1] == (
        "  argument 5: result.dtype is 'int64' here, 'int32' in the sandbox (different type)"
    )
    assert here.estimate(tasks.total, [100_000], compare=True).comparison.differences == ()


def test_a_job_serves_scipy_asyncio_and_local_runs(scientific, science, tmp_path):
    from scipy.optimize import differential_evolution

    def minimum(workers):
        options = {"maxiter": 1, "popsize": 3, "rng": 1, "polish": False, "updating": "deferred"}
        return differential_evolution(tasks.bowl, [(-2, 2)] * 2, workers=workers, **options).x.tolist()

    async def awaited():
        return await asyncio.get_running_loop().run_in_executor(made, tasks.total, 100_000)

    with executor(runtime=None, miners=2, sample=1.0, fuel_limit=UNIT_FUEL_MAX) as made:
        future = made.submit(len, np.ones(3))
        assert minimum(made.map) == minimum(map)
        assert asyncio.run(awaited()) == 4_999_950_000
        assert list(made.map(abs, [-1, -2, -3], chunksize=2)) == [1, 2, 3]
        assert made.estimate(tasks.total, [5]).cost > 0
    assert (future.result(), future.settled.own_run) == (3, True)
    future.receipt.save(tmp_path / "receipt.json")
    assert verify_receipt_file(tmp_path / "receipt.json").program == science.program_id


def test_plain_calls_get_the_patches_once_the_job_uses_science(scientific):
    def square(value):
        return int(eval("__import__('numpy').arange(70_000).argmax() ** 2"))

    with executor(runtime=None, miners=2, allow=[SandboxWarning]) as made:
        assert list(made.map(square, [np.ones(1), 0], chunksize=1)) == [69_999**2] * 2
        with pytest.warns(SandboxWarning, match="lacks the patches"):
            made.submit_archive("abs", capture(abs).call((-1,)).archive, id).result()


def test_groups_get_the_patches_once_the_job_uses_science():
    choice = RuntimeChoice(None, ())
    function = PreparedFunction(abs, choice)
    assert packed_modules() not in function.group([(1,), (2,)]).archive
    choice.fix(SCIENCE)
    assert packed_modules() in function.group([(1,), (2,)]).archive


def test_arrays_reach_each_miner_once(scientific, received, tmp_path):
    data = tasks.TABLE.copy()
    many = [np.full(10_000, float(number)) for number in range(20)]

    def check_traffic(size):
        assert [size < count < 1.2 * size for count in received.values()] == [True, True]
        received.clear()

    scientific.chain.wages = False
    with executor(runtime=None, miners=2, public=True) as made:
        with pytest.warns(UnitsWithoutWeight, match="bytes of input"):
            assert list(made.map(tasks.lookup, range(10))) == list(range(10))
        assert list(made.map(tasks.pick, range(10), repeat(data))) == [[n] for n in range(10)]
        assert made.submit(tasks.pick, 1, data.copy()).result() == [1]
        check_traffic(data.nbytes)

        before = made.submit(tasks.pick, 77_777, data)
        data[77_777] = -1
        after = made.submit(tasks.pick, 77_777, data)
        assert (before.result(), after.result()) == ([77_777], [-1])
        check_traffic(data.nbytes)

        for index in range(4):
            assert made.submit(tasks.pick, index, *many).result() == list(range(20))
        check_traffic(sum(each.nbytes for each in many))
    assert sum(file.stat().st_size for file in tmp_path.glob("jobs.sqlite*")) < data.nbytes / 4


def test_chunks_stay_small_enough_for_weight(plain):
    plain.access.facts = replace(plain.access.facts, input_limit=2 << 20)
    function = PreparedFunction(len, RuntimeChoice(SCIENCE, ()))

    def chunk(calls, size):
        return made._backend.inputs.chunk(function, [(np.full(size, n, "u1"),) for n in range(calls)], 1)

    with executor() as made:
        for calls, size in ((100, 1000), (3, 1 << 19), (2, 3 << 20)):
            assert len(chunk(calls, size).archive) > calls * size
        for calls, size in ((15, 1 << 16), (4, 1 << 19)):
            with pytest.raises(ArchiveTooLarge):
                chunk(calls, size)


def test_queued_calls_count_shared_data_once(plain, monkeypatch):
    monkeypatch.setattr(thread, "fund", lambda *_: asyncio.Event().wait())
    made = executor()
    try:
        for data in [bytes(100_000)] * 5 + [b"x" * 100_000]:
            made.submit(data.count, 0)
        assert made._job_thread._queue._waiting_bytes // 100_000 == 2
    finally:
        made.shutdown(stop_running=True)
    assert made._job_thread._queue._waiting_bytes == 0


@pytest.fixture
def unpinned(plain, science):
    """A chain that pins only `python`, with two miners that have `python-science` and an older one."""
    for miner in plain.miners[:2]:
        miner.behaviour.runtime = ProgramSource(science.program_id, science.path)
    return plain


@pytest.mark.parametrize("is_pinned", [False, True])
def test_one_job_serves_both_runtimes_and_resumes(unpinned, science, is_pinned, tmp_path):
    if is_pinned:
        unpinned.access.facts.programs[SCIENCE] = science.program_id
    options = {"runtime": None, "sample": 1.0, "resume": tmp_path / "resume", "files": []}
    for _ in range(2):
        with executor(**options) as made:
            futures = [made.submit(abs, -1), made.submit(tasks.total, 10), made.submit(abs, -2)]
            assert [future.result() for future in futures] == [1, 45, 2]
            assert list(made.map(len, ["a", np.ones(3)], chunksize=1)) == [1, 3]
        assert [each.receipt.settled.program == science.program_id for each in futures] == [
            False,
            True,
            False,
        ]
    assert made.stats().units == 0


def test_a_chosen_runtime_needs_no_pin(unpinned, science):
    with executor(runtime=SCIENCE) as made:
        assert made.program == science.program_id
        future = made.submit_archive(
            "total", capture(tasks.total).call((10,)).archive, lambda each: each.status
        )
        assert (future.result(), future.settled.program) == (0, science.program_id)


def test_an_estimate_counts_the_replicas_that_replace_audits(unpinned):
    with executor(runtime=None, audit=0.1) as made:
        assert [made.estimate(function, [1]).replicas for function in (abs, tasks.total)] == [1, 2]


def test_the_first_need_installs_the_runtime_before_any_payment(plain, monkeypatch, tmp_path):
    monkeypatch.setattr(local, "install", Mock(side_effect=DownloadFailed("no index")))
    download = AsyncMock(side_effect=DownloadFailed("not here"))
    monkeypatch.setattr("noria.client.job.thread.download_program", download)
    with executor(runtime=None) as remote, LocalExecutor(1) as near:
        monkeypatch.setattr(local, "runtimes_folder", lambda: tmp_path / "none")
        for made in (remote, near):
            with pytest.raises(DownloadFailed, match="no index"):
                made.submit(tasks.total, 1)
        assert download.call_args.args[1] == local.pinned(SCIENCE).program_id
        assert remote.job.state == "new"
    with pytest.raises(UnknownRuntime, match="choose from"):
        LocalExecutor(runtime="science")


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::noria.NetworkTrouble")
def test_calls_fail_if_all_miners_lack_the_runtime(plain):
    for miner in plain.miners:
        miner.behaviour.pinned = False
    with executor() as made, pytest.raises(NoMachine, match="noria runtime install"):
        made.submit(abs, -1).result()


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::noria.NetworkTrouble")
def test_other_miners_take_over(plain):
    plain.miners[0].behaviour.pinned = False
    with executor() as made:
        assert list(made.map(abs, range(8), chunksize=1)) == list(range(8))
