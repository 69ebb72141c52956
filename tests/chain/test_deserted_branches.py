"""Which finality real nodes accept after a majority has voted elsewhere (protocol 4.7)."""

from dataclasses import replace

import pytest

from tests.chain.harness import PARAMETERS, agree, fast_network, with_wages
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.long

LEAK = 14
SHORT = replace(PARAMETERS, epoch_slots=8, window_epochs=LEAK, leak_epochs=LEAK)
EPOCH = SHORT.epoch_slots


def network_of(folder, *percents):
    network = fast_network(folder, len(percents), parameters=SHORT)
    pairs = zip(network.spec.miners, percents, strict=True)
    miners = tuple(replace(miner, grant=percent * 10**9) for miner, percent in pairs)
    network.spec = replace(with_wages(network.spec, 0), miners=miners)
    return network


def test_a_faulty_minority_cannot_hide_finality_behind_a_partition_shorter_than_leak(tmp_path):
    """It finalises with the larger side, and then makes a majority only with the smaller one.

    Attack: a minority finalises a private branch after a long stall. Nodes disregard a branch that the
    majority has deserted, but never a finality that a majority has reached.
    """

    async def story():
        network = network_of(tmp_path, 48, 20, 32)
        larger, smaller, faulty = [await network.add() for _ in range(3)]
        twin = await network.add(faulty.number, name="twin")
        twin.number = 3
        network.partition([larger.number, faulty.number], [smaller.number, twin.number])
        await network.run_until(lambda: larger.chain.tree.final.epoch)
        await faulty.stop()
        await network.run_to(LEAK * EPOCH - 2)
        await twin.stop()

        await smaller.catch_up(larger)
        finals = larger.chain.tree.final, smaller.chain.tree.final
        await network.stop()
        assert finals[0] == finals[1]

    run_virtually(story())


@pytest.mark.parametrize(("epochs_apart", "rejoins"), [(LEAK // 2, True), (LEAK - 1, False)])
def test_a_returning_majority_accepts_the_others_finality_only_if_it_finds_them_soon(
    tmp_path, epochs_apart, rejoins
):
    async def story():
        network = network_of(tmp_path, 45, 55)
        stayed = await network.add()
        await network.run_until(lambda: stayed.chain.tree.final.epoch)
        network.partition([0], [1])
        returned = await network.add()
        returned.give_word()
        await network.run_to(returned.chain.slot + epochs_apart * EPOCH)
        assert not returned.chain.tree.final.epoch

        await returned.catch_up(stayed)
        network.partition()
        await network.run_until(lambda: returned.chain.tree.final.epoch)
        agrees = agree(network)
        await network.stop()
        assert agrees == rejoins

    run_virtually(story())
