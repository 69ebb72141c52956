"""The operator stays within the hub's limits, whatever strangers send."""

from dataclasses import replace

import pytest

from noria.childchain.hub import calls, views
from noria.childchain.hub.limits import RATE_MIN, Limits
from noria.childchain.operator import sequencer, service
from noria.childchain.operator.errors import OperatorError
from noria.childchain.operator.policy import Policy
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.store import ReplicaError
from noria.childchain.rules import MAX_WORK
from noria.execution.spec.forks import SAFEGUARDS
from noria.execution.spec.hub_parameters import MAIN_HUB
from noria.execution.system_contracts import CHAIN_HUB
from noria.primitives.types import NOR
from tests.childchain.flood import flood
from tests.childchain.operator.shop import ALICE, BOB, HUB, OWNER, Shop, balance, settle
from tests.childchain.parent import BEFORE_SAFEGUARDS, GENESIS_TIME, local_parent

SMALL = replace(HUB, window_seconds=2_000)
"""It saves up the least allowance: ten minutes."""
BURNER = {"to": b"", "data": b"\xfe", "gas": MAX_WORK}


@pytest.fixture
async def rated(tmp_path, monkeypatch):
    monkeypatch.setattr(sequencer, "ANSWER_SECONDS", 120)
    async with local_parent(tmp_path / "parent", SMALL) as parent:
        await parent.transact(OWNER, calls.create_call(RATE_MIN), HUB.bond_min_wei)
        shop = Shop(parent, tmp_path)
        await shop.deposit(ALICE)
        yield shop


@pytest.mark.long
async def test_300_full_entries_do_not_stop_a_child_with_the_lowest_rate(rated):
    async with rated.node() as node:
        await flood(rated.parent, 3)
        await settle(node)
        assert (node.replica.history.inbox_taken, node.operator.sequencer.paused) == (301, None)
        await rated.pay(node, ALICE, 0, value=NOR)
        await rated.commit(node)


@pytest.mark.long
async def test_transactions_pause_at_half_of_the_allowance_and_entries_go_on(rated):
    async with rated.node() as node:
        nonce = 0
        while not node.operator.sequencer.paused:
            await rated.pay(node, ALICE, nonce, **BURNER)
            nonce += 1
        assert (nonce, "limit on work" in node.operator.sequencer.paused) == (69, True)
        await rated.deposit(BOB, 5)
        await settle(node)
        assert (balance(node, BOB), node.safe()) == (5, node.chain.head.hash)
        rated.skew = 10  # The main chain is idle.
        await settle(node)
        assert node.operator.sequencer.paused is None


@pytest.mark.soak
async def test_an_operator_that_returns_late_works_off_more_entries_than_a_batch_holds(shop):
    await flood(shop.parent, 20)
    await shop.parent.advance(HUB.force_seconds * 16 // 10)
    async with shop.node() as node:
        history = node.replica.history
        assert (history.inbox_taken, history.operator) == (2_001, OWNER.address)
        assert history.batch(1).inbox < 2_001


async def test_transactions_pause_before_the_pending_batches_reach_the_limit(shop, monkeypatch):
    monkeypatch.setattr(service, "PAUSE_BATCHES", 2)
    async with shop.node() as node:
        assert node.operator.sequencer.paused is None
        for _ in range(2):
            await shop.deposit(BOB, 1)
            await settle(node)
            assert "batches are pending" in node.operator.sequencer.paused
        assert node.replica.history.inbox_taken == 3
        await shop.parent.advance(HUB.window_seconds)
        await node.follower.settle()
        await settle(node)
        assert node.operator.sequencer.paused is None


async def test_blocks_are_replaced_after_an_hour_on_a_child_with_a_rate(tmp_path):
    async with local_parent(tmp_path / "parent", replace(MAIN_HUB, block_seconds=0)) as parent:
        await parent.transact(OWNER, calls.create_call(RATE_MIN), HUB.bond_min_wei)
        shop = Shop(parent, tmp_path)
        await shop.deposit(ALICE)
        async with shop.node() as node:
            await shop.pay(node, ALICE, 0, value=NOR)
            await parent.advance(3_600)
            await settle(node)
            await shop.commit(node)
            assert balance(node, BOB) == NOR


def test_the_policy_pauses_at_half_of_the_age():
    lag = Limits.of(MAIN_HUB, RATE_MIN).lag_seconds
    assert Policy.of(MAIN_HUB.force_seconds, lag_seconds=lag).pause_seconds == 1_800
    with pytest.raises(OperatorError, match="older than 3600 s: choose 0 to 1800 s"):
        Policy.of(MAIN_HUB.force_seconds, 1_801, lag_seconds=lag)


@pytest.mark.long
async def test_a_running_operator_crosses_the_fork(tmp_path):
    forks = (*BEFORE_SAFEGUARDS, (SAFEGUARDS, GENESIS_TIME + 1_000))
    async with local_parent(tmp_path / "parent", HUB, forks=forks) as parent:
        await parent.transact(OWNER, calls.create_call(), HUB.bond_min_wei)
        shop = Shop(parent, tmp_path)
        await shop.deposit(ALICE)
        async with shop.node() as node:
            await shop.pay(node, ALICE, 0, value=NOR)
            await shop.commit(node)
            await shop.pay(node, ALICE, 1, value=NOR)
            assert not await views.has_safeguards(parent.access)
            await parent.advance(1_000)
            await parent.transact(ALICE, calls.deposit_call(1, BOB.address, NOR), 2 * NOR)
            await shop.commit(node)
        async with shop.node() as node:
            assert balance(node, BOB) == 3 * NOR


async def test_a_follower_stops_at_an_unknown_genesis(shop, monkeypatch):
    async def unknown(*_):
        return b"\1" * 32

    monkeypatch.setattr("noria.childchain.replica.chain.read_genesis", unknown)
    with pytest.raises(ReplicaError, match=r"unknown genesis.*update Noria"):
        await Replica.open(shop.parent.access, 1, shop.folder / "new")


async def test_an_older_child_refuses_money_for_the_hubs_address(shop):
    async with shop.node() as node:
        data = calls.deposit_call(1, ALICE.address)
        [refusal] = await node.submit([shop.sign(ALICE, 0, CHAIN_HUB, NOR, data=data, gas=50_000)])
        assert (refusal.kind, "on the main chain" in refusal.message) == ("wrong-chain", True)
