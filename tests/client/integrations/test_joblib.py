"""The joblib backend with plain Python tasks, in the local sandbox and on miners in memory."""

import multiprocessing
import random
import signal
import sys
import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from joblib import Parallel, delayed, effective_n_jobs, parallel_backend, parallel_config

from noria import LocalExecutor
from noria.account.wallet import Wallet
from noria.client.errors import OutOfFuel
from noria.client.maps.chunk_sizes import ChunkSizer
from noria.functions.results.decode import RemoteTraceback
from noria.joblib import BackendBypassed, BlockEnded, InvalidSetting
from noria.market.requester.errors import BudgetSpent
from noria.primitives.types import FUEL_MAX
from noria.work.guest.kinds import UnencodableValue
from noria.work.workers import WorkerPool
from tests.client import tasks
from tests.client.network_world import UNIT_FUEL_MAX, World, world
from tests.client.runtime import python_runtime
from tests.market.requester.fakes import PRICE, key_of


def platform() -> str:
    return sys.platform


def draw() -> float:
    return random.random()


def doubles(count: int) -> list[Any]:
    return [delayed(tasks.multiply)(number, y=2) for number in range(count)]


def on_miners(**settings: Any) -> parallel_config:
    return parallel_config(backend="noria", wallet=Wallet(key_of(4_711)), progress=False, **settings)


@pytest.fixture
def miners(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[World]:
    with world(monkeypatch, tmp_path) as made:
        yield made


@pytest.fixture(scope="module")
def shared() -> Iterator[LocalExecutor]:
    with LocalExecutor(1, runtime=python_runtime(), fuel_limit=FUEL_MAX) as executor:
        yield executor


@pytest.fixture
def local(shared: LocalExecutor) -> Iterator[LocalExecutor]:
    with parallel_config(backend="noria", executor=shared):
        yield shared


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, {"n_jobs": -2}, {"n_jobs": 3}, {"backend": "noria"}])
def test_tasks_run_in_the_sandbox_even_with_one_worker(local: LocalExecutor, settings: Any) -> None:
    assert effective_n_jobs(None) == 2
    assert Parallel(**settings)([delayed(platform)()]) == ["wasi"]


@pytest.mark.parametrize("settings", [{"n_jobs": 1}, {"prefer": "threads"}, {"require": "sharedmem"}])
def test_one_job_and_threads_stay_on_this_machine(local: LocalExecutor, settings: Any) -> None:
    assert Parallel(**settings)([delayed(platform)()]) == [sys.platform]


@pytest.mark.long
def test_short_tasks_share_units(local: LocalExecutor) -> None:
    before = local.stats().units
    assert Parallel()(doubles(1_000)) == list(range(0, 2_000, 2))
    assert local.stats().units - before < 200


def test_equal_tasks_draw_different_random_numbers(local: LocalExecutor) -> None:
    assert len(set(Parallel(batch_size=1)([delayed(draw)()] * 8))) == 8


def test_a_batch_mixes_functions(local: LocalExecutor) -> None:
    mixed = [delayed(lambda x: x + 1)(1), delayed(abs)(-3), delayed("a".upper)()] * 2
    assert Parallel(batch_size=3, pre_dispatch="all")(mixed) == [2, 3, "A"] * 2


def test_short_tasks_share_batches_with_many_jobs(
    local: LocalExecutor, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ChunkSizer, "size", lambda _: 50)
    parallel = Parallel(n_jobs=8)
    assert parallel(iter(doubles(316))) == list(range(0, 632, 2))
    assert parallel.n_dispatched_batches == 8 + 300 // 50


@pytest.mark.long
def test_a_batch_that_is_too_large_is_split(local: LocalExecutor) -> None:
    data = [bytes(33 << 20), b"x" * (33 << 20), b"", b""]
    assert Parallel(batch_size=2)(map(delayed(len), data)) == [33 << 20, 33 << 20, 0, 0]


def test_errors_and_printed_text_arrive(local: LocalExecutor, capsys: pytest.CaptureFixture[str]) -> None:
    with Parallel() as parallel:
        with pytest.raises(tasks.Unlucky) as raised:
            parallel([delayed(tasks.fail)(7)])
        assert parallel(doubles(2)) == [0, 2]
    assert isinstance(raised.value.__cause__, RemoteTraceback)
    assert capsys.readouterr().err.count(": fail(…)] about to fail\n") == 1


@pytest.mark.parametrize("before", [0, 20])
def test_a_task_that_cannot_be_sent_raises(local: LocalExecutor, before: int) -> None:
    with pytest.raises(UnencodableValue, match=r"^arguments\[0\] .*lock"):
        Parallel()([*doubles(before), delayed(str)(threading.Lock())])


@pytest.mark.long
def test_a_timeout_stops_only_its_own_tasks(local: LocalExecutor) -> None:
    endless = Parallel(return_as="generator", timeout=0.01)([delayed(tasks.endless)()])
    queued = Parallel(return_as="generator_unordered")(doubles(3))
    with pytest.raises(multiprocessing.TimeoutError):
        next(endless)
    assert sorted(queued) == [0, 2, 4]


@pytest.mark.long
def test_nothing_runs_after_the_block(shared: LocalExecutor) -> None:
    with parallel_config(backend="noria", executor=shared):
        unused = Parallel()
        unread = Parallel(return_as="generator")([delayed(tasks.endless)()])
    with pytest.raises(BlockEnded):
        next(unread)
    with pytest.raises(BlockEnded):
        unused(doubles(1))
    assert shared.submit(abs, -1).result() == 1


@pytest.mark.parametrize("block", [parallel_config, parallel_backend])
def test_a_local_block_ignores_the_budget_and_keeps_the_fuel_limit(block: Any) -> None:
    with (
        block("noria", local=True, budget="1 NOR", fuel_limit=10**8, runtime=python_runtime()),
        pytest.raises(OutOfFuel, match=r"^endless burned all of its 100,000,000 fuel"),
    ):
        Parallel()([delayed(tasks.endless)()])


@pytest.mark.long
def test_a_full_queue_drains(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("noria.client.local_executor.WorkerPool", partial(WorkerPool, queue_limit=1))
    with parallel_config(backend="noria", local=True, max_workers=1, runtime=python_runtime()):
        assert Parallel(pre_dispatch="all", batch_size=1)(doubles(20)) == list(range(0, 40, 2))


def test_wrong_settings_are_refused(miners: World, shared: LocalExecutor) -> None:
    for settings, message in [
        ({"locl": True}, "no setting locl: use allow, budget"),
        ({"audit": 0.05}, "remove audit"),
        ({"executor": "mine"}, "must be an Executor"),
        ({"executor": shared, "budget": 1}, "remove budget"),
    ]:
        with pytest.raises(InvalidSetting, match=message):
            parallel_config(backend="noria", **settings)
    with pytest.raises(InvalidSetting, match="needs a block"):
        Parallel(backend="noria")
    with on_miners():
        with pytest.raises(InvalidSetting, match="does not take local"):
            Parallel(local=True)(doubles(1))
        with pytest.raises(ValueError, match="n_jobs must not be 0"):
            Parallel(0)(doubles(1))
    assert miners.chain.calls == []


@pytest.mark.long
def test_a_block_is_one_job(miners: World) -> None:
    with on_miners() as config:
        with parallel_config(n_jobs=2):
            assert Parallel()(doubles(9)) == list(range(0, 18, 2))
        with pytest.raises(tasks.Unlucky):
            Parallel()([delayed(tasks.fail)(7)])
        assert Parallel(backend="noria")(doubles(2)) == [0, 2]
        assert "close" not in miners.chain.calls
    assert (miners.chain.calls.count("open"), miners.chain.calls.count("close")) == (1, 1)
    assert int(config["backend"].executor.stats().spent) > 0


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::noria.BudgetRunsOut")
def test_the_budget_covers_all_calls_of_the_block(miners: World) -> None:
    budget = 4 * UNIT_FUEL_MAX * PRICE
    results: list[Any] = []
    with on_miners(budget=budget) as config, pytest.raises(BudgetSpent, match="whole parallel_config block"):
        results.extend(Parallel()([delayed(tasks.spin)(100_000)]) for _ in range(100))
    assert len(results) > 1
    assert int(config["backend"].executor.stats().spent) <= budget


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::noria.CallRetried")
@pytest.mark.parametrize("fuel_limit", [None, FUEL_MAX])
def test_a_long_task_after_short_ones_gets_its_fuel(miners: World, fuel_limit: int | None) -> None:
    with on_miners(fuel_limit=fuel_limit) as config:
        assert Parallel()(doubles(1)) == [0]
        assert Parallel()([delayed(tasks.spin)(600_000)]) == [tasks.spin(600_000)]
    assert config["backend"].executor.stats().fuel > 1.5 * UNIT_FUEL_MAX


@pytest.mark.long
def test_ctrl_c_stops_the_tasks_and_closes_the_job(miners: World) -> None:
    def interrupted() -> Iterator[Any]:
        yield from [delayed(tasks.endless)()] * 2
        signal.raise_signal(signal.SIGINT)

    def work() -> None:
        assert Parallel()(doubles(1)) == [0]
        Parallel(2)(interrupted())

    with pytest.raises(KeyboardInterrupt), on_miners(fuel_limit=10**12) as config:
        work()
    assert "close" in miners.chain.calls
    assert config["backend"].executor.stats().stopped == 2


@pytest.mark.filterwarnings("error::noria.joblib.BackendBypassed")
@pytest.mark.parametrize("name", ["loky", "multiprocessing"])
def test_code_that_names_a_process_backend_inside_the_block_causes_a_warning(shared, name):
    warned = partial(pytest.warns, BackendBypassed, match=f"names joblib's backend '{name}'")
    with parallel_config(backend="noria", executor=shared):
        with warned() as caught:
            assert Parallel(1, backend=name)([delayed(platform)()]) == [sys.platform]
        assert caught[0].filename == __file__
        with parallel_config(backend=name), warned():
            Parallel(1)([delayed(platform)()])
        assert Parallel(2, backend="threading")([delayed(platform)()]) == [sys.platform]
    assert Parallel(1, backend=name)([delayed(platform)()]) == [sys.platform]
