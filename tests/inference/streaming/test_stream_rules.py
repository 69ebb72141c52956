"""The accounting, time limits and messages of streams, without a network."""

import asyncio
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.inference.streaming.unit_stream import STALL_SECONDS, START_SECONDS, StreamOrder, UnitStream
from noria.market import messages
from noria.market.messages import PARTIAL_BYTES_MAX, MalformedWorkMessage, Partial
from noria.market.miner.streams import OutputStream
from tests.virtual_time import run_virtually


@pytest.mark.long
@given(
    st.lists(st.integers(1, PARTIAL_BYTES_MAX), max_size=12),
    st.lists(st.tuples(st.integers(0, 30_000), st.integers(0, 100_000)), max_size=20),
)
def test_a_miner_sends_only_paid_output_whatever_the_requester_confirms(sizes, polls):
    stream, output, paid = OutputStream(), b"", 0
    for index, size in enumerate(sizes):
        stream.write(len(output), bytes([index]) * size, 2 * (len(output) + size))
        output += bytes([index]) * size
    for more, confirmed in polls:
        paid += more
        stream.confirm(confirmed)
        assert stream.send(paid - stream.fuel) == paid - stream.fuel >= 0
        part = messages.decode_last_partial(messages.encode_last_partial(stream.partial(1)))
        assert part.data == output[part.offset : part.fuel // 2]


@pytest.mark.parametrize(
    ("pauses", "overdue_at"),
    [
        ([START_SECONDS - 1, *[0.09] * 500], None),
        ([START_SECONDS + 1], 0),
        ([*[0] * 500, STALL_SECONDS + 0.1], 500),
        ([STALL_SECONDS - 1] * 10, 2),
    ],
    ids=["slow", "never begins", "stops", "crawls"],
)
def test_the_pace_of_a_stream(pauses, overdue_at):
    async def run():
        unit = UnitStream(bytes(20), 1, StreamOrder(b"", 10**6, lambda size: size, 1, len), lambda: None)
        for index, pause in enumerate(pauses):
            await asyncio.sleep(pause)
            if unit.is_overdue:
                return index
            unit.receive(Partial(1, index, b"x", index + 1))
        return None

    assert run_virtually(run()) == overdue_at


PART = Partial(1, 2, b"abc", 4)
STATUS = messages.Collected([], [], [], 0, 0, 0, "0", "0", [], "0", "0")
SAMPLES = [
    (messages.decode_request, messages.Models(bytes(32))),
    (messages.decode_request, messages.Stream(1, 0, [messages.Unit(1, 5, [])])),
    (messages.decode_request, messages.Follow(1, 0, 5, received=[messages.Position(1, 2)])),
    (messages.decode_answer, messages.ModelList([bytes(32)])),
    (messages.decode_answer, messages.Followed(STATUS, [PART])),
    (messages.decode_last_partial, PART),
]


@pytest.mark.long
@given(st.sampled_from(SAMPLES), st.integers(0, 200), st.binary(max_size=4))
def test_a_damaged_message_is_decoded_or_rejected_by_name(sample, position, noise):
    decode, message = sample
    data = messages.encode_message(message)
    assert decode(data) == message
    position %= len(data)
    with suppress(MalformedWorkMessage):
        decode(data[:position] + noise + data[position + 1 :])
