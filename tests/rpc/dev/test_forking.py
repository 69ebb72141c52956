"""A fork of a second node. Both share one event loop, so a fetch on that loop would never end."""

import asyncio
import json
import random
import threading

import pytest

from noria._core import DevEngine, UpstreamFailure, keccak256
from noria.execution.dev.contracts import MULTICALL3
from noria.execution.dev.writer import DevWriter
from noria.execution.spec.chain_spec import DEV_BALANCE
from noria.node.dev.forking.forked_state import ForkedState
from noria.node.dev.forking.upstream import UpstreamNode
from noria.node.dev.node import DevConfig, DevNode
from noria.node.errors import InvalidConfiguration
from noria.primitives import rlp
from noria.rpc.methods import eth_send
from tests.cases import CASES
from tests.rpc import evm
from tests.rpc.conftest import hexed, serving

pytestmark = pytest.mark.slow

STORE, WHALE, OTHER = ("0x" + digit * 40 for digit in "a79")
STORE_CODE = "0x36602014600f576020355f355500005b5f35545f5260205ff3"
"""With one word of input it returns that slot. With two, it stores the second in the slot of the first."""
BLOCK_HASH = {OTHER: {"code": "0x5f35405f5260205ff3"}}


def words(*values):
    return hexed(b"".join(map(evm.word, values)))


async def slot(rpc, number, block="latest"):
    called = await rpc("eth_call", {"to": STORE, "data": words(number)}, block)
    assert called == await rpc("eth_getStorageAt", STORE, hex(number), block)
    return int(called, 16)


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("NORIA_CACHE", str(tmp_path / "cache"))
    return tmp_path / "cache" / "forks"


@pytest.fixture
def asked(monkeypatch):
    """The methods that forks have sent upstream."""
    methods, original = [], UpstreamNode._post

    def recorded(self, request):
        methods.extend(one["method"] for one in (request if isinstance(request, list) else [request]))
        return original(self, request)

    monkeypatch.setattr(UpstreamNode, "_post", recorded)
    return methods


@pytest.fixture
async def origin(rpc):
    """A chain whose blocks 1 to 3 store 11, 12 and 13 in the slots 1, 2 and 3."""
    await rpc("anvil_setCode", STORE, STORE_CODE)
    await rpc("anvil_setBalance", WHALE, 10**24)
    for number in (1, 2, 3):
        await rpc("eth_sendTransaction", {"to": STORE, "data": words(number, 10 + number)})
    return rpc


@pytest.fixture
async def fork(origin, http):
    async with DevNode(DevConfig(fork_url=origin.url)) as node, serving(node, http) as rpc:
        yield rpc


@pytest.mark.long
async def test_a_fork_starts_as_its_origin_and_then_goes_its_own_way(origin, fork, alice):
    for call in (
        ("eth_chainId",),
        ("eth_getBlockByNumber", "latest", True),
        ("eth_getCode", STORE),
        ("eth_getTransactionCount", alice),
    ):
        assert await fork(*call) == await origin(*call)
    assert int(await fork("eth_getBalance", alice), 16) == DEV_BALANCE
    assert await fork("eth_getCode", hexed(MULTICALL3)) != await origin("eth_getCode", hexed(MULTICALL3))
    forked = origin.chain.head
    await origin("eth_sendTransaction", {"to": STORE, "data": words(2, 99)})
    await fork("anvil_impersonateAccount", WHALE)
    receipt = await fork(
        "eth_sendTransactionSync", {"from": WHALE, "to": STORE, "data": words(1, 0), "value": "0x5"}
    )
    assert (receipt["status"], receipt["blockNumber"], fork.chain.head.parent_hash) == (
        "0x1",
        "0x4",
        forked.hash,
    )
    assert [await slot(fork, number) for number in (1, 2, 3)] == [0, 12, 13]
    assert [await slot(origin, number) for number in (1, 2, 3)] == [11, 99, 13]
    assert 0 < fork.chain.head.timestamp - forked.timestamp < 60
    trace = await fork("debug_traceTransaction", receipt["transactionHash"], {"tracer": "prestateTracer"})
    assert trace[STORE]["storage"] == {words(1): words(11)}


@pytest.mark.long
async def test_filters_and_nonces_reach_into_the_origin(origin, http, alice):
    await origin("anvil_setCode", OTHER, hexed(evm.LOGGER))
    old = await origin("eth_sendTransactionSync", {"to": OTHER})
    async with DevNode(DevConfig(fork_url=origin.url)) as node, serving(node, http) as fork:
        for _ in range(2):
            await origin("eth_sendTransaction", {"to": OTHER})
        new = await fork("eth_sendTransactionSync", {"to": OTHER, "data": "0x01"})
        name = await fork("eth_newFilter", {"fromBlock": "0x0"})
        assert [await fork("eth_getFilterChanges", name) for _ in range(2)] == [old["logs"] + new["logs"], []]
        found = [await fork("eth_getTransactionBySenderAndNonce", alice, nonce) for nonce in (3, 4, 5)]
    assert [each and each["hash"] for each in found] == [old["transactionHash"], new["transactionHash"], None]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2 * CASES))
async def test_any_changes_give_the_same_accounts_as_on_a_copy_of_the_origin(origin, fork, seed):
    source = random.Random(seed)
    await origin("evm_mine")
    nodes, snapshots = (origin, fork), []
    for _ in range(40):
        number, value = source.randrange(5), source.randrange(2)
        action = source.choice(["send", "edit", "empty", "snapshot", "revert"])
        if action == "snapshot":
            snapshots.append([await node("evm_snapshot") for node in nodes])
        elif action == "revert" and snapshots:
            assert [
                await node("evm_revert", one) for node, one in zip(nodes, snapshots.pop(), strict=True)
            ] == [True] * 2
        for node in nodes:
            if action == "send":
                await node("eth_sendTransaction", {"to": STORE, "data": words(number, value)})
            elif action == "edit":
                await node("anvil_setStorageAt", STORE, hex(number), hex(value))
            elif action == "empty":
                # A touch deletes an empty account.
                await node("anvil_setBalance", WHALE, value)
                await node("eth_sendTransaction", {"to": WHALE})
        assert await slot(fork, number) == await slot(origin, number)
        assert await fork("eth_getBalance", WHALE) == await origin("eth_getBalance", WHALE)


async def test_replaced_storage_hides_the_origins_in_later_simulated_blocks(fork):
    replaced = {"stateOverrides": {STORE: {"state": {words(1): words(5)}}}}
    calls = {"calls": [{"to": STORE, "data": words(number)} for number in (1, 2)]}
    _, block = await fork("eth_simulateV1", {"blockStateCalls": [replaced, calls]})
    assert [int(call["returnData"], 16) for call in block["calls"]] == [5, 0]


async def test_history_comes_from_the_origin_up_to_the_fork(origin, http, dev_keys):
    logger = await origin.deploy(dev_keys[0], evm.LOGGER)
    old = await origin("eth_sendTransactionSync", {"to": logger, "data": words(1, 1)})
    later = await origin("eth_sendTransactionSync", {"to": logger, "data": words(2, 2)})
    async with (
        DevNode(DevConfig(fork_url=origin.url, fork_block_number=5)) as node,
        serving(node, http) as fork,
    ):
        own = await fork("eth_sendTransactionSync", {"to": logger, "data": words(3, 3)})
        for call in (
            ("eth_getBlockByNumber", "earliest", False),
            ("eth_getBlockByHash", old["blockHash"], True),
            ("eth_getBlockReceipts", "0x5"),
            ("eth_getTransactionReceipt", old["transactionHash"]),
            ("debug_traceTransaction", old["transactionHash"]),
            ("eth_getProof", STORE, ["0x1"], "0x5"),
            ("eth_getLogs", {"blockHash": old["blockHash"]}),
        ):
            assert await fork(*call) == await origin(*call) is not None
        assert [await slot(fork, 2, block) for block in ("0x1", "0x2", "0x5", "0x6")] == [0, 12, 12, 12]
        assert await fork("eth_getTransactionReceipt", later["transactionHash"]) is None
        assert await fork("eth_getBlockByHash", later["blockHash"], False) is None
        assert (
            await fork("eth_getLogs", {"fromBlock": "earliest", "address": logger})
            == old["logs"] + own["logs"]
        )
        assert await fork("eth_getLogs", {"fromBlock": "0x0", "topics": [words(3)]}) == own["logs"]
        for number in (2, 5):
            found = await fork("eth_call", {"to": OTHER, "data": words(number)}, "latest", BLOCK_HASH)
            assert found == hexed(origin.chain.engine.canonical_hash(number))
        assert (await fork("eth_feeHistory", 10, "latest", [50]))["oldestBlock"] == "0x0"
        assert "no proofs" in (await fork.failure("eth_getProof", STORE, [])).message
        assert (await fork.failure("anvil_rollback", 2)).code == -32602


async def test_each_part_is_fetched_once_and_new_contracts_cost_no_slots(fork, asked, dev_keys):
    await slot(fork, 1)
    keeper = await fork.deploy(dev_keys[0], evm.KEEPER)
    await fork("eth_sendTransaction", {"to": keeper, "data": words(1)})
    asked.clear()
    await slot(fork, 1)
    assert await fork("eth_getStorageAt", keeper, "0x77") == words(0)
    assert asked == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("number", "uses_cache", "is_cached"), [(3, True, True), (3, False, False), (None, True, False)]
)
async def test_the_disk_cache_of_a_given_block(origin, http, asked, cache, number, uses_cache, is_cached):
    for _ in range(2):
        asked.clear()
        config = DevConfig(fork_url=origin.url, fork_block_number=number, fork_cache=uses_cache)
        async with DevNode(config) as node, serving(node, http) as fork:
            assert await slot(fork, 2) == 12
    assert ({"eth_getStorageAt", "eth_getCode"}.isdisjoint(asked), cache.exists()) == (is_cached, is_cached)


@pytest.mark.long
async def test_two_forks_share_a_cache_and_survive_a_damaged_one(origin, http, cache):
    async def read():
        async with (
            DevNode(DevConfig(fork_url=origin.url, fork_block_number=2)) as node,
            serving(node, http) as fork,
        ):
            return [await slot(fork, number) for number in (1, 2, 3)]

    assert await asyncio.gather(read(), read()) == [[11, 12, 0]] * 2
    (file,) = cache.glob("*.sqlite")
    file.write_bytes(b"rubbish" * 1_000)
    assert await read() == [11, 12, 0]


async def test_resets_between_forks_and_a_plain_chain(origin, http):
    async with DevNode(DevConfig()) as node, serving(node, http) as rpc:
        await rpc("anvil_reset", {"forking": {"jsonRpcUrl": origin.url + "/?key=secret", "blockNumber": 2}})
        assert (await rpc("eth_blockNumber"), await slot(rpc, 2), await slot(rpc, 3)) == ("0x2", 12, 0)
        assert (await rpc("hardhat_metadata"))["forkedNetwork"]["forkBlockNumber"] == 2
        assert "secret" not in json.dumps(await rpc("anvil_nodeInfo"))
        await rpc("eth_sendTransaction", {"to": STORE, "data": words(2, 7)})
        failure = await rpc.failure("anvil_reset", {"forking": {"blockNumber": 99}})
        assert ("has no block 99" in failure.message, await slot(rpc, 2)) == (True, 7)
        await rpc("hardhat_reset", {"forking": {}})
        assert (await rpc("eth_blockNumber"), await slot(rpc, 2), await slot(rpc, 3)) == ("0x3", 12, 13)
        await rpc("hardhat_reset")
        assert (await rpc("eth_blockNumber"), await rpc("eth_getCode", STORE)) == ("0x0", "0x")
        assert (await rpc("eth_sendTransactionSync", {"to": OTHER}))["status"] == "0x1"
        assert len([path for path in node.data_dir.iterdir() if path.is_dir()]) == 1


async def test_a_dump_of_a_fork_loads_into_another(origin, fork, http):
    await fork("eth_sendTransaction", {"to": STORE, "data": words(1, 0)})
    dump = await fork("anvil_dumpState")
    async with DevNode(DevConfig(fork_url=origin.url)) as node, serving(node, http) as second:
        await second("anvil_loadState", dump)
        assert (await second("eth_blockNumber"), await slot(second, 1), await slot(second, 2)) == (
            "0x4",
            0,
            12,
        )


@pytest.mark.long
async def test_a_lost_origin_is_named_and_can_be_replaced(origin, serve, http):
    async with DevNode(DevConfig()) as node, serving(node, http) as fork:
        async with serve() as doomed:
            url = doomed.http_url
            await fork("anvil_reset", {"forking": {"jsonRpcUrl": url}})
            assert await slot(fork, 1) == 11
        node.fork.node._wait_seconds = 0.05
        assert await slot(fork, 1) == 11
        failure = await fork.failure("eth_call", {"to": STORE, "data": words(2)})
        assert (failure.code, failure.message.startswith(f"the forked node {url} gave no answer")) == (
            -32000,
            True,
        )
        await fork("anvil_setRpcUrl", origin.url)
        assert await slot(fork, 2) == 12


async def test_refusals_at_the_start(origin, tmp_path):
    with pytest.raises(UpstreamFailure, match="has no block 4"):
        await DevNode(DevConfig(fork_url=origin.url, fork_block_number=4)).start()
    with pytest.raises(InvalidConfiguration, match="omit --dir"):
        DevConfig(fork_url=origin.url, data_dir=tmp_path)
    with pytest.raises(InvalidConfiguration, match="add --fork-url"):
        DevConfig(fork_block_number=1)
    origin.chain.engine.enable_pruning()
    origin.chain.engine.prune(3, 1, 10_000)
    with pytest.raises(UpstreamFailure, match="no state of block 1; fork a newer block or an archive node"):
        await DevNode(DevConfig(fork_url=origin.url, fork_block_number=1)).start()


@pytest.mark.long
@pytest.mark.parametrize(("count", "newest"), [(1, 3), (3, 3), (2, 5), (3, 5), (5, 5), (99, 4), (2, 2)])
async def test_a_fee_history_crosses_the_fork(origin, fork, count, newest):
    for node in (origin, fork):
        await node("anvil_mine", 2)
    for percentiles in ([], [10, 90]):
        call = ("eth_feeHistory", count, hex(newest), percentiles)
        assert await fork(*call) == await origin(*call)


@pytest.mark.long
@pytest.mark.parametrize(
    ("suffix", "number", "head"), [("@2", None, 2), ("/?k=a@0x1", None, 1), ("@latest", None, 3), ("", -1, 2)]
)
async def test_the_ways_to_name_a_block(origin, suffix, number, head):
    async with DevNode(DevConfig(fork_url=origin.url + suffix, fork_block_number=number)) as node:
        assert node.chain.head.hash == origin.chain.engine.canonical_hash(head)
        await node.reset(fork=True, url=origin.url + "@0")
        assert node.chain.head.number == 0
        with pytest.raises(UpstreamFailure, match="cannot choose a block"):
            await node.set_fork_url(origin.url + "/@1")
        with pytest.raises(UpstreamFailure, match="go back by fewer than 4"):
            await node.reset(fork=True, number=-4)
    with pytest.raises(InvalidConfiguration, match="one start"):
        DevConfig(fork_url=origin.url + "@1", fork_block_number=2)


async def test_a_fork_after_a_transaction_in_the_middle_of_a_block(origin, http):
    await origin("evm_setAutomine", False)
    sent = [await origin("eth_sendTransaction", {"to": STORE, "data": words(key, 77)}) for key in (1, 2, 3)]
    await origin("evm_mine")
    config = DevConfig(fork_url=origin.url, fork_transaction_hash=bytes.fromhex(sent[1][2:]))
    async with DevNode(config) as node, serving(node, http) as fork:
        assert [await slot(fork, number) for number in (1, 2, 3)] == [77, 77, 13]
        assert (await fork("eth_getBlockByNumber", "latest", False))["transactions"] == sent[:2]
        assert await fork("debug_traceTransaction", sent[1]) == await origin(
            "debug_traceTransaction", sent[1]
        )
        (call,) = await fork("trace_transaction", sent[1])
        assert (call["action"]["to"], call["transactionHash"], call["transactionPosition"]) == (
            STORE,
            sent[1],
            1,
        )
        assert (await fork("trace_block", "0x4"))[1] == call
        assert await fork("trace_block", "0x2") == await origin("trace_block", "0x2") != []
        assert await fork("trace_transaction", sent[2]) is None


async def test_a_replay_with_another_outcome_is_refused(origin):
    # CLZ exists only from Osaka on.
    await origin("anvil_setCode", OTHER, "0x5f1e00")
    sent = bytes.fromhex((await origin("eth_sendTransaction", {"to": OTHER}))[2:])
    for tx_hash, message in ((sent, "another status, gas or logs"), (bytes(32), "no mined transaction")):
        config = DevConfig(fork_url=origin.url, fork_transaction_hash=tx_hash, hardfork="prague")
        with pytest.raises(UpstreamFailure, match=message):
            await DevNode(config).start()


async def test_a_blob_transaction_of_another_chain_can_be_repeated(origin):
    blob, to = b"\x01" * 32, bytes.fromhex(OTHER[2:])
    numbers = {
        "chainId": origin.chain.engine.chain_id,
        "nonce": 0,
        "maxPriorityFeePerGas": 1,
        "maxFeePerGas": 10**10,
        "gas": 21_000,
    }
    items = [
        *map(rlp.integer_to_bytes, numbers.values()),
        to,
        b"\5",
        b"",
        [],
        b"\x09",
        [blob],
        b"",
        b"\1",
        b"\1",
    ]
    tx_hash = keccak256(b"\x03" + rlp.encode(items))
    numbers |= {"type": 3, "value": 5, "maxFeePerBlobGas": 9, "yParity": 0, "r": 1, "s": 1}
    fields = {name: hex(number) for name, number in numbers.items()} | {
        "to": OTHER,
        "input": "0x",
        "accessList": [],
        "blobVersionedHashes": [hexed(blob)],
        "hash": hexed(tx_hash),
    }
    transaction = DevEngine.foreign_transaction(json.dumps(fields).encode(), bytes.fromhex(WHALE[2:]))
    head = origin.chain.head
    DevWriter(origin.chain.engine, 0).mine(
        head, head.timestamp + 1, origin.chain.settings, [transaction], [], False
    )
    receipt = await origin("eth_getTransactionReceipt", hexed(tx_hash))
    assert (receipt["type"], receipt["status"], receipt["gasUsed"]) == ("0x3", "0x1", hex(21_000))


@pytest.fixture
def obstacle(monkeypatch):
    """Functions that run, last first and for as long as they are listed, when a fork fetches `WHALE`."""
    actions, original = [], ForkedState.account

    def account(self, address):
        if actions and hexed(address) == WHALE:
            actions[-1]()
        return original(self, address)

    monkeypatch.setattr(ForkedState, "account", account)
    return actions


def refuse():
    raise UpstreamFailure("the provider fails")


@pytest.mark.long
@pytest.mark.parametrize("path", ["plain", "unsigned", "sync", "raw", "raw sync", "batch", "timer", "reorg"])
async def test_a_send_that_failed_is_never_mined(fork, obstacle, alice, path):
    payment = {"from": alice, "to": WHALE, "value": "0x1", "gas": "0x5208"}
    raw = (await fork("eth_signTransaction", payment))["raw"]
    await fork("evm_mine")
    if path == "timer":
        await fork("evm_setIntervalMining", 0.02)
    call = {
        "plain": ("eth_sendTransaction", payment),
        "unsigned": ("eth_sendUnsignedTransaction", payment),
        "raw": ("eth_sendRawTransaction", raw),
        "batch": ("eth_sendRawTransaction", raw),
        "raw sync": ("eth_sendRawTransactionSync", raw),
        "reorg": ("anvil_reorg", 1, [[raw, 0]]),
    }.get(path, ("eth_sendTransactionSync", payment))
    obstacle.append(refuse)
    if path == "batch":
        message = (await fork.batch(call, call))[0]["message"]
    else:
        message = (await fork.failure(*call)).message
    assert ("the provider fails" in message, len(fork.chain.mempool)) == (True, 0)
    obstacle.clear()
    await fork("eth_sendRawTransactionSync", raw)
    await fork("evm_mine")
    assert int(await fork("eth_getBalance", WHALE), 16) == 10**24 + 1


async def test_a_send_whose_block_is_slow_returns_its_hash_in_time(fork, obstacle, monkeypatch):
    monkeypatch.setattr(eth_send, "_WAIT_SHARE", 0.001)
    answered = threading.Event()
    obstacle.append(lambda: answered.wait(20))
    sent = await fork("eth_sendTransaction", {"to": WHALE, "gas": "0x5208"})
    assert await fork("eth_getTransactionReceipt", sent) is None
    answered.set()
    assert (await fork.mined(sent))["status"] == "0x1"
