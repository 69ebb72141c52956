"""Futures as arguments, on this machine and on miners."""

import gc
import random
import subprocess
import sys
import tempfile
import threading
import weakref
from collections import OrderedDict
from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError, Future, InvalidStateError, wait
from dataclasses import dataclass
from functools import partial
from operator import add
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

import numpy
import pytest
import threadpoolctl

from noria import CannotTravel, FileNotSent, LocalExecutor, Remote, UnencodableValue
from noria.client.calls import PreparedFunction
from noria.client.graph.task_graph import TaskGraph
from noria.client.graph.values import copied
from noria.client.maps.call_counter import CallCounter
from noria.client.runtime_choice import RuntimeChoice
from tests.client import network_world, tasks
from tests.client.runtime import python_runtime

pytestmark = pytest.mark.slow

PATIENCE = 90.0
SENTINEL = ["a list that the function knows too"]


@dataclass
class Box:
    content: Any


class Refused(Exception):
    def __init__(self, what: str) -> None:
        super().__init__(f"refused: {what}")


class Forgetful:
    def __init__(self) -> None:
        self.cache = [1]

    def __getstate__(self) -> dict[str, Any]:
        return {}


@dataclass(frozen=True, slots=True)
class Slotted:
    content: Any


class Pair(NamedTuple):
    left: Any
    right: Any


def is_sentinel(value: object, _: object) -> bool:
    return value is SENTINEL


def draw(_: object) -> float:
    return random.random()


def gate(executor: Any) -> Future[Any]:
    """Return a future of the executor that the test completes."""
    return executor._backend.calls.graph.adopt(Future())


@pytest.fixture(scope="module")
def local() -> Iterator[Any]:
    with LocalExecutor(2, runtime=python_runtime()) as executor:
        yield executor


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[network_world.World]:
    with network_world.world(monkeypatch, tmp_path) as made:
        yield made


@pytest.fixture(params=["local", "network"])
def executor(request: pytest.FixtureRequest) -> Iterator[Any]:
    if request.param == "network":
        request.getfixturevalue("world")
    made = (
        network_world.executor() if request.param == "network" else LocalExecutor(1, runtime=python_runtime())
    )
    yield made
    made.shutdown(stop_running=True)


# ---------------------------------------------------------------- values


@pytest.mark.long
def test_futures_stand_for_their_values(executor: Any) -> None:
    one, two = executor.submit(abs, -1), executor.submit(abs, -2)
    three = executor.submit(add, one, two)
    nested = executor.submit(tasks.collect, [one, (two, 0)], {"a": [three], 4: 5}, fn=one)
    assert nested.result(PATIENCE) == (([1, (2, 0)], {"a": [3], 4: 5}), {"fn": 1})
    by_hand = executor.submit(add, 1, 2)
    assert by_hand.result(PATIENCE) == 3
    assert (three.fuel, three.log) == (by_hand.fuel, "")
    assert three.receipt
    assert (three.cancel(), three.stop(), three.running()) == (False, False, False)


@pytest.mark.long
def test_submit_returns_at_once_and_copies_everything_else(local: Any) -> None:
    first, numbers, box = gate(local), [1], Box(1)
    plain = local.submit(tasks.collect, {"numbers": numbers, "first": first})
    boxed = local.submit(tasks.collect, [box, first])
    scaled = [local.submit(lambda f, x: f(x), lambda x: x * factor, first) for factor in (1, 2)]  # noqa: B023
    numbers.append(2)
    box.content = 2
    with pytest.raises(InvalidStateError, match="not ended yet"):
        _ = plain.fuel
    assert not hasattr(plain, "cost")
    first.set_result(7)
    assert plain.result(PATIENCE) == (({"numbers": [1], "first": 7},), {})
    assert boxed.result(PATIENCE) == (([Box(1), 7],), {})
    assert [future.result(PATIENCE) for future in scaled] == [7, 14]


def test_an_argument_that_the_function_holds_keeps_its_identity(local: Any) -> None:
    assert local.submit(is_sentinel, SENTINEL, local.submit(int)).result(PATIENCE)


def test_data_stays_frozen_if_a_value_selects_the_scientific_runtime() -> None:
    def scaled(values: Any) -> Any:
        return threadpoolctl.__version__ and sum(values) * factors[0]

    factors = [2]
    function = PreparedFunction(scaled, RuntimeChoice(None, ()))
    expected = PreparedFunction(scaled, RuntimeChoice(None, ())).call([numpy.ones(2)]).archive
    function.freeze()
    factors[0] = 3
    assert function.call([numpy.ones(2)]).archive == expected


def test_changing_a_result_does_not_change_what_dependants_get(local: Any) -> None:
    early, late, last = local.submit(list, "ab"), gate(local), gate(local)
    early.result(PATIENCE)
    late.add_done_callback(lambda future: future.result().clear())
    joined = local.submit(lambda a, b, c: a + b + c, early, late, last)
    early.result().clear()
    late.set_result(["c"])
    last.set_result(["d"])
    assert joined.result(PATIENCE) == list("abcd")


@pytest.mark.long
@pytest.mark.parametrize(
    ("make", "look", "seen"),
    [
        (lambda: [Refused("x")], lambda errors: str(errors[0]), "refused: x"),
        (lambda: OrderedDict(a=Forgetful()), lambda table: vars(table["a"]), {"cache": [1]}),
        (lambda: SimpleNamespace(__deepcopy__=1), vars, {"__deepcopy__": 1}),
    ],
)
def test_a_value_passes_on_without_the_copy_methods_of_its_classes(
    local: Any, make: Any, look: Any, seen: object
) -> None:
    assert local.submit(look, local.submit(make)).result(PATIENCE) == seen


def test_a_copy_keeps_the_structure_and_shares_nothing_that_can_change() -> None:
    inner: list[Any] = [1]
    value = Pair(Slotted(inner), OrderedDict(box=Box(inner), numbers={2, (3,)}, array=numpy.ones(1)))
    made, text = copied(value, {}), repr(value)
    inner.append(value)
    value.right["array"][0] = 5
    value.right["numbers"].clear()
    assert repr(made) == text
    assert made.left.content is made.right["box"].content
    cyclic = copied(value, {})
    assert cyclic.left.content[1] is cyclic is not value


@pytest.mark.long
def test_a_dependant_gets_its_own_paths_but_none_that_a_future_returns(local: Any, tmp_path: Path) -> None:
    def look(own: Path, returned: object, _: object) -> None:
        assert (own.read_text(), Path(str(returned)).exists()) == ("text", False)

    own, private, loaded = tmp_path / "own", tmp_path / "private", gate(local)
    own.write_text("text")
    private.touch()
    returned = local.submit(lambda name: Path(name), str(private))
    looks = [local.submit(look, own, first, other) for first in (returned, loaded) for other in (0, Box(0))]
    loaded.set_result(private)
    assert [type(future.exception(PATIENCE)) for future in looks] == [FileNotSent] * 4
    assert looks[0].files == {}


def test_a_returned_object_passes_on_closed(local: Any) -> None:
    method = local.submit(lambda: partial(pow, 5))
    assert type(method.result(PATIENCE)) is Remote
    for given in (method, method.result()):
        assert local.submit(lambda f, n: f(n), given, local.submit(int, 2)).result(PATIENCE) == 25


def test_random_numbers_do_not_depend_on_the_order_of_arrival() -> None:
    def run(order: Callable[[list[Any]], Any]) -> list[float]:
        with LocalExecutor(1, runtime=python_runtime(), seed=5) as executor:
            gates = [gate(executor) for _ in range(3)]
            draws = [executor.submit(draw, each) for each in gates]
            for each, drawn in order(list(zip(gates, draws, strict=True))):
                each.set_result(0)
                drawn.result(PATIENCE)
        return [drawn.result() for drawn in draws]

    forwards = run(iter)
    assert forwards == run(reversed)
    assert len(set(forwards)) == 3


def test_only_the_first_call_of_a_chain_repeats_for_scratch_space() -> None:
    def step(number: int) -> int:
        with tempfile.TemporaryFile():
            return number + 1

    with LocalExecutor(1, runtime=python_runtime()) as executor:
        last = first = gate(executor)
        for _ in range(3):
            last = executor.submit(step, last)
        first.set_result(0)
        assert (last.result(PATIENCE), executor.stats().units) == (3, 4)


@pytest.mark.long
def test_only_the_first_dependant_repeats_for_an_object() -> None:
    def make(number: int, box: Box) -> object:
        return random.Random(number + box.content).sample

    with LocalExecutor(1, runtime=python_runtime()) as executor:
        first = gate(executor)
        first.set_result(0)
        for number in range(3):
            assert type(executor.submit(make, first, Box(number)).result(PATIENCE)) is Remote
        assert executor.stats().units == 4


@pytest.mark.long
def test_finished_values_are_released_without_the_garbage_collector(executor: Any) -> None:
    gc.disable()
    try:
        first = executor.submit(Box, 1)
        second = executor.submit(lambda box: Box(box.content + 1), first)
        third = executor.submit(lambda box: box.content, second)
        assert third.result(PATIENCE) == 2
        held = [weakref.ref(each) for each in (first, first.result(), second, second.result())]
        del first, second
        executor.shutdown()
        assert [reference() for reference in held] == [None] * 4
    finally:
        gc.enable()


# ---------------------------------------------------------------- failures


@pytest.mark.long
def test_a_failure_passes_on_at_no_cost(executor: Any) -> None:
    failed = executor.submit(divmod, 1, 0)
    child = executor.submit(add, gate(executor), failed)
    grandchild = executor.submit(abs, child)
    assert isinstance(grandchild.exception(PATIENCE), ZeroDivisionError)
    assert grandchild.exception() is child.exception() is failed.exception()
    with pytest.raises(InvalidStateError, match="never completed"):
        _ = child.receipt


def test_a_dependant_raises_its_own_error(local: Any) -> None:
    with pytest.raises(AttributeError, match="missing"):
        local.submit(lambda box, _: box.missing, Box(1), local.submit(int)).result(PATIENCE)
    first = gate(local)
    unsent = local.submit(abs, first)
    first.set_result(memoryview)
    assert isinstance(unsent.exception(PATIENCE), TypeError)


def test_cancellation_passes_down_but_not_up(local: Any) -> None:
    first = gate(local)
    child, sibling = local.submit(abs, first), local.submit(abs, first)
    grandchild = local.submit(abs, child)
    assert child.cancel()
    assert wait([child, grandchild], PATIENCE).not_done == set()
    assert grandchild.cancelled()
    first.set_result(-1)
    assert sibling.result(PATIENCE) == 1


def test_stopping_a_running_dependant_cancels_its_dependants(local: Any) -> None:
    endless = local.submit(tasks.spin, local.submit(pow, 2, 62))
    child = local.submit(abs, endless)
    while not endless.running():
        assert not wait([endless], 0.01).done
    assert not endless.cancel()
    assert endless.stop()
    with pytest.raises(CancelledError):
        child.result(PATIENCE)
    assert endless.cancelled()


@pytest.mark.long
@pytest.mark.parametrize("error", [None, OSError()])
def test_a_chain_of_10_000_needs_no_recursion(error: Exception | None) -> None:
    counter = CallCounter()
    graph, function = TaskGraph(counter), PreparedFunction(abs, RuntimeChoice(None, ()))

    def start(_: object, arguments: Any) -> Future[int]:
        future: Future[int] = Future()
        future.set_result(arguments[0][0] + 1)
        return future

    first = last = graph.adopt(Future[int]())
    for _ in range(10_000):
        last = graph.submit(Future, lambda _: function, abs, ((last,), {}), start)
    if error is None:
        first.set_result(0)
        assert last.result(PATIENCE) == 10_000
    else:
        first.set_exception(error)
        assert last.exception(PATIENCE) is error
    assert graph.wait(PATIENCE)
    assert counter.expected == counter.ended


def test_a_full_queue_only_delays_dependants() -> None:
    with LocalExecutor(1, runtime=python_runtime()) as executor:
        executor._pool._state.queue_limit = 1
        first: Any = gate(executor)
        leaves: list[Any] = [executor.submit(add, first, number) for number in range(6)]
        total = executor.submit(sum, leaves)
        first.set_result(1)
        assert total.result(PATIENCE) == 21


# ---------------------------------------------------------------- the end


@pytest.mark.long
@pytest.mark.parametrize("waits", [True, False])
def test_shutdown_lets_dependants_finish(executor: Any, waits: bool) -> None:
    last = executor.submit(abs, 0)
    for _ in range(3):
        last = executor.submit(add, last, 1)
    executor.shutdown(wait=waits)
    with pytest.raises(RuntimeError, match="after shutdown"):
        executor.submit(abs, last)
    assert last.result(0 if waits else PATIENCE) == 3


def test_cancel_futures_cancels_dependants(executor: Any) -> None:
    child = executor.submit(abs, gate(executor))
    grandchild = executor.submit(abs, child)
    executor.shutdown(cancel_futures=True)
    assert child.cancelled()
    assert grandchild.cancelled()


def test_a_callback_can_shut_the_executor_down() -> None:
    executor: Any = LocalExecutor(1, runtime=python_runtime())
    first, returned = gate(executor), threading.Event()
    child = executor.submit(abs, first)
    grandchild = executor.submit(abs, child)
    child.add_done_callback(lambda _: (executor.shutdown(), returned.set()))
    first.set_result(-1)
    assert grandchild.result(PATIENCE) == 1
    assert returned.is_set()
    executor.shutdown()


@pytest.mark.long
def test_waiting_for_a_job_includes_dependants(world: network_world.World) -> None:
    with network_world.executor() as executor:
        first: Any = gate(executor)
        child = executor.submit(abs, first)
        assert not executor.job.wait(0)
        first.set_result(-1)
        assert executor.job.wait(PATIENCE)
        assert child.result(0) == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("turns", "end", "printed"), [(1, "", "done"), (2**62, "raise KeyboardInterrupt", "")]
)
def test_the_exit_waits_for_dependants_unless_it_is_an_interrupt(
    tmp_path: Path, turns: int, end: str, printed: str
) -> None:
    (tmp_path / "script.py").write_text(
        "from noria import LocalExecutor\n"
        "from tests.client.runtime import python_runtime\n"
        "executor = LocalExecutor(1, runtime=python_runtime())\n"
        f"first = executor.submit(lambda: any(_ < 0 for _ in range({min(turns, 2**31 - 1)})))\n"
        "last = executor.submit(lambda _: 'done', executor.submit(str, first))\n"
        "last.add_done_callback(lambda _: last.cancelled() or print(last.result(), end=''))\n"
        f"del executor\n{end}"
    )
    command = [
        sys.executable,
        "-c",
        "import runpy, sys; runpy.run_path(sys.argv[1])",
        str(tmp_path / "script.py"),
    ]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert ended.stdout == printed, ended.stderr
    assert (ended.returncode == 0) == (not end)


# ---------------------------------------------------------------- refusals


def test_a_future_of_another_executor_is_refused(local: Any, executor: Any) -> None:
    for foreign in (local.submit(int), Future()):
        with pytest.raises(ValueError, match="a future of another executor"):
            executor.submit(len, [foreign])


def test_a_job_with_audits_refuses_futures(world: network_world.World) -> None:
    with network_world.executor(audit=0.5) as executor, pytest.raises(ValueError, match="with audit"):
        executor.submit(print, gate(executor))


@pytest.mark.parametrize(
    "place",
    [
        lambda f: {f},
        lambda f: {f: 1},
        Box,
        lambda f: OrderedDict(a=f),
        lambda f: partial(abs, f),
        lambda f: lambda: f,
    ],
)
def test_a_future_in_another_place_is_refused(local: Any, place: Callable[[Any], object]) -> None:
    future = local.submit(int)
    for others in ((), (future,)):
        with pytest.raises(UnencodableValue, match="only in the arguments of submit"):
            local.submit(tasks.collect, place(future), *others)


@pytest.mark.long
def test_futures_in_a_function_or_a_map_are_refused(executor: Any) -> None:
    future = executor.submit(int)
    with pytest.raises(CannotTravel, match=r"future.*only in the arguments of submit"):
        executor.submit(lambda: future.result())
    with pytest.raises(UnencodableValue, match="only in the arguments of submit"):
        next(executor.map(abs, [future]))


@pytest.mark.long
def test_large_plain_data_waits_beside_an_object(local: Any) -> None:
    def look(data: list[bytes], box: Box, first: int) -> tuple[int, object, int]:
        return len(data[0]), box.content, first

    first, data = gate(local), [bytes(17 << 20)]
    futures = [
        local.submit(look, data, Box(1), first=first),
        local.submit(look, data=data, box=Box(1), first=first),
    ]
    shared: list[int] = []
    aliased = local.submit(
        lambda one, box, *_: one is box.content(), shared, Box(lambda: shared), first, data
    )
    data.clear()
    first.set_result(2)
    assert [future.result(PATIENCE) for future in futures] == [(17 << 20, 1, 2)] * 2
    assert aliased.result(PATIENCE) is True


@pytest.mark.long
def test_other_arguments_that_are_too_large_for_a_function_wait_as_files(local: Any) -> None:
    first, data = local.submit(int), bytes(17 << 20)
    assert local.submit(lambda _, data: len(data), first, data).result(PATIENCE) == len(data)
    future = local.submit(lambda _, box: len(box.content[0]), first, Box([data, lambda: 1]))
    assert future.result(PATIENCE) == len(data)


@pytest.mark.long
def test_a_large_object_waits_as_it_was(local: Any) -> None:
    class Scaled(Box):
        scale = 1

    def look(first: int, box: Any, content: list[bytes]) -> tuple[int, bool]:
        return first + box.scale * len(box.content[0]), box.content is content

    first, box = gate(local), Scaled([bytes(17 << 20)])
    future = local.submit(look, first, box, box.content)
    box.content, Scaled.scale = [], 2
    first.set_result(1)
    assert future.result(PATIENCE) == (1 + (17 << 20), True)


def test_another_argument_that_cannot_travel_is_named_at_once(local: Any) -> None:
    with pytest.raises(UnencodableValue, match=r"arguments\[1\]\[0\] cannot be encoded"):
        local.submit(tasks.collect, local.submit(int), [threading.Lock()])
