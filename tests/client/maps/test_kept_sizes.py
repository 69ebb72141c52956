"""A function keeps its chunk size from map to map, and the size follows its calls and the workers."""

from collections import deque
from concurrent.futures import Future
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.client.dispatch.backend import MapPlan
from noria.client.dispatch.dispatcher import MapUnits
from noria.client.maps.call_costs import CallCosts
from noria.client.maps.chunk_sizes import CHUNK_MAX, WINDOW, ChunkSizer
from noria.client.maps.chunks import CALL_SOME
from noria.client.maps.input_meter import are_small
from tests.client import tasks
from tests.client.network_world import executor, world
from tests.market.requester.fakes import Behaviour

UNIT_FUEL_MAX = 4 * 10**9
START_FUEL = 7 * 10**6


def sizes_of(count, call_fuel):
    """Return the sizes of a new map's chunks."""
    sizer = ChunkSizer(UNIT_FUEL_MAX, count=count, workers=lambda: 2)
    sizes, running = [], deque()
    while count > 0:
        while count > 0 and len(running) < sizer.window():
            sizes.append(sizer.take())
            running.append(sizes[-1])
            count -= sizes[-1]
        calls = running.popleft()
        sizer.note(calls, START_FUEL + calls * call_fuel, 0)
    return sizes


def test_short_calls_soon_get_full_chunks():
    units = len(sizes_of(100_000, 10_000))
    assert units < 60
    assert len(sizes_of(1_000_000, 10_000)) < 10 * units


def test_the_first_chunk_replaces_the_single_calls_that_measured_only_their_start():
    sizes = sizes_of(5_000, 10_000)
    assert sizes[16] == max(sizes)
    assert len(sizes) < 25


def test_a_first_chunk_of_short_calls_does_not_hide_an_earlier_long_call():
    sizer = ChunkSizer(UNIT_FUEL_MAX)
    sizer.note(1, 2 * 10**9, 0)
    sizer.note(100, START_FUEL, 0)
    assert sizer.size() == 1


def test_one_long_call_outweighs_many_short_ones_and_opens_the_whole_window():
    sizer = ChunkSizer()
    for _ in range(8):
        sizer.note(CHUNK_MAX, 7 * 10**8, 0)
    assert sizer.window() < WINDOW
    sizer.note(1, 2 * 10**9, 0)
    assert (sizer.size(), sizer.window()) == (1, WINDOW)


@pytest.mark.parametrize(
    ("workers", "fuel_limit", "longest"),
    [(2, 10**12, 1), (1_024, 10**12, 9), (1_024, 3 * 10**10, 2)],
)
def test_chunks_grow_with_the_workers_within_the_fuel_limit(workers, fuel_limit, longest):
    sizer = ChunkSizer(UNIT_FUEL_MAX, count=10**6, workers=lambda: workers)
    sizer.fuel_limit = fuel_limit
    sizer.note(1, START_FUEL + 5 * 10**9, 0)
    assert sizer.size() == longest


def test_little_work_is_not_divided_among_very_many_workers():
    sizer = ChunkSizer(UNIT_FUEL_MAX, count=10_000, workers=lambda: 1_024)
    sizer.note(1_000, 2 * START_FUEL, 0)
    assert sizer.size() == 40


class Unit(Future):
    _keep_calls = staticmethod(lambda _positions: None)
    stop = Future.cancel


class SlowChunk:
    """A chunk of a map whose units stop after one call, when the test ends them."""

    def __init__(self, numbers, window):
        self.units = {}
        calls = SimpleNamespace(counter=Mock(), window=int, start_bar=int, name=lambda future, _: future)
        files = SimpleNamespace(unit=lambda *_: None)
        units = MapUnits(calls, "f", MapPlan(self._start, window), files, 0, None, False)
        self.future = units.start((100, [(number,) for number in numbers]))

    def _start(self, unit):
        self.units[future := Unit()] = unit
        return future

    def running(self):
        return [each for each in self.units if not each.done()]

    def end(self, future):
        try:
            future.set_result(CALL_SOME(lambda number: 1 / number, self.units[future].calls, -1))
        except ZeroDivisionError as error:
            future.set_exception(error)


def test_calls_that_have_become_long_fill_the_window_and_stop_together():
    chunk = SlowChunk(range(1, 33), window=8)
    chunk.end(*chunk.running())
    assert len(chunk.running()) == 8
    assert chunk.future.stop()
    assert chunk.future.cancelled()
    assert not chunk.running()


@given(st.lists(st.integers(0, 20), min_size=1, max_size=20), st.integers(1, 6), st.randoms())
def test_a_divided_chunk_keeps_its_order_positions_lot_and_first_error(numbers, window, dice):
    chunk = SlowChunk(numbers, window)
    while not chunk.future.done():
        assert len(chunk.running()) <= window
        chunk.end(dice.choice(chunk.running()))
    results, error = chunk.future.result()
    assert results == [1 / number for number in numbers[: [*numbers, 0].index(0)]]
    assert isinstance(error, ZeroDivisionError) == (0 in numbers)
    assert not chunk.running()
    assert all(unit.calls[0] == (numbers[unit.first - 100],) for unit in chunk.units.values())
    assert len({unit.lot for unit in chunk.units.values()}) == 1


@pytest.mark.long
@pytest.mark.parametrize(("choose", "warm_units"), [("best", 2), ("lot", 6)])
def test_a_repeated_map_needs_few_units(monkeypatch, tmp_path, choose, warm_units):
    miners = [Behaviour(workers=2), Behaviour(workers=2)]
    with world(monkeypatch, tmp_path, miners), executor(miners=2, choose=choose, fuel_limit=10**9) as made:
        assert units_of(made, range(12)) > 8
        assert units_of(made, range(12)) == warm_units


@pytest.mark.long
def test_calls_that_have_become_long_do_not_fail_at_the_users_fuel_limit(monkeypatch, tmp_path):
    miners = [Behaviour(workers=1)]
    with world(monkeypatch, tmp_path, miners), executor(miners=1, replicas=1, fuel_limit=14 * 10**7) as made:
        units_of(made, range(4))
        assert units_of(made, [25_000] * 4) > 1


def units_of(made, turns):
    before = made.stats().units
    assert list(made.map(tasks.spin, turns)) == list(map(tasks.spin, turns))
    return made.stats().units - before


@pytest.mark.parametrize(
    ("earlier", "call_seconds", "first_size"), [(32, 0.004, 16), (4, 0.004, 8), (32, 0.02, 3)]
)
def test_only_a_short_repeated_list_is_split_evenly(earlier, call_seconds, first_size):
    costs = CallCosts()
    costs.note(earlier, earlier * call_seconds, 0)
    sizer = ChunkSizer(costs=costs, count=32, workers=lambda: 2, chunks_per_worker=1, splits_evenly=True)
    assert sizer.take() == first_size


def test_only_numbers_and_a_few_small_arrays_need_no_measuring_unit():
    points = [(np.ones(4),)] * 32
    assert are_small([(1, 2.0)])
    assert are_small(points)
    assert not are_small(points * 100)
    for other in (np.ones(1000), np.array([None]), "text"):
        assert not are_small([*points, (other,)])
