"""Payments that need a lingering job's money, or whose own money vanishes."""

# ruff: noqa: F401, F811
import asyncio
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_rules
from noria.bindings.sending import send_transaction
from noria.client.job import setup
from noria.client.linger.closing import free_locked
from noria.client.wallet import Wallet, WalletError
from noria.market.requester.budget import AssignmentBudget
from noria.market.requester.errors import NotFunded
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from tests.client.linger.test_adoption import latest, modules, patience, pool, running, world
from tests.contracts.market import REQUESTER, STRANGER, key_of
from tests.market.lifecycle.world import ACCOUNT, BUDGET

pytestmark = pytest.mark.slow


@pytest.fixture
async def poor(world, monkeypatch):
    """All but 2 NOR of the wallet is in its lingering job."""
    monkeypatch.setenv("NORIA_JOBS", str(world.journal.path))
    world.chain.facts = SimpleNamespace(number=lambda _: 4)
    world.chain.free_locked = partial(free_locked, world.chain)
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


async def test_an_opening_unlocks_money_if_another_script_has_emptied_the_wallet_meanwhile(poor):
    contract = setup.Connected(poor.chain).job_contract(Wallet(key_of(REQUESTER)))
    plan = replace(poor.kind.config.plan, budget=BUDGET // 2)
    assert (await with_refund(poor, contract.open(plan, ACCOUNT))).number == 2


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


async def test_an_adopter_whose_wallet_is_emptied_asks_the_faucet_for_its_refill(world, monkeypatch):
    async def faucet(access, receiver, amount):
        await send_transaction(access, key_of(STRANGER), receiver, b"", value=amount)

    monkeypatch.setattr(setup, "faucet", faucet)
    world.contract = setup.Connected(world.chain).job_contract(Wallet(key_of(REQUESTER)))
    await world.kind.next()
    await world.call()
    await world.spend(await world.contract.balance() - world.cost // 2)
    job = world.kind.job
    await job.lifecycle.refill(job.budget.free)
    assert (await world.contract.job(1)).free == job.budget.free
