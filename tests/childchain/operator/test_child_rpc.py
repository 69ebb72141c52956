"""A child's JSON-RPC, on the operator and on a follower."""

import asyncio
from contextlib import suppress
from unittest.mock import AsyncMock, patch

import msgspec
import pytest
from eth_account import Account

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccessError
from noria.childchain.client.errors import ChildError
from noria.childchain.client.payments import sign_payment
from noria.childchain.hub import calls
from noria.childchain.messages import Message
from noria.childchain.operator.signed_blocks import FalseAnnouncement, FollowerHead, sign_page
from noria.execution.system_contracts import BEACON_ROOTS, GATEWAY
from noria.primitives.addresses import create_address
from noria.primitives.concurrency.background import race
from noria.primitives.types import NOR
from tests.childchain.operator.shop import ALICE, BOB, HUB, OWNER, TIP, balance, serving, settle
from tests.rpc.conftest import hexed
from tests.rpc.estimates import assert_estimates_look_ahead
from tests.rpc.evm import init_code


async def tags(rpc):
    blocks = [await rpc("eth_getBlockByNumber", tag, False) for tag in ("latest", "safe", "finalized")]
    return [int(block["number"], 16) for block in blocks]


@pytest.mark.long
async def test_a_withdrawal_passes_through_the_tags(shop):
    async with shop.node() as node, serving(node) as rpc:
        assert await rpc("noria_messageProof", 0) is None
        raw = shop.sign(ALICE, 0, GATEWAY, NOR, data=calls.send_call(0, BOB.address), gas=500_000)
        receipt = await rpc("eth_getTransactionReceipt", await rpc("eth_sendRawTransaction", hexed(raw)))
        assert receipt["status"] == "0x1"
        assert await tags(rpc) == [2, 1, 0]
        proof = await rpc("noria_messageProof", 0)
        assert (proof["value"], proof["batch"], proof["path"]) == (hex(NOR), None, None)
        await shop.commit(node)
        assert await tags(rpc) == [2, 2, 0]
        await shop.parent.advance(HUB.window_seconds)
        await node.follower.settle()
        await node.step()
        assert await tags(rpc) == [2, 2, 2]
        status, proof = await rpc("noria_child"), await rpc("noria_messageProof", "0x0")
        assert (status["locked"], status["finalBatches"], status["paused"]) == (hex(100 * NOR), 2, None)
        path = [bytes.fromhex(each[2:]) for each in proof["path"]]
        claim = calls.claim_call(1, proof["batch"], Message(0, ALICE.address, 0, BOB.address, NOR), path)
        assert await shop.parent.transact(BOB, claim)
        assert await rpc("noria_messageProof", hex(2**64 - 1)) is None
        assert (await rpc("debug_executionWitness", "latest"))["state"]
        assert (await rpc.failure("debug_executionWitness", "earliest")).code == -32000


async def test_every_source_of_fees_gives_the_price_and_nothing_is_unlocked(shop):
    async with shop.node() as node, serving(node) as rpc:
        price = int(await rpc("eth_maxPriorityFeePerGas"), 16)
        assert await rpc("eth_gasPrice") == hex(price + 7)
        assert (await rpc("eth_feeHistory", "0xa", "latest", [20]))["reward"] == [[hex(price)]] * 2
        await shop.pay(node, ALICE, 0, tip=price, fee=price + 7)
        assert await rpc("eth_accounts") == []
        for method in ("evm_mine", "evm_revert", "eth_sendTransaction", "eth_sign"):
            assert (await rpc.failure(method)).code == -32601


async def test_refusals_are_named(shop):
    unprotected = {"nonce": 0, "gasPrice": TIP, "gas": 21_000, "to": BOB.address}
    cases = [
        ("chain-id", bytes(Account.sign_transaction(unprotected, ALICE.secret).raw_transaction)),
        ("chain-id", shop.sign(ALICE, 0, chain_id=shop.parent.access.chain_id)),
        ("gas-limit", shop.sign(ALICE, 0, gas=8_500_001)),
        ("underpriced", shop.sign(ALICE, 0, tip=1)),
        ("oversized", shop.sign(ALICE, 0, data=bytes(125_000), gas=2_000_000)),
        ("insufficient-funds", shop.sign(BOB, 0)),
    ]
    async with shop.node() as node, serving(node) as rpc:
        for kind, raw in cases:
            assert (await rpc.failure("eth_sendRawTransaction", hexed(raw))).data == {"kind": kind}
        assert node.chain.head.number == 1


async def test_a_used_nonce_names_the_cache_of_ethers(shop):
    async with shop.node() as node:
        await shop.pay(node, ALICE, 0)
        (refusal,) = await node.submit([shop.sign(ALICE, 0, value=1)])
    assert refusal.message.startswith("nonce too low: next nonce 1, tx nonce 0")
    assert "cacheTimeout" in refusal.message


async def test_a_follower_says_when_it_has_lost_its_operator(shop, monkeypatch):
    async def warning_when(is_syncing):
        while bool(await rpc("eth_syncing")) != is_syncing:
            await asyncio.sleep(0.01)
        return (await rpc("noria_child"))["warning"] or ""

    async def lose_and_find():
        with patch.object(upstream, "ask", AsyncMock(side_effect=ChainAccessError("a secret URL"))):
            warning = await warning_when(is_syncing=True)
        assert "lost the operator" in warning
        assert "secret" not in warning
        assert "lost the operator" not in await warning_when(is_syncing=False)

    monkeypatch.setattr("noria.childchain.node.upstream.POLL_SECONDS", 0.01)
    async with (
        asyncio.timeout(120),
        shop.node() as node,
        serving(node) as operator,
        RpcAccess(operator.url) as upstream,
        shop.follower(upstream) as follower,
        serving(follower) as rpc,
    ):
        await race(follower.upstream.run(), lose_and_find())


async def test_a_transaction_without_a_proof_is_refused(shop):
    async with shop.node() as node, serving(node) as rpc:
        for nonce in range(17):
            zeros = b"\x61" + (24_000 + nonce).to_bytes(2) + b"\x5f\xf3"
            await shop.pay(node, ALICE, nonce, b"", data=zeros, gas=5_500_000)
        read_sizes = b"".join(b"\x73" + create_address(ALICE.address, n) + b"\x3b" for n in range(17))
        raw = shop.sign(ALICE, 17, b"", data=read_sizes, gas=200_000)
        assert (await rpc.failure("eth_sendRawTransaction", hexed(raw))).data == {"kind": "too-much-state"}
        await shop.pay(node, ALICE, 17)


@pytest.mark.long
async def test_the_anchor_moves_on_request_but_at_a_limited_rate(shop):
    async with shop.node() as node, serving(node) as rpc:
        await shop.parent.advance(60)
        await settle(node)
        anchor = shop.parent.chain.head
        for _ in range(2):
            assert await rpc("noria_refreshAnchor") == anchor.number
            assert (node.chain.head.number, node.chain.head.parent_beacon_block_root) == (2, anchor.hash)
            await shop.parent.mine()
            await settle(node)
        await shop.commit(node)
        await shop.pay(node, ALICE, 0)
        assert node.chain.head.parent_beacon_block_root == shop.parent.chain.head.hash


async def test_a_time_lock_opens_on_an_idle_child(shop):
    async with shop.node() as node, serving(node) as rpc:
        lock = b"\x63" + (shop.parent.now() + 100).to_bytes(4) + bytes.fromhex("4211600d575f5ffd5b")
        await shop.pay(node, ALICE, 0, b"", data=init_code(lock), gas=100_000)
        call = {"to": hexed(create_address(ALICE.address, 0))}
        assert (await rpc.failure("eth_estimateGas", call)).code == 3
        await shop.parent.advance(101)
        await settle(node)
        assert int(await rpc("eth_estimateGas", call), 16) > 21_000


async def test_an_estimate_runs_in_the_next_block_and_covers_the_next_second(shop):
    async with shop.node() as node, serving(node) as rpc:
        await shop.pay(node, ALICE, 0)
        await shop.commit(node)
        async with shop.follower() as follower, serving(follower) as following:
            for each in (rpc, following):
                await assert_estimates_look_ahead(each, node.chain.head)


async def test_a_call_on_an_idle_child_sees_the_present_and_the_anchor(shop):
    # Returns block.timestamp, and what EIP-4788's contract has for it.
    code = "425f52" + "60206020" + "60205f" + f"73{BEACON_ROOTS.hex()}5afa50" + "60405ff3"
    call = {"data": f"0x{code}"}

    def seen(output):
        return int(output[:66], 16), bytes.fromhex(output[66:])

    async with shop.node() as node, serving(node) as rpc:
        await shop.pay(node, ALICE, 0)
        await shop.commit(node)
        head = node.chain.head
        shop.skew = 3_000
        present = (shop.parent.now() + 3_000, head.parent_beacon_block_root)
        async with shop.follower() as follower, serving(follower) as following:
            for each in (rpc, following):
                assert seen(await each("eth_call", call)) == present
                assert seen(await each("eth_call", call, "pending", {}, {"number": "0x9"})) == present
        assert seen(await rpc("eth_call", call, hex(head.number)))[0] == head.timestamp
        assert seen(await rpc("eth_call", call, "latest", None, {"time": "0x7"}))[0] == 7
        assert (
            seen((await rpc("debug_traceCall", call, "latest", {"tracer": "callTracer"}))["output"])
            == present
        )
        batch = [{"jsonrpc": "2.0", "id": id, "method": "eth_call", "params": [call]} for id in (1, 2)]
        answers = (await rpc.http.post(rpc.url, json=batch)).json()
        assert [seen(each["result"]) for each in answers] == [present] * 2
        lock = {"data": f"0x63{head.timestamp + 100:08x}4211600d575f5ffd5b"}
        assert int(await rpc("eth_estimateGas", lock), 16) > 21_000
        assert node.chain.head.hash == head.hash


async def test_a_follower_forwards_and_shows_signed_blocks_until_they_expire(shop):
    async with (
        shop.node() as node,
        serving(node) as operator,
        RpcAccess(operator.url) as upstream,
        shop.follower(upstream) as follower,
        serving(follower) as rpc,
    ):
        for nonce in range(2):
            raw = hexed(shop.sign(ALICE, nonce, value=1))
            sent = await rpc("eth_sendRawTransaction", raw)
            assert await rpc("eth_getRawTransactionByHash", sent) == raw
            assert (await rpc("eth_getTransactionByHash", sent))["blockNumber"] is None
            assert await rpc("eth_getTransactionCount", hexed(ALICE.address), "pending") == hex(nonce + 1)
            assert await follower.upstream.fetch()
            await follower.step()
        assert not await follower.upstream.fetch()
        assert (await tags(rpc), balance(follower, BOB)) == ([3, 1, 0], 2)
        assert await rpc("eth_gasPrice") == await operator("eth_gasPrice")
        assert (await rpc("eth_getTransactionByHash", sent))["blockNumber"] == "0x3"
        replaced = await rpc("eth_sendRawTransaction", hexed(shop.sign(ALICE, 5)))
        await operator("eth_sendRawTransaction", hexed(shop.sign(ALICE, 5, tip=2 * TIP, fee=4 * TIP)))
        assert await rpc("eth_getTransactionByHash", replaced) is None
        with pytest.raises(ChildError, match=r"needs up to .* for gas; `noria child deposit`"):
            await sign_payment(upstream, BOB, ALICE.address, 0, b"", gas=21_000)
        await shop.parent.advance(HUB.force_seconds)
        await follower.step()
        assert not await follower.upstream.fetch()
        assert await tags(rpc) == [1, 1, 0]


@pytest.mark.long
async def test_a_follower_accepts_no_forged_block(shop):
    async with shop.node() as node, shop.follower() as follower:
        await shop.pay(node, ALICE, 0)
        backlog, head = node.operator.sequencer.backlog, FollowerHead(follower.chain, follower.replica)
        (true,), posted = sign_page(OWNER, shop.chain_id, backlog), backlog[0].posted
        changed = [posted[:i] + bytes([posted[i] ^ 0x80]) + posted[i + 1 :] for i in range(len(posted))]
        forged = [
            *sign_page(BOB, shop.chain_id, backlog),
            *sign_page(OWNER, shop.chain_id + 1, backlog),
            *(msgspec.structs.replace(true, posted=hexed(each)) for each in [b"", 2 * posted, *changed]),
            *(msgspec.structs.replace(true, **{name: "0x00"}) for name in ("parent", "signature")),
            msgspec.structs.replace(true, anchor=0),
        ]
        for block in forged:
            with suppress(FalseAnnouncement):
                await head.accept([block])
            assert follower.chain.head.number == 1
        await head.accept([true])
        assert follower.chain.head.hash == node.chain.head.hash
        assert (await follower.submit([b""]))[0].kind == "not-operator"
