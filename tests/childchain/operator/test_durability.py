"""A transaction with a hash survives a crash and a full disk, and a refused one never runs."""

import asyncio
import sqlite3
import sys
from unittest.mock import patch

import msgspec
import pytest

from noria._core import StoreFull
from noria.account.providers.rpc_access import RpcAccess
from noria.childchain.operator import building
from noria.childchain.operator.building import Branch
from noria.primitives.disk.databases import SharedDatabase
from noria.primitives.types import NOR
from tests.childchain.operator.shop import ALICE, BOB, HUB, TIP, balance, serving, settle
from tests.documents import REPOSITORY
from tests.small_disk import run_on_a_disk

pytestmark = pytest.mark.slow


def failing_saves():
    return patch.object(SharedDatabase, "transaction", side_effect=sqlite3.OperationalError("disk is full"))


@pytest.mark.parametrize("hold", [None, "paused"])
async def test_batched_gapped_and_forwarded_transactions_survive_a_crash(shop, hold):
    raws = [shop.sign(ALICE, nonce, value=1) for nonce in (*range(40), 41)]
    async with (
        shop.node() as node,
        serving(node) as operator,
        RpcAccess(operator.url) as upstream,
        shop.follower(upstream) as follower,
    ):
        node.operator.sequencer.hold = hold
        hashes = await node.submit(raws[:20])
        assert balance(node, BOB) == (0 if hold else 20)
        await node.chain.submit(raws[-1:])  # The follower's copy is then "already known".
        hashes += await follower.submit(raws[20:-1])
        hashes += await follower.submit(raws[-1:])
    async with shop.node() as node:
        await shop.pay(node, ALICE, 40)
        await node.chain.wait_for_transaction(hashes[-1], 120)
        assert all(map(node.chain.engine.transaction_location, hashes))


async def test_a_forwarded_batch_can_spend_its_own_money(shop):
    async with (
        shop.node() as node,
        serving(node) as operator,
        RpcAccess(operator.url) as upstream,
        shop.follower(upstream) as follower,
    ):
        hashes = await follower.submit([shop.sign(ALICE, 0, value=NOR), shop.sign(BOB, 0)])
        assert all(map(node.chain.engine.transaction_location, hashes))


async def test_a_replacement_that_cannot_be_saved_leaves_the_original(shop):
    replacement = shop.sign(ALICE, 1, value=2, tip=2 * TIP, fee=4 * TIP)
    async with shop.node() as node:
        await node.submit([shop.sign(ALICE, 1, value=1)])
        with failing_saves():
            answers = await asyncio.gather(node.submit([replacement]), node.submit([replacement]))
        assert [refusal.kind for (refusal,) in answers] == ["not-stored"] * 2
        await settle(node)
        await shop.pay(node, ALICE, 0)
        assert balance(node, BOB) == 1


async def test_a_batch_that_fills_the_disk_gets_hashes_for_exactly_its_stored_blocks(shop, monkeypatch):
    def add_only_one(branch, *arguments, add=Branch._add):
        if branch.blocks:
            raise StoreFull("the disk is full")
        return add(branch, *arguments)

    monkeypatch.setattr(building, "BLOCK_CANDIDATES", 1)
    async with shop.node() as node:
        with failing_saves(), patch.object(Branch, "_add", add_only_one):
            stored, refused = await node.submit([shop.sign(ALICE, nonce, value=1) for nonce in range(2)])
        assert node.chain.engine.transaction_location(stored)
        assert refused.kind == "not-stored"
        await shop.commit(node)
        assert balance(node, BOB) == 1


async def test_an_operator_that_cannot_store_an_entry_resigns_before_it_is_removed(shop):
    async with shop.node() as node:
        await shop.deposit(BOB)
        with patch.object(Branch, "_add", side_effect=StoreFull("the disk is full")):
            for has_resigned in (False, True):
                await shop.parent.advance(HUB.force_seconds * 4 // 5)
                await settle(node)
                assert (node.replica.history.operator is None) == has_resigned
        assert node.state.bond == HUB.bond_min_wei


async def test_the_waiting_transactions_of_a_released_operator_are_taken_over(shop):
    released = shop.folder / "first" / "mempool"
    released.parent.mkdir()
    async with shop.node():
        released.write_bytes(msgspec.msgpack.encode([shop.sign(ALICE, 1, value=1)]))
    async with shop.node() as node:
        await node.flush()
    assert not released.exists()
    async with shop.node() as node:
        await shop.pay(node, ALICE, 0)
        assert balance(node, BOB) == 1


@pytest.mark.long
def test_an_operator_on_a_full_disk_refuses_commits_proves_and_recovers(tmp_path, monkeypatch):
    monkeypatch.chdir(REPOSITORY)
    (tmp_path / "disk").mkdir()
    story = [sys.executable, "-m", "tests.childchain.operator.full_disk_story", str(tmp_path)]
    assert "recovered" in run_on_a_disk(tmp_path / "disk", "size=16m", *story)
