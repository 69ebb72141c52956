"""Invariant 8: replay from genesis reaches the same state at every block."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import HealthCheck, Phase, settings

from noria.execution.accounts import dev_accounts
from noria.execution.system_contracts import MINER_REGISTRY
from noria.operate.miner.registry.registration import unbond_call, withdraw_call
from noria.primitives.types import NOR
from tests.cases import CASES
from tests.chain.harness import (
    address,
    fast_network,
    running,
    state_of,
)
from tests.chain.invariants.histories import EPOCH, LEAVER, MINERS, SMALL, Histories
from tests.chain.transfers import transfer
from tests.virtual_time import run_virtually


@pytest.mark.long
def test_an_unbonded_miner_is_in_no_voting_set_when_its_index_is_free(tmp_path: Path) -> None:
    """A restarted node reads votes by registry index, so the index must still belong to the voter."""

    async def story() -> None:
        network = await running(fast_network(tmp_path, MINERS, parameters=SMALL))
        node, leaver = network.nodes[0], dev_accounts()[LEAVER]

        async def send(nonce: int, data: bytes) -> None:
            raw = transfer(leaver, nonce, to=MINER_REGISTRY, value=0, gas=500_000, data=data)
            for each in network.nodes:
                await each.execution.submit([raw])

        await send(0, unbond_call(4_000 * NOR))
        await network.run_to(EPOCH - 1)
        assert state_of(node).miners[address(LEAVER)].bond_wei == 0
        await network.run_to((1 + SMALL.unbonding_epochs) * EPOCH)
        await send(1, withdraw_call(address(LEAVER)))
        await network.run_to((2 + SMALL.unbonding_epochs) * EPOCH + EPOCH // 2)
        assert address(LEAVER) not in state_of(node).miners
        # Despite its grant, the miner has no weight from the next snapshot on, and its votes are not needed.
        rows = [node.chain.snapshot(epoch) for epoch in range(2 + SMALL.unbonding_epochs)]
        assert [epoch for epoch, found in enumerate(rows) if found and found.row(address(LEAVER))] == [0, 1]
        assert node.chain.tree.final.epoch >= SMALL.unbonding_epochs
        before = {known.root: known for known in node.chain.tree}
        await node.stop()
        await node.start()
        assert {known.root: known for known in node.chain.tree} == before
        await network.stop()

    run_virtually(story())


TestHistories = pytest.mark.timeout(600)(pytest.mark.long(Histories.TestCase))
# No shrinking: a failure prints its steps, and each run takes seconds.
TestHistories.settings = settings(
    phases=[Phase.generate],
    max_examples=3 * CASES,
    stateful_step_count=18,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
