"""A virtual machine's snapshot that runs on with its old clock, among honest peers with gossip and sync."""

import shutil

import pytest

from noria.chain.own_offence import KEY_CONFLICT
from tests.chain.harness import address, state_of
from tests.node.test_clock_guard import EPOCH, now, play, started

pytestmark = pytest.mark.long

AGE_SLOTS = 4 * EPOCH


def test_a_snapshot_from_before_the_final_checkpoint_keeps_its_bond(tmp_path):
    async def story(network):
        *others, node = await started(network, 0, 1, 2, 3)
        await network.run_to(EPOCH + EPOCH // 2)
        await node.stop()
        shutil.copytree(node.folder, tmp_path / "snapshot")
        await node.start()
        await network.run_to(now() + AGE_SLOTS)
        await node.stop()
        shutil.rmtree(node.folder)
        shutil.copytree(tmp_path / "snapshot", node.folder)
        node.lag = AGE_SLOTS
        node.signed.clear()
        network.separate([node], others)
        await node.start()
        await network.run_to(now() + EPOCH)
        network.separate()
        await network.run_to(now() + EPOCH)
        assert {kind for _, kind, _ in node.signed} == {"vote", "block"}
        node.lag = 0
        await network.run_to(now() + 3 * EPOCH)
        assert node.held == KEY_CONFLICT
        assert node.chain.tree.final == others[0].chain.tree.final
        assert state_of(others[0]).miners[address(3)].bond_wei > 0

    play(tmp_path / "network", story)
