"""Nodes that meet leftover transactions, an empty account, a long history or a small machine."""

import shutil
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from noria.bindings.sending import STUCK_BLOCKS
from noria.bindings.transactions import sign_transaction
from noria.childchain.hub import calls
from noria.childchain.node import view
from noria.childchain.parent_tables import ParentChanged
from noria.childchain.replica import capacity
from noria.execution.system_contracts import GATEWAY
from noria.primitives.types import NOR
from tests.childchain.operator.shop import ALICE, BOB, CAROL, HUB, OWNER, settle

NOBODY = b"\x55" * 20


async def leave_behind(parent, fee, value):
    access = parent.access
    fields = {"chain_id": access.chain_id, "nonce": await access.nonce(OWNER.address), "gas": 21_000}
    await access.send(sign_transaction(OWNER, tip=1, fee=fee, to=NOBODY, value=value, data=b"", **fields))


async def challenge_last(shop, node):
    await shop.parent.transact(CAROL, calls.challenge_call(node.replica.history.last_batch, 0), 2 * NOR)


def set_free_bytes(monkeypatch, free):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=free))


@pytest.mark.parametrize("holds_the_balance", [False, True])
async def test_underpriced_leftovers_do_not_block_a_proof(shop, monkeypatch, holds_the_balance):
    parent = shop.parent
    async with shop.node() as node:
        await challenge_last(shop, node)
    balance = await parent.access.balance(OWNER.address)
    await leave_behind(parent, 1, balance - 21_000 * 10**10 - 10**6 if holds_the_balance else 100)
    await leave_behind(parent, 1, 10)
    await leave_behind(parent, 10**10, 1)

    async def next_block(*_):
        assert parent.chain.head.number < 10 * STUCK_BLOCKS
        await parent.mine()
        return await parent.access.head()

    monkeypatch.setattr(parent.access, "wait_head", next_block)
    async with shop.node() as node:
        for _ in range(2):
            await node.follower.settle()
            await parent.mine()
        assert node.replica.history.open_challenge_count() == 0
    assert await parent.access.balance(NOBODY) == 1


async def test_finalising_never_spends_the_money_for_a_proof(shop):
    parent = shop.parent
    async with shop.node() as node:
        await parent.advance(HUB.window_seconds // 2)
        await shop.deposit(BOB)
        await settle(node)
        await parent.transact(OWNER, b"", await parent.access.balance(OWNER.address) - 10**15, NOBODY)
        await parent.advance(HUB.window_seconds // 2)
        await node.follower.settle()
        assert node.replica.history.final_count() == 0
        assert "send money" in node.follower.problem
        await parent.advance(HUB.window_seconds)
        await node.follower.settle()
        assert node.replica.history.final_count() == 2


async def test_pruning_keeps_proofs_messages_and_receipts(shop, monkeypatch):
    monkeypatch.setattr(capacity, "FINAL_STATES_KEPT", 0)
    withdrawal = {"to": GATEWAY, "value": NOR, "data": calls.send_call(0, NOBODY), "gas": 300_000}
    async with shop.node() as node:
        early, engine = shop.parent.chain.head, node.chain.engine
        for nonce in range(4):
            await shop.pay(node, ALICE, nonce, **withdrawal)
        await shop.commit(node)
        nodes = engine.count_nodes()[0]
        await shop.parent.advance(HUB.window_seconds)
        await node.follower.settle()
        assert engine.first_state == node.replica.final.number == 5
        assert node.finalized() == node.replica.final.hash
        assert engine.count_nodes()[0] < nodes
    async with shop.node("archive", key=None, policy=None, archive=True) as archive:
        kept = archive.chain.engine
        assert archive.replica.final.number >= 5
        assert kept.account(kept.canonical_hash(1), ALICE.address).balance == 100 * NOR
    async with shop.node() as node:
        await shop.pay(node, ALICE, 4, **withdrawal)
        assert view.message_proof(node, 4)["value"] == hex(NOR)
        assert node.chain.engine.receipt_json(node.chain.engine.canonical_hash(2), 0)
        await shop.commit(node)
        await challenge_last(shop, node)
        await node.follower.settle()
        assert node.replica.history.open_challenge_count() == 0
        proof = node.replica.message_proof(0)
        await shop.parent.transact(BOB, calls.claim_call(1, proof.batch.n, proof.message, proof.path))
        assert await shop.parent.access.balance(NOBODY) == NOR
        await shop.parent.revert_to(early.hash)
        with pytest.raises(ParentChanged, match="delete"):
            await node.step()


@pytest.mark.long
async def test_a_follower_warns_long_before_its_disk_is_full(shop, monkeypatch):
    set_free_bytes(monkeypatch, capacity.SPARE_BYTES + 5_000_000)
    async with shop.node() as node, shop.follower() as follower:
        assert view.status(follower)["warning"] is None
        # PUSH3 length, PUSH0, LOG0
        await shop.pay(node, ALICE, 0, b"", data=b"\x62" + (800_000).to_bytes(3) + b"\x5f\xa0", gas=8_000_000)
        await shop.commit(node)
        with capture_logs() as logs:
            await follower.step()
            await follower.step()
        warning = view.status(follower)["warning"]
        assert "disk" in warning
        assert [each["reason"] for each in logs if each["log_level"] == "error"] == [warning]
        # Uncommitted blocks are outside the hub's limit on work.
        await shop.pay(node, ALICE, 1)
        await follower._head.accept(view.signed_blocks(node, node.safe()))
        assert follower.chain.head.hash == node.safe()
        await shop.parent.advance(HUB.window_seconds)
        await follower.step()
        assert view.status(follower)["warning"] is None


async def test_a_follower_warns_while_it_is_far_behind(shop, monkeypatch):
    set_free_bytes(monkeypatch, 10**12)
    async with shop.follower() as follower, shop.node() as node:
        await shop.deposit(BOB)
        await settle(node)
        await shop.parent.advance(HUB.window_seconds // 4)
        await follower.replica.sync(limit_seconds=0)
        assert "behind" in view.status(follower)["warning"]
        await follower.step()
        assert view.status(follower)["warning"] is None


@pytest.mark.long
@pytest.mark.parametrize(("patience_seconds", "errors"), [(3_600, 0), (0, 1)])
async def test_a_late_follower_logs_only_a_delay_that_lasts(shop, monkeypatch, patience_seconds, errors):
    set_free_bytes(monkeypatch, 10**12)
    monkeypatch.setattr(capacity, "CATCH_UP_SECONDS", patience_seconds)
    async with shop.node() as node:
        await shop.deposit(BOB)
        await settle(node)
    await shop.parent.advance(HUB.window_seconds // 4)
    with capture_logs() as logs:
        async with shop.follower() as follower:
            assert view.status(follower)["warning"] is None
    assert [each["event"] for each in logs].count("child_at_risk") == errors


async def test_a_follower_warns_before_its_store_reaches_its_limit(shop, monkeypatch):
    set_free_bytes(monkeypatch, 10**12)
    monkeypatch.setattr("noria.childchain.node.service.GROWTH_BYTES", capacity.SPARE_BYTES)
    async with shop.follower() as follower:
        assert "restart" in view.status(follower)["warning"]
