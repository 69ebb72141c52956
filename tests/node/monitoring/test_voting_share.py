"""The metrics of the last epoch's votes and of the free disk."""

import shutil
from dataclasses import replace
from types import SimpleNamespace

import pytest

from noria.node.disk_watch import DiskWatch
from noria.node.metrics import voting_share
from tests.chain.harness import PARAMETERS, fast_network, running
from tests.virtual_time import run_virtually

EPOCH = 16


@pytest.mark.long
def test_the_voting_share_follows_the_miners_that_stop(tmp_path):
    async def story():
        network = await running(fast_network(tmp_path, parameters=replace(PARAMETERS, epoch_slots=EPOCH)))
        watcher = await network.add(9, mines=False)

        async def share_at_the_end_of(epoch):
            await network.run_to((epoch + 1) * EPOCH - 1)
            return await voting_share(watcher.chain)

        assert await share_at_the_end_of(1) is None
        assert await share_at_the_end_of(2) == 1
        await network.nodes[0].stop()
        assert await share_at_the_end_of(4) == pytest.approx(0.75, abs=0.02)
        for node in network.nodes[1:4]:
            await node.stop()
        assert await share_at_the_end_of(6) == 0
        await watcher.stop()

    run_virtually(story())


def test_the_fullest_disk_counts(tmp_path, monkeypatch):
    assert DiskWatch([tmp_path / "missing"]).free_bytes() is None
    monkeypatch.setattr(shutil, "disk_usage", lambda folder: SimpleNamespace(free=int(folder.name)))
    assert DiskWatch([tmp_path / "7", tmp_path / "3", tmp_path / "5"]).free_bytes() == 3
