"""`Pool` keeps the contract of `multiprocessing.Pool` on every executor."""

import functools
import gc
import itertools
import multiprocessing
import multiprocessing.pool
import os
import queue
import random
import signal
import subprocess
import sys
import threading
import time
import warnings
import weakref
from concurrent.futures import CancelledError
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria import CannotTravel, LocalExecutor, Pool, Remote, SandboxWarning
from noria.client.maps.chunk_sizes import ChunkSizer
from noria.pool import feeding
from tests.client import tasks
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail
from tests.pool.constructors import NATIVE, constructor

pytestmark = pytest.mark.slow

PATIENCE = 90.0


@pytest.fixture(scope="module")
def executor():
    with LocalExecutor(2, runtime=python_runtime()) as executor:
        yield executor


@pytest.fixture
def pool(executor):
    with Pool(executor=executor) as pool:
        yield pool


def inverse(x):
    return 12 // x


def endless_at_zero(x):
    while x == 0:
        pass
    return 12 // (x - 1)


def save(name):
    Path(name).write_text("result")


def closed_object():
    return lambda: 1


class TestEveryExecutor:
    @pytest.fixture(scope="class", params=["local", "network", NATIVE])
    @classmethod
    def pool(cls, request, tmp_path_factory):
        with constructor(request.param, tmp_path_factory.mktemp("pool")) as create, create() as pool:
            yield pool

    @pytest.mark.sampled(2)
    @pytest.mark.long
    @pytest.mark.parametrize("chunksize", [None, 1, 3])
    def test_maps_give_the_values_in_order(self, pool, chunksize):
        assert pool.map(inverse, range(1, 8), chunksize) == [12, 6, 4, 3, 2, 2, 1]
        assert pool.starmap(pow, [(2, 3), [2, 3, 5], iter((3, 2))], chunksize) == [8, 3, 9]
        assert list(pool.imap(inverse, iter([1, 2, 3, 4]), chunksize)) == [12, 6, 4, 3]
        assert sorted(pool.imap_unordered(inverse, [1, 2, 3, 4], chunksize)) == [3, 4, 6, 12]

    def test_a_failed_item_does_not_end_an_iterator(self, pool):
        results = pool.imap(inverse, [1, 0, 3])
        assert next(results) == 12
        with pytest.raises(ZeroDivisionError) as raised:
            next(results)
        assert list(results) == [4]
        assert type(raised.value.__cause__) is multiprocessing.pool.RemoteTraceback
        assert "return 12 // x" in raised.value.__cause__.tb

    def test_a_map_raises_the_error_of_its_call(self, pool):
        with pytest.raises(ZeroDivisionError):
            pool.map(inverse, [3, 2, 1, 0, 1, 2])

    @pytest.mark.long
    def test_a_function_may_read_an_object_that_holds_the_pools_map(self, pool):
        toolbox.map = functools.partial(pool.map)
        try:
            assert toolbox.map(scaled, [1, 2]) == [3, 6]
            with pytest.raises((CannotTravel, ImportError), match="a call cannot"):
                pool.apply(nested)
        finally:
            del toolbox.map

    @pytest.mark.long
    def test_one_method_may_create_the_pool_that_runs_another(self, pool):
        assert Model().run(pool.executor) == [2, 4]
        with pytest.raises((RuntimeError, ImportError), match="a call cannot"):
            pool.apply(Model().run, (None,))

    @pytest.mark.long
    @pytest.mark.parametrize("chunksize", [None, 1, 2])
    def test_an_argument_stays_a_part_of_the_functions_object(self, pool, chunksize):
        graph = Graph(12)
        others = [11] * 12
        assert pool.map(graph.count_others, graph.nodes, chunksize) == others
        assert list(pool.imap(graph.count_others, set(graph.nodes), chunksize)) == others
        assert pool.apply(graph.count_others, (), {"node": graph.nodes[0]}) == 11
        assert pool.map(graph.count_others, [Node()], chunksize) == [12]


class Node:
    pass


class Graph:
    def __init__(self, size):
        self.nodes = [Node() for _ in range(size)]

    def count_others(self, node):
        return sum(one is not node for one in self.nodes)


class Model:
    def step(self, x):
        return 2 * x

    def run(self, executor):
        with Pool(executor=executor) as pool:
            return pool.map(self.step, [1, 2])


toolbox = SimpleNamespace(factor=3)


def scaled(x):
    return toolbox.factor * x


def nested():
    return toolbox.map(abs, [1])


# ---------------------------------------------------------------- iterators


@pytest.mark.long
def test_imap_returns_before_its_items_exist(pool):
    items = queue.SimpleQueue()
    results = pool.imap(inverse, iter(items.get, None))
    with pytest.raises(multiprocessing.TimeoutError):
        results.next(0)
    items.put(2)
    items.put(results.next(PATIENCE))
    assert results.next(PATIENCE) == 2
    items.put(None)
    assert list(results) == []


@pytest.mark.long
def test_imap_takes_endless_items(pool):
    assert list(itertools.islice(pool.imap(abs, itertools.count()), 3)) == [0, 1, 2]


@pytest.mark.long
def test_a_slow_call_holds_back_no_unordered_result(pool):
    results = pool.imap_unordered(endless_at_zero, iter([0, *[2] * 30]))
    assert [results.next(PATIENCE) for _ in range(30)] == [12] * 30


@pytest.mark.long
def test_a_call_cannot_end_its_iterator_early(pool):
    with pytest.raises(RuntimeError, match="raised StopIteration"):
        list(pool.imap(lambda x: next(iter(())), [1]))


@pytest.mark.long
class TestShortCallsShareUnits:
    @pytest.fixture(scope="class", params=["network", "native"])
    @classmethod
    def pool(cls, request, tmp_path_factory):
        with constructor(request.param, tmp_path_factory.mktemp("pool")) as create, create() as pool:
            yield pool

    @pytest.fixture(autouse=True)
    def _whatever_the_load(self, monkeypatch):
        monkeypatch.setattr(feeding, "OVERDUE_SECONDS", PATIENCE)
        monkeypatch.setattr(ChunkSizer, "size", lambda _: 20)

    @pytest.mark.parametrize("kind", [list, lambda items: (one for one in items)], ids=["list", "generator"])
    def test_a_failed_item_spoils_no_other(self, pool, kind):
        items = [int(number not in (30, 31, 99)) for number in range(100)]
        before = pool.executor.stats().units
        results = pool.imap(inverse, kind(items))
        for item in items:
            with nullcontext() if item else pytest.raises(ZeroDivisionError):
                assert results.next(PATIENCE) == 12
        assert list(results) == []
        assert pool.executor.stats().units - before < 60
        counter = pool._dispatcher.calls.counter
        assert counter.ended == counter.expected

    def test_waiting_calls_keep_their_own_arguments_errors_and_function(self, pool):
        before = pool.executor.stats().units
        factor = [1]
        reused = [0]
        results = []
        for reused[0] in range(-40, 40):
            factor[0] = 1 + (reused[0] > 10)
            results.append(pool.apply_async(lambda box: factor[0] * 600 // box[0], (reused,)))
        for number, result in enumerate(results, -40):
            with nullcontext() if number else pytest.raises(ZeroDivisionError):
                assert result.get(PATIENCE) == (1 + (number > 10)) * 600 // (number or 1)
        # A jail's calls join according to their measured time.
        assert pool._waiting is None or pool.executor.stats().units - before < 70

    def test_waiting_calls_end_with_their_pool(self, pool):
        with Pool(executor=pool.executor) as joined:
            results = [joined.apply_async(int) for _ in range(20)]
            joined.close()
            joined.join()
        assert [result.get(0) for result in results] == [0] * 20
        with Pool(executor=pool.executor) as stopped:
            results = [stopped.apply_async(int) for _ in range(20)]
        assert all(result.ready() for result in results)

    def test_each_call_gets_its_own_bound_values(self, pool):
        grow = functools.partial(lambda seen, item: seen.append(item) or len(seen), [])
        assert set(pool.imap(grow, range(40))) == {1}

    def test_an_iterator_may_wait_for_results_and_reuse_its_item(self, pool):
        room = threading.Semaphore(20)

        def items():
            reused = [0]
            for reused[0] in range(60):
                assert room.acquire(timeout=PATIENCE)
                yield reused
            raise KeyError("the end")

        results = pool.imap(sum, items())
        for number in range(60):
            assert results.next(PATIENCE) == number
            room.release()
        with pytest.raises(KeyError, match="the end"):
            results.next(PATIENCE)


@pytest.mark.long
@pytest.mark.parametrize("shutter", ["waits", "leaves", "callback"])
def test_waiting_calls_outlast_the_shutdown_of_a_borrowed_executor(shutter, tmp_path):
    with constructor("network", tmp_path) as create, create() as owner, Pool(executor=owner.executor) as pool:
        are_sent = threading.Event()
        shut_down = functools.partial(owner.executor.shutdown, wait=shutter != "leaves")
        callback = (lambda _: are_sent.wait(PATIENCE) and shut_down()) if shutter == "callback" else None
        # The calls behind a failed one need further units.
        results = [pool.apply_async(inverse, (item,), callback=callback) for item in [1] * 20 + [0, 2, 3]]
        are_sent.set()
        if not callback:
            shut_down()
        with pytest.raises(ZeroDivisionError):
            results.pop(20).get(PATIENCE)
        assert [result.get(PATIENCE) for result in results] == [12] * 20 + [6, 4]


@pytest.mark.long
def test_an_endless_call_in_a_chunk_holds_back_no_other_result(tmp_path, monkeypatch):
    monkeypatch.setattr(ChunkSizer, "size", lambda _: 20)
    with constructor("native", tmp_path) as create, create() as pool:
        results = pool.imap_unordered(endless_at_zero, [*[2] * 10, 0, *[2] * 20])
        assert [results.next(PATIENCE) for _ in range(30)] == [12] * 30


@pytest.mark.long
@pytest.mark.parametrize("kind", ["network", "native"])
def test_grouping_changes_no_random_number(kind, tmp_path):
    found = []
    for chunksize in (None, 1):
        with constructor(kind, tmp_path) as create, create(seed=7) as pool:
            found.append(list(pool.imap(lambda _: random.random(), range(20), chunksize)))
    assert found[0] == found[1]
    assert len(set(found[0])) == 20


# ---------------------------------------------------------------- callbacks


@pytest.mark.long
def test_callbacks_run_in_one_thread_and_may_schedule_calls(pool):
    seen = queue.SimpleQueue()

    def again(value):
        seen.put((value, threading.current_thread()))
        if value == 6:
            pool.apply_async(inverse, (value,), callback=again)

    pool.apply_async(inverse, (2,), callback=again)
    values, threads = zip(seen.get(timeout=PATIENCE), seen.get(timeout=PATIENCE), strict=True)
    assert values == (6, 2)
    assert threads[0] is threads[1] is not threading.current_thread()


def test_a_callback_that_raises_or_waits_does_not_hang_the_pool(pool, monkeypatch):
    reported = []
    monkeypatch.setattr(threading, "excepthook", reported.append)
    assert pool.apply_async(abs, (-1,), callback=lambda _: pool.apply(abs, (2,))).get(PATIENCE) == 1
    assert "callback cannot wait" in str(reported[0].exc_value)
    assert pool.apply(abs, (-3,)) == 3


@pytest.mark.long
def test_a_callback_may_terminate_the_pool(executor):
    pool = Pool(executor=executor)
    endless = pool.apply_async(tasks.endless)
    found = pool.apply_async(abs, (-1,), callback=lambda _: pool.terminate())
    assert found.get(PATIENCE) == 1
    pool.join()
    with pytest.raises(CancelledError, match="terminated"):
        endless.get(0)


@pytest.mark.long
def test_join_reports_a_failure_that_the_program_has_not_seen(executor):
    values = []
    pool = Pool(executor=executor)
    held = [pool.apply_async(inverse, (x,), callback=values.append) for x in (0, 1)]
    pool.close()
    with pytest.warns(SandboxWarning, match="inverse failed, and the program has not.*ZeroDivisionError"):
        pool.join()
    assert (values, held[0].successful()) == ([12], False)


@pytest.mark.long
@pytest.mark.parametrize(("chunksize", "kept"), [(1, {0: 12, 2: 6, 3: 4}), (2, {2: 6, 3: 4})])
def test_a_failed_map_keeps_the_other_results(pool, executor, chunksize, kept):
    with pytest.raises(ZeroDivisionError, match="partial_results") as raised:
        pool.map(inverse, [1, 0, 2, 3], chunksize)
    assert raised.value.partial_results == kept
    with executor.options() as view:
        results = view.map(inverse, [1, 0, 2, 3], chunksize=chunksize)
    with pytest.raises(ZeroDivisionError) as raised:
        list(results)
    assert raised.value.partial_results == {2: 6, 3: 4}


@pytest.mark.long
def test_a_function_that_cannot_be_sent_raises_at_once(pool):
    lock = threading.Lock()
    with pytest.raises(CannotTravel):
        pool.apply_async(lambda: lock.locked())


# ---------------------------------------------------------------- the end


@pytest.mark.long
def test_join_waits_for_maps_that_the_program_does_not_read(executor):
    pool = Pool(executor=executor)
    results = pool.imap(abs, iter(range(20)))
    whole = pool.map_async(abs, range(20), 1)
    pool.close()
    pool.join()
    assert whole.get(0) == [results.next(0) for _ in range(20)] == list(range(20))
    assert executor.submit(abs, -1).result() == 1


@pytest.mark.long
def test_the_end_of_the_block_stops_the_calls_and_says_so(executor):
    with Pool(executor=executor) as pool:
        results = pool.imap(endless_at_zero, [0] * 50)
        whole = pool.map_async(endless_at_zero, [0] * 50)
    with pytest.raises(CancelledError, match="inside the `with` block"):
        whole.get()
    with pytest.raises(CancelledError):
        next(results)
    assert executor.submit(abs, -1).result(PATIENCE) == 1


@pytest.mark.long
def test_a_result_keeps_its_pool_alive(executor):
    with pytest.warns(ResourceWarning):  # noqa: PT031
        threads = set(threading.enumerate())
        result = Pool(executor=executor).map_async(abs, [-1, -2])
        own = {one for one in set(threading.enumerate()) - threads if one.name.startswith("noria-pool")}
        assert result.get(PATIENCE) == [1, 2]
        deadline = time.monotonic() + PATIENCE
        while any(one.is_alive() for one in own) and time.monotonic() < deadline:
            gc.collect()
            next(iter(own)).join(0.05)
    assert len(own) == 2
    assert not any(one.is_alive() for one in own)


@pytest.mark.long
def test_a_finished_map_holds_neither_its_items_nor_its_results(pool):
    items = [tasks.make_big(number) for number in range(3)]
    results = pool.map(lambda item: item, items)
    references = [weakref.ref(one) for one in items + results]
    del items, results
    # The result thread has left the first map when it has completed a later one.
    pool.map(abs, [1])
    gc.collect()
    assert [reference() for reference in references] == [None] * 6


@pytest.mark.long
def test_a_paid_map_stops_at_its_first_error(tmp_path):
    with constructor("network", tmp_path) as create, create() as pool, pytest.raises(ZeroDivisionError):
        pool.map_async(endless_at_zero, [1, 0], chunksize=1).get(PATIENCE)


@pytest.mark.long
def test_ctrl_c_stops_the_imap_that_it_waits_for(pool):
    def interrupt(*_):
        signal.raise_signal(signal.SIGINT)

    results = pool.imap(endless_at_zero, itertools.repeat(0))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(results._changed, "wait", interrupt)
        with pytest.raises(KeyboardInterrupt):
            next(results)
    with pytest.raises(CancelledError, match="Ctrl-C"):
        results.next(PATIENCE)
    assert pool.map_async(abs, [-1]).get(PATIENCE) == [1]


@pytest.mark.long
def test_calls_that_the_program_has_stopped_are_no_unseen_failure(pool):
    result = pool.apply_async(endless_at_zero, (0,))
    pool.executor.shutdown(stop_running=True)
    result.wait(PATIENCE)
    assert result.ready()
    with warnings.catch_warnings(record=True) as seen:
        warnings.simplefilter("always")
        pool.close()
        pool.join()
    assert not seen


@pytest.mark.long
def test_a_script_exits_in_the_middle_of_an_endless_map(tmp_path):
    python_runtime()
    script = tmp_path / "script.py"
    script.write_text(
        "import itertools, noria\n"
        "pool = noria.Pool(1, local=True)\n"
        "print(next(pool.imap(abs, itertools.count(7))))\n"
    )
    done = subprocess.run([sys.executable, script], capture_output=True, text=True, timeout=PATIENCE)
    assert (done.returncode, done.stdout, done.stderr) == (0, "7\n", "")


# ---------------------------------------------------------------- options


@pytest.mark.long
def test_a_second_run_reuses_its_results(tmp_path):
    units = []
    for _ in range(2):
        with Pool(1, local=True, runtime=python_runtime(), resume=tmp_path / "run") as pool:
            assert pool.map(inverse, [1, 2, 3]) == [12, 6, 4]
            assert list(pool.imap(inverse, iter([4, 6]))) == [3, 2]
            assert pool.apply(inverse, (12,)) == 1
            units.append(pool.executor.stats().units)
    assert units == [6, 0]


@pytest.mark.long
def test_the_file_of_a_single_call_is_not_lost_silently(pool, capsys):
    pool.apply(save, ("result.txt",))
    assert "'result.txt' are kept in" in capsys.readouterr().err


@pytest.mark.sampled(2)
@pytest.mark.long
@pytest.mark.parametrize(("limit", "counts"), [(None, [1, 2, 3, 4]), (1, [1, 1, 1, 1]), (2, [1, 2, 1, 2])])
def test_maxtasksperchild_replaces_a_jails_process(limit, counts):
    def count():
        os.environ["CALLS"] = os.environ.get("CALLS", "") + "x"
        return len(os.environ["CALLS"])

    require_jail()
    with Pool(1, None, (), limit, local=True, native=True, memory="512 MiB") as pool:
        assert [pool.apply(count) for _ in range(4)] == counts
        assert not limit or set(pool.imap(lambda _: count(), range(8))) == set(counts)


def test_an_executor_keeps_its_own_options(executor):
    with pytest.raises(ValueError, match="initializer cannot go with executor="):
        Pool(2, print, executor=executor)
    with pytest.raises(TypeError, match="must be an Executor"):
        Pool(executor="local")


# ---------------------------------------------------------------- differences


@pytest.mark.long
def test_only_a_strangers_object_stays_closed_and_a_warning_says_so(tmp_path):
    with constructor("local", tmp_path) as create, create() as pool:
        assert not isinstance(pool.apply(closed_object), Remote)
    with constructor("network", tmp_path) as create, create() as pool:  # noqa: SIM117
        with pytest.warns(SandboxWarning, match="closed in a Remote.*trust_results=True"):
            assert isinstance(pool.apply(closed_object), Remote)


rate = 1
table = [1, 2]
calls = 0


def reads_everything(x):
    global calls
    calls += 0  # A real change would cause a warning of its own.
    return rate * table[0] * toolbox.factor * tasks.multiply(x, 1)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "change"),
    [
        ("rate", lambda patch: patch.setitem(globals(), "rate", 2)),
        ("table", lambda patch: patch.setitem(globals(), "table", [2, 2])),
        ("toolbox", lambda patch: patch.setattr(toolbox, "factor", 6)),
    ],
)
def test_a_global_that_changes_after_the_pools_start_is_a_warning(executor, monkeypatch, name, change):
    with Pool(executor=executor) as pool:
        change(monkeypatch)
        with pytest.warns(SandboxWarning, match=f"variable {name} that reads_everything reads has changed"):
            assert pool.map(reads_everything, [1]) == [6]
        assert pool.map(reads_everything, [1]) == [6]


@pytest.mark.long
def test_changes_that_no_call_can_see_cause_no_warning(executor, monkeypatch):
    with Pool(executor=executor) as pool, warnings.catch_warnings(action="error"):
        monkeypatch.setitem(globals(), "PATIENCE", 1)
        monkeypatch.setitem(globals(), "table", [1, 2])
        monkeypatch.setattr(toolbox, "unused", 1, raising=False)
        monkeypatch.setitem(globals(), "calls", 1)
        assert pool.map(reads_everything, [1]) == [3]
