"""Light clients, new nodes, pruned nodes and leaving members follow the two voting sets."""

from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest

from noria.account.providers.light.folder import Memory, read_folder
from noria.execution.accounts import dev_accounts
from noria.execution.spec.forks import FORKS, HANDOVER
from noria.execution.system_contracts import MINER_REGISTRY
from noria.light.step_messages import Wanted, encode_wanted
from noria.network.errors import Refusal
from noria.node.sync.checkpoint import start
from noria.node.voters import handover_problem, paired_epochs
from noria.operate.miner.registry.registration import register_call, unbond_call
from noria.operate.miner.registry.voters import LEAVING_EPOCHS, describe_voting
from noria.primitives.types import NOR
from tests.account.providers.light.world import World
from tests.chain.harness import PARAMETERS, address, key
from tests.chain.transfers import transfer
from tests.node.joining import started
from tests.node.networked import Networked
from tests.node.storage.pruned_nodes import LEAST, restart
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.long

EPOCH = 8
BOND = 4_000 * NOR
EVERY_SLOT = replace(PARAMETERS, epoch_slots=EPOCH, win_numerator=1, win_denominator=1)


@pytest.fixture(autouse=True)
def short_youth(monkeypatch):
    monkeypatch.setattr(start, "YOUNG_BLOCKS", 1)


def forked(spec, slot):
    earlier = list(FORKS)[: list(FORKS).index(HANDOVER)]
    return replace(spec, forks=(*((name, 0) for name in earlier), (HANDOVER, spec.timestamp + slot)))


@asynccontextmanager
async def pruned_network(folder, miners, fork_slot=0, first_slot=0, **parameters):
    """Yield a network and its first node, which keeps as little as it can."""
    network = Networked(folder, miners, parameters=replace(EVERY_SLOT, **parameters), grant=10**10)
    network.spec = forked(network.spec, fork_slot)
    network.retention[0] = LEAST
    try:
        await network.run_to(first_slot)
        for number in range(miners):
            await started(network, number, mines=True)
        yield network, network.nodes[0]
    finally:
        await network.stop()


async def to_registry(network, number, data, value=0):
    raw = transfer(dev_accounts()[number], 0, to=MINER_REGISTRY, value=value, gas=2_000_000, data=data)
    for node in network.nodes:
        await node.execution.submit([raw])


async def next_final(network, node):
    final = node.chain.tree.final
    await network.run_until(lambda: node.chain.tree.final != final)


async def assert_a_new_node_joins(network, old):
    """The new node follows steps from genesis, and gets all its data from `old`."""
    name = f"new{len(network.nodes)}"
    network.memory.cut = {frozenset((name, node.peer)) for node in network.nodes if node is not old}
    height = old.chain.payload_at("finalized").number
    new = await started(network, 9, name=name)
    assert new.engine.start_block >= height
    await network.run_until(lambda: new.chain.head == old.chain.head)
    await new.stop()


class Rpc:
    """Answers a leaving miner's questions about a chain."""

    def __init__(self, chain):
        self.chain = chain
        self.facts = SimpleNamespace(number=lambda name: getattr(chain.rules.parameters, name))

    async def ask(self, method, *arguments, kind):
        chain = self.chain
        if method == "noria_weights":
            return {
                "miners": [{"address": f"0x{row.miner.hex()}"} for row in chain.snapshot(*arguments).rows]
            }
        final = {"epoch": chain.tree.final.epoch}
        return {"headSlot": chain.head.node.slot, "finalised": final, "votingEpochs": paired_epochs(chain)}


def test_two_of_four_members_leave_without_a_stall(tmp_path):
    async def story():
        async with pruned_network(tmp_path, 4) as (network, node):
            for number in (2, 3):
                await to_registry(network, number, unbond_call(BOND))
            standing = SimpleNamespace(address=address(3), epoch_seconds=EPOCH)
            while "keep the miner running" in await describe_voting(Rpc(node.chain), standing):
                await next_final(network, node)
                assert node.chain.status.epoch <= LEAVING_EPOCHS
            for leaver in network.nodes[2:]:
                await leaver.stop()
            epoch = node.chain.status.epoch
            await network.run_until(lambda: node.chain.tree.final.epoch >= epoch, slots=6 * EPOCH)

    run_virtually(story())


def test_new_nodes_cross_a_simultaneous_join_and_leave_with_a_pruned_nodes_data(tmp_path):
    async def story():
        async with pruned_network(tmp_path, 2, fork_slot=EPOCH // 2) as (network, node):
            await network.run_to(EPOCH)
            root = node.chain.rules.genesis_root
            await to_registry(network, 1, unbond_call(BOND))
            await to_registry(network, 2, register_call(root, address(2), key(2), "peer", 1, 1), BOND)
            network.batches.append(network.batches[0])
            joiner = await started(network, 2, mines=True)
            exchanged = {address(0), address(2)}

            def asked():
                snapshots = map(node.chain.snapshot, paired_epochs(node.chain))
                return {row.miner for snapshot in snapshots for row in snapshot.rows}

            while asked() != exchanged:
                await next_final(network, node)
                await assert_a_new_node_joins(network, node)
                assert node.chain.status.epoch <= LEAVING_EPOCHS
            await network.run_until(lambda: node.engine.first_state > 0)
            await restart(node)
            await assert_a_new_node_joins(network, node)
            assert joiner.miner.status.votes

    run_virtually(story())


@pytest.mark.parametrize("fork_epoch", [0, 5])
def test_repeatedly_late_votes_keep_the_old_sets_and_cause_a_warning(tmp_path, fork_epoch):
    async def story():
        async with pruned_network(tmp_path, 1, fork_slot=fork_epoch * EPOCH) as (network, node):
            select = node.operations.votes.select
            node.operations.votes.select = lambda *arguments, **options: (
                () if node.chain.status.epoch in (6, 8, 10, 12) else select(*arguments, **options)
            )
            await network.run_to(8 * EPOCH)
            assert handover_problem(EVERY_SLOT, node.chain.head.state.finality) is None
            await network.run_until(lambda: node.chain.tree.final.epoch == 11)
            assert "votes enter blocks late" in handover_problem(EVERY_SLOT, node.chain.head.state.finality)
            assert node.engine.first_state > 0
            await restart(node)
            await assert_a_new_node_joins(network, node)
            await next_final(network, node)
            assert handover_problem(EVERY_SLOT, node.chain.head.state.finality) is None

    run_virtually(story())


def test_a_chain_that_started_late_has_steps_once_genesis_has_left_the_pair(tmp_path):
    async def story():
        async with pruned_network(tmp_path, 1, first_slot=3 * EPOCH) as (network, node):
            await network.run_until(
                lambda: 0 not in paired_epochs(node.chain) and node.chain.tree.final.epoch
            )
            await assert_a_new_node_joins(network, node)

    run_virtually(story())


def test_a_light_client_returns_after_its_only_miner_has_been_replaced(tmp_path):
    async def story(world):
        network, node = world.network, world.nodes[0]
        await (await world.laptop()).close()
        await network.run_to(EPOCH)
        await to_registry(network, 1, register_call(world.root, address(1), key(1), "peer", 1, 1), BOND)
        await world.blocks(2)
        await to_registry(network, 0, unbond_call(BOND))
        network.batches.append(network.batches[0])
        await (await network.add(1)).catch_up(node)
        await network.run_until(lambda: node.chain.tree.final.epoch >= 6)
        miners = [[row.miner for row in node.chain.snapshot(epoch).rows] for epoch in (2, 3)]
        assert miners == [[address(0)], [address(1)]]
        height = node.chain.payload_at("finalized").number
        assert await (await world.laptop()).finalised_number() >= height
        assert not world.warnings

    world = World(tmp_path, 1, win_numerator=1, win_denominator=1)
    world.network.spec = forked(world.network.spec, 0)
    run_virtually(world.run(story))


@pytest.mark.parametrize("has_old_folder", [False, True])
def test_a_light_client_crosses_the_fork_and_an_outdated_node_is_told_to_update(tmp_path, has_old_folder):
    async def story(world):
        network = world.network
        if has_old_folder:
            network.spec = replace(network.spec, forks=network.spec.forks[:-1])
        laptop = await world.laptop()
        await network.run_until(lambda: world.nodes[0].chain.tree.final.epoch >= 4)
        assert (
            await laptop.finalised_number() >= world.nodes[0].chain.store.last_final_before(2 * EPOCH).height
        )
        await laptop.close()
        assert await (await world.laptop()).balance(address(9))
        assert Memory(tmp_path / "memory").anchor(read_folder(tmp_path / "laptop").rules).proves_handover
        assert not world.warnings

        # A node whose specification lacks the fork must not start at this checkpoint.
        service = world.steps[world.nodes[0]]
        request = SimpleNamespace(peer="old", data=encode_wanted(Wanted(4, 4, anchor_only=True)))
        with pytest.raises(Refusal, match="update Noria"):
            await service.answer(request)

    world = World(tmp_path, 1, win_numerator=1, win_denominator=1)
    world.network.spec = forked(world.network.spec, 2 * EPOCH - 1)
    run_virtually(world.run(story))
