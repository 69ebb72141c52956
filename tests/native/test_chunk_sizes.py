"""How many calls of a native map share a unit."""

import heapq

import pytest

from noria.client.maps.call_costs import CallCosts
from noria.client.maps.chunk_sizes import CHUNKS_PER_WORKER, ChunkSizer
from noria.client.maps.input_meter import CHUNK_BYTES
from noria.native.grouping import NETWORK_SECONDS

PAUSE_SECONDS = 0.02


def simulate(seconds, workers, costs=None, start_seconds=0):
    """Run calls of these lengths as a map would. Return the chunks' sizes and the time of the last result."""
    costs = costs or CallCosts()
    sizes = ChunkSizer(costs=costs, count=len(seconds), workers=lambda: workers, seconds=NETWORK_SECONDS)
    rest, chunks, waiting, running, now = list(seconds), [], [], [], 0.0
    while rest or waiting or running:
        while rest and len(waiting) + len(running) < CHUNKS_PER_WORKER * workers:
            size = sizes.take()
            waiting.append(rest[:size])
            chunks.append(len(waiting[-1]))
            del rest[:size]
        while waiting and len(running) < workers:
            chunk = waiting.pop(0)
            heapq.heappush(running, (now + sum(chunk) + PAUSE_SECONDS, chunk))
        now, chunk = heapq.heappop(running)
        costs.note(len(chunk), start_seconds + sum(chunk), 0)
    return chunks, now


@pytest.mark.parametrize("workers", [1, 2, 8])
def test_pauses_take_a_small_part_of_a_map_of_short_calls(workers):
    _, seconds = simulate([0.035] * 100 * workers, workers)
    assert seconds < 1.15 * 3.5


def test_long_calls_have_their_own_units():
    assert set(simulate([0.2] * 100, 2)[0]) == {1}


def test_short_calls_share_units_even_if_each_unit_starts_slowly():
    assert len(simulate([1e-6] * 10_000, 2, start_seconds=0.2)[0]) < 200


def test_a_repeated_short_map_takes_one_round_trip():
    costs = CallCosts()
    assert len(simulate([0.001] * 16, 2, costs)[0]) > 8
    assert simulate([0.001] * 16, 2, costs)[0] == [8, 8]


def test_a_slow_start_of_the_workers_is_forgotten():
    costs = CallCosts()
    simulate([5, 5] + [0.001] * 100, 1, costs)
    assert simulate([0.001] * 16, 2, costs)[0] == [8, 8]


@pytest.mark.parametrize("earlier", [0, 10, 1000])
def test_long_calls_after_short_ones_still_use_all_workers(earlier):
    costs = CallCosts()
    simulate([0.001] * earlier, 4, costs)
    assert simulate([60] * 64, 4, costs)[1] < 1.2 * 16 * 60


def test_the_long_end_of_a_new_list_is_shared():
    assert simulate([0.001] * 150 + [60] * 50, 2)[1] < 0.6 * 50 * 60


def test_an_iterator_starts_with_single_calls_and_then_gets_full_chunks():
    costs = CallCosts()
    sizes = ChunkSizer(costs=costs, seconds=NETWORK_SECONDS)
    assert sizes.take() == 1
    costs.note(1, NETWORK_SECONDS / 64, 0)
    assert sizes.take() == 64


def test_large_results_or_arguments_make_chunks_small():
    costs = CallCosts()
    sizes = ChunkSizer(costs=costs, seconds=NETWORK_SECONDS)
    costs.note(1, 0.001, CHUNK_BYTES // 5)
    assert sizes.take() == 5
    assert sizes.take(3) == 3
