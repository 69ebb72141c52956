"""An estimate holds in whichever of the next blocks its transaction runs."""

import pytest

from tests.chain.harness import Network
from tests.chain.invariants.extreme_blocks import rpc_of
from tests.rpc.estimates import (
    NUMBER,
    STORED_GAS,
    TIME,
    assert_estimates_look_ahead,
    exceeds,
    requires,
    stores,
)

CONTRACT = "0x" + "ab" * 20


async def test_a_development_node_looks_ahead(rpc):
    await rpc("evm_mine")
    await assert_estimates_look_ahead(rpc, rpc.chain.head)


async def test_a_full_node_looks_ahead_to_the_present_slot(tmp_path):
    network = Network(tmp_path, 1)
    network.wall = lambda: network.genesis_seconds
    try:
        node = await network.add(0, mines=False)
        rpc = rpc_of(node)
        head = node.execution.head
        await assert_estimates_look_ahead(rpc, head)
        lock = {"data": "0x" + requires(exceeds(TIME, head.timestamp + 100))}
        with pytest.raises(AssertionError, match="execution reverted"):
            await rpc("eth_estimateGas", lock)
        node.lag = -200
        assert await rpc("eth_estimateGas", lock)
        only_in_the_head = requires(exceeds(NUMBER, head.number) + "15")
        assert await rpc("eth_estimateGas", {"data": "0x" + only_in_the_head})
    finally:
        await network.stop()


@pytest.mark.parametrize("clock", [NUMBER, TIME], ids=["number", "time"])
@pytest.mark.parametrize("is_late", [False, True], ids=["same block", "later block"])
async def test_a_record_for_each_block_gets_enough_gas(rpc, alice, clock, is_late):
    await rpc("anvil_setCode", CONTRACT, f"0x6001{clock}55")
    await rpc("evm_setAutomine", False)
    call = {"from": alice, "to": CONTRACT}
    await rpc("eth_sendTransaction", call)
    gas = await rpc("eth_estimateGas", call)
    if is_late:
        await rpc("evm_mine")
        await rpc("evm_increaseTime", 5)
    sent = await rpc("eth_sendTransaction", call | {"gas": gas})
    await rpc("evm_mine")
    assert (await rpc("eth_getTransactionReceipt", sent))["status"] == "0x1"


async def test_a_later_block_can_raise_an_estimate_but_never_decides_its_success(rpc):
    now = rpc.chain.now + 10_000
    await rpc("evm_setNextBlockTimestamp", now)
    deadline = requires(exceeds(TIME, now + 5) + "15")
    gas = await rpc("eth_estimateGas", {"data": "0x" + deadline + stores(exceeds(TIME, now))})
    assert int(gas, 16) > STORED_GAS
    assert (await rpc.failure("eth_estimateGas", {"data": "0x" + requires(exceeds(TIME, now))})).code == 3
