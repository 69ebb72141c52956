"""A pool's values arrive as `pickle` would copy them: repeated objects stay one, and hooks run."""

import collections
import dataclasses
import functools
import multiprocessing
import threading

import numpy as np
import pytest

from noria import LocalExecutor, Pool, Remote, SandboxWarning
from noria.client import trust
from noria.functions.capture.pickling_hooks import guest_text
from noria.functions.results.parts import decode_any
from noria.primitives.voice import Once
from noria.work.guest.decoder import MalformedValue
from noria.work.guest.encoder import encode
from noria.work.science_patches.intent import marks
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail
from tests.pool.constructors import NATIVE, constructor

pytestmark = [
    pytest.mark.slow,
    # The first fuel limit of the tests' network is too low for a call that compiles the code for pickles.
    pytest.mark.filterwarnings("ignore::noria.CallRetried"),
]


class Node:
    def __init__(self):
        self.near = []


class Slotted:
    __slots__ = ("near",)


class Cached:
    def __init__(self):
        self.size = 1
        self.cache = {"big": 1}

    def __getstate__(self):
        return {"size": self.size, "cache": {}}

    def count(self, _):
        return len(self.cache)


@dataclasses.dataclass
class Reopened:
    loads: int = 0

    def __setstate__(self, state):
        self.loads = state["loads"] + 1


class Locked:
    def __init__(self):
        self.lock = threading.Lock()

    def __getstate__(self):
        state = dict(vars(self))
        del state["lock"]
        return state | {"is_copy": True}


class Reduced:
    def __init__(self, origin="made"):
        self.origin = origin

    def __reduce__(self):
        return Reduced, ("reduced",)


@dataclasses.dataclass(frozen=True, slots=True)
class Point:
    x: int


INHERITED = Cached()
CONSTANT = [1]


def chain(_):
    first, second = Node(), Node()
    first.near.append(second)
    return [first, second]


def ring(_):
    first, second = chain(_)
    second.near.append(first)
    return [first, second], 7


def mixed(_):
    row, node, slotted = [0], Node(), Slotted()
    slotted.near = row
    pair = (row, 1)
    return {"rows": [pair, pair], "keys": {node: collections.deque([row])}, "set": {node}, "slot": slotted}


def constant_twice(_):
    return CONSTANT, CONSTANT


def with_hooks(_):
    return Cached(), Reopened(), Locked(), Reduced(), 7


def states(cached, reopened, locked, reduced, _=None):
    return cached.cache, reopened.loads, vars(locked), reduced.origin


def inherited():
    return INHERITED.cache


def keep(value):
    global KEPT
    KEPT = value


def kept():
    return KEPT.cache


def hooks_seen(pool):
    values = with_hooks(0)[:4]
    return [
        pool.apply(states, values),
        pool.starmap(states, [values] * 2, 1),
        pool.map(functools.partial(states, *values), [0]),
        pool.map(Cached().count, [0]),
        states(*pool.apply(with_hooks, (0,))),
    ]


@pytest.fixture(params=["local", "network", NATIVE])
def create(request, tmp_path):
    with constructor(request.param, tmp_path) as create:
        yield create


@pytest.fixture
def pool(create):
    with create(trust_results=True) as pool:
        yield pool


def check_repetitions(pool, chunksize):
    for first, second in pool.map(chain, range(3), chunksize):
        assert first.near[0] is second
    for (first, second), number in pool.map(ring, range(3), chunksize):
        assert (first.near, second.near, number) == ([second], [first], 7)
    for result in pool.map(mixed, range(3), chunksize):
        ((node, rows),) = result["keys"].items()
        assert result["rows"][0][0] is result["rows"][1][0] is rows[0] is result["slot"].near
        assert result["set"] == {node}


@pytest.mark.long
def test_an_object_that_occurs_twice_in_one_result_stays_one(pool):
    for chunksize in None, 1, 2:
        check_repetitions(pool, chunksize)
    first, second = pool.map(constant_twice, range(2), 2)
    assert first[0] is first[1] is not second[0] is second[1]


@pytest.mark.long
def test_hooks_run_where_a_process_pool_runs_them(pool):
    with multiprocessing.get_context("fork").Pool(1) as standard:
        expected = hooks_seen(standard)
    assert hooks_seen(pool) == expected


def test_the_sandbox_runs_no_hook_for_what_a_fork_inherits():
    with Pool(1, keep, (Cached(),), local=True, runtime=python_runtime()) as pool:
        assert pool.apply(inherited) == pool.apply(kept) == {"big": 1}


@pytest.mark.long
def test_only_cycles_and_hooks_need_trust(create):
    with create(trust_results=False) as pool:
        first, second = pool.apply(chain, (0,))
        assert first.near[0] is second
        assert pool.apply(lambda: [Point(1), (1, "a")] * 2) == [Point(1), (1, "a")] * 2
        with pytest.warns(SandboxWarning, match="closed in a Remote"):
            nodes, number = pool.apply(ring, (0,))
        assert (isinstance(nodes, Remote), number) == (True, 7)
        assert [isinstance(one, Remote) for one in pool.apply(with_hooks, (0,))] == [True] * 4 + [False]


@pytest.mark.long
@pytest.mark.parametrize("is_native", [False, True])
def test_a_local_pool_says_once_that_a_network_would_not_unpickle(is_native, caplog):
    if is_native:
        require_jail()
    trust._ONCE = Once()
    with Pool(1, local=True, native=is_native, trust_results=True) as pool:
        pool.apply(ring, (0,))
    with Pool(1, local=True, native=is_native) as pool:
        pool.apply(chain, (0,))
        assert "trust_results" not in caplog.text
        assert not any(isinstance(nodes, Remote) for nodes, _ in pool.map(ring, [0, 1]))
    assert caplog.text.count("On a network it would stay closed") == 1


def test_the_executor_of_a_pool_keeps_its_own_results():
    with LocalExecutor(1, runtime=python_runtime()) as executor, Pool(executor=executor):
        first, second = executor.submit(chain, 0).result()
        assert first.near[0] is not second
        assert executor.submit(Cached().count, 0).result() == 1


def test_the_guests_text_does_not_look_like_code_that_makes_positions():
    assert not any(marks(guest_text(), ()))


def test_an_array_that_occurs_twice_stays_one_when_it_is_widened(science):
    def positions(_):
        order = np.argsort([3, 1, 2])
        return order, order

    with Pool(1, local=True, runtime=science) as pool:
        for first, second in pool.map(positions, range(2), 2):
            assert first is second
            assert first.dtype == np.int64


def test_a_few_bytes_cannot_repeat_a_long_value():
    def same(value):
        return b"x\x0anoria.same\x02" + encode(0)[1:] + encode(value)[1:]

    first, second = decode_any(b"\x01l\x02" + same([1, 2]) * 2, {}.get)
    assert first is second
    with pytest.raises(MalformedValue, match="shorter than before"):
        decode_any(b"\x01l\x02" + same([1, 2]) + same([]), {}.get)
