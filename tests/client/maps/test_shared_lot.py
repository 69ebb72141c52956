"""A call that passes through several units gives a cartel only one lot."""

from collections import defaultdict

import pytest

from noria.client.integrations.task_batches import BatchRunner, batch_sizer
from noria.client.maps.chunk_sizes import ChunkSizer
from noria.client.maps.chunks import ChunkFuture
from tests.client import tasks
from tests.client.network_world import executor, world
from tests.market.requester.fakes import Behaviour

GROUP = 6
GROUPS = 3


def by_map(made):
    return list(made.map(tasks.multiply, range(GROUP * GROUPS), [2] * GROUP * GROUPS))


def by_joblib(made):
    runner = BatchRunner(made, is_borrowed=True)
    calls = [(tasks.multiply, (number, 2), {}) for number in range(GROUP * GROUPS)]
    batches = [runner.start(calls[at : at + GROUP], batch_sizer()) for at in range(0, len(calls), GROUP)]
    return [result for batch in batches for result in batch.result(60)[0]]


@pytest.mark.long
@pytest.mark.parametrize("run", [by_map, by_joblib])
def test_a_group_that_stops_early_continues_on_the_same_miners(monkeypatch, tmp_path, run):
    seats = defaultdict(list)
    ended = ChunkFuture._ended

    def note_seats(chunk, calls, unit):
        last = calls[-1][0] if run is by_map else calls[-1][1][1][0]
        seats[last // GROUP].append(frozenset(each.receipt.miner for each in unit.settled.replicas))
        ended(chunk, calls, unit)

    monkeypatch.setattr(ChunkSizer, "unit_fuel", 0)
    monkeypatch.setattr(ChunkSizer, "size", lambda _: GROUP)
    monkeypatch.setattr(ChunkFuture, "_ended", note_seats)
    with world(monkeypatch, tmp_path, [Behaviour() for _ in range(4)]), executor(choose="lot") as made:
        assert run(made) == list(range(0, 2 * GROUP * GROUPS, 2))
    assert [(len(units), len(set(units))) for units in seats.values()] == [(GROUP, 1)] * GROUPS


@pytest.mark.long
@pytest.mark.parametrize(("choose", "believed"), [("lot", 0), ("best", 1)])
def test_under_the_lot_no_claimed_time_changes_the_number_of_units(monkeypatch, tmp_path, choose, believed):
    times = set()
    monkeypatch.setattr(
        ChunkSizer, "note", lambda _, calls, fuel, milliseconds, size: times.add(milliseconds)
    )
    with world(monkeypatch, tmp_path, [Behaviour() for _ in range(4)]), executor(choose=choose) as made:
        assert list(made.map(tasks.multiply, [1, 2], [2, 2])) == [2, 4]
    assert times == {believed}


@pytest.mark.long
@pytest.mark.parametrize(("choose", "is_divided"), [("lot", False), ("best", True)])
def test_under_the_lot_no_free_place_divides_a_group(monkeypatch, tmp_path, choose, is_divided):
    chunks = set()
    ended = ChunkFuture._ended

    def note_chunk(chunk, calls, unit):
        chunks.add(chunk)
        ended(chunk, calls, unit)

    monkeypatch.setattr(ChunkSizer, "unit_fuel", 0)
    monkeypatch.setattr(ChunkSizer, "size", lambda _: GROUP)
    monkeypatch.setattr(ChunkFuture, "_ended", note_chunk)
    with world(monkeypatch, tmp_path, [Behaviour() for _ in range(4)]), executor(choose=choose) as made:
        assert list(made.map(tasks.multiply, [1, 2, 3], [2, 2, 2])) == [2, 4, 6]
    assert (len(chunks) > 1) == is_divided
