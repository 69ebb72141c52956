"""A member whose next blocks are deleted stops its own branch, and starts at a trusted peer's checkpoint."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from noria.chain import pruning
from noria.chain.group.consent import declare_lost, withdraw_lost
from noria.chain.pruning import Retention
from noria.node.storage.node_folder import NodeFolder
from noria.node.storage.old_chain import read_rejoining
from noria.node.sync import long_absence
from noria.node.sync.checkpoint.service import start_options
from noria.node.sync.long_absence import LongAbsenceWatch
from noria.operate.network.group.node import give_up_branch
from tests.chain.harness import address
from tests.node.joining import JoiningNode
from tests.node.virtual_group import GRANT, play
from tests.virtual_time import run_virtually


def watch(node, **options):
    watching = LongAbsenceWatch(node.chain, node.access, node.sync, node.journal.path, tuple)
    node.miner.holds.add(watching.hold)
    return node.chain.spawn(watching.run(**options))


MINERS = {"founder": address(0), "first": address(1), "second": address(2)}


@pytest.fixture
def stalled(tmp_path, monkeypatch):
    """A member that is final up to the long past epoch 5, and a function that lets it hear some claims."""
    monkeypatch.setattr(long_absence, "read_miner_peers", AsyncMock(return_value=MINERS))
    monkeypatch.setattr(long_absence, "read_retired", AsyncMock(return_value=[]))
    chain = Mock(slot=2 * long_absence.ABSENCE_SECONDS)
    chain.rules.parameters.slot_seconds = 1
    chain.tree = SimpleNamespace(final_slot=40, final=SimpleNamespace(epoch=5))
    chain.execution.spec.miners = [SimpleNamespace(address=MINERS["founder"])]
    sync = Mock(only_peer=None, peers=dict.fromkeys(MINERS, SimpleNamespace(final_epoch=9)))
    watching = LongAbsenceWatch(chain, AsyncMock(), sync, tmp_path / "journal", tuple)

    async def source():
        with suppress(TimeoutError):
            return (await asyncio.wait_for(watching.run(), 3)).peer

    def hear(**has_pruned):
        sync.has_pruned_next.return_value = has_pruned
        chosen = run_virtually(source())
        return chosen, watching.hold(chain.slot) is not None

    return SimpleNamespace(chain=chain, sync=sync, hear=hear)


def test_one_ordinary_miner_holds_nobody(stalled):
    assert stalled.hear(first=True) == (None, False)
    assert stalled.hear(first=True, stranger=True) == (None, False)
    assert stalled.hear(first=True, second=True, founder=False) == (None, False)
    assert stalled.hear(first=True, second=True) == (None, True)
    assert stalled.hear() == (None, True)


def test_a_retired_founder_is_an_ordinary_miner(stalled):
    long_absence.read_retired.return_value = [MINERS["founder"]]
    assert stalled.hear(founder=True) == (None, False)


def test_the_hold_ends_once_the_member_has_caught_up_with_a_stalled_group(stalled):
    assert stalled.hear(first=True, second=True) == (None, True)
    stalled.chain.tree.final.epoch = 9
    assert stalled.hear(founder=False) == (None, False)


def test_no_move_follows_an_unfinished_one(stalled):
    assert stalled.hear(founder=True) == ("founder", True)
    stalled.sync.only_peer = "founder"
    assert stalled.hear(founder=True) == (None, True)


@pytest.mark.long
def test_a_member_gives_up_its_dead_branch_only_for_a_founder_and_only_after_many_days(tmp_path, monkeypatch):
    monkeypatch.setattr(pruning.hub_history, "ANCHOR_DEPTH", 8)
    monkeypatch.setattr(NodeFolder, "engine", property(lambda folder: folder.path / "engine"))

    async def story(group):
        heavy, light = group.spec.miners
        group.spec = replace(group.spec, miners=(replace(heavy, grant=3 * GRANT), light))
        group.retention[0] = Retention(block_days=1e-4, state_epochs=1, state_seconds=0)
        founder, away = group.nodes
        await group.on(0, 1)
        await group.finality(8)
        height = away.chain.head.node.height
        await group.on(0)
        await group.run_until(lambda: founder.chain.store.first_height > height + 8, slots=3_000)
        founder.serve_newcomers()

        # After minutes, the refusal may come from a peer that still fetches its old blocks.
        await group.on(0, 1)
        found = watch(away)
        await group.run_until(lambda: away.sync.missing_history, slots=100)
        await asyncio.sleep(3)
        assert not found.done()
        assert "deleted" not in away.miner.status.held

        async def strangers(_):
            return {}

        monkeypatch.setattr(long_absence, "ABSENCE_SECONDS", 60)
        with monkeypatch.context() as patch:
            patch.setattr(long_absence, "read_miner_peers", strangers)
            await asyncio.sleep(3)
            assert not found.done()
            assert "deleted" not in away.miner.status.held

        declare_lost(away.journal.path, [address(0)], group.epoch)
        await asyncio.sleep(3)
        assert f"`noria network rejoin {founder.peer}`" in away.miner.status.held
        head = away.chain.head
        group.cut_off(1)
        assert await group.job(away.access) != "opened"
        assert (away.chain.head, found.done()) == (head, False)

        group.cut_off()
        withdraw_lost(away.journal.path, [address(0)])
        source = await found
        await away.stop()
        record = away.journal.path.read_bytes()
        (away.folder / "chain.json").write_bytes(group.spec.to_json())
        assert "old-chain-1" in give_up_branch(away.folder, source)
        assert away.journal.path.read_bytes() == record
        config = SimpleNamespace(archive=False, state_bytes_max=1 << 30)
        away.options = start_options(config, read_rejoining(away.folder))
        away.lines = []
        await JoiningNode.prepare(away)
        await away.start()
        await group.run_until(lambda: away.miner.status.votes, slots=300)
        assert await group.job(away.access) == "opened"
        assert founder.chain.store.block(away.chain.tree.final.root)

    play(tmp_path, story, 2, day=200, epoch_slots=8)
