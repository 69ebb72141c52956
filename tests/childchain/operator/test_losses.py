"""The suggested price is accepted, a quiet child confirms, and both cost the operator a bounded amount."""

from dataclasses import replace
from itertools import count
from unittest.mock import AsyncMock

import pytest
from eth_account import Account

from noria.account.providers.rpc_access import RpcAccess
from noria.childchain.operator import execution, service
from noria.childchain.operator.loss_budget import BUDGET_GAS, REFILL_GAS_PER_SECOND, SPARE_GAS, LossBudget
from noria.childchain.operator.policy import EMPTY_BLOCKS
from noria.childchain.rules import MAX_TRANSACTION_BYTES, MAX_WORK
from noria.portal.relayer.account import RelayerAccount, relayer_key
from noria.primitives.hexes import format_data
from noria.primitives.types import GWEI, NOR
from tests.childchain.operator.shop import ALICE, BOB, CAROL, OWNER, POLICY, balance, serving, settle

pytestmark = pytest.mark.slow

PRICE = 100 * GWEI
COMMIT_GAS = 155_000
CONFIRMING = replace(POLICY, empty_blocks=EMPTY_BLOCKS)
TEXT = b"w" * 1_000
SHAPES = [
    (b"w" * 118_000, 0),
    (bytes(118_000), 0),
    (b"w" * 73_000, 1_306),
    (bytes(102_000), 456),
    (b"", 3_500),
]
"""Calldata and the number of keys in an access list. The mixtures use the least gas for their bytes."""


@pytest.fixture(autouse=True)
def steady_price(shop, monkeypatch):
    async def tip():
        return PRICE - (await shop.parent.access.head()).base_fee

    monkeypatch.setattr(shop.parent.access, "tip", tip)


def sign(shop, key, nonce, tip, data=b"", keys=0):
    if not keys:
        return shop.sign(key, nonce, data=data, gas=MAX_WORK if data else 21_000, tip=tip, fee=tip + 7)
    access = [{"address": format_data(BOB.address), "storageKeys": ["0x" + "11" * 32] * keys}]
    fields = {"chainId": shop.chain_id, "nonce": nonce, "to": BOB.address, "gas": MAX_WORK, "data": data}
    signed = Account.sign_transaction(fields | {"gasPrice": tip + 7, "accessList": access}, key.secret)
    return bytes(signed.raw_transaction)


async def send(shop, node, *arguments):
    [outcome] = await node.submit([sign(shop, *arguments)])
    return outcome


async def include(shop, node, *arguments):
    outcome = await send(shop, node, *arguments)
    assert isinstance(outcome, bytes), outcome
    assert outcome not in node.chain.mempool


async def commit_gas(shop, node):
    """Commit everything, and return the gas that the main chain has charged."""
    chain = shop.parent.chain
    first = chain.head.number + 1
    await shop.commit(node)
    hashes = map(chain.engine.canonical_hash, range(first, chain.head.number + 1))
    return sum(chain.engine.header(each).gas_used for each in hashes)


@pytest.mark.long
async def test_an_adversary_with_gaps_and_restarts_takes_no_more_than_the_budget(shop):
    start = shop.parent.now()
    spent = 0
    for shape in [*SHAPES[:3], (TEXT * 20, 0), (TEXT, 0)]:
        async with shop.node() as node:
            tip = node.chain.mempool.min_tip
            nonce = node.chain.engine.account(node.chain.head.hash, ALICE.address).nonce
            # Behind a gap, each is admitted against the same budget.
            for later in (1, 2):
                await send(shop, node, ALICE, nonce + later, tip, *shape)
            await include(shop, node, ALICE, nonce, PRICE // 2)
            await send(shop, node, ALICE, nonce + 3, tip)
            node.operator.is_stopping = True
            spent += await commit_gas(shop, node)
            loss = spent - balance(node, OWNER) // PRICE
            fixed = COMMIT_GAS * (node.replica.safe_count - 1)
            assert loss - fixed <= BUDGET_GAS + REFILL_GAS_PER_SECOND * (shop.parent.now() - start)
    assert loss > BUDGET_GAS


@pytest.mark.long
async def test_any_data_runs_at_the_suggested_price_and_the_budget_counts_its_real_cost(shop):
    async with shop.node() as node:
        budget = node.chain.mempool.budget
        for nonce, shape in enumerate(SHAPES):
            budget.spend(BUDGET_GAS)
            before = balance(node, OWNER)
            await include(shop, node, ALICE, nonce, node.operator.price, *shape)
            counted = (balance(node, OWNER) - before) // PRICE - budget.gas()
            real = await commit_gas(shop, node)
            assert real - COMMIT_GAS <= counted <= 1.1 * real


async def test_a_block_for_each_cheap_transfer_uses_up_the_budget(shop):
    async with shop.node() as node:
        pool = node.chain.mempool
        pool.budget.spend(BUDGET_GAS - 10_000)
        for nonce in count():
            if not isinstance(await send(shop, node, ALICE, nonce, pool.min_tip), bytes):
                break
            assert nonce < 6
        await include(shop, node, ALICE, nonce, PRICE // 2)


async def test_each_tip_counts_for_its_own_gas_and_the_relayers_tips_do_not(shop):
    async with shop.node() as node:
        await shop.pay(node, ALICE, 0, RelayerAccount(node, OWNER).address, 50 * NOR, tip=PRICE, fee=PRICE)
        budget = node.chain.mempool.budget
        budget.spend(BUDGET_GAS)
        relayer = relayer_key(OWNER, 1)
        await include(shop, node, relayer, 0, 1, TEXT)
        await node.submit([sign(shop, relayer, 1, 20 * PRICE, TEXT), sign(shop, ALICE, 1, PRICE)])
        assert node.operator.sequencer.backlog[-1].transactions == 2
        assert 13_000 < budget.gas() < 15_000


async def test_an_admitted_transaction_waits_visibly_blocks_nobody_and_is_not_overtaken(shop, monkeypatch):
    monkeypatch.setattr(execution, "ROUND_CANDIDATES", 1)
    await shop.deposit(CAROL)
    async with (
        shop.node() as node,
        serving(node) as operator,
        RpcAccess(operator.url) as upstream,
        shop.follower(upstream) as follower,
        serving(follower) as rpc,
    ):
        pool = node.chain.mempool
        assert node.operator.price == PRICE // 2
        replaced = await send(shop, node, ALICE, 1, PRICE // 4)
        large = await send(shop, node, ALICE, 1, PRICE // 2, TEXT * 10)
        small = await send(shop, node, CAROL, 1, PRICE * 6 // 10, TEXT)
        assert (await rpc("noria_poolStatus", format_data(replaced)))["status"] == "dropped"
        assert "earlier nonce" in (await rpc("noria_poolStatus", format_data(large)))["reason"]
        pool.budget.spend(BUDGET_GAS - 100_000)
        for key in (ALICE, CAROL):
            await include(shop, node, key, 0, PRICE * 4 // 10)
        await send(shop, node, CAROL, 2, PRICE)
        for each in (large, small):
            assert "it needs a tip of" in (await rpc("noria_poolStatus", format_data(each)))["reason"]
        assert (await send(shop, node, ALICE, 1, PRICE // 2, TEXT * 10)).kind == "already-known"
        assert (await send(shop, node, ALICE, 2, PRICE // 2, TEXT)).kind == "underpriced"
        await shop.parent.advance(200)
        await settle(node)
        for each in (large, small):
            await node.chain.wait_for_transaction(each, 120)
            assert await rpc("noria_poolStatus", format_data(each)) is None


async def test_transactions_that_have_not_run_neither_raise_the_price_nor_keep_others_out(shop):
    await shop.deposit(CAROL)
    async with shop.node() as node:
        pool = node.chain.mempool
        node.operator.sequencer.hold = "the test takes the round"
        for key in (ALICE, CAROL):
            for nonce in range(3):
                await send(shop, node, key, nonce, pool.min_tip, *SHAPES[0])
        assert len(pool.next_round()) == 2
        assert node.operator.price == PRICE // 2
        assert isinstance(await send(shop, node, CAROL, 3, pool.min_tip, *SHAPES[0]), bytes)


async def test_waiting_transactions_outlast_a_restart_and_a_failed_start(shop):
    saved = shop.folder / "first" / "mempool.sqlite"
    async with shop.node() as node:
        node.operator.sequencer.hold = "paused"
        waiting = await send(shop, node, ALICE, 0, PRICE // 2, TEXT * 10)
        gapped = await send(shop, node, ALICE, 2, PRICE)
        node.chain.mempool.budget.spend(BUDGET_GAS)
        await node.flush()
    async with shop.node() as node:
        assert waiting in node.chain.mempool
    await shop.parent.advance(300)
    async with shop.node() as node:
        await node.chain.wait_for_transaction(waiting, 120)
        assert gapped in node.chain.mempool
    saved.write_bytes(b"\x91" * 4_096)
    async with shop.node() as node:
        assert len(node.chain.mempool) == 0


async def test_admission_refuses_what_no_block_holds(shop):
    async with shop.node() as node:
        data = bytes(100_000 + MAX_TRANSACTION_BYTES - len(sign(shop, ALICE, 0, PRICE, bytes(100_000))))
        assert (await send(shop, node, ALICE, 1, PRICE, data + b"\0")).kind == "oversized"
        await include(shop, node, ALICE, 0, PRICE, data)
        [refusal] = await node.submit([shop.sign(ALICE, 1, gas=node.chain.head.gas_limit)])
        assert "half of the gas limit" in refusal.message


def test_the_budget_outlasts_a_damaged_file_and_a_clock_that_goes_back(tmp_path):
    path = tmp_path / "budget"
    path.write_bytes(b"\xff")
    now = 10**9
    LossBudget(lambda: now, path).spend(1_000_000)
    budget = LossBudget(lambda: now, path)
    assert budget.gas() == BUDGET_GAS - 1_000_000
    now -= 10**6
    assert budget.gas() == 0
    now += 1
    assert budget.gas() == REFILL_GAS_PER_SECOND


async def test_empty_blocks_share_a_payments_commit_and_add_less_than_a_third(shop):
    async with shop.node() as node:
        await include(shop, node, ALICE, 0, PRICE)
        alone = await commit_gas(shop, node)
    async with shop.node(policy=CONFIRMING) as node:
        await include(shop, node, ALICE, 1, PRICE)
        paid = node.chain.head.number
        for seconds, blocks in ((1, 0), (2, 4), (4, 8)):
            shop.skew = seconds
            await settle(node)
            assert node.chain.head.number == paid + blocks
        shop.skew = 0
        real = await commit_gas(shop, node)
        assert real < alone * 4 / 3
        assert await commit_gas(shop, node) == 0
        assert node.chain.head.number == paid + EMPTY_BLOCKS
        assert await node.operator.sequencer.refresh()
        await shop.commit(node)
        assert node.chain.head.number == paid + EMPTY_BLOCKS + 1


async def test_without_spare_budget_empty_blocks_come_only_with_the_commit(shop):
    async with shop.node(policy=CONFIRMING) as node:
        node.chain.mempool.budget.spend(BUDGET_GAS - SPARE_GAS + 100_000)
        await include(shop, node, ALICE, 0, PRICE)
        await shop.parent.advance(10)
        await settle(node)
        assert node.chain.head.number == 2
        await shop.deposit(BOB)  # An entry makes the commit due.
        await settle(node)
        assert node.chain.head.number == node.replica.safe.number == 2 + EMPTY_BLOCKS


async def test_empty_blocks_keep_to_the_allowance_of_work(shop, monkeypatch):
    monkeypatch.setattr(service, "read_work_left", AsyncMock(return_value=700_000))
    async with shop.node(policy=CONFIRMING) as node:
        await include(shop, node, ALICE, 0, PRICE)
        await shop.commit(node)
        assert node.replica.history.last_batch.count == 3
