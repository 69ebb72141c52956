"""What a stall without finality does to false certificates, on real nodes (protocol 4.5)."""

from dataclasses import replace

import pytest

from noria.consensus.fork_choice import LONG_STALL_EPOCHS
from noria.execution.spec.forks import DEFENCES, FORKS
from tests.chain.harness import PARAMETERS, address, claims_another_output, fast_network, running
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.long

SHORT = replace(PARAMETERS, epoch_slots=8)
LIAR = 1


@pytest.mark.parametrize("has_fork", [True, False])
def test_lies_stay_in_the_chain_only_in_a_long_stall_and_only_with_the_fork(tmp_path, has_fork):
    async def story():
        network = fast_network(tmp_path, 4, parameters=SHORT, grant=1, liars={LIAR: claims_another_output})
        forks = list(FORKS)[: list(FORKS).index(DEFENCES) + has_fork]
        network.spec = replace(network.spec, forks=tuple((name, 0) for name in forks))
        # Half of the weight stays away.
        chain = (await running(network, 2)).nodes[0].chain
        await network.run_to((LONG_STALL_EPOCHS + 3) * SHORT.epoch_slots)
        lies = [block for block in chain.tree if block.proposer == address(LIAR)]
        kept = [block.node.slot // SHORT.epoch_slots for block in lies if block.root in chain.head_chain()]
        refuted = {block.root for block in lies} & chain.refuted
        await network.stop()
        assert len(refuted) > LONG_STALL_EPOCHS // 2
        assert bool(kept) == has_fork
        assert all(epoch >= LONG_STALL_EPOCHS for epoch in kept)

    run_virtually(story())
