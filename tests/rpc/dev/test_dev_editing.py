"""Edits of the state, impersonation and dumps."""

import gzip
import json
import random

import pytest

from benchmarks.rpc.traffic import erc20
from noria._core import keccak256
from noria.execution.dev import dumps
from noria.node.dev.node import DevConfig, DevNode
from tests.rpc import evm
from tests.rpc.conftest import hexed, serving

OTHER = "0x" + "99" * 20
THIRD = "0x" + "77" * 20


async def account(rpc, address, block="latest"):
    methods = ("eth_getBalance", "eth_getTransactionCount", "eth_getCode")
    slot = int(await rpc("eth_getStorageAt", address, "0x0", block), 16)
    return [*[await rpc(method, address, block) for method in methods], slot]


@pytest.mark.long
@pytest.mark.parametrize("prefix", ["anvil", "hardhat"])
async def test_edits_make_no_block_and_last_into_the_next(rpc, prefix):
    head = await rpc.chain.mine()
    await rpc(f"{prefix}_setBalance", OTHER, "0x10")
    await rpc(f"{prefix}_addBalance", OTHER, 1)
    await rpc(f"{prefix}_setNonce", OTHER, "0x5")
    await rpc(f"{prefix}_setCode", OTHER, hexed(evm.ECHO))
    assert await rpc(f"{prefix}_setStorageAt", OTHER, "0x0", hexed(evm.word(7))) is True
    edited = ["0x11", "0x5", hexed(evm.ECHO), 7]
    assert (await account(rpc, OTHER), await rpc("eth_blockNumber")) == (edited, "0x1")
    assert await rpc("eth_call", {"to": OTHER, "data": "0x12"}) == "0x12"
    assert (await rpc.chain.mine()).parent_hash == head.hash
    assert await account(rpc, OTHER) == edited
    assert await account(rpc, OTHER, "0x0") == ["0x0", "0x0", "0x", 0]


@pytest.mark.parametrize("wei", [10**30, str(10**30), f"0x{10**30:064x}"])
async def test_amounts_as_people_type_them(rpc, wei):
    await rpc("anvil_setBalance", OTHER, wei)
    assert int(await rpc("eth_getBalance", OTHER), 16) == 10**30


@pytest.mark.long
@pytest.mark.parametrize("wei", [-1, 2**256, "1e18", "0x", 1.5, "٣"])
async def test_bad_amounts(rpc, wei):
    assert (await rpc.failure("anvil_setBalance", OTHER, wei)).code == -32602


async def test_the_mempool_sees_edits(rpc, alice):
    gapped = await rpc("eth_sendTransaction", {"from": alice, "to": alice, "nonce": "0x7"})
    await rpc("anvil_setNonce", alice, 7)
    await rpc.mined(gapped)
    await rpc("anvil_setBalance", alice, 0)
    assert (
        "insufficient funds"
        in (await rpc.failure("eth_sendTransaction", {"from": alice, "to": alice})).message
    )


async def test_impersonation_of_accounts_and_contracts(rpc, alice):
    await rpc("anvil_setCode", THIRD, hexed(evm.ECHO))
    hashes = set()
    for sender in (OTHER, THIRD):
        call = {"from": sender, "to": alice, "gasPrice": hex(10**10), "gas": "0x5208"}
        await rpc("anvil_setBalance", sender, 10**18)
        assert "unknown account" in (await rpc.failure("eth_sendTransaction", call)).message
        await rpc("hardhat_impersonateAccount", sender)
        assert (await rpc("eth_accounts"))[-1] == sender
        receipt = await rpc("eth_sendTransactionSync", call)
        hashes.add(sent := receipt["transactionHash"])
        assert receipt["from"] == (await rpc("eth_getTransactionByHash", sent))["from"] == sender
        assert (await rpc("debug_traceTransaction", sent, {"tracer": "callTracer"}))["from"] == sender
        await rpc("hardhat_stopImpersonatingAccount", sender)
        assert "unknown account" in (await rpc.failure("eth_sendTransaction", call)).message
    assert len(hashes) == 2, "equal transactions of two senders differ"


async def test_the_mark_of_impersonation_is_no_signature(rpc, alice):
    await rpc("anvil_setBalance", OTHER, 10**18)
    snapshot = await rpc("evm_snapshot")
    raw = await rpc(
        "eth_getRawTransactionByHash", await rpc("eth_sendUnsignedTransaction", {"from": OTHER, "to": alice})
    )
    await rpc("evm_revert", snapshot)
    await rpc.failure("eth_sendRawTransaction", raw)
    assert await rpc("eth_getTransactionCount", OTHER, "pending") == "0x0"


async def test_impersonating_everyone(rpc, alice):
    await rpc("anvil_setBalance", OTHER, 10**18)
    await rpc("anvil_autoImpersonateAccount", True)
    assert (await rpc("eth_sendTransactionSync", {"from": OTHER, "to": alice}))["status"] == "0x1"
    await rpc("anvil_autoImpersonateAccount", False)
    await rpc.failure("eth_sendTransaction", {"from": OTHER, "to": alice})


@pytest.mark.slow
async def test_dealing_tokens(rpc, alice):
    receipt = await rpc("eth_sendTransactionSync", {"data": hexed(erc20().init_code + evm.word(1_000))})
    token, holder, spender = receipt["contractAddress"], OTHER[2:].rjust(64, "0"), THIRD[2:].rjust(64, "0")
    await rpc("anvil_dealERC20", OTHER, token, hex(2**200))
    await rpc("anvil_setERC20Allowance", OTHER, THIRD, token, 9)
    assert int(await rpc("eth_call", {"to": token, "data": "0x70a08231" + holder}), 16) == 2**200
    assert int(await rpc("eth_call", {"to": token, "data": "0xdd62ed3e" + holder + spender}), 16) == 9
    assert "is not an ERC-20 token" in (await rpc.failure("anvil_dealERC20", OTHER, alice, 1)).message


@pytest.mark.long
async def test_edits_survive_a_restart_and_a_reset_undoes_them(tmp_path, http):
    config = DevConfig(data_dir=tmp_path / "chain")
    async with DevNode(config) as node, serving(node, http) as rpc:
        await rpc("anvil_setBalance", OTHER, 5)
        await rpc("evm_mine")
        await rpc("anvil_setStorageAt", OTHER, "0x0", "0x6")
    async with DevNode(config) as node, serving(node, http) as rpc:
        assert await account(rpc, OTHER) == ["0x5", "0x0", "0x", 6]
        assert OTHER in accounts_of(await rpc("anvil_dumpState"))
        await rpc("anvil_reset")
        assert (await account(rpc, OTHER), node.chain.head.number) == (["0x0", "0x0", "0x", 0], 0)


# ---------------------------------------------------------------- dumps


def accounts_of(dump):
    return json.loads(gzip.decompress(bytes.fromhex(dump[2:])))["accounts"]


def dump_of(document):
    return hexed(gzip.compress(json.dumps(document).encode()))


@pytest.mark.long
async def test_a_dump_restores_the_whole_state_on_another_node(http, dev_keys):
    async with DevNode(DevConfig()) as node, serving(node, http) as rpc:
        keeper = await rpc.deploy(dev_keys[0], evm.KEEPER)
        await rpc("eth_sendTransaction", {"to": keeper, "data": hexed(evm.word(7))})
        await rpc("anvil_setStorageAt", OTHER, "0x123", "0x1")
        await rpc("anvil_mine", 20, 3_600)
        dump, head = await rpc("anvil_dumpState"), node.chain.head
    async with DevNode(DevConfig()) as node, serving(node, http) as rpc:
        await rpc("anvil_setStorageAt", keeper, "0x5", "0x1")
        assert await rpc("anvil_loadState", dump) is True
        assert (node.chain.head.number, node.chain.head.timestamp) == (head.number, head.timestamp)
        proof = await rpc("eth_getProof", keeper, [])
        assert keccak256(bytes.fromhex(proof["accountProof"][0][2:])) == head.state_root
        assert accounts_of(await rpc("anvil_dumpState")) == accounts_of(dump)
        assert (await rpc("eth_sendTransactionSync", {"to": keeper}))["status"] == "0x1"


@pytest.mark.long
@pytest.mark.parametrize(
    ("dump", "words"),
    [
        ("0x", "not a result of anvil_dumpState"),
        (dump_of([]), "not a result of anvil_dumpState"),
        (dump_of({"accounts": {}})[:-8], "cut off"),
        (dump_of({"accounts": {OTHER: {"balance": "-0x1"}}}), "out of range"),
        (dump_of({"accounts": {OTHER: {"code": "0x1"}}}), "not a result of anvil_dumpState"),
        (dump_of({"accounts": {OTHER: {"nonce": 1}}, "head": {"number": 10**9, "timestamp": 0}}), "a fork"),
        (hexed(b'{"x":' + b"[" * 100_000), "not a result of anvil_dumpState"),
        (hexed(gzip.compress(bytes(2**20 + 1))), "more than 1048576 bytes"),
    ],
    ids=range(8),
)
async def test_bad_dumps_change_nothing(rpc, monkeypatch, dump, words):
    monkeypatch.setattr(dumps, "DUMP_BYTES_MAX", 2**20)
    failure = await rpc.failure("anvil_loadState", dump)
    assert (failure.code, words in failure.message) == (-32602, True), failure.message
    assert (await account(rpc, OTHER), rpc.chain.head.number) == (["0x0", "0x0", "0x", 0], 0)


@pytest.mark.long
async def test_mutated_dumps_load_or_are_refused(rpc):
    source = random.Random(0)
    entry = {"nonce": 1, "balance": "0x5", "code": "0x00", "storage": {"0x1": "0x2"}}
    text = json.dumps({"accounts": {OTHER: entry}, "head": {"number": 0, "timestamp": 0}}).encode()
    codes = set()
    for _ in range(300):
        changed = bytearray(text)
        changed[source.randrange(len(text))] = source.choice(b'09afx"{}-_ \xff')
        (answer,) = await rpc.batch(("anvil_loadState", hexed(changed)))
        codes.add(answer is True or answer["code"])
    assert codes == {True, -32602}
