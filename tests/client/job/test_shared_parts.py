"""Equal data is held and hashed once, whatever the number of calls."""

import random
import tracemalloc
import weakref
from unittest.mock import Mock

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria._core import BLAKE3_LEAF_BYTES as LEAF
from noria.client.calls import PreparedFunction
from noria.client.job import shared_parts
from noria.client.job.shared_parts import SharedParts
from noria.client.runtime_choice import RuntimeChoice
from noria.market.messages import PARTS_MAX
from noria.market.requester import input_hash
from noria.market.requester.units import WorkUnit
from noria.work.units.ids import BLOB_TAG, blob_id

SIZES = (0, 1, 1, 2000, 2000, LEAF - len(BLOB_TAG), LEAF, LEAF, 2 * LEAF + 1)
PIECES = [random.Random(seed).randbytes(size) for seed, size in enumerate(SIZES)]


@pytest.mark.long
@settings(max_examples=40, deadline=None)
@given(st.lists(st.lists(st.integers(0, len(SIZES) - 1), min_size=2, max_size=24), min_size=1, max_size=3))
def test_parts_keep_the_input_and_its_id(calls):
    shared = SharedParts()
    for numbers in calls:
        # Equal sizes put different content at the same positions.
        for first in (numbers[0], 1, 2, 6, 7):
            pieces = [PIECES[number] for number in (first, *numbers[1:])]
            parts = shared.split(pieces)
            assert len(parts) <= PARTS_MAX
            assert input_hash.input_id(parts) == blob_id(WorkUnit.join(parts)) == blob_id(b"".join(pieces))


@pytest.mark.long
def test_calls_add_neither_copies_nor_hashes_of_an_array(monkeypatch):
    data, shared, hashed = np.arange(2.0**19), SharedParts(), []
    function, leaf = PreparedFunction(max, RuntimeChoice(None, ())), input_hash.blake3_leaf

    def unit(number):
        parts = shared.split(function.call((number, data)).pieces)
        return WorkUnit(bytes(32), parts, 1, on_result=print, on_error=print)

    units = [unit(0)]
    monkeypatch.setattr(shared_parts, "blob_id", Mock(side_effect=AssertionError("hashed again")))
    monkeypatch.setattr(input_hash, "blake3_leaf", lambda *given: hashed.append(given[0]) or leaf(*given))
    tracemalloc.start()
    try:
        units += map(unit, range(1, 31))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 5 * data.nbytes
    assert len(hashed) == 30
    assert len({each.unit_id for each in units}) == 31


def test_a_changing_buffer_stays_apart_from_many_constant_ones():
    shared, constant = SharedParts(), [bytes([number]) * LEAF for number in range(30)]
    calls = [
        shared.split([b"f", *constant[:20], bytes([100 + n]) * LEAF, *constant[20:], b""]) for n in range(3)
    ]
    assert sum(len(part.data) for part in calls[2] if part not in calls[1]) == LEAF


def test_only_recent_and_used_parts_are_kept(monkeypatch):
    monkeypatch.setattr(shared_parts, "RECENT_BYTES_MAX", LEAF)
    shared = SharedParts()
    used = shared.split([PIECES[6], b""])[0]
    unused = weakref.ref(shared.split([PIECES[7], b""])[0])
    assert shared.split([PIECES[6], b""])[0] is used
    assert unused() is None


@pytest.mark.parametrize("position", [0, 7, 16, 17, 20])
def test_a_changing_buffer_makes_at_most_one_of_twenty_others_travel_again(position):
    shared, constant = SharedParts(), [bytes([number]) * LEAF for number in range(20)]
    sent = set()
    for number in range(100, 104):
        pieces = [b"", *constant[:position], bytes([number]) * LEAF, *constant[position:], b""]
        sent |= {part.data for part in shared.split(pieces)}
    assert sum(map(len, sent)) <= (24 if position in (0, 20) else 25) * LEAF
