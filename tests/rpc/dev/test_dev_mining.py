"""Automine, bulk mining, the pending block, and the fields of coming blocks."""

import asyncio

import pytest

from noria.execution.dev.chain import BLOCKS_AT_ONCE_MAX
from tests.rpc import evm
from tests.rpc.conftest import Rpc, hexed

OTHER = "0x" + "99" * 20
TIME_LOCK = "0x5f354210600857005b5f5ffd"
"""Reverts before the time in the first word of its input."""


async def block(rpc, tag="latest"):
    found = await rpc("eth_getBlockByNumber", tag, False)
    return found | {
        name: int(found[name], 16) for name in ("number", "timestamp", "baseFeePerGas", "gasLimit")
    }


@pytest.mark.long
async def test_with_automine_the_receipt_exists_when_sending_returns(rpc, dev_keys, alice):
    for number in range(1, 21):
        sent = await rpc("eth_sendTransaction", {"from": alice, "to": OTHER, "value": "0x1"})
        assert rpc.chain.head.number == number
        assert (await rpc("eth_getTransactionReceipt", sent))["status"] == "0x1"
    assert (
        await rpc(
            "eth_getTransactionReceipt",
            await rpc("eth_sendRawTransaction", hexed(evm.signed(dev_keys[1], 0))),
        )
    ) is not None


async def test_a_batch_returns_once_all_its_blocks_exist(rpc, dev_keys):
    await rpc("evm_setBlockGasLimit", 250_000)
    hashes = await rpc.batch(
        *(("eth_sendRawTransaction", hexed(evm.signed(dev_keys[0], nonce))) for nonce in range(9))
    )
    assert len(rpc.chain.mempool) == 0
    assert len({(await rpc("eth_getTransactionReceipt", one))["blockNumber"] for one in hashes}) == 3


async def test_a_transaction_behind_a_gap_returns_at_once_and_is_mined_with_the_one_that_closes_it(
    rpc, dev_keys
):
    later = await rpc("eth_sendRawTransaction", hexed(evm.signed(dev_keys[0], 1)))
    assert await rpc("txpool_status") == {"pending": "0x0", "queued": "0x1"}
    await rpc("eth_sendRawTransaction", hexed(evm.signed(dev_keys[0], 0)))
    assert await rpc("eth_getTransactionReceipt", later) is not None


@pytest.mark.long
async def test_automine_refuses_a_fee_that_would_wait_for_ever(rpc, alice):
    cheap = {"from": alice, "to": alice, "gasPrice": "0x1"}
    failure = await rpc.failure("eth_sendTransaction", cheap)
    assert failure.message.startswith("max fee per gas less than block base fee: maxFeePerGas: 1")
    assert len(rpc.chain.mempool) == 0
    await rpc("evm_setAutomine", False)
    sent = await rpc("eth_sendTransaction", cheap)
    await rpc("hardhat_mine", "0xc8")
    assert await rpc("eth_getTransactionReceipt", sent) is None, "the base fee never falls below 7 wei"
    await rpc("anvil_setNextBlockBaseFeePerGas", "0x0")
    await rpc("evm_setAutomine", True)
    assert (await rpc("eth_getTransactionReceipt", sent))["effectiveGasPrice"] == "0x1"


async def test_the_ways_of_mining_replace_each_other(rpc):
    async def way():
        return await rpc("hardhat_getAutomine"), await rpc("anvil_getIntervalMining")

    assert await way() == (True, None)
    async with rpc.chain.events.subscribe_heads() as heads:
        await rpc("evm_setIntervalMining", 0.01)
        assert [(await heads.get()).head.number for _ in range(3)] == [1, 2, 3]
    await rpc("evm_setIntervalMining", 3_600)
    await rpc("evm_setAutomine", False)
    assert await way() == (False, 3_600)
    await rpc("evm_setIntervalMining", 0)
    assert await way() == (False, None)
    await rpc("evm_setAutomine", True)
    assert await way() == (True, None)
    assert sum(task.get_name() == "chain-production" for task in asyncio.all_tasks()) == 1


@pytest.mark.long
@pytest.mark.parametrize("count", [1, 3, 300])
async def test_bulk_mining_with_an_interval(rpc, count):
    await rpc("evm_mine", rpc.chain.now + 10_000)
    await rpc("evm_mine", {"blocks": 20})
    before = await block(rpc)
    await rpc("hardhat_mine", hex(count), "0x3c")
    after = await block(rpc)
    assert after["number"] == before["number"] + count
    assert 0 <= after["timestamp"] - before["timestamp"] - 60 * count < 30
    assert rpc.chain.now >= after["timestamp"], "the clock has moved too"


async def test_bulk_mining_takes_the_waiting_transactions_and_the_next_time(rpc, alice):
    await rpc("evm_setAutomine", False)
    sent = await rpc("eth_sendTransaction", {"from": alice, "to": alice})
    later = rpc.chain.now + 10_000
    await rpc("evm_setNextBlockTimestamp", later)
    blocks = await rpc("eth_newBlockFilter")
    await rpc("anvil_mine", 5)
    first = await block(rpc, "0x1")
    assert (first["transactions"], first["timestamp"]) == ([sent], later)
    assert len(await rpc("eth_getFilterChanges", blocks)) == 5


async def test_quick_blocks_do_not_shorten_a_jump(rpc):
    await rpc("evm_mine", {"blocks": 100})
    before = rpc.chain.head.timestamp
    await rpc("evm_increaseTime", 60)
    assert (await rpc.chain.mine()).timestamp >= before + 60


async def test_a_fixed_interval_between_timestamps(rpc, alice):
    await rpc("anvil_setBlockTimestampInterval", 12)
    start = rpc.chain.head.timestamp
    await rpc("eth_sendTransaction", {"from": alice, "to": alice})
    await rpc("anvil_mine", "0x4", "0x0")
    assert rpc.chain.head.timestamp == start + 5 * 12
    assert [await rpc("anvil_removeBlockTimestampInterval") for _ in range(2)] == [True, False]


async def test_time_can_stand_still_and_go_back_before_genesis(rpc, alice):
    now = (await rpc.chain.mine()).timestamp
    await rpc("evm_setNextBlockTimestamp", now)
    assert (await rpc.chain.mine()).timestamp == now
    await rpc("anvil_setTime", 1_000)
    sent = await rpc("eth_sendTransaction", {"from": alice, "to": alice})
    assert 1_000 <= rpc.chain.head.timestamp < 1_100
    assert (await rpc("debug_traceTransaction", sent))["failed"] is False


async def test_chosen_fields_of_coming_blocks(rpc):
    await rpc("hardhat_setCoinbase", OTHER)
    await rpc("evm_setBlockGasLimit", "0x100000")
    await rpc("hardhat_setNextBlockBaseFeePerGas", "0x320")
    await rpc("hardhat_setPrevRandao", "0x7")
    assert (await rpc("eth_coinbase"), await rpc("eth_baseFee")) == (OTHER, "0x320")
    assert (await rpc("eth_feeHistory", 1, "latest"))["baseFeePerGas"][-1] == "0x320"
    await rpc("hardhat_mine", 2)
    first, second = await block(rpc, "0x1"), await block(rpc, "0x2")
    assert [(one["miner"], one["gasLimit"]) for one in (first, second)] == [(OTHER, 0x100000)] * 2
    assert (first["baseFeePerGas"], second["baseFeePerGas"]) == (800, 700)
    assert first["mixHash"] == hexed(evm.word(7)) != second["mixHash"]


async def test_an_estimate_runs_at_the_next_blocks_time(rpc, alice):
    await rpc("anvil_setCode", OTHER, TIME_LOCK)
    opens = rpc.chain.now + 10_000
    call = {"from": alice, "to": OTHER, "data": hexed(evm.word(opens))}
    assert (await rpc.failure("eth_estimateGas", call)).code == 3
    await rpc("evm_setNextBlockTimestamp", opens)
    assert (await rpc.failure("eth_call", call)).code == 3
    assert await rpc("eth_call", call, "pending") == "0x"
    assert (await rpc("eth_sendTransactionSync", call))["status"] == "0x1"


async def test_the_pending_block_has_the_waiting_transactions_and_is_not_stored(rpc, alice):
    await rpc("evm_setAutomine", False)
    sent = await rpc(
        "eth_sendTransaction", {"from": alice, "data": hexed(evm.init_code(evm.ECHO)), "value": "0x5"}
    )
    pending = await block(rpc, "pending")
    assert (pending["number"], pending["transactions"]) == (1, [sent])
    assert await rpc("eth_getBlockTransactionCountByNumber", "pending") == "0x1"
    assert await rpc("eth_getBlockByHash", pending["hash"], False) is None
    snapshot = await rpc("evm_snapshot")
    await rpc("evm_mine")
    created = (await rpc("eth_getTransactionReceipt", sent))["contractAddress"]
    await rpc("evm_revert", snapshot)
    await rpc("eth_sendTransaction", {"from": alice, "data": hexed(evm.init_code(evm.ECHO)), "value": "0x5"})
    assert [await rpc("eth_getBalance", created, tag) for tag in ("latest", "pending")] == ["0x0", "0x5"]
    assert await rpc("eth_call", {"to": created, "data": "0x12"}, "pending") == "0x12"
    await rpc("anvil_setBalance", created, "0x10")
    assert await rpc("eth_getBalance", created, "pending") == "0x15"


async def test_dropping_transactions(rpc, alice, bob):
    await rpc("evm_setAutomine", False)
    first, second, third, _ = [
        await rpc("eth_sendTransaction", {"from": sender, "to": sender})
        for sender in (alice, alice, bob, bob)
    ]
    assert [await rpc("anvil_dropTransaction", first) for _ in range(2)] == [first, None]
    assert await rpc("txpool_status") == {"pending": "0x2", "queued": "0x1"}
    assert [await rpc("hardhat_dropTransaction", second) for _ in range(2)] == [True, False]
    await rpc("anvil_removePoolTransactions", alice)
    assert await rpc("eth_getTransactionByHash", third) is not None
    await rpc("anvil_dropAllTransactions")
    assert len(rpc.chain.mempool) == 0


async def test_another_chain_id(rpc: Rpc, dev_keys, alice):
    await rpc("anvil_setCode", OTHER, "0x465f5500")
    early = await rpc("eth_sendTransaction", {"from": alice, "to": OTHER})
    await rpc("anvil_setChainId", 31_337)
    await rpc("eth_sendTransaction", {"from": alice, "to": OTHER})
    assert int(await rpc("eth_getStorageAt", OTHER, "0x0"), 16) == int(await rpc("eth_chainId"), 16) == 31_337
    assert (
        "invalid chain id"
        in (await rpc.failure("eth_sendRawTransaction", hexed(evm.signed(dev_keys[1], 0)))).message
    )
    assert (await rpc("debug_traceTransaction", early))["structLogs"][1]["stack"] == [
        hex(rpc.chain.spec.chain_id)
    ]


@pytest.mark.long
@pytest.mark.parametrize(
    ("method", "params", "words"),
    [
        ("anvil_mine", [BLOCKS_AT_ONCE_MAX + 1], "too many blocks"),
        ("anvil_mine", [10, 2**40], "too far"),
        ("anvil_setTime", [2**41], "too far"),
        ("evm_setIntervalMining", [-1], "is not between 0 and 86400"),
        ("evm_setBlockGasLimit", [1], "is not between 5000"),
        ("anvil_setNextBlockBaseFeePerGas", [2**64], "is not between 0"),
        ("anvil_setChainId", [0], "is not between 1"),
        ("anvil_setMinGasPrice", ["0x1"], "not supported when EIP-1559 is active"),
    ],
)
async def test_refusals_change_nothing(rpc, method, params, words):
    settings = rpc.chain.settings
    assert words in (await rpc.failure(method, *params)).message
    assert (rpc.chain.head.number, rpc.chain.settings, rpc.chain.automine) == (0, settings, True)
