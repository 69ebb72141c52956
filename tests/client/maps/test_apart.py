"""The calls of an automatic chunk cannot change each other's arguments or results."""

from dataclasses import dataclass, field

import pytest

from noria.client.maps.chunk_sizes import ChunkSizer
from noria.functions.capture.large.repeats import share_objects
from tests.client.network_world import executor, world
from tests.market.requester.fakes import Behaviour


@dataclass
class Box:
    items: list = field(default_factory=list)


REUSED = Box()


def refill(number):
    REUSED.items[:] = [number]
    if number == 3:
        raise KeyError(number)
    return REUSED


def extend(box, number):
    box.items.append(number)
    return sum(box.items)


@pytest.mark.long
def test_results_equal_those_of_single_calls(monkeypatch, tmp_path):
    monkeypatch.setattr(ChunkSizer, "size", lambda _: 4)
    with world(monkeypatch, tmp_path, [Behaviour(), Behaviour()]), executor(miners=2) as made:
        results = made.map(refill, range(4))
        assert [next(results) for _ in range(3)] == [Box([0]), Box([1]), Box([2])]
        with pytest.raises(KeyError):
            next(results)
        assert list(made.map(extend, [Box([10])] * 4, range(4))) == [10, 11, 12, 13]
        before = made.stats().units
        assert list(made.map(extend, [Box([10]) for _ in range(4)], range(4))) == [10, 11, 12, 13]
        assert list(made.map(len, [[1, 2]] * 4)) == [2] * 4
        assert made.stats().units == before + 2


def test_only_objects_that_may_change_count_as_shared():
    items, text = [1], "a" * 100
    assert share_objects([({"a": Box(items)},), (1, [items])])
    assert not share_objects([(text, Box([1]), refill, [items, items]), (text, Box([1]), refill)])
