"""Payments that need a lingering job's money, or whose own money vanishes."""

# ruff: noqa: F401, F811
import asyncio
import itertools
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from noria.account.wallet import Wallet, WalletError
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_rules
from noria.bindings.sending import TransactionSender, send_transaction
from noria.client.job import setup
from noria.market.requester.budget import AssignmentBudget
from noria.market.requester.errors import NotFunded
from noria.market.requester.lifecycle import unlocking
from noria.portal.relayer.account import RelayerAccount
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from tests.client.linger.lingering import latest, running, world
from tests.contracts.market import REQUESTER, STRANGER, key_of
from tests.inference.streaming.conftest import patience
from tests.market.lifecycle.world import ACCOUNT, BUDGET
from tests.market.miner.conftest import modules, pool

pytestmark = pytest.mark.slow


@pytest.fixture
async def poor(world, monkeypatch):
    """All but 2 NOR of the wallet is in its lingering job."""
    monkeypatch.setenv("NORIA_JOBS", str(world.journal.path))
    world.chain.unlocking = partial(unlocking.unlocking, world.chain, {"close_blocks": 4})
    await world.spend(await world.contract.balance() - 2 * NOR)
    assert latest(world).is_lingering
    return world


async def with_refund(world, payment):
    paying = asyncio.create_task(payment)
    await world.until(lambda: paying.done() or latest(world).state == "closing")
    world.market.pass_blocks((await read_rules(world.chain)).close_blocks)
    world.chain.mine()
    return await paying


async def test_a_transfer_waits_for_the_refund_and_pays_once(poor):
    receiver = PrivateKey.generate().address
    await with_refund(poor, send_transaction(poor.chain, key_of(REQUESTER), receiver, b"", value=BUDGET // 4))
    assert await poor.chain.balance(receiver) == BUDGET // 4
    assert (await poor.contract.job(1)).state is JobState.ENDED
    assert latest(poor).state == "closed"


async def test_a_look_at_the_balance_before_a_payment_unlocks_only_what_the_payment_needs(poor):
    sender = TransactionSender(poor.chain, key_of(REQUESTER))
    assert await sender.balance_for(NOR) < 2 * NOR
    assert latest(poor).is_lingering
    assert await with_refund(poor, sender.balance_for(BUDGET // 4)) > BUDGET // 4


@pytest.mark.long
async def test_a_payment_waits_for_its_turn_but_not_for_ever(poor, monkeypatch):
    async with poor.chain.unlocking(key_of(REQUESTER), 1):
        second = asyncio.create_task(poor.spend(1))
        await asyncio.wait([second], timeout=4 * unlocking.TURN_POLL_SECONDS)
        assert not second.done()
        monkeypatch.setattr(unlocking, "PENDING_SECONDS", 0.05)
        monkeypatch.setattr(unlocking, "REFUND_SECONDS", 0.05)
        await poor.spend(1)
    await second
    assert latest(poor).is_lingering


async def test_pending_transactions_go_first_for_a_limited_time(monkeypatch):
    access = AsyncMock(spec=["head", "nonce", "mined_nonce", "wait_head"])
    access.head = AsyncMock()
    access.wait_head = AsyncMock()
    access.nonce = AsyncMock(return_value=5)
    access.mined_nonce = AsyncMock(side_effect=[4, 4, 5])
    await unlocking.let_payments_pass(access, ACCOUNT)
    assert access.wait_head.await_count == 2

    monkeypatch.setattr(unlocking, "PENDING_SECONDS", 0.01)
    access.mined_nonce = AsyncMock(return_value=4)
    access.wait_head = lambda *_: asyncio.Event().wait()
    await unlocking.let_payments_pass(access, ACCOUNT)
    assert access.mined_nonce.await_count == 1


@pytest.mark.long
async def test_a_payment_does_not_wait_for_transactions_that_follow_it(poor, monkeypatch):
    # A busy node's account sends another transaction in each block.
    mined = itertools.count(4)
    monkeypatch.setattr(poor.chain, "mined_nonce", AsyncMock(side_effect=mined))
    monkeypatch.setattr(poor.chain, "nonce", AsyncMock(side_effect=itertools.count(5)))
    monkeypatch.setattr(poor.chain, "wait_head", AsyncMock(side_effect=[None, AssertionError("it waits on")]))
    await TransactionSender(poor.chain, key_of(REQUESTER)).balance_for(1)
    assert poor.chain.wait_head.await_count == 1


async def test_an_operator_unlocks_money_to_fund_its_relayer(poor):
    address = PrivateKey.generate().address
    relayer = AsyncMock(address=address, _money=BUDGET // 4, _kept=1)
    relayer._replica = SimpleNamespace(access=poor.chain, child=1)
    await with_refund(poor, RelayerAccount.fund(relayer, TransactionSender(poor.chain, key_of(REQUESTER))))
    assert await poor.chain.balance(address) == BUDGET // 4


async def test_an_opening_unlocks_money_if_another_script_has_emptied_the_wallet_meanwhile(poor):
    contract = setup.Connected(poor.chain).job_contract(Wallet(key_of(REQUESTER)))
    plan = replace(poor.kind.config.plan, budget=BUDGET // 2)
    assert (await with_refund(poor, contract.open(plan, ACCOUNT))).number == 2


async def test_a_default_budget_comes_from_the_sponsor_without_a_wait_for_a_refund(poor, monkeypatch):
    async def faucet(access, receiver, amount):
        await send_transaction(access, key_of(STRANGER), receiver, b"", value=amount)

    monkeypatch.setattr(setup, "faucet", faucet)
    async with asyncio.timeout(30):
        budget = await setup.choose_budget(setup.Connected(poor.chain), Wallet(key_of(REQUESTER)), BUDGET)
    assert (budget, latest(poor).is_lingering) == (BUDGET, True)


async def test_an_opening_outlives_a_reverted_payment_of_the_faucet(world, monkeypatch):
    payments = []

    async def faucet(access, receiver, amount):
        if len(payments) == 2:
            raise WalletError("it is displaced")
        payments.append(await send_transaction(access, key_of(STRANGER), receiver, b"", value=amount))

    monkeypatch.setattr(setup, "faucet", faucet)
    await world.miners[0].stop()
    wallet = Wallet(PrivateKey.generate())
    connected = setup.Connected(world.chain)
    contract = connected.job_contract(wallet)
    before = world.head()
    await setup.fund(connected, wallet, BUDGET)
    world.fork(before)
    assert (await contract.open(world.kind.config.plan, ACCOUNT)).number == 2
    with pytest.raises(NotFunded):
        await contract.open(world.kind.config.plan, ACCOUNT)


def test_earlier_spending_does_not_enlarge_the_first_voucher():
    unit = {"outstanding": 1, "window": 1, "fuel_limit": 10**6, "expected_fuel": None}
    fresh = AssignmentBudget(price=1, cap=80)
    adopted = AssignmentBudget(price=1, cap=880, allowed=800, received=800, verified=800, earlier=800)
    assert adopted.target_total(**unit) - 800 == fresh.target_total(**unit) == 10


@pytest.mark.long
async def test_an_adopter_whose_wallet_is_emptied_asks_the_faucet_for_its_refill(world, monkeypatch):
    async def faucet(access, receiver, amount):
        await send_transaction(access, key_of(STRANGER), receiver, b"", value=amount)

    monkeypatch.setattr(setup, "faucet", faucet)
    world.contract = setup.Connected(world.chain).job_contract(Wallet(key_of(REQUESTER)))
    await world.kind.next()
    await world.call()
    await world.spend(await world.contract.balance() - world.cost // 2)
    job = world.kind.job
    job.budget.begin_raise(0, job.budget.available)
    await job.lifecycle.escrow.refill()
    job.budget.assignments[0].raising = 0
    assert (await world.contract.job(1)).free == job.budget.free
