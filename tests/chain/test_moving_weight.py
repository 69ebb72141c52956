"""Real nodes with the two voting sets of the fork ``handover`` (protocol 4.7, invariant 5)."""

import asyncio
from dataclasses import replace
from unittest.mock import patch

import pytest

from noria.consensus.slots import vote_slot
from noria.consensus.validity import finality_in
from noria.consensus.votes.messages import SignedVote, vote_message
from noria.execution.accounts import dev_accounts
from noria.execution.contract import MinerRegistry
from noria.execution.spec.chain_spec import GenesisAccount
from noria.execution.spec.forks import FORKS, HANDOVER
from noria.primitives.types import NOR
from tests.chain.harness import PARAMETERS, FakeKey, address, agree, fast_network, running, state_of
from tests.chain.transfers import transfer
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.long

BOND = 4_000 * NOR
EPOCH = 16
NEVER = 10**6


def play(folder, fork_slot, story, **changes):
    """Run a story with four miners whose bonds decide their weights. Any fork slot gives the same lottery."""

    async def run():
        folder.mkdir(exist_ok=True)
        parameters = replace(PARAMETERS, bond_per_weight_wei=BOND // 10_000, **changes)
        network = fast_network(folder, parameters=parameters, grant=1)
        spec = network.spec
        earlier = list(FORKS)[: list(FORKS).index(HANDOVER)]
        forks = (*((name, 0) for name in earlier), (HANDOVER, spec.timestamp + fork_slot))
        rich = {address(0): GenesisAccount(balance=10 * BOND)}
        network.spec = replace(spec, forks=forks, alloc={**spec.alloc, **rich})
        try:
            return await story(network)
        finally:
            await network.stop()

    return run_virtually(run())


async def call_registry(network, number, function, *arguments, value=0):
    data = MinerRegistry.encode(function, *arguments)
    raw = transfer(dev_accounts()[number], 0, to=MinerRegistry.address, value=value, gas=10**6, data=data)
    for node in network.nodes:
        await node.execution.submit([raw])


def soak(*values):
    return pytest.param(*values, marks=pytest.mark.soak)


@pytest.mark.parametrize(("epoch", "fork_slot"), [soak(3, 1), (4, 1), soak(5, 1), soak(6, 1), soak(4, NEVER)])
def test_a_partition_during_a_vote_finalises_two_chains_only_without_the_fork(tmp_path, epoch, fork_slot):
    async def story(network):
        heavy = await network.add(lag=0.3)
        others = [await network.add() for _ in range(3)]
        await network.run_to(EPOCH)
        await call_registry(network, 0, "add_bond", value=11 * BOND // 2)
        # The link fails after two votes have reached the heavy miner, and before its own has left.
        await network.run_to(vote_slot(PARAMETERS, epoch) - 2)
        snapshot = heavy.chain.snapshot(3)
        assert 3 * snapshot.row(address(0)).weight > 2 * snapshot.total_weight
        await others[-1].stop()
        await asyncio.sleep(1.3)
        network.partition([0], [1, 2, 3])
        await network.run_to((epoch + 1) * EPOCH)
        await others[-1].start()
        await others[-1].catch_up(others[0])
        if fork_slot == NEVER:
            await network.run_until(lambda: not agree(network))
            return
        await network.run_to((epoch + 5) * EPOCH)
        assert agree(network)
        network.partition()
        for other in others:
            await other.catch_up(heavy)
            await heavy.catch_up(other)
        await network.run_until(
            lambda: all(node.chain.tree.final.epoch >= epoch + 5 for node in network.nodes)
        )
        assert agree(network)

    play(tmp_path, fork_slot, story)


@pytest.mark.parametrize("silent_epochs", [soak(()), (3,), soak((3, 4, 5))], ids=["healthy", "late", "stall"])
def test_nodes_cross_the_fork_while_a_miner_leaves_and_restore_the_same_state(tmp_path, silent_epochs):
    async def story(network):
        *miners, watcher = [await network.add(mines=number < 4) for number in range(5)]
        # Without the lowest address, every other miner has another row in the front than in the bitfield.
        leaver = min(range(4), key=address)
        await network.run_to(EPOCH - 1)
        await call_registry(network, leaver, "unbond", BOND)
        for epoch in range(1, 20):
            for node in miners if epoch in silent_epochs else ():
                node.operations.votes.select = lambda *_: ()
            await network.run_to((epoch + 1) * EPOCH - 1)
            for node in miners if epoch in silent_epochs else ():
                del node.operations.votes.select
            before = {block.root: block.state for block in watcher.chain.tree}
            await watcher.stop()
            await watcher.start()
            assert {block.root: block.state for block in watcher.chain.tree} == before
            head = watcher.chain.head
            tally = head.state.finality.tallies[-1]
            assert (tally.pair is not None) == (tally.target.epoch >= 4)
            sizes = [len(each.rows) for each in watcher.chain.tree.voting_set(head.root, tally).snapshots]
            if sizes == [4, 3] and tally.bits == 0b1111:
                break
        else:
            pytest.fail("the leaver has never voted from the rear")
        stored = state_of(watcher).open_tallies[-1]
        assert stored.members == stored.voted == 0b1111
        assert watcher.chain.tree.final.epoch >= 4
        assert agree(network)

    play(tmp_path, 3 * EPOCH + 1, story)


@pytest.mark.soak
def test_finality_comes_as_early_as_without_the_fork_also_after_two_of_four_vanish(tmp_path):
    async def story(network):
        chain = (await running(network)).nodes[0].chain
        lags = []
        for epoch in range(1, 18):
            await network.run_to((epoch + 1) * EPOCH - 1)
            lags.append(epoch - chain.tree.final.epoch)
            for node in network.nodes[2:] if epoch == 4 else ():
                await node.stop()
        return lags

    lags = play(tmp_path / "new", 1, story, leak_epochs=6)
    assert lags == play(tmp_path / "old", NEVER, story, leak_epochs=6)
    assert max(lags) > 6
    assert min(lags[1:4]) == min(lags[-3:]) == 1


def test_pooled_votes_for_a_rival_branch_are_weighed_with_that_branchs_sets(tmp_path):
    async def story(network):
        node = (await running(network)).nodes[0]
        chain = node.chain
        await call_registry(network, 0, "add_bond", value=6 * BOND)

        def tally_after(block):
            return finality_in(chain.rules, block.state, chain.status.epoch + 1).tallies[-1]

        # The head's next tally needs miner 0, but one on the final block still asks four equal weights.
        await network.run_until(lambda: tally_after(chain.head).voting_epoch >= 2)
        rival = tally_after(chain.tree.get(chain.tree.final.root)).vote
        message = vote_message(chain.rules.genesis_root, rival)
        with patch.object(node.operations._slasher, "vote", return_value=[]):
            for number in (1, 2, 3):
                assert rival.target not in chain.selector.voted
                await node.operations.import_vote(
                    SignedVote(rival, address(number), FakeKey(number).sign(message))
                )
        assert rival.target in chain.selector.voted

    play(tmp_path, 1, story)
