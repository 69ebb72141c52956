"""A pruned node names removed history, and answers all other requests as before."""

import pytest

from tests.rpc.conftest import Rpc

OLDEST_BLOCKHASH = "0x61010043034060015260215ff3"
"""Returns a zero byte and ``blockhash(number - 256)``. As new code, that must not begin with 0xef."""


@pytest.mark.long
async def test_removed_history_is_named_and_the_rest_is_unchanged(rpc: Rpc, alice: str) -> None:
    sender, sent = alice, []
    for _ in range(2):
        sent.append(await rpc("eth_sendTransaction", {"from": sender, "to": sender}))
        await rpc.mined(sent[-1])
        for _ in range(140):
            await rpc("evm_mine")
    first_state, first_block = 270, 270 - 256
    kept: list[tuple[object, ...]] = [
        ("eth_call", {"data": OLDEST_BLOCKHASH}, hex(first_state)),
        ("eth_getProof", sender, [], hex(first_state)),
        ("eth_getBalance", sender, "earliest"),
        ("eth_getBlockByNumber", "0x0", False),
        ("eth_getBlockByNumber", hex(first_block), True),
        ("eth_getBlockByNumber", hex(10_000), True),
        ("eth_getTransactionReceipt", sent[1]),
        ("eth_getLogs", {"fromBlock": hex(first_block)}),
    ]
    before = await rpc.batch(*kept)
    assert before[0] == "0x00" + before[4]["hash"][2:]

    engine = rpc.chain.engine
    engine.enable_pruning()
    while not engine.prune(first_state, first_state, 500):
        pass

    assert await rpc.batch(*kept) == before
    state, block = hex(first_state - 1), hex(first_block - 1)
    for error in await rpc.batch(
        ("eth_getBalance", sender, state),
        ("eth_getCode", sender, state),
        ("eth_getStorageAt", sender, "0x0", state),
        ("eth_getProof", sender, [], state),
        ("eth_call", {"to": sender}, state),
        ("eth_estimateGas", {"to": sender}, state),
        ("debug_traceTransaction", sent[1], {"tracer": "callTracer"}),
    ):
        assert error["code"] == 4444
        assert error["message"].endswith(f"keeps states from block {first_state}: ask an archive node")
    for error in await rpc.batch(
        ("eth_getBlockByNumber", block, False),
        ("eth_getBlockReceipts", block),
        ("eth_getLogs", {"fromBlock": "earliest"}),
        ("eth_feeHistory", "0x1", block, []),
    ):
        assert error["code"] == 4444
        assert error["message"].endswith(f"keeps blocks from {first_block}: ask an archive node")
    assert await rpc("eth_getTransactionReceipt", sent[0]) is None
    assert (await rpc("eth_feeHistory", hex(1_000), "latest", [50]))["oldestBlock"] == hex(first_block)
