"""Channels deliver each byte once, or fail loudly."""

import asyncio
import random
import tracemalloc
from functools import partial

import pytest

from noria.hosting.services.messages import Pull, Push
from noria.hosting.services.pipe.channel import ChannelBroken, ChannelRefused
from noria.hosting.services.pipe.client import ANSWER_SECONDS, IDLE_SECONDS, RETRY_SECONDS, PipeClient
from noria.hosting.services.pipe.frames import BATCH_BYTES, PipeFrameKind, decode_frames
from noria.hosting.services.pipe.multiplexer import CHANNELS_MAX
from noria.hosting.services.pipe.server import DRAIN_SECONDS, SERVER_POOL_BYTES, SILENCE_SECONDS
from noria.network.errors import PeerNotConnected
from noria.primitives.concurrency.background import loop_time
from tests.cases import CASES
from tests.hosting.services.pipe.wire import Wire, echo, exchange, read_all, virtually
from tests.network.slow_line import FRAME_BYTES, MEGABIT

BLOCK = bytes(1 << 18)


async def echo_or_flood(peer, opening, channel):
    while opening == b"flood":
        await channel.write(BLOCK)
    await echo(peer, opening, channel)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3 * CASES))
@virtually
async def test_200_channels_lose_and_double_nothing_beside_a_stalled_reader(seed):
    wire = Wire(echo_or_flood, faults=0.15, seed=seed)

    async def converse(number):
        rng = random.Random(f"{seed} {number}")
        channel = wire.client.open(b"")
        for _ in range(4):
            await asyncio.sleep(rng.choice([0, 0.01, 1, 20]))
            message = rng.randbytes(rng.choice([1, 100, 100, 5_000, 70_000]))
            await channel.write(message)
            while message:
                data = await channel.read()
                assert data
                assert message.startswith(data)
                message = message[len(data) :]
        channel.end()
        assert await channel.read() == b""
        channel.close()

    tracemalloc.start()
    try:
        stalled = wire.client.open(b"flood")
        await asyncio.gather(*map(converse, range(200)))
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 48 << 20
    assert len(wire.twins) > 10
    assert set(await stalled.read()) == {0}
    large = random.Random(seed).randbytes(6 << 20)
    assert await exchange(wire.client, large) == large
    stalled.close()
    await asyncio.sleep(IDLE_SECONDS + SILENCE_SECONDS + 20)
    assert wire.server._pool.free == SERVER_POOL_BYTES


@virtually
async def test_a_request_and_its_opening_share_a_batch():
    wire = Wire()
    assert await exchange(wire.client, b"first") == b"first"
    begin, wire.calls = loop_time(), []
    channel = wire.client.open(b"ticket")
    await channel.write(b"GET")
    channel.end()
    assert await read_all(channel) == b"GET"
    (push,) = [call for call in wire.calls if isinstance(call, Push)]
    assert [frame.kind for frame in decode_frames(push.frames)] == [
        PipeFrameKind.OPEN,
        PipeFrameKind.DATA,
        PipeFrameKind.END,
    ]
    assert loop_time() - begin < 0.005


@virtually
async def test_a_small_channel_waits_for_only_a_few_batches_of_a_download():
    wire = Wire(echo_or_flood)
    download, received = wire.client.open(b"flood"), [0]

    async def read():
        while True:
            count = len(await download.read())
            received[0] += count

    reading = asyncio.create_task(read())
    await asyncio.sleep(0.05)
    before = received[0]
    assert before > 10 * BATCH_BYTES
    assert await exchange(wire.client, b"small") == b"small"
    assert received[0] - before <= 4 * BATCH_BYTES
    reading.cancel()


@pytest.mark.long
@virtually
async def test_readers_that_have_stalled_leave_a_new_download_a_large_window():
    async def seconds_of(channel, count):
        begin = loop_time()
        while count > 0:
            count -= len(await channel.read())
        return loop_time() - begin

    wire = Wire(echo_or_flood)
    times = [await seconds_of(wire.client.open(b"flood"), 8 << 20) for _ in range(10)]
    assert times[-1] < 3 * times[0]


@pytest.mark.parametrize("ending", ["returns", "fails", "refuses late", "is interrupted"])
@virtually
async def test_an_unfinished_answer_is_no_clean_end(ending):
    async def serve(peer, opening, channel):
        await channel.write(b"half")
        await asyncio.sleep(1)
        if ending == "fails":
            raise OSError("the server is gone")
        if ending == "refuses late":
            raise ChannelRefused(421, "ask another host")
        if ending == "is interrupted":
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(channel.write(BLOCK), 1)
            channel.end()

    channel = Wire(serve).client.open(b"")
    await asyncio.sleep(5)
    with pytest.raises(ChannelBroken):
        await read_all(channel)


@virtually
async def test_a_refusal_passes_a_closed_gate_and_wakes_a_writer():
    async def serve(peer, opening, channel):
        try:
            raise ChannelRefused(401, f"{peer} needs more than {opening.decode()}")
        finally:
            channel.close()

    wire = Wire(serve)
    wire.gate.clear()
    channel = wire.client.open(b"this")
    with pytest.raises(ChannelBroken):
        await channel.write(BLOCK)
    with pytest.raises(ChannelRefused, match="gateway needs more than this") as caught:
        await channel.read()
    assert caught.value.status == 401


@virtually
async def test_no_bytes_pass_a_closed_gate_even_as_a_repeat():
    wire, passed = Wire(), []

    def close_and_lose(body, batch):
        if any(frame.kind is PipeFrameKind.DATA for frame in decode_frames(batch.frames)):
            passed.append(wire.gate.is_set())
            if len(passed) == 1:
                wire.gate.clear()
                raise PeerNotConnected("the answer is lost")

    wire.on_answer = close_and_lose
    wire.gate.clear()
    answer = asyncio.create_task(exchange(wire.client, b"page"))
    for expected in ([], [True]):
        await asyncio.sleep(2 * SILENCE_SECONDS)
        assert (passed, answer.done()) == (expected, False)
        wire.gate.set()
    assert await answer == b"page"
    assert passed == [True, True]


@virtually
async def test_a_restarted_host_does_not_run_a_repeated_request():
    served = []

    async def serve(peer, opening, channel):
        served.append(opening)
        await channel.read()

    def restart(body, batch):
        if isinstance(body, Push) and body.frames:
            wire.restart()
            raise PeerNotConnected("the host has died")

    wire = Wire(serve)
    wire.on_answer = restart
    channel = wire.client.open(b"pay")
    await asyncio.sleep(0.01)
    await wire.server.answer("gateway", wire.calls[0])
    with pytest.raises(ChannelBroken, match="restarted"):
        await channel.read()
    assert (served, channel.is_sent, wire.client.is_broken) == ([b"pay"], True, True)
    late = wire.client.open(b"again")
    with pytest.raises(ChannelBroken):
        await late.read()
    assert not late.is_sent


@pytest.mark.parametrize("host", ["is gone", "hangs", "talks nonsense"])
@virtually
async def test_a_failing_host_is_tried_for_a_bounded_time(host):
    async def call(body):
        if host == "is gone":
            raise PeerNotConnected("gone")
        await asyncio.sleep(1_000 if host == "hangs" else 0)
        return b"nonsense"

    channel = PipeClient(call).open(b"")
    with pytest.raises(ChannelBroken):
        await channel.read()
    expected = {"is gone": RETRY_SECONDS, "hangs": ANSWER_SECONDS + RETRY_SECONDS}.get(host, 0)
    assert loop_time() == pytest.approx(expected, abs=1)
    assert not channel.is_sent


@virtually
async def test_an_idle_pipe_stops_calling_is_forgotten_and_works_again():
    wire = Wire()
    assert await exchange(wire.client, b"one") == b"one"
    await asyncio.sleep(2 * IDLE_SECONDS)
    wire.calls.clear()
    await asyncio.sleep(SILENCE_SECONDS)
    assert (wire.calls, len(wire.server)) == ([], 0)
    assert await exchange(wire.client, b"two") == b"two"


@virtually
async def test_a_silent_channel_keeps_its_pipe_with_few_calls():
    wire = Wire()
    channel = wire.client.open(b"")
    await asyncio.sleep(600)
    assert sum(isinstance(call, Pull) for call in wire.calls) <= 121
    await channel.write(b"still")
    assert await channel.read() == b"still"


@pytest.mark.parametrize(
    ("act", "seconds"),
    [("abort", 0), ("end", DRAIN_SECONDS), ("close", 0), ("vanish", SILENCE_SECONDS), ("shut down", 0)],
)
@virtually
async def test_the_host_stops_serving_a_channel_that_nobody_wants(act, seconds):
    stopped, read = asyncio.Event(), []

    async def serve(peer, opening, channel):
        try:
            await asyncio.sleep(5)
            read.append(await read_all(channel))
            await asyncio.sleep(1_000)
        finally:
            stopped.set()

    wire = Wire(serve)
    channel = wire.client.open(b"")
    await channel.write(b"request")
    await asyncio.sleep(0.1)
    if act == "end":
        channel.end()
    if act == "close":
        await wire.client.close()
    elif act == "vanish":
        wire.faults, wire.repeat = 1, lambda body: asyncio.sleep(0)
    elif act == "shut down":
        await wire.server.close()
    else:
        channel.close()
    await stopped.wait()
    assert loop_time() == pytest.approx(seconds, abs=0.5)
    assert read == [b"request"] * (act == "end")
    with pytest.raises(ChannelBroken):
        await channel.read()


@pytest.mark.long
@virtually
async def test_a_full_pipe_refuses_further_channels_and_keeps_the_others():
    wire = Wire()
    channels = [wire.client.open(b"") for _ in range(CHANNELS_MAX + 1)]
    with pytest.raises(ChannelRefused, match="too many"):
        await channels.pop().read()
    await asyncio.sleep(1)
    channels.pop().close()
    await asyncio.sleep(1)
    assert await exchange(wire.client, b"room") == b"room"
    await channels[0].write(b"old")
    assert await channels[0].read() == b"old"


@pytest.mark.parametrize("direction", [Push, Pull])
@virtually
async def test_busy_pipes_share_a_slow_line(direction):
    line = asyncio.Lock()
    data = bytes(16 << 10)

    async def call(wire, body):
        answer = await wire.call(body)
        if isinstance(body, direction):
            for _ in range(len(body.frames if direction is Push else answer) // FRAME_BYTES):
                async with line:
                    await asyncio.sleep(FRAME_BYTES / MEGABIT)
        return answer

    clients = [PipeClient(partial(call, Wire())) for _ in range(5)]
    answers = await asyncio.gather(*(exchange(client, data) for client in clients for _ in range(64)))
    assert set(answers) == {data}
    assert loop_time() < 1.2 * len(answers) * len(data) / MEGABIT
