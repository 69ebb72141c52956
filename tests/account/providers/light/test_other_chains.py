"""A laptop says when a group's final chain lacks its last checkpoint, and only then."""

import shutil

import pytest

from noria.account.providers.light.splits import NOT_FOLLOWED, OTHER_CHAIN
from noria.chain.group.consent import declare_lost
from noria.node.sync.checkpoint.start import StartOptions
from tests.chain.harness import address, agree
from tests.node.joining import JoiningNode
from tests.node.virtual_group import Member, play

pytestmark = pytest.mark.long

DAY = 6
SHORT = {"day": DAY, "epoch_slots": 8}
QUIET = "opened", []


async def job_beside(group, number, name="laptop"):
    group.warnings.clear()
    group.light.cut = {frozenset((name, node.light_id)) for node in group.nodes if node.number != number}
    return await group.laptop_job(name), group.warnings


def test_a_laptop_that_crosses_a_split_says_so_with_a_recent_and_with_an_expired_checkpoint(tmp_path):
    async def story(group):
        await group.on(0, 1)
        await group.finality(8)
        group.cut_off(0)
        await group.epochs(2)
        for node in group.nodes:
            declare_lost(node.journal.path, [address(1 - node.number)], group.epoch)
        await group.finality(5 * DAY)
        await group.epochs(3)
        assert not agree(group)
        assert await job_beside(group, 0) == QUIET
        result, warnings = await job_beside(group, 1)
        assert NOT_FOLLOWED in result
        assert warnings == [OTHER_CHAIN]
        await group.epochs(2 * DAY)
        assert await job_beside(group, 0) == QUIET
        await group.epochs(2 * DAY)
        assert await job_beside(group, 1) == ("opened", [OTHER_CHAIN])
        assert await job_beside(group, 1) == QUIET

    play(tmp_path, story, 2, **SHORT)


@pytest.mark.parametrize(
    ("later_epochs", "outcome"), [(1, NOT_FOLLOWED), (2 * DAY, "opened")], ids=["recent", "expired"]
)
def test_a_laptop_says_that_the_whole_group_was_restored(tmp_path, later_epochs, outcome):
    async def story(group):
        [node] = group.nodes
        await group.on(0)
        await group.finality(8)
        await group.on()
        shutil.copytree(node.folder, tmp_path / "backup")
        await group.on(0)
        await group.epochs(DAY + 2)
        assert await job_beside(group, 0) == QUIET
        await group.on()
        shutil.rmtree(node.folder)
        shutil.copytree(tmp_path / "backup", node.folder)
        await group.on(0)
        assert await group.finality(2 * DAY) is not None
        await group.epochs(later_epochs)
        result, warnings = await job_beside(group, 0)
        assert result.startswith(outcome)
        assert warnings == [OTHER_CHAIN]

    play(tmp_path, story, 1, **SHORT)


def test_a_member_that_has_not_fetched_its_old_blocks_yet_causes_no_warning(tmp_path, monkeypatch):
    monkeypatch.setattr("noria.node.sync.checkpoint.start.YOUNG_BLOCKS", 1)

    async def story(group):
        [founder] = group.nodes
        await group.on(0)
        await group.finality(8)
        assert await job_beside(group, 0) == QUIET
        known = founder.chain.tree.final.root
        await group.epochs(2 * DAY)
        founder.serve_newcomers()
        newcomer = Member(group, 1)
        newcomer.options = StartOptions()
        newcomer.lines = []
        await JoiningNode.prepare(newcomer)
        await newcomer.start()
        await group.epochs(4)
        assert newcomer.chain.store.block(known) is None
        assert await job_beside(group, 1) == QUIET

    play(tmp_path, story, 1, **SHORT)
