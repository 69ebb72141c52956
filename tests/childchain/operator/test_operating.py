"""Sequencing and committing, through crashes and trouble on the main chain."""

import asyncio
from dataclasses import replace

import pytest

from noria.bindings.access import ChainAccessError, Head
from noria.childchain.hub import calls, views
from noria.childchain.operator import policy, service
from noria.childchain.operator.anchors import Anchor, ParentClock
from noria.primitives import rlp
from noria.primitives.types import NOR
from tests.childchain.operator.shop import ALICE, BOB, CAROL, HUB, OWNER, POLICY, TIP, balance, settle

pytestmark = pytest.mark.slow


@pytest.mark.long
async def test_entries_are_committed_at_once_and_payments_after_the_interval(shop):
    async with shop.node() as node:
        assert (balance(node, ALICE), node.replica.safe.number) == (100 * NOR, 1)
        for nonce in range(3):
            await shop.pay(node, ALICE, nonce, value=NOR)
            await shop.parent.mine()
            await settle(node)
        assert (node.chain.head.number, node.replica.safe.number) == (4, 1)
        await shop.commit(node)
        await shop.commit(node)
        assert node.replica.safe_count == 2
        assert balance(node, OWNER) == 3 * 21_000 * TIP


async def test_a_deposit_waits_for_finality_but_not_for_ever(shop):
    async with shop.node() as node:
        await shop.parent.mine(3)
        shop.parent.finality_lag = 3
        await shop.deposit(BOB)
        await shop.parent.advance(HUB.force_seconds // 2 - 1)
        await settle(node)
        assert balance(node, BOB) == 0
        await shop.parent.mine()
        await settle(node)
        assert balance(node, BOB) == 100 * NOR
        assert node.replica.history.inbox_taken == 2


@pytest.mark.long
async def test_overdue_entries_come_first_and_share_one_batch(shop):
    async with shop.node() as node:
        for _ in range(35):
            await shop.deposit(CAROL, 1)
        await shop.parent.advance(HUB.force_seconds + 1)
        await shop.pay(node, ALICE, 0, value=NOR)
        await settle(node)
        assert (node.replica.safe_count, node.replica.safe.number) == (2, 4)
        assert (balance(node, CAROL), balance(node, BOB)) == (35, NOR)


@pytest.mark.long
async def test_full_batches_are_sent_together(shop):
    async with shop.node() as node:
        for nonce in range(4):
            await shop.pay(node, ALICE, nonce, data=b"\xff" * 118_000, gas=5_000_000)
        await shop.parent.mine()
        await node.step()
        await node.operator.committer.sending
        assert (await views.read_child(shop.parent.access, 1)).batches == 4
        await shop.commit(node)


@pytest.mark.long
@pytest.mark.parametrize("step", ["built", "sending", "mined"])
async def test_a_restart_keeps_every_announced_block(shop, step):
    async with shop.node() as node:
        await shop.pay(node, ALICE, 0, value=NOR)
        await shop.parent.advance(60)
        if step != "built":
            await node.step()
        if step == "mined":
            await node.operator.committer.sending
        last = await shop.pay(node, ALICE, 1, value=NOR)
    async with shop.node() as node:
        await shop.commit(node)
        assert node.safe() == last.block_hash


@pytest.mark.long
async def test_a_new_machine_continues_from_the_last_commit(shop):
    async with shop.node() as node:
        await shop.pay(node, ALICE, 0, value=1)
        await shop.commit(node)
        await shop.pay(node, ALICE, 1, value=10)
    async with shop.node("second") as node:
        await shop.pay(node, ALICE, 1, value=100)
        await shop.commit(node)
    async with shop.node() as node:
        assert balance(node, BOB) == 101


@pytest.mark.long
async def test_two_machines_with_one_key_merge_their_transactions(shop):
    await shop.deposit(CAROL)
    async with shop.node() as first, shop.node("second") as second:
        await shop.pay(first, ALICE, 0, value=1)
        await shop.pay(second, CAROL, 0, value=10)
        await shop.commit(first)
        await settle(second)
        await shop.commit(second)
        await settle(first)
        assert balance(first, BOB) == balance(second, BOB) == 11


async def test_a_dropped_commit_is_posted_again(shop):
    async with shop.node() as node:
        paid, before = await shop.pay(node, ALICE, 0), shop.parent.chain.head.hash
        await shop.commit(node)
        await shop.parent.revert_to(before)
        await shop.commit(node)
        assert node.safe() == paid.block_hash


@pytest.mark.long
async def test_a_dropped_deposit_is_undone_and_other_payments_stay(shop):
    async with shop.node() as node:
        before = shop.parent.chain.head.hash
        await shop.deposit(CAROL)
        await settle(node)
        await shop.pay(node, CAROL, 0, value=10)
        await shop.pay(node, ALICE, 0, value=1)
        await shop.parent.revert_to(before)
        await settle(node)
        await shop.commit(node)
        assert (balance(node, CAROL), balance(node, BOB)) == (0, 1)


async def test_a_halt_pauses_the_child_and_expired_blocks_keep_their_order(shop):
    async with shop.node() as node:
        await shop.pay(node, ALICE, 0, value=2 * NOR)
        await shop.pay(node, BOB, 0, CAROL.address, NOR, tip=2 * TIP)
        shop.skew = HUB.force_seconds
        (waiting,) = await node.submit([shop.sign(ALICE, 1)])
        assert waiting in node.chain.mempool
        assert "no commit" in node.operator.sequencer.paused
        await shop.parent.advance(HUB.force_seconds)
        shop.skew = 0
        await settle(node)
        await node.chain.wait_for_transaction(waiting, 120)
        await shop.commit(node)
        assert balance(node, CAROL) == NOR


@pytest.mark.long
async def test_the_child_outlasts_an_unreachable_main_chain(shop, monkeypatch):
    failed = asyncio.Event()

    async def unreachable():
        failed.set()
        raise ChainAccessError("no answer")

    async with shop.node() as node:
        with monkeypatch.context() as patch:
            patch.setattr(shop.parent.access, "head", unreachable)
            paid = await shop.pay(node, ALICE, 0)
            flushing = asyncio.create_task(node.flush())
            await failed.wait()
        await flushing
        assert node.safe() == paid.block_hash


async def test_an_idle_development_chain_is_made_to_mine(shop):
    async with shop.node(policy=replace(POLICY, commit_seconds=0)) as node:
        shop.skew = 2
        paid = await shop.pay(node, ALICE, 0)
        await settle(node)
        assert node.safe() == paid.block_hash


async def test_transactions_wait_while_too_much_is_uncommitted(shop, monkeypatch):
    monkeypatch.setattr(policy, "BACKLOG_BYTES_MAX", 100)
    async with shop.node() as node:
        await shop.pay(node, ALICE, 0)
        (waiting,) = await node.submit([shop.sign(ALICE, 1)])
        assert waiting in node.chain.mempool
        await shop.parent.advance(60)
        await settle(node)
        assert (await node.chain.wait_for_transaction(waiting, 120)).block_number == 3


async def test_blocks_and_batches_keep_to_the_allowance_of_work(shop, monkeypatch):
    async def two_small_blocks(*_):
        return 500_000

    monkeypatch.setattr(service, "read_work_left", two_small_blocks)
    async with shop.node() as node:
        for nonce in range(3):
            await shop.pay(node, ALICE, nonce)
        assert "limit on work" in node.operator.sequencer.paused
        await shop.commit(node)
        assert [node.replica.history.batch(n).count for n in (2, 3)] == [2, 1]
        assert node.operator.sequencer.paused is None


async def test_the_operator_keeps_money_for_a_proof(shop):
    parent = shop.parent
    async with shop.node() as node:
        await shop.pay(node, ALICE, 0)
        await parent.transact(
            OWNER, b"", await parent.access.balance(OWNER.address) - NOR // 100, BOB.address
        )
        await parent.advance(60)
        await settle(node)
        assert node.replica.safe_count == 1
        assert "send money" in node.operator.sequencer.paused
        await parent.transact(BOB, b"", NOR, OWNER.address)
        await shop.commit(node)
        assert node.operator.sequencer.paused is None


@pytest.mark.long
async def test_the_lowest_price_pays_for_a_batch_of_transfers(shop):
    access = shop.parent.access
    async with shop.node() as node:
        before, tip = await access.balance(OWNER.address), node.chain.mempool.min_tip
        hashes = await node.submit([shop.sign(ALICE, n, value=10**15, tip=tip) for n in range(900)])
        await node.chain.wait_for_transaction(hashes[-1], 120)
        await node.flush()
        assert balance(node, OWNER) > before - await access.balance(OWNER.address) > 0


async def test_a_former_operator_builds_nothing_but_still_proves(shop):
    async with shop.node() as node:
        await shop.pay(node, ALICE, 0)
        batch = node.replica.history.last_batch
        await shop.parent.transact(OWNER, calls.halt_call(1))
        await shop.parent.transact(BOB, calls.challenge_call(batch, 0), 5 * NOR)
        await settle(node)
        await node.follower.settle()
        assert node.chain.head.hash == batch.last_hash
        assert (await node.submit([shop.sign(ALICE, 1)]))[0].kind == "not-operator"
        assert await views.read_open_challenges(shop.parent.access, batch.hash) == 0


@pytest.mark.parametrize(("blocks", "expected"), [(1, 1_130), (100, 1_100)])
def test_the_clock_follows_a_jump_but_not_a_burst_of_blocks(blocks, expected):
    wall = 1_000
    clock = ParentClock(lambda: wall, Head(0, b"a", 1_000, 7))
    clock.observe(Head(blocks, b"b", 1_100, 7))
    wall += 30
    assert clock.now() == expected


@pytest.mark.parametrize("item", [b"", bytes(20), [], [[]] * 20, [b"\x01" * 40] * 20])
def test_a_malformed_header_is_refused(item):
    with pytest.raises(ChainAccessError, match="malformed"):
        Anchor.decode(rlp.encode(item))
