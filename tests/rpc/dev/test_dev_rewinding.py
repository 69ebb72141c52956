"""Snapshots, rollbacks, reorganisations and resets."""

import random

import pytest

from tests.cases import CASES
from tests.rpc import evm
from tests.rpc.conftest import hexed

OTHER = "0x" + "99" * 20
YEAR = 365 * 86_400


async def test_a_revert_restores_the_clock_and_the_settings(rpc):
    before, settings = (await rpc.chain.mine()).timestamp, rpc.chain.settings
    snapshot = await rpc("evm_snapshot")
    await rpc("evm_increaseTime", YEAR)
    await rpc("evm_mine")
    await rpc("evm_setNextBlockTimestamp", before + 2 * YEAR)
    await rpc("anvil_setBlockTimestampInterval", YEAR)
    await rpc("anvil_setCoinbase", OTHER)
    await rpc("evm_revert", snapshot)
    assert rpc.chain.settings == settings
    assert (await rpc.chain.mine()).timestamp - before < 60


async def test_the_same_block_mined_again_has_lost_its_edits(rpc):
    at = rpc.chain.now + 100
    snapshot = await rpc("evm_snapshot")
    first = await rpc.chain.mine(at)
    await rpc("anvil_setBalance", OTHER, 5)
    await rpc("evm_revert", snapshot)
    assert (await rpc.chain.mine(at)).hash == first.hash
    assert await rpc("eth_getBalance", OTHER) == "0x0"


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4 * CASES))
async def test_any_history_of_edits_blocks_and_reverts_matches_a_model(rpc, alice, seed):
    source = random.Random(seed)
    await rpc("anvil_setCode", OTHER, hexed(evm.KEEPER))
    # Fixed times make the same blocks recur.
    await rpc("anvil_setBlockTimestampInterval", 1)
    slot_by_block, snapshots = [0], []
    for _ in range(80):
        value = source.randrange(3)
        match source.choice(["edit", "send", "mine", "snapshot", "revert", "rollback"]):
            case "edit":
                await rpc("anvil_setStorageAt", OTHER, "0x0", hex(value))
                slot_by_block[-1] = value
            case "send":
                await rpc("eth_sendTransaction", {"from": alice, "to": OTHER, "data": hexed(evm.word(value))})
                slot_by_block.append(value)
            case "mine":
                await rpc("evm_mine")
                slot_by_block.append(slot_by_block[-1])
            case "snapshot":
                snapshots.append((await rpc("evm_snapshot"), list(slot_by_block)))
            case "revert" if snapshots:
                del snapshots[source.randrange(len(snapshots)) + 1 :]
                number, slot_by_block = snapshots.pop()
                assert await rpc("evm_revert", number) is True
            case "rollback" if len(slot_by_block) > 1:
                await rpc("anvil_rollback")
                slot_by_block.pop()
                snapshots = [one for one in snapshots if len(one[1]) <= len(slot_by_block)]
        found = await rpc.batch(
            *(("eth_getStorageAt", OTHER, "0x0", hex(n)) for n in range(len(slot_by_block)))
        )
        assert [int(word, 16) for word in found] == slot_by_block
        assert (rpc.chain.head.number + 1, rpc.chain.snapshot_count) == (len(slot_by_block), len(snapshots))


async def test_a_reorganisation_replaces_blocks_and_reports_removed_logs(rpc, dev_keys, alice):
    logger = await rpc.deploy(dev_keys[0], evm.LOGGER)
    await rpc("evm_mine")
    gone = await rpc("eth_sendTransaction", {"from": alice, "to": logger})
    await rpc("evm_mine")
    old = [rpc.chain.engine.canonical_hash(number) for number in range(5)]
    logs = await rpc("eth_newFilter", {})
    placed = [[hexed(evm.signed(dev_keys[1], 0)), 2], [{"from": alice, "to": OTHER, "value": "0x5"}, 1]]
    await rpc("anvil_reorg", 3, placed)
    assert [rpc.chain.engine.canonical_hash(number) == old[number] for number in range(5)] == [True] * 2 + [
        False
    ] * 3
    assert [await rpc("eth_getBlockTransactionCountByNumber", hex(n)) for n in (2, 3, 4)] == [
        "0x0",
        "0x1",
        "0x1",
    ]
    assert (await rpc("eth_getTransactionReceipt", gone), await rpc("eth_getBalance", OTHER)) == (None, "0x5")
    assert [log["removed"] for log in await rpc("eth_getFilterChanges", logs)] == [True]
    assert (rpc.chain.head.number, rpc.chain.automine) == (4, True)


@pytest.mark.long
@pytest.mark.parametrize(
    ("method", "params"),
    [
        ("anvil_rollback", [3]),
        ("anvil_reorg", [3, []]),
        ("anvil_reorg", [1, [[{}, 1]]]),
        ("anvil_reorg", [1, [[5, 0]]]),
        ("anvil_reorg", [1, [["0xzz", 0]]]),
    ],
)
async def test_refusals_keep_the_head(rpc, method, params):
    await rpc("anvil_mine", 2)
    head = rpc.chain.head.hash
    assert (await rpc.failure(method, *params)).code == -32602
    assert rpc.chain.head.hash == head


async def test_a_reset_forgets_everything(rpc, alice):
    before = await rpc("hardhat_metadata")
    await rpc("anvil_setBalance", OTHER, 5)
    await rpc("eth_sendTransaction", {"from": alice, "to": alice})
    await rpc("eth_sendTransaction", {"from": alice, "to": alice, "nonce": "0x9"})
    await rpc("anvil_impersonateAccount", OTHER)
    await rpc("evm_increaseTime", YEAR)
    await rpc("anvil_setChainId", 5)
    snapshot = await rpc("evm_snapshot")
    await rpc("hardhat_reset", {"forking": {"blockNumber": None}})
    after = await rpc("hardhat_metadata")
    assert after.pop("instanceId") != before.pop("instanceId")
    assert after == before
    assert (await rpc("eth_getBalance", OTHER), await rpc("evm_increaseTime", 0)) == ("0x0", 0)
    assert (len(rpc.chain.mempool), await rpc("evm_revert", snapshot)) == (0, False)
    assert OTHER not in await rpc("eth_accounts")
    assert (await rpc("eth_sendTransactionSync", {"from": alice, "to": alice}))["blockNumber"] == "0x1"
