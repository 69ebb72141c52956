"""An agent shows the bytes and the rate of its long transfers."""

import itertools
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from noria.cluster.agent.store import AgentFileStore
from noria.cluster.agent.task import AgentTask
from noria.cluster.messages import Done
from noria.network import pacing
from noria.work.units.ids import blob_id


async def test_each_kind_of_transfer_shows_its_bytes_and_rate(tmp_path, monkeypatch):
    monkeypatch.setattr(pacing, "time", SimpleNamespace(monotonic=itertools.count(step=10).__next__))
    piece = bytes(100_000)
    data = 2 * piece
    lines = []
    link = Mock(ask=AsyncMock(return_value=Done(piece)), on_progress=lines.append)
    link.sending.size_bytes = len(piece)
    task = AgentTask(Mock(), b"", link, AgentFileStore(tmp_path, 1 << 20), Mock())

    await task.read(blob_id(data), len(data))
    await task.fetch(blob_id(data), len(data))
    await task.put(data)

    assert lines == [
        "fetching an input from the miner: 0.2 of 0.2 MB at 0.01 MB/s",
        "fetching files from the miner: 0.2 MB at 0.01 MB/s",
        "sending a result to the miner: 0.2 of 0.2 MB at 0.01 MB/s",
    ]
    assert task.note == lines[-1]
