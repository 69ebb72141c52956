"""A new map measures a small sample and then takes full chunks, at no cost to unequal or failing calls.

The backend, the sizer and the map's engine run in simulated time. The baseline is a map without a sample.
"""

import asyncio
import heapq
import itertools
import math
import threading
from collections import deque
from concurrent.futures import Future
from functools import partial
from operator import call
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from noria.client.dispatch import network_backend
from noria.client.dispatch.dispatcher import MapUnits
from noria.client.dispatch.network_backend import NetworkBackend
from noria.client.errors import OutOfFuel
from noria.client.maps import chunks
from noria.client.maps.call_costs import CallCosts
from noria.client.maps.chunk_sizes import STRETCHED_SECONDS
from noria.client.maps.mapping import MapRun, chunked, numbered
from noria.work.units.receipts import Status
from tests.client import tasks
from tests.client.network_world import executor, world
from tests.market.requester.fakes import Behaviour

START, SHORT, LONG = 27 * 10**6, 10**5, 3 * 10**10
"""The fuel of a scientific unit's start, of a trivial call, and of a call of some seconds."""
LIMIT, LONG_LIMIT = 4 * 10**9, 10**12
ENDLESS, RAISES = math.inf, -1
COUNT = 5_000
PAUSE_SECONDS = 0.01


class Unit(Future):
    _keep_calls = staticmethod(lambda _positions: None)
    stop = Future.cancel
    settled = None


class Job:
    """Workers that burn the fuel which each item names. Every unit that begins is paid in full."""

    def __init__(self, workers=2, speed=5e9, fuel_limit=None, is_lot=False, run=None):
        self.workers, self.speed, self.fuel_limit = workers, speed, fuel_limit
        self.is_lot, self.run, self.costs = is_lot, run, CallCosts()
        self.events, self.order, self.waiting = [], itertools.count(), deque()
        self.now = self.busy = self.busiest = self.fuel = 0
        self.sizes, self.times, self.error = [], [], None

    def later(self, seconds, event):
        heapq.heappush(self.events, (self.now + seconds, next(self.order), event))

    def backend(self):
        job = Mock()
        job.calls = Mock(run=self.run, costs_of=lambda *_: self.costs, refill_maps=lambda: self.feeder.feed())
        job.thread = Mock(is_lot=self.is_lot, later=self.later, map_window=int)
        job.thread.count_workers = lambda: self.workers
        job.thread.facts.number.return_value = LIMIT
        job.thread.settings = Mock(fuel_limit=self.fuel_limit, choice=Mock(replicas=1))
        backend = NetworkBackend(Mock(), job)
        backend.inputs = Mock()
        backend._start_automatic = self.queue
        return backend

    def queue(self, function, sizer, meter, unit):
        future = Unit()
        sizer.is_single = False
        (self.waiting.appendleft if unit.is_next else self.waiting.append)((future, unit, sizer.unit_fuel))
        return future

    def begin(self, future, unit, stop):
        fuel, results, has_raised = START, [], False
        for (each,) in unit.calls:
            if has_raised := each == RAISES:
                break
            fuel += each
            results.append(each)
            if fuel - START > stop:
                break
        end = partial(future.set_result, (results, has_raised))
        limit = self.fuel_limit or (LONG_LIMIT if unit.may_grow else LIMIT)
        if fuel > limit:
            fuel = limit
            end = partial(future.set_exception, OutOfFuel("all burned", "f", Status.OUT_OF_FUEL, fuel, ""))
        elif not results:
            end = partial(future.set_exception, ZeroDivisionError())
        replica = SimpleNamespace(milliseconds=int(1000 * fuel / self.speed))
        first_limit = self.fuel_limit or LIMIT
        future.settled = SimpleNamespace(fuel=fuel, replicas=[replica], output=b"", fuel_limit=first_limit)
        self.sizes.append(len(unit.calls))
        self.fuel += fuel
        self.busy += 1
        self.busiest = max(self.busiest, self.busy)
        self.later(PAUSE_SECONDS + fuel / self.speed, partial(self.end, end))

    def end(self, settle):
        self.busy -= 1
        settle()

    def map(self, fuels):
        """Run a map whose reader takes each result at once, and stops it at the first error."""
        items = list(zip(fuels))
        plan = self.backend().plan_map(abs, items, None)
        calls = SimpleNamespace(counter=Mock(), window=call, start_bar=int, name=lambda future, _: future)
        units = MapUnits(calls, "f", plan, SimpleNamespace(unit=lambda *_: None), 0, None, False)
        unread, read = deque(), []

        def start(group):
            unread.append(units.start(group))
            return unread[-1]

        groups = numbered(chunked(iter(items), plan.size))
        self.feeder = MapRun(start, groups, plan.window, list, is_lazy=False)
        while len(read) < len(items) and self.error is None:
            while self.waiting and self.busy < self.workers:
                self.begin(*self.waiting.popleft())
            self.now, _, event = heapq.heappop(self.events)
            event()
            while unread and unread[0].done() and self.error is None:
                results, self.error = unread.popleft().result()
                read += results
                self.times += [self.now] * len(results)
        assert read == fuels[: len(read)]
        return self


@pytest.fixture
def both(monkeypatch):
    """Return a function that runs a map with a sample, and then without one and with a search by halves."""

    def run(fuels, **settings):
        sampled = Job(**settings).map(fuels)
        with monkeypatch.context() as patch:
            patch.setattr(network_backend, "SAMPLED_CALLS_MIN", math.inf)
            patch.setattr(chunks, "SEARCH_PARTS", 2)
            return sampled, Job(**settings).map(fuels)

    return run


def among_short(position, fuel, count=1, short=SHORT):
    return [short] * position + [fuel] * count + [short] * (COUNT - position - count)


@pytest.mark.parametrize("speed", [2e9, 3e9, 1e10])
def test_a_first_map_takes_four_units_and_a_later_one_two(speed):
    job = Job(speed=speed).map([SHORT] * COUNT)
    assert len(job.sizes) == 4
    assert job.map([SHORT] * COUNT).sizes[4:] == [COUNT // 2] * 2


def test_a_trial_with_one_call_leaves_the_sample_to_the_next_map():
    assert len(Job().map([SHORT]).map([SHORT] * COUNT).sizes) == 1 + 4


@pytest.mark.parametrize("fuel", [SHORT, 10**6, 10**7, 10**8, 10**9, LONG])
@pytest.mark.parametrize("workers", [2, 16])
def test_no_result_of_equal_calls_comes_much_later(both, fuel, workers):
    sampled, plain = both([fuel] * 1_000, workers=workers)
    assert all(a <= b + STRETCHED_SECONDS for a, b in zip(sampled.times, plain.times, strict=True))


@pytest.mark.parametrize("position", [0, 1, 10, 100, 2_500, COUNT - 16])
@pytest.mark.parametrize("workers", [2, 8])
def test_a_cluster_of_long_calls_is_shared(both, position, workers):
    sampled, plain = both(among_short(position, LONG, 16), workers=workers)
    assert sampled.now <= 1.05 * plain.now


def test_workers_that_join_during_long_calls_get_work():
    job = Job(workers=1)
    job.later(1, partial(setattr, job, "workers", 8))
    job.map([LONG] * 300)
    assert job.times[7] < 1.2 * LONG / job.speed


def test_workers_that_join_a_long_list_of_short_calls_get_work():
    job = Job(workers=1)
    job.later(1, partial(setattr, job, "workers", 8))
    assert job.map([10**6] * 20_000).busiest == 8


@pytest.mark.parametrize("position", [0, 1, 7, 8, 9, 30, 100, 1_000, 2_500, COUNT - 1])
@pytest.mark.parametrize(("fuel_limit", "margin"), [(10**9, 1), (10**11, 1), (None, 1.01)])
def test_an_endless_call_costs_no_more(both, position, fuel_limit, margin):
    sampled, plain = both(among_short(position, ENDLESS), fuel_limit=fuel_limit)
    assert (type(sampled.error), len(sampled.times)) == (OutOfFuel, position)
    assert sampled.fuel <= margin * plain.fuel


@pytest.mark.parametrize("position", [0, 1, 5, 10, 30, 100])
@pytest.mark.parametrize("short", [SHORT, 10**7, 10**9])
def test_an_early_exception_costs_at_most_two_starts_more(both, position, short):
    sampled, plain = both(among_short(position, RAISES, short=short))
    assert (type(sampled.error), len(sampled.times)) == (ZeroDivisionError, position)
    assert sampled.fuel <= plain.fuel + 2 * START


@pytest.mark.parametrize("position", [1, 5])
def test_a_sample_that_raises_starts_no_full_chunks(position):
    job = Job().map(among_short(position, RAISES))
    assert sum(len(unit.calls) for _, unit, _ in job.waiting) < COUNT // 50


@pytest.mark.parametrize("settings", [{"is_lot": True}, {"run": Mock()}])
def test_the_lot_and_a_resumed_run_take_no_sample(both, settings):
    sampled, plain = both([SHORT] * COUNT, **settings)
    assert sampled.sizes == plain.sizes


@pytest.mark.long
def test_a_real_job_goes_on_while_the_first_call_of_its_sample_runs(monkeypatch, tmp_path):
    has_second = threading.Event()
    miner = Behaviour(workers=2)
    with world(monkeypatch, tmp_path, [miner]) as network, executor(miners=1, replicas=1) as made:
        begun = itertools.count()

        async def run(*arguments):
            if next(begun):
                has_second.set()
            await asyncio.to_thread(has_second.wait, 60)
            return await network.runs.run(*arguments)

        assert made.submit(tasks.multiply, 2, 3).result(60) == 6
        miner.run = run
        results = made.map(tasks.multiply, range(1_000), [2] * 1_000, timeout=60)
        assert has_second.wait(30)
        assert list(results) == list(range(0, 2_000, 2))
