"""Compressed messages, also from a hostile peer."""

import random
import tracemalloc
import zlib
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.market.compression import deflate, deflate_if_smaller, inflate
from noria.market.messages import MESSAGE_BYTES_MAX, MalformedWorkMessage


def test_only_data_that_shrinks_is_compressed():
    assert deflate_if_smaller(b"") is None
    assert deflate_if_smaller(random.Random(1).randbytes(100_000)) is None
    assert inflate(deflate_if_smaller(bytes(MESSAGE_BYTES_MAX))) == bytes(MESSAGE_BYTES_MAX)


def test_a_bomb_is_refused_without_being_unpacked():
    packer = zlib.compressobj()
    first, later = (packer.compress(bytes(1 << 20)) + packer.flush(zlib.Z_FULL_FLUSH) for _ in range(2))
    bomb = first + 1_000 * later
    tracemalloc.start()
    try:
        with pytest.raises(MalformedWorkMessage, match="at most"):
            inflate(bomb)
        assert tracemalloc.get_traced_memory()[1] < 4 * MESSAGE_BYTES_MAX
    finally:
        tracemalloc.stop()


@given(st.binary(max_size=200), st.integers(0, 200), st.integers(0, 200), st.binary(max_size=3))
def test_a_damaged_message_is_refused_or_unchanged(message, position, dropped, inserted):
    packed = deflate(message)
    with suppress(MalformedWorkMessage):
        assert inflate(packed[:position] + inserted + packed[position + dropped :]) == message
