"""Transfers on slow lines, and beside peers that trickle."""

import asyncio
import random
from contextlib import closing
from types import SimpleNamespace

import pytest

from noria.network import pacing
from noria.network.blob_transfer import fetch
from noria.network.blobs import PROTOCOL, BlobKind, BlobName, BlobServer
from noria.network.pacing import BATCH_BYTES_MIN, BatchPace, RateCaption, progress_limit
from noria.primitives.concurrency.background import loop_time
from noria.work.units.ids import blob_id
from tests.network.memory import MemoryNetwork
from tests.network.slow_line import MEGABIT, SlowLine
from tests.virtual_time import run_virtually

SIZE = 16_000_000


async def download(folder, peers, **line_options):
    """Return the seconds and the bytes of a blob's download."""
    data = random.Random(0).randbytes(SIZE // 16) * 16
    (folder / "served").write_bytes(data)
    network = MemoryNetwork([], [PROTOCOL])
    own = network.connect("own")
    line = SlowLine(own, **line_options)
    with closing(BlobServer(SimpleNamespace(open=lambda name: (folder / "served").open("rb")))) as server:
        for peer in peers:
            network.connect(peer).serve(PROTOCOL.name, server.answer)
        await fetch(own, BlobName(BlobKind.BLOB, blob_id(data)), peers, folder / "copy", bytes_max=SIZE)
    assert (folder / "copy").read_bytes() == data
    assert not own.scores
    return loop_time(), line.bytes


@pytest.mark.parametrize("count", [8, 40])
def test_a_blob_crosses_a_slow_line_once_however_many_peers_share_it(tmp_path, count):
    seconds, size = run_virtually(download(tmp_path, [*map(str, range(count))], bytes_per_second=MEGABIT))
    assert size < 1.2 * SIZE
    assert seconds < 1.2 * SIZE / MEGABIT


@pytest.mark.parametrize(("count", "seconds_max"), [(7, 10), (20, 40)])
def test_tricklers_hardly_delay_a_blob_from_an_honest_peer(tmp_path, count, seconds_max):
    tricklers = [*map(str, range(count))]
    seconds, _ = run_virtually(download(tmp_path, [*tricklers, "honest"], tricklers=tricklers))
    assert seconds < seconds_max


def test_batches_follow_the_line():
    pace = BatchPace(32 << 10, 1 << 20)
    for rate, size in ((1e9, 1 << 20), (100, BATCH_BYTES_MIN), (50_000, 100_000)):
        for _ in range(2):
            pace.record(pace.size_bytes, pace.size_bytes / rate)
        assert pace.size_bytes == pytest.approx(size, abs=1)
    pace.record(50, 5)
    assert pace.take([60_000, 30_000, 30_000], int) == (60_000, 30_000)
    assert pace.take([200_000, 1], int) == (200_000,)


@pytest.mark.parametrize(("earned", "end"), [(0, 10), (0.75, 12.25), (1000, 110)])
def test_a_limit_ends_silence_and_trickling_and_saves_no_time_up(earned, end):
    async def transfer():
        async with progress_limit(10) as earn:
            for _ in range(25):
                await asyncio.sleep(4)
                earn(earned)
            await asyncio.Event().wait()

    async def story():
        with pytest.raises(TimeoutError):
            await transfer()
        return loop_time()

    assert run_virtually(story()) == pytest.approx(end, abs=1)


def test_a_caption_shows_the_rate_without_the_resumed_bytes(monkeypatch):
    monkeypatch.setattr(pacing, "time", SimpleNamespace(monotonic=iter([0, 5, 10]).__next__))
    caption = RateCaption("fetching")
    assert [caption.update(size * 10**6, 34 * 10**6) for size in (20, 21, 22)] == [False, False, True]
    assert caption.text == "fetching: 22.0 of 34.0 MB at 0.20 MB/s"
