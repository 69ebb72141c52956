"""Honest miners build on any valid gas limit, and bring it back to the specification's."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.chain.validator import duties as validator_duties
from noria.consensus.payloads import next_gas_limit
from noria.consensus.validity import Rejected
from noria.execution.spec.chain_spec import MAX_GAS_LIMIT, MIN_GAS_LIMIT
from tests.chain.harness import fast_network, running
from tests.contracts.network import with_handover
from tests.virtual_time import run_virtually


@given(st.integers(5_000, 2**64 - 1), st.integers(MIN_GAS_LIMIT, MAX_GAS_LIMIT))
def test_the_next_limit_is_the_valid_one_that_is_nearest_to_the_target(parent, target):
    limit = next_gas_limit(parent, target)
    assert min(parent, target) <= limit <= max(parent, target)
    assert abs(limit - parent) == min(abs(target - parent), parent // 1024 - 1)


@pytest.mark.long
@pytest.mark.parametrize(("direction", "restarts"), [(-1, False), (1, True)])
def test_miners_undo_the_largest_steps_of_other_proposers(tmp_path, monkeypatch, direction, restarts):
    def away(parent, _target):
        return parent + direction * (parent // 1024 - 1)

    async def story():
        network = await running(fast_network(tmp_path))
        target = network.spec.gas_limit
        try:
            with monkeypatch.context() as patch:
                patch.setattr(validator_duties, "next_gas_limit", away)
                for slot in range(1, 40):
                    await network.run_to(slot)
                    if (moved := network.nodes[0].engine.head).number >= 3:
                        break
            assert direction * (moved.gas_limit - target) > 2 * target // 1024
            if restarts:
                await network.stop()
                for node in network.nodes:
                    await node.start()
            await network.run_to(slot + 30)
            for node in network.nodes:
                assert node.engine.is_canonical(moved.parent_hash)
                assert node.engine.head.gas_limit == target
        finally:
            await network.stop()

    run_virtually(story())


@pytest.mark.long
@pytest.mark.parametrize("error", [-1, 1])
def test_from_handover_on_a_drifted_limit_returns_and_no_other_is_valid(tmp_path, monkeypatch, error):
    async def story():
        network = fast_network(tmp_path, 2)
        network.spec = with_handover(network.spec, 13)
        first, second = (await running(network)).nodes
        target = network.spec.gas_limit
        try:
            with monkeypatch.context() as patch:
                patch.setattr(validator_duties, "next_gas_limit", lambda parent, _: parent + error * 30_000)
                await network.run_to(12)
            assert abs(first.engine.head.gas_limit - target) > target // 1024
            await network.run_until(lambda: first.engine.head.gas_limit == target, 60)
            monkeypatch.setattr(validator_duties, "next_gas_limit", lambda *_: target + error)
            reason = f"the gas limit is {target + error}, not {target}"
            rejection = Rejected("WrongPayload", reason, remember=True)
            await network.run_until(lambda: rejection in first.findings + second.findings, 60)
        finally:
            await network.stop()

    run_virtually(story())
