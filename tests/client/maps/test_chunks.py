"""Chunk sizes, and the splitting of chunks that fail."""

import gc
import weakref
from concurrent.futures import CancelledError
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.client.dispatch.backend import MapPlan, MapUnit
from noria.client.dispatch.dispatcher import MapUnits
from noria.client.errors import OutOfFuel
from noria.client.maps.chunk_sizes import CHUNK_MAX, ChunkSizer
from noria.client.maps.chunks import CALL_SOME, ChunkFuture, LongCallFailed, UnexpectedChunk, each_result
from noria.client.maps.partial_results import StartedCalls
from noria.client.network_futures import AnyNetworkFuture, NetworkFuture
from noria.market.requester.errors import UnitRefused
from noria.work.errors import ArchiveTooLarge
from noria.work.units.receipts import Status

Calls = list[tuple[Any, ...]]


def out_of_fuel() -> OutOfFuel:
    return OutOfFuel("it burned all", "f", Status.OUT_OF_FUEL, 1, "")


class Units:
    """Runs chunks immediately, with a limit on the calls per unit."""

    def __init__(self, fits: int = 10**6) -> None:
        self.fits = fits
        self.started: list[int] = []

    def start(self, calls: Calls, /, *, is_next: bool, may_grow: bool) -> AnyNetworkFuture:
        assert is_next == bool(self.started)
        self.started.append(len(calls))
        future: AnyNetworkFuture = NetworkFuture("f", lambda outcome: None)
        future.set_running_or_notify_cancel()
        if len(calls) > self.fits:
            future.set_exception(out_of_fuel())
            return future
        try:
            future.set_result(CALL_SOME(reciprocal, calls, 10**10))
        except Exception as error:
            future.set_exception(error)
        return future


def reciprocal(number: int) -> float:
    return 1 / number


@given(numbers=st.lists(st.integers(0, 5), min_size=1, max_size=40), fits=st.integers(1, 40))
def test_results_and_the_first_error_are_as_if_each_stood_alone(numbers: list[int], fits: int) -> None:
    future = ChunkFuture([(number,) for number in numbers], Units(fits).start)
    expected: list[float] = []
    told: list[float] = []
    for number in numbers:
        if number == 0:
            break
        expected.append(1 / number)
    results = each_result([future.result(0)])
    if 0 in numbers:
        with pytest.raises(ZeroDivisionError):
            told.extend(results)
    else:
        told = list(results)
    assert told == expected


@pytest.mark.parametrize("forged", [None, iter([[1], False]), (iter([1]), False), ([1], False, 0)])
def test_a_unit_without_a_list_of_results_is_an_error(forged: object) -> None:
    unit: AnyNetworkFuture = NetworkFuture("f", lambda outcome: None)
    unit.set_result(forged)
    results, error = ChunkFuture([(1,)], lambda _calls, **_: unit).result(0)
    assert (results, str(error)) == ([], "a unit of several calls gave no list of results")


def test_calls_with_too_much_data_are_split() -> None:
    units = Units()

    def start(calls: Calls, /, **options: bool) -> AnyNetworkFuture:
        if sum(size for (size,) in calls) > 4:
            raise ArchiveTooLarge
        return units.start(calls, **options)

    results, error = ChunkFuture([(1,), (2,), (4,), (5,)], start).result(0)
    assert (results, type(error), units.started) == ([1.0, 0.5, 0.25], ArchiveTooLarge, [2, 1])


def test_a_call_that_raises_is_run_by_itself() -> None:
    units = Units()
    results, error = ChunkFuture([(1,), (2,), (0,), (4,)], units.start).result(0)
    assert results == [1.0, 0.5]
    assert isinstance(error, ZeroDivisionError)
    assert units.started == [4, 1]


def test_a_unit_ends_early_when_its_calls_are_larger_than_expected() -> None:
    started: list[int] = []

    def start(calls: Calls, /, *, is_next: bool, may_grow: bool) -> AnyNetworkFuture:
        started.append(len(calls))
        future: AnyNetworkFuture = NetworkFuture("f", lambda outcome: None)
        future.set_running_or_notify_cancel()
        future.set_result(CALL_SOME(reciprocal, calls, -1))
        return future

    noted: list[int] = []
    chunk = ChunkFuture([(1,), (2,), (4,)], start, lambda calls, _: noted.append(calls))
    assert chunk.result(0) == ([1.0, 0.5, 0.25], None)
    assert started == [3, 2, 1]
    assert noted == [1, 1, 1]


def test_a_streamed_chunks_calls_keep_their_positions_when_they_run_again() -> None:
    """A call's position chooses its random stream."""

    def start(unit: MapUnit) -> AnyNetworkFuture:
        future: AnyNetworkFuture = NetworkFuture("f", lambda outcome: None)
        future.set_running_or_notify_cancel()
        if len(unit.calls) == 4:
            future.set_exception(LongCallFailed(3, KeyError()))
        else:
            future.set_result(([unit.first], False))
        return future

    owner: Any = SimpleNamespace(start_bar=int, name=lambda future, _: future, unit=lambda *_: None)
    units = MapUnits(owner, "f", MapPlan(start, 1), owner, 0, None, False)
    results, error = units.chunk([()] * 4, 10, is_streamed=True).result(0)
    assert (results, type(error)) == ([10, 11, 12], KeyError)


def test_an_endless_call_is_paid_for_once_and_found_with_little_fuel() -> None:
    grew: list[int] = []

    def start(calls: Calls, /, *, is_next: bool, may_grow: bool) -> AnyNetworkFuture:
        future: AnyNetworkFuture = NetworkFuture("f", lambda outcome: None)
        future.set_running_or_notify_cancel()
        if (0,) in calls:
            fuel = 10**12 if may_grow else 10**9
            grew.append(fuel)
            future.set_exception(OutOfFuel("it burned all", "f", Status.OUT_OF_FUEL, fuel, ""))
        else:
            future.set_result(CALL_SOME(reciprocal, calls, 10**10))
        return future

    results, error = ChunkFuture([(1,), (2,), (0,), (4,)], start).result(0)
    assert results == [1.0, 0.5]
    assert isinstance(error, OutOfFuel)
    assert error.fuel == 10**12
    assert grew.count(10**12) == 1


def test_an_unserialisable_call_raises_in_place_of_its_result() -> None:
    def refuse(calls: Calls, /, *, is_next: bool, may_grow: bool) -> AnyNetworkFuture:
        raise TypeError("cannot be sent")

    results, error = ChunkFuture([(1,)], refuse).result(0)
    assert results == []
    assert isinstance(error, TypeError)


def test_a_stopped_chunk_starts_nothing_more() -> None:
    pending: list[AnyNetworkFuture] = []

    def start(calls: Calls, /, *, is_next: bool, may_grow: bool) -> AnyNetworkFuture:
        future: AnyNetworkFuture = NetworkFuture("f", lambda outcome: None)
        pending.append(future)
        return future

    chunk = ChunkFuture([(1,), (2,)], start)
    assert chunk.stop()
    with pytest.raises(CancelledError):
        chunk.result(0)
    assert len(pending) == 1
    assert chunk.cancelled()


def test_sizes_grow_with_what_is_known_and_keep_far_from_the_limit() -> None:
    sizer = ChunkSizer(unit_fuel_max=4 * 10**9)
    assert (sizer.size(), sizer.window()) == (1, 8)
    sizer.note(1, 7_000_000, 1)
    assert sizer.window() == 8
    first = sizer.size()
    assert 50 < first < 300
    for _ in range(20):
        sizer.note(first, first * 1_000, 1)
    assert sizer.size() == CHUNK_MAX
    assert sizer.window() > 8


@pytest.mark.long
@given(
    notes=st.lists(
        st.tuples(st.integers(1, 4096), st.integers(0, 4 * 10**9), st.integers(0, 10_000)), max_size=20
    )
)
def test_sizes_are_always_possible(notes: list[tuple[int, int, int]]) -> None:
    sizer = ChunkSizer(4 * 10**9)
    for calls, fuel, milliseconds in notes:
        sizer.note(calls, fuel, milliseconds)
        assert 1 <= sizer.size() <= CHUNK_MAX


@given(position=st.integers(0, 6), zero=st.integers(0, 6))
def test_a_long_call_that_failed_does_not_run_again(position: int, zero: int) -> None:
    units, failure = Units(), ValueError()
    units.started.append(5)
    first: AnyNetworkFuture = NetworkFuture("f", lambda outcome: None)
    first.set_exception(LongCallFailed(position, failure))
    calls = [(int(index != zero),) for index in range(5)]
    future = ChunkFuture(calls, lambda some, **how: units.start(some, **how) if how["is_next"] else first)
    results, error = future.result(0)
    if position >= len(calls):
        assert (results, type(error), units.started) == ([], UnexpectedChunk, [5])
        return
    assert results == [1.0] * min(position, zero)
    assert type(error) is ZeroDivisionError if zero < position else error is failure
    assert max(units.started[1:], default=0) == position


def test_a_finished_chunk_frees_its_items_without_the_garbage_collector() -> None:
    class Item(float):
        pass

    item = Item(2)
    reference = weakref.ref(item)
    gc.disable()
    try:
        unit: AnyNetworkFuture = NetworkFuture("f", lambda outcome: None)
        units = [unit]
        chunk = ChunkFuture([(item,)], lambda calls, **how: units.pop())
        unit.set_running_or_notify_cancel()
        unit.set_result(([0.5], False))
        del item, unit
        assert (chunk.result(), reference()) == (([0.5], None), None)
    finally:
        gc.enable()


def test_calls_that_fit_no_miner_together_run_apart() -> None:
    def start(calls: Calls, /, **how: bool) -> AnyNetworkFuture:
        if len(calls) == 1:
            return Units().start(calls, is_next=False, may_grow=True)
        future: AnyNetworkFuture = NetworkFuture("f", lambda outcome: None)
        future.set_exception(UnitRefused("input-too-large"))
        return future

    assert ChunkFuture([(1,), (2,)], start).result() == ([1.0, 0.5], None)


def test_the_parts_behind_a_failed_call_keep_their_results() -> None:
    first: AnyNetworkFuture = NetworkFuture("f", lambda outcome: None)
    first.set_result(([1.0], False))

    def hand_on(rest: Calls, _position: int) -> list[ChunkFuture]:
        return [ChunkFuture(part, Units().start) for part in (rest[:3], rest[3:])]

    def start(group: tuple[int, Calls]) -> ChunkFuture:
        return ChunkFuture(group[1], lambda _calls, **_: first, hand_on=hand_on)

    started = StartedCalls(is_chunked=True)
    chunk = started.add(start, (0, [(1,), (2,), (0,), (3,), (4,), (5,)]))
    results = started.results(iter([chunk.result(0)]))
    assert [next(results), next(results)] == [1.0, 0.5]
    with pytest.raises(ZeroDivisionError) as raised:
        next(results)
    assert vars(raised.value)["partial_results"] == {4: 0.25, 5: 0.2}
