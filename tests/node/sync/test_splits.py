"""Both sides of a split see it, no stranger can invent one, and a node can rejoin the other chain."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest

from noria.chain import pruning
from noria.chain.validator import duties as validator_duties
from noria.execution.spec.chain_spec import PUBLIC_KIND
from noria.network.joining.steps import steps_protocol
from noria.node.group.genesis import PARAMETERS
from noria.node.storage.node_folder import NodeFolder
from noria.node.storage.old_chain import Rejoining, read_rejoining
from noria.node.sync import splits
from noria.node.sync.checkpoint.service import finish_rejoining, share_history, start_options
from noria.node.sync.checkpoint.start import StartOptions
from noria.node.sync.final_chains import FinalChains
from noria.node.sync.step_service import StepService
from noria.operate.network.rejoining import describe_loss
from tests.chain.harness import address
from tests.node.joining import JoiningNode
from tests.node.networked import TOPICS
from tests.node.storage.pruned_nodes import LEAST
from tests.node.virtual_group import HOUR, Group, Member, play

DAY = 8


class Watching(Member):
    """A member that watches for splits, and rejoins, as `FullNode` does."""

    named = ()
    archive = False

    async def start(self):
        choice = read_rejoining(self.folder)
        config = SimpleNamespace(archive=self.archive, state_bytes_max=1 << 30)
        self.options = start_options(config, choice) if choice else StartOptions(replays=True)
        self.lines = []
        await JoiningNode.prepare(self)
        await super().start()
        self.steps = StepService(self.chain, self.transport)
        self.transport.serve(steps_protocol(self.chain.rules.genesis_root).name, self.steps.answer)
        share_history(self.transport, TOPICS, self.chain, self.sync)
        self.watch()
        if choice:
            finish_rejoining(self.folder, choice, self.chain, self.sync)

    def watch(self):
        self.splits = splits.SplitWatch(
            self.transport, TOPICS, self.chain, self.access, self.steps.store, lambda: self.named
        )
        self.chain.spawn(self.splits.run())
        self.sync.on_status = self.splits.hear

    async def stop(self):
        if self.running:
            await super().stop()
            self.steps.store.close()


@pytest.fixture(autouse=True)
def _watching(monkeypatch):
    monkeypatch.setattr(Group, "member_type", Watching)
    monkeypatch.setattr(NodeFolder, "engine", property(lambda folder: folder.path / "engine"))


async def split(group, *side):
    """Let one side, which lacks a group's rules, finalise alone. Return the last common height."""
    await group.on(*range(len(group.nodes)))
    await group.finality(8)
    journals = [group.nodes[number].journal.path for number in side]
    consented = validator_duties.consented

    def unless_old(view, finality, votes, journal, *rest):
        return votes if journal in journals else consented(view, finality, votes, journal, *rest)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(validator_duties, "consented", unless_old)
        height = group.nodes[0].chain.head.node.height
        epoch = group.epoch
        group.cut_off(*side)
        await group.run_until(lambda: all(node.final > epoch + DAY for node in group.nodes), slots=600)
    return height


@pytest.mark.parametrize("archive", [False, pytest.param(True, marks=pytest.mark.soak)])
def test_a_mixed_group_sees_its_split_and_heals_it(tmp_path, archive):
    async def story(group):
        loser, partner, winner, *_ = group.nodes
        common = await split(group, 0, 1)
        group.cut_off()
        await group.run_until(lambda: all(len(node.splits.rivals()) >= 2 for node in group.nodes))
        group.cut_off(0, 1)
        await group.epochs(1)
        assert winner.splits.rivals() == [loser.peer, partner.peer]
        assert winner.peer in loser.splits.problem
        assert winner.splits.excuses(loser.peer)

        group.cut_off()
        chains = FinalChains(loser.chain.rules, loser.chain.store, loser.transport, TOPICS)
        status = winner.sync.own_status()
        lost = await chains.first_lost(winner.peer, status)
        assert lost.height >= common - 2
        assert winner.chain.store.block(lost.parent).final
        assert not winner.chain.execution.engine.is_canonical(lost.payload)
        assert f"from number {lost.height} on" in await describe_loss(chains, winner.peer, status)
        # A side whose finality has stopped can only ask the other for a block.
        assert await chains.differ(winner.peer, replace(status, final_epoch=999))
        assert await chains.differ(partner.peer, replace(partner.sync.own_status(), final_epoch=999)) is False

        # The first rejoins while its partner still offers the old chain.
        for node in (loser, partner):
            await node.stop()
            (node.folder / "chain.json").write_bytes(group.spec.to_json())
            NodeFolder(node.folder).set_chain_aside(Rejoining(winner.peer, (), winner.final, "old"))
            node.archive = archive
            await node.start()
            await group.run_until(lambda node=node: read_rejoining(node.folder) is None)
            assert winner.chain.store.block(node.chain.tree.final.root)
            assert bool(node.chain.execution.engine.start_block) is not archive
        await group.run_until(
            lambda: loser.miner.status.votes > 1 and partner.miner.status.votes > 1, slots=300
        )
        assert await group.finality(8) is not None
        view = winner.chain.tree.view(winner.chain.head.root)
        for node in group.nodes:
            assert node.splits.to_json() is None
            assert view.state.miner(address(node.number)).bond_wei >= PARAMETERS.bond_min_wei
            assert view.snapshot(group.epoch).row(address(node.number))

    play(tmp_path, story, 5, day=DAY, epoch_slots=16)


def test_a_public_split_needs_signatures_or_most_named_nodes(tmp_path):
    async def story(group):
        parameters = replace(group.spec.parameters, window_epochs=8 * DAY)
        group.spec = replace(group.spec, extra_data=PUBLIC_KIND, parameters=parameters)
        lone, other, *_ = group.nodes
        await split(group, 0)
        group.cut_off()
        await group.run_until(lambda: lone.splits.problem and other.splits.to_json())
        await asyncio.sleep(2 * splits.STRANGER_SECONDS)
        # A quarter of the weight can sign any chain.
        assert other.splits.to_json() == {"text": splits.CLAIMED, "established": False, "peers": []}
        other.named = [lone.peer, "another seed"]
        assert other.splits.problem is None
        other.named = [lone.peer]
        assert lone.peer in other.splits.problem

    play(tmp_path, story, 4, day=DAY, epoch_slots=16)


@pytest.mark.parametrize("is_public", [False, True])
def test_strangers_with_true_steps_and_false_statuses_establish_nothing(tmp_path, is_public):
    async def story(group):
        if is_public:
            group.spec = replace(group.spec, extra_data=PUBLIC_KIND)
        [node] = group.nodes
        await group.on(0)
        await group.finality(8)
        asked = []

        async def replay(request):
            asked.append(request)
            return await node.steps.answer(request)

        stranger = group.memory.connect("stranger")
        stranger.serve(steps_protocol(node.chain.rules.genesis_root).name, replay)
        false = replace(node.sync.own_status(), final_root=bytes(32))
        for second in range(20):
            node.splits.hear("stranger", false)
            for number in range(40 if second else 0):
                node.splits.hear(f"{second} {number}", replace(false, final_epoch=2**40, head_height=0))
            await asyncio.sleep(1)
        assert 1 <= len(asked) <= 2
        assert len(node.splits._rivals) == splits.PEERS_MAX
        assert node.splits.problem is None
        assert not node.splits.excuses("stranger")
        assert "rejoin" not in node.splits.to_json()["text"]

    play(tmp_path, story, 1, epoch_slots=8)


@pytest.mark.soak
def test_a_node_rejoins_a_peer_that_has_pruned_its_early_blocks(tmp_path, monkeypatch):
    monkeypatch.setattr(pruning.hub_history, "ANCHOR_DEPTH", 8)

    async def story(group):
        group.retention[0] = LEAST
        [peer] = group.nodes
        await group.on(0)
        await group.run_until(lambda: peer.chain.store.first_height > 1, slots=2_000)
        node = JoiningNode(group, 1)
        node.options = StartOptions(only_peer=peer.peer)
        await node.start()
        epoch = peer.final
        await group.run_until(lambda: node.chain.tree.final.epoch > epoch)
        assert peer.chain.store.block(node.chain.tree.final.root)

    play(tmp_path, story, 1, day=DAY, epoch_slots=16)


def test_a_newcomer_starts_at_a_groups_checkpoint_that_is_weeks_old(tmp_path, monkeypatch):
    monkeypatch.setattr("noria.node.sync.checkpoint.start.YOUNG_BLOCKS", 1)

    async def story(group):
        await group.on(0, 1)
        await group.finality(8)
        await group.all_off(500 * HOUR)
        await group.on(0)
        await group.epochs(4)
        node = JoiningNode(group, 2)
        await node.start()
        await group.run_until(lambda: node.chain.head.root == group.nodes[0].chain.head.root)
        assert node.chain.execution.engine.start_block > 0

    play(tmp_path, story, 2, epoch_slots=8)
