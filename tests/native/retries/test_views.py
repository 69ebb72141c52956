"""The views from `options()`, on this machine."""

import gc
import os
import time
from concurrent import futures

import joblib
import pytest

import noria.joblib  # noqa: F401
from noria import LocalExecutor, NativeExecutor, OutOfFuel
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail

pytestmark = pytest.mark.slow

CORES = len(os.sched_getaffinity(0))


@pytest.fixture(scope="module")
def executor():
    require_jail()
    with NativeExecutor.local(memory="256 MiB", env={"A": "a", "B": "b"}) as executor:
        yield executor


def setting():
    return os.environ["A"] + os.environ["B"], os.cpu_count()


def test_a_view_changes_only_what_it_names_and_only_for_its_own_calls(executor):
    view = executor.options(env={"B": "c"}, retries=1).options(cores_per_call=CORES)
    assert isinstance(view, futures.Executor)
    assert view.submit(lambda first: [first, setting()], executor.submit(setting)).result() == [
        ("ab", 1),
        ("ac", CORES),
    ]
    failed = [each.submit_command(["false"]) for each in (executor, view, view.options(retries=0))]
    futures.wait(failed)
    assert [future.attempts for future in failed] == [1, 2, 1]
    with joblib.parallel_config(backend="noria", executor=view.options(retries=0)):
        assert joblib.Parallel()([joblib.delayed(setting)()]) == [("ac", CORES)]


def test_the_block_of_a_view_waits_for_its_calls_and_leaves_the_executor_open(executor):
    with executor.options(time_limit=50) as view:
        inner = view.options()
        future = inner.submit(time.sleep, 0.1)
        results = view.map(abs, range(-40, 0), timeout=0)
    assert future.done()
    assert list(results) == list(range(40, 0, -1))
    for closed in view, inner:
        with pytest.raises(RuntimeError, match="after shutdown"):
            closed.submit_command(["true"])
    assert executor.submit(abs, -1).result() == 1


def test_an_interrupt_in_that_block_stops_only_the_calls_of_the_view(executor):
    other = executor.submit_command(["sleep", "100"])
    view = executor.options()
    own = view.submit_command(["sleep", "100"])
    results = view.map(time.sleep, [100] * 20)
    with pytest.raises(KeyboardInterrupt), view:
        raise KeyboardInterrupt
    assert own.cancelled()
    with pytest.raises(futures.CancelledError):
        next(results)
    assert not other.done()
    other.stop()


@pytest.mark.long
def test_a_view_keeps_its_dropped_executor_open():
    require_jail()
    view = NativeExecutor.local().options(retries=1)
    gc.collect()
    assert view.submit_command(["echo"]).result() == b"\n"


@pytest.mark.long
def test_a_large_call_has_the_machine_alone_and_keeps_its_turn(executor):
    command = ["sh", "-c", "date +%s%N; sleep 0.1; date +%s%N"]
    calls = [
        each.submit_command(command) for each in (executor, executor.options(cores_per_call=CORES), executor)
    ]
    times = [int(word) for call in calls for word in call.result().split()]
    assert times == sorted(times)


@pytest.mark.parametrize(
    "options",
    [{"cores_per_call": CORES + 1}, {"memory": "900 TiB"}, {"fuel_limit": 1}, {"budget": 1}, {"retries": -1}],
)
def test_a_wrong_option_is_named_at_once(executor, options):
    with pytest.raises(ValueError, match=f"^{min(options)} "):
        executor.options(**options)


def test_a_misspelt_option_gets_the_right_names(executor):
    with pytest.raises(ValueError, match=r"^cores is not among .*cores_per_call, .*env"):
        executor.options(cores=2)


def test_a_view_of_the_sandbox_takes_a_fuel_limit_and_says_why_it_takes_nothing_else():
    with LocalExecutor(1, runtime=python_runtime()) as executor:
        with executor.options(fuel_limit=1000) as view, pytest.raises(OutOfFuel, match="1,000 fuel"):
            view.submit(abs, -1).result()
        assert executor.submit(abs, -1).result() == 1
        for name in "cores_per_call", "memory", "time_limit", "retries", "checkpoint":
            with pytest.raises(ValueError, match=f"^{name} needs NativeExecutor, because"):
                executor.options(**{name: 1})
        with pytest.raises(ValueError, match=r"^fuel_limit must"):
            executor.options(fuel_limit=0)
