"""Every executor keeps the same contract of `concurrent.futures`."""

import gc
import itertools
import queue
import threading
import weakref
from concurrent.futures import CancelledError, Executor, Future, as_completed, wait
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest

from noria import CannotTravel, LocalExecutor, NativeExecutor, ProgramExecutor, SandboxWarning
from noria.account.wallet import Wallet
from noria.work.guest.kinds import UnencodableValue
from noria.work.units.ids import program_id
from noria.work.workers import ProgramSource
from tests.client import network_world, tasks
from tests.client.runtime import python_runtime
from tests.market.requester.fakes import key_of
from tests.native.jails import require_jail
from tests.work.modules import ECHO

pytestmark = pytest.mark.slow

PATIENCE = 90.0
FOR_FUNCTIONS = ["local", "network", pytest.param("native", marks=pytest.mark.long)]
WORDS = [b"%d" % number for number in range(12)]

any_chunks = pytest.mark.parametrize("chunksize", [None, 1, 3])


@contextmanager
def constructor(kind, folder):
    """Give a function that creates an executor of this kind."""
    with ExitStack() as stack:
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        if kind == "local":
            yield partial(LocalExecutor, 1, runtime=python_runtime())
        elif kind == "native":
            require_jail()
            yield partial(NativeExecutor.local, 1, memory="512 MiB")
        elif kind == "network":
            stack.enter_context(network_world.world(patch, folder))
            yield partial(network_world.executor, fuel_limit=10**12)
        else:
            program = ProgramSource(program_id(ECHO), folder / "echo.wasm")
            program.path.write_bytes(ECHO)
            stack.enter_context(network_world.world(patch, folder, program=program))
            yield partial(ProgramExecutor, ECHO, wallet=Wallet(key_of(4_711)))


def echo(executor, word):
    if isinstance(executor, ProgramExecutor):
        return executor.submit_input(word)
    return executor.submit(bytes, word)


def echo_all(executor, words, **options):
    if isinstance(executor, ProgramExecutor):
        return executor.map_inputs(words, **options)
    return executor.map(bytes, words, **options)


class TestCalls:
    """The executors of functions."""

    @pytest.fixture(scope="class", params=FOR_FUNCTIONS)
    @classmethod
    def executor(cls, request, tmp_path_factory):
        with constructor(request.param, tmp_path_factory.mktemp("contract")) as create:
            executor = create()
            yield executor
            executor.shutdown(stop_running=True)

    @pytest.mark.long
    def test_submit(self, executor):
        assert isinstance(executor, Executor)
        future = executor.submit(pow, 2, 8)
        assert isinstance(future, Future)
        assert future.result(PATIENCE) == 256
        assert future.exception() is None
        assert future.done()
        assert not future.running()
        assert not future.cancelled()
        assert not future.cancel()
        assert not future.stop()

    def test_submit_with_names(self, executor):
        assert executor.submit(tasks.multiply, 2, y=8).result(PATIENCE) == 16
        given = executor.submit(tasks.collect, 1, self=2, fn=3)
        assert given.result(PATIENCE) == ((1,), {"self": 2, "fn": 3})
        with pytest.raises(TypeError):
            executor.submit(fn=tasks.collect, arg=1)
        with pytest.raises(TypeError):
            executor.submit(arg=1)

    def test_a_future_stands_for_its_value_or_its_error(self, executor):
        assert executor.submit(pow, executor.submit(abs, -3), 2).result(PATIENCE) == 9
        with pytest.raises(ZeroDivisionError):
            executor.submit(str, executor.submit(divmod, 1, 0)).result(PATIENCE)

    def test_a_callback_may_submit(self, executor):
        second = queue.SimpleQueue()
        first = executor.submit(tasks.multiply, 3, 4)
        first.add_done_callback(lambda done: second.put(executor.submit(tasks.multiply, done.result(), 2)))
        assert second.get(timeout=PATIENCE).result(PATIENCE) == 24

    def test_a_call_outlasts_a_timeout_until_it_is_stopped(self, executor):
        future = executor.submit(tasks.endless)
        with pytest.raises(TimeoutError):
            future.result(0.01)
        assert not future.done()
        assert future.stop()
        assert wait([future], PATIENCE).done == {future}
        assert future.cancelled()
        with pytest.raises(CancelledError):
            future.result()

    @pytest.mark.long
    @any_chunks
    @pytest.mark.parametrize("buffersize", [None, 2])
    def test_a_map_keeps_the_order_and_ends_with_the_shortest_iterable(self, executor, chunksize, buffersize):
        mapped = partial(executor.map, chunksize=chunksize, buffersize=buffersize)
        assert list(mapped(pow, range(20), range(10))) == [number**number for number in range(10)]
        assert list(mapped(pow, [], [])) == []

    @pytest.mark.long
    @any_chunks
    @pytest.mark.parametrize(
        ("item", "error"),
        [("x", ValueError), (threading.Lock(), UnencodableValue)],
        ids=["raises", "unsendable"],
    )
    def test_a_map_raises_in_place_of_a_result_or_of_its_fixed_chunk(self, executor, chunksize, item, error):
        results = executor.map(int, ["0", "1", "2", "3", item, "5"], chunksize=chunksize)
        before = 3 if chunksize == 3 else 4
        assert list(itertools.islice(results, before)) == list(range(before))
        with pytest.raises(error):
            next(results)
        assert list(results) == []

    @pytest.mark.long
    @any_chunks
    def test_a_map_that_times_out_frees_its_workers(self, executor, chunksize):
        with pytest.raises(TimeoutError):
            next(executor.map(tasks.spin, [10**12] * 6, timeout=0.01, chunksize=chunksize))
        assert executor.submit(abs, -1).result(PATIENCE) == 1

    @pytest.mark.long
    def test_a_map_copies_its_function_after_it_has_read_the_items(self, executor):
        table = {"a": "before"}

        def keys():
            yield "a"
            table["a"] = "after"

        with pytest.warns(SandboxWarning, match="as an argument"):
            assert list(executor.map(lambda key: table[key], keys())) == ["after"]

    def test_sizes_and_functions_are_checked_at_once(self, executor):
        with pytest.raises(ValueError, match=r"chunksize must be >= 1\."):
            executor.map(pow, [1], [1], chunksize=0)
        with pytest.raises(TypeError, match="buffersize must be an integer or None"):
            executor.map(pow, [1], [1], buffersize=2.0)
        with pytest.raises(CannotTravel, match="lock"):
            executor.map(threading.Lock().acquire, [])


@pytest.mark.long
class TestLifetime:
    """All executors, each test with a new one."""

    @pytest.fixture(params=[*FOR_FUNCTIONS, "program"])
    def create(self, request, tmp_path):
        with constructor(request.param, tmp_path) as create:
            yield create

    def test_shutdown_finishes_calls_and_unread_maps_and_refuses_more(self, create):
        with create() as executor:
            futures = [echo(executor, word) for word in WORDS]
            results = echo_all(executor, WORDS)
        assert {future.result() for future in as_completed(futures, 0)} == set(WORDS)
        assert list(results) == WORDS
        with pytest.raises(RuntimeError, match="cannot schedule new futures after shutdown"):
            echo(executor, b"")
        with pytest.raises(RuntimeError, match="cannot schedule new futures after shutdown"):
            echo_all(executor, [])
        executor.shutdown()

    def test_a_callback_may_shut_down(self, create):
        executor = create()
        returned = threading.Event()

        def shut_down(_):
            executor.shutdown()
            returned.set()

        first = echo(executor, b"a")
        second = echo(executor, b"b")
        first.add_done_callback(shut_down)
        assert returned.wait(PATIENCE)
        executor.shutdown()
        assert second.result(0) == b"b"

    def test_a_dropped_executor_finishes_its_calls_and_is_collected(self, create):
        executor = create()
        calls = executor._job.calls if isinstance(executor, ProgramExecutor) else executor._backend.calls
        future = echo(executor, b"a")
        results = echo_all(executor, WORDS)
        collected = threading.Event()
        weakref.finalize(executor, collected.set)
        del executor
        assert list(results) == WORDS
        assert future.result(PATIENCE) == b"a"
        calls.shutdown(wait=True, cancel_futures=False, stop_running=False)
        gc.collect()
        assert collected.is_set()
