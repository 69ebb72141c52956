"""A map's chunks have results that fit, and a single result that does not fit names the way out."""

from unittest.mock import create_autospec

import pytest

from noria import LocalExecutor
from noria.client.maps.chunk_sizes import ChunkSizer
from noria.client.maps.input_meter import CHUNK_BYTES
from noria.work.carried.group_guest import call_together
from noria.work.guest.kinds import UnencodableValue
from tests.client.network_world import executor, world
from tests.market.requester.fakes import Behaviour


def test_chunks_shrink_at_once_for_large_results_and_recover():
    sizer = ChunkSizer(10**9)
    sizer.note(1, 10**6, 0, 10)
    usual = sizer.size()
    sizer.note(2, 2 * 10**6, 0, CHUNK_BYTES)
    assert sizer.size() == 2 < usual
    for _ in range(20):
        sizer.note(1, 10**6, 0, 10)
    assert sizer.size() == usual


@pytest.mark.parametrize("make", [bytes, "x".__mul__, lambda size: {"data": [bytes(size)]}])
def test_a_unit_ends_early_if_its_results_grow(make):
    results, has_raised = call_together(make, [(1,)] * 5 + [(3 << 20,)] * 30, 10**15, False)
    assert (len(results), has_raised) == (8, False)


@pytest.mark.soak
@pytest.mark.parametrize("shares_out", [False, True])
def test_no_unit_is_wasted_if_results_suddenly_grow(monkeypatch, tmp_path, shares_out):
    note = create_autospec(ChunkSizer.note, side_effect=ChunkSizer.note)
    monkeypatch.setattr(ChunkSizer, "note", note)
    monkeypatch.setattr(ChunkSizer, "size", lambda _: 1000)
    if not shares_out:
        monkeypatch.setattr(ChunkSizer, "last_size", lambda _: 1000)
    sizes = [1] * 100 + [1 << 20] * 80
    with world(monkeypatch, tmp_path, [Behaviour(), Behaviour()]), executor(miners=2) as made:
        assert list(map(len, made.map(bytes, sizes))) == sizes
        calls = [each.args[1] for each in note.call_args_list]
        assert (len(calls), sum(calls)) == (made.stats().units, len(sizes))
        # If idle workers share the rest of a chunk, each part can end with a unit that is not full.
        assert shares_out or len(calls) == 10


@pytest.mark.long
def test_a_fixed_chunk_is_split_until_a_single_result_is_too_large():
    with LocalExecutor(1, progress=False) as made:
        assert list(map(len, made.map(bytes, [33 << 20] * 2, chunksize=2))) == [33 << 20] * 2
        with pytest.raises(UnencodableValue, match=r"67108864 bytes.*NativeExecutor"):
            made.submit(bytes, 65 << 20).result()
