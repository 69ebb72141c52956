"""Real chains record steps that verifiers accept, through pauses, late votes and changing miners."""

import asyncio
import tarfile
import time
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from noria._core import Engine
from noria.chain import step_store
from noria.chain.blocks.store import BlockStoreError
from noria.chain.pruning import Retention
from noria.chain.recovery import open_chain
from noria.chain.step_recorder import StepRecorder
from noria.chain.step_store import StepStore
from noria.execution.accounts import dev_accounts
from noria.execution.chain import ExecutionChain
from noria.execution.system_contracts import MINER_REGISTRY
from noria.light.genesis import genesis_anchor
from noria.light.headers import HeaderChain
from noria.light.step_messages import LAST_EPOCH, Wanted
from noria.light.steps import check_step, read_step
from noria.network.errors import RequestRefused
from noria.network.joining.first_checkpoint import establish
from noria.network.joining.steps import StepFollower, steps_protocol
from noria.node.devnet.layout import load_network
from noria.node.storage.node_folder import NodeFolder
from noria.node.sync.step_service import StepService
from noria.operate.miner.registry.registration import unbond_call
from noria.primitives.types import NOR
from tests.chain.harness import PARAMETERS, Machine, chain_of, fast_network, running
from tests.chain.transfers import transfer
from tests.compatibility.stored import NETWORK
from tests.light import forge
from tests.network.memory import MemoryNetwork
from tests.virtual_time import run_virtually

SHORT = replace(PARAMETERS, epoch_slots=8, win_numerator=3)


def genesis_of(chain):
    engine = chain.execution.engine
    return genesis_anchor(chain.rules, chain.execution.spec, engine.header(engine.genesis_hash).rlp())


class Story:
    """A network whose first node serves steps to a laptop."""

    def __init__(self, network) -> None:
        self.network, self.node = network, network.nodes[0]
        self.protocol = steps_protocol(self.node.chain.rules.genesis_root)
        self.memory = MemoryNetwork((), [self.protocol], delay=(0, 0))
        self.laptop, self.genesis = self.memory.connect("laptop"), genesis_of(self.node.chain)
        self.follower = StepFollower(self.node.chain.rules, self.laptop, network.wall)
        self.serve()

    def serve(self) -> None:
        self.service = StepService(self.node.chain, self.memory.connect("node"))
        self.service.start()

    async def finalise(self, epochs: int = 0) -> None:
        """Wait until a checkpoint after this epoch and some more is final."""
        goal = self.node.chain.status.epoch + epochs
        await self.network.run_until(lambda: self.node.chain.tree.final.epoch > goal)

    async def follow(self, known):
        found = await establish(self.follower, ["node"], sources=["node"], genesis=self.genesis, known=known)
        assert not found.liars
        assert found.anchor.checkpoint == self.node.chain.tree.final
        return found.anchor


def tell(network, story) -> None:
    async def run() -> None:
        try:
            await story(Story(await running(network)))
        finally:
            await network.stop()

    run_virtually(run())


@pytest.mark.long
def test_steps_follow_finality_through_late_votes_and_empty_epochs(tmp_path) -> None:
    async def story(s: Story) -> None:
        assert s.genesis.snapshot == s.node.chain.snapshot(0)
        await s.finalise()
        anchor = await s.follow(None)
        # Without blocks after the vote, the next epoch's blocks include it. Longer pauses empty whole epochs.
        for pause in (7, 24):
            await s.network.run_until(lambda: s.node.chain.slot % 8 == 1)
            for node in s.network.nodes:
                node.miner.propose = lambda *_: asyncio.sleep(0)
            height = s.node.chain.head.node.height
            await s.network.run_to(s.node.chain.slot + pause)
            assert s.node.chain.head.node.height == height
            for node in s.network.nodes:
                del node.miner.propose
            await s.finalise()
            anchor = await s.follow(anchor)

        chain, trusted = s.node.chain, s.genesis
        for final in sorted(chain.store.final_checkpoints()):
            found = read_step(chain.rules, *s.service.store.newest(Wanted(final.epoch, final.epoch)))
            check_step(chain.rules, trusted, found)
            trusted = found.anchor
            assert trusted.checkpoint == final
        for start in (s.genesis, anchor):
            sent = [block.signed_header for block in chain_of(s.node)[start.payload.number :]]
            verified = HeaderChain(chain.rules, start).extend(sent, s.network.wall())
            assert (verified.head.root, verified.head.randomness) == (
                chain.head.root,
                chain.head.state.randomness,
            )
        with pytest.raises(RequestRefused):
            await s.laptop.request("node", s.protocol.name, b"\xc0")

    tell(fast_network(tmp_path, 2, parameters=SHORT), story)


@pytest.mark.long
def test_a_pruned_node_keeps_the_old_steps_at_which_the_miners_changed(tmp_path) -> None:
    async def story(s: Story) -> None:
        await s.finalise()
        # The second miner holds half the weight, so its last vote is the only way to the later steps.
        leaving = transfer(
            dev_accounts()[1], 0, to=MINER_REGISTRY, value=0, gas=500_000, data=unbond_call(4_000 * NOR)
        )
        await s.node.execution.submit([leaving])
        await s.network.run_until(lambda: len(s.node.chain.snapshot(s.node.chain.tree.final.epoch).rows) == 1)
        await s.network.nodes[1].stop()
        await s.finalise(12)
        await s.node.stop()
        await s.node.start()
        s.serve()
        assert s.node.engine.first_state > 0
        anchor = await s.follow(s.genesis)
        milestone = read_step(s.follower.rules, *s.service.store.step_after(0))
        assert (len(milestone.voting_set.rows), len(milestone.anchor.snapshot.rows)) == (2, 1)
        old = Wanted(milestone.anchor.checkpoint.epoch + 1, anchor.checkpoint.epoch - 13, True)
        assert s.service.store.newest(old) == (b"", b"")

    parameters = replace(SHORT, leak_epochs=8, window_epochs=8)
    network = fast_network(tmp_path, 2, parameters=parameters, grant=10**10)
    network.retention[0] = Retention(1, 0, 0)
    tell(network, story)


@pytest.mark.long
def test_no_step_leads_to_a_minority_that_finalised_alone(tmp_path) -> None:
    async def story(s: Story) -> None:
        await s.finalise()
        before = await s.follow(None)
        await s.network.nodes[1].stop()
        await s.finalise(1)
        found = await s.follower.follow(before, ["node"])
        final = s.node.chain.tree.final
        assert found.anchor.checkpoint < final
        assert not found.liars
        given = await establish(s.follower, ["node"], sources=[], genesis=s.genesis, given=final)
        await s.finalise()
        await s.follow(given.anchor)

    tell(fast_network(tmp_path, 2, parameters=replace(SHORT, leak_epochs=6)), story)


async def test_a_folder_of_the_release_gains_the_steps_of_its_history(tmp_path) -> None:
    with tarfile.open(Path(__file__).parents[2] / "compatibility/archives/stored.tar.xz") as archive:
        archive.extractall(tmp_path, filter="tar")
    network = load_network(tmp_path / NETWORK)
    folder = NodeFolder(network.node_folder(network.nodes[0]))
    spec = folder.specification(None)
    with closing(Engine(str(folder.engine), spec.engine_json())) as engine:
        async with ExecutionChain(engine, spec) as execution:
            chain = await open_chain(execution, folder.blocks, wall=time.time, runner=Machine(tmp_path))
            with closing(chain.store), closing(StepStore(folder.blocks, chain.rules.genesis_root)) as store:
                await StepRecorder(chain, store).catch_up()
                await chain.stop()
                finals = list(chain.store.final_checkpoints())
                steps = [read_step(chain.rules, *store.newest(Wanted(1, final.epoch))) for final in finals]
            assert [found.anchor.checkpoint for found in steps] == finals
            check_step(chain.rules, genesis_of(chain), steps[0])


def test_the_store_is_bounded_and_serves_no_other_chain(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(step_store, "MILESTONES_MAX", 2)
    with closing(StepStore(tmp_path / "blocks", forge.ROOT)) as store:
        for epoch in (1, 2, 3):
            store.put(forge.step(epoch).anchor, b"finality")
            store.make_milestone(epoch)
        assert store.step_after(0)[0] == forge.step(2).anchor.encoded
    with closing(StepStore(tmp_path / "blocks", forge.ZERO)) as store:
        assert store.newest(Wanted(0, LAST_EPOCH, True)) == (b"", b"")
    store.path.write_bytes(b"damaged" * 1000)
    with pytest.raises(BlockStoreError, match="delete this file"):
        StepStore(tmp_path / "blocks", forge.ROOT).step_after(0)
