"""The buffers keep the order of bytes, and take about as much memory as their pool has counted."""

import random
import tracemalloc

import pytest

from noria.hosting.services.pipe.buffers import (
    QUEUE_BYTES,
    READ_BYTES_MAX,
    WINDOW_BYTES_MAX,
    PipeBufferPool,
    ReceiveBuffer,
    SendBuffer,
)
from noria.hosting.services.pipe.frames import BATCH_BYTES, DATA_BYTES_MAX


@pytest.mark.parametrize("pool_bytes", [0, 100_000, WINDOW_BYTES_MAX])
async def test_large_and_small_writes_keep_their_order(pool_bytes):
    rng = random.Random(0)
    writes = [rng.randbytes(rng.choice([1, 900, DATA_BYTES_MAX, 90_000])) for _ in range(60)]
    pool = PipeBufferPool(pool_bytes)
    outbox = SendBuffer(WINDOW_BYTES_MAX, pool)
    inbox = ReceiveBuffer(WINDOW_BYTES_MAX, pool)
    for rest in map(memoryview, writes):
        while rest := rest[outbox.put(rest) :]:
            inbox.put(outbox.take())
    while outbox:
        inbox.put(outbox.take())
    reads = []
    while inbox:
        reads.append(inbox.take())
    assert b"".join(reads) == b"".join(writes)
    assert max(map(len, reads)) <= READ_BYTES_MAX
    assert pool.free == pool_bytes


def test_a_large_write_is_not_copied_and_counts_until_its_end():
    data = bytes(DATA_BYTES_MAX + 1)
    pool = PipeBufferPool(len(data))
    outbox = SendBuffer(len(data), pool)
    outbox.put(memoryview(data))
    assert outbox.take().obj is data
    assert (len(outbox), pool.free) == (1, QUEUE_BYTES)


@pytest.mark.parametrize("kind", [SendBuffer, ReceiveBuffer])
async def test_single_bytes_keep_neither_their_batch_nor_an_object_each(kind):
    buffer = kind(QUEUE_BYTES, PipeBufferPool(0))
    tracemalloc.start()
    try:
        buffer.put(memoryview(bytes(BATCH_BYTES))[:1])
        for _ in range(5_000):
            buffer.put(memoryview(b"x"))
        own = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, "*buffers.py")])
    finally:
        tracemalloc.stop()
    assert len(buffer) <= sum(trace.size for trace in own.traces) < 2 * len(buffer)
