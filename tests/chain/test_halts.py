"""Under the fork ``wages``, a chain continues while a bonded miner runs (protocol 4.3)."""

import tempfile
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from noria.chain.validation_outcome import Accepted, AlreadyKnown
from tests.cases import CASES
from tests.chain.harness import PARAMETERS, agree, chain_of, fast_network, final_roots, sent, with_wages
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.long

SHORT = replace(PARAMETERS, epoch_slots=8, window_epochs=6, leak_epochs=4)
EPOCH, LEAK = SHORT.epoch_slots, SHORT.leak_epochs
GRANT = 10**6


class Group:
    """Miners that come and go, and one node that stays and keeps their blocks."""

    def __init__(self, folder, grants, fork_epoch, parameters):
        self.network = network = fast_network(folder, len(grants), parameters=parameters)
        miners = tuple(replace(m, grant=grant) for m, grant in zip(network.spec.miners, grants, strict=True))
        network.spec = replace(network.spec, miners=miners)
        if fork_epoch is not None:
            network.spec = with_wages(network.spec, network.genesis_seconds + int(fork_epoch * EPOCH))
        self.miners, self.epoch = {}, 0

    async def run(self, present, epochs):
        """Let only these miners run, and return the number of blocks that become final."""
        network = self.network
        if not network.nodes:
            await network.add(9, mines=False)
        keeper = network.nodes[0]
        for number in set(self.miners) - set(present):
            await self.miners.pop(number).stop()
        for number in set(present) - set(self.miners):
            self.miners[number] = node = await network.add(number)
            node.mute = True
            await node.catch_up(keeper)
            node.mute = False
        head = keeper.chain.head.node.height
        self.epoch += epochs
        await network.run_to(self.epoch * EPOCH)
        return max(0, keeper.chain.tree.get(keeper.chain.tree.final.root).node.height - head)


def live(folder, grants, fork_epoch, story, parameters=SHORT):
    async def scenario():
        group = Group(folder, grants, fork_epoch, parameters)
        try:
            found = await story(group)
            assert agree(group.network)
            return found
        finally:
            await group.network.stop()

    return run_virtually(scenario())


async def the_founder_is_away_for_a_window(group):
    await group.run([0], 12)
    return await group.run([0, 1], 20)


async def the_only_active_founder_leaves(group):
    await group.run([0], 10)
    await group.run([0, 1, 2, 3], 0)
    return await group.run([1, 2, 3], 22)


async def a_member_returns_without_its_founder(group):
    await group.run([0], 12)
    await group.run([], 8)
    return await group.run([0], 12)


STORIES = [
    ((0, GRANT), the_founder_is_away_for_a_window),
    ((GRANT,) * 4, the_only_active_founder_leaves),
    ((0, GRANT), a_member_returns_without_its_founder),
]


@pytest.mark.sampled(2)
@pytest.mark.parametrize(("grants", "story"), STORIES)
@pytest.mark.parametrize("fork_epoch", [0, 16.5])
def test_a_chain_makes_final_blocks_again(tmp_path, grants, story, fork_epoch):
    """Attack: absent miners halt the chain or keep their seats.

    Every bond gives some weight, and inactive miners return after a gap. Any account can suspend an inactive
    miner.
    """
    assert live(tmp_path, grants, fork_epoch, story) > 0


@pytest.mark.parametrize(("grants", "story"), STORIES)
def test_a_chain_without_the_fork_stays_halted(tmp_path, grants, story):
    assert live(tmp_path, grants, None, story) == 0


def test_a_machine_without_weight_does_not_finalise_a_chain_of_its_own(tmp_path):
    """Two gaps give it at most eight epochs of votes, which is below this LEAK."""

    async def story(group):
        await group.run([0, 1, 2], 13)
        await group.run([0], 2)
        return await group.run([0], 28)

    assert live(tmp_path, (0, 0, GRANT), 0, story, replace(SHORT, window_epochs=10, leak_epochs=10)) == 0


def test_half_of_the_bonds_makes_blocks_in_only_two_epochs_after_a_gap(tmp_path):
    parameters = replace(SHORT, leak_epochs=6)

    async def story(group):
        def epochs():
            slots = (block.header.slot for block in chain_of(group.network.nodes[0]))
            return [slot // EPOCH for slot in slots if slot >= 10 * EPOCH]

        await group.run([0, 1], 9)
        await group.run([0], 1)
        await group.network.run_until(epochs, slots=100 * EPOCH)
        await group.network.run_to((epochs()[0] + parameters.leak_epochs + 3) * EPOCH - 1)
        return epochs()

    epochs = live(tmp_path, (0, GRANT), 0, story, parameters)
    assert epochs[-1] - epochs[0] <= 1


def test_any_bonded_miner_can_finalise_a_private_branch_that_a_replaying_node_then_keeps(tmp_path):
    """The miner has a third of the bonds, no grant and no recent work. The others never see its blocks."""

    async def story():
        group = Group(tmp_path, (0, 0, GRANT), 0, replace(SHORT, window_epochs=3, leak_epochs=3))
        network = group.network
        await group.run([0, 2], 6)
        forger, honest = group.miners[0], group.miners[2]
        network.partition([0], [2, 9], [8])
        await network.run_until(lambda: honest.chain.tree.final.epoch > 7)
        true_blocks = [sent(honest, root) for root in final_roots(honest)]
        await honest.stop()
        await network.run_until(lambda: forger.chain.tree.final.epoch > 7, slots=400 * EPOCH)

        newcomer = await network.add(8, mines=False)
        await newcomer.catch_up(forger)
        await network.run_until(lambda: newcomer.chain.tree.final.epoch > 7)
        outcomes = [await newcomer.chain.import_block(block, "honest") for block in true_blocks]
        assert final_roots(newcomer)[-1] in final_roots(forger)
        assert not isinstance(outcomes[-1], Accepted | AlreadyKnown)
        await network.stop()

    run_virtually(story())


RECOVERY_EPOCHS = 3 * LEAK + 16
"""A gap, LEAK epochs with blocks, and time to finalise. So short an epoch often has no block."""


@settings(max_examples=4 * CASES, deadline=None, suppress_health_check=list(HealthCheck))
@given(
    grants=st.lists(st.sampled_from([0, 1, GRANT, 10**9]), min_size=3, max_size=3),
    fork_epoch=st.sampled_from([0, 3.5, 11, 40]),
    history=st.lists(st.tuples(st.sets(st.integers(0, 2)), st.sampled_from([1, 3, 5, 9])), max_size=4),
    absent=st.integers(0, 3),
)
@example(grants=[0, 0, 10**9], fork_epoch=0, history=[({0, 1, 2}, 9)], absent=2)
def test_after_any_absences_a_bonded_majority_makes_final_blocks(grants, fork_epoch, history, absent):
    async def story(group):
        for present, epochs in history:
            await group.run(present, epochs)
        majority = {0, 1, 2} - {absent}
        await group.run(majority, max(0, int(fork_epoch) - group.epoch))
        keeper = group.network.nodes[0].chain
        returned = group.epoch
        while group.epoch < returned + RECOVERY_EPOCHS and keeper.tree.final_slot <= returned * EPOCH:
            # Most bonds can have too little weight to be each other's witnesses.
            for node in group.miners.values():
                node.give_word()
            await group.run(majority, 1)
        return keeper.tree.final_slot > returned * EPOCH

    with tempfile.TemporaryDirectory() as folder:
        assert live(Path(folder), grants, fork_epoch, story)
