"""Users pay for their data, and an operator that cannot commit resigns before it is fined."""

from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from noria.account.jobs.search import AccountJobs
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import CallReverted, ChainAccessError
from noria.bindings.sending import TransactionSender
from noria.bindings.transactions import NEEDED_TIP
from noria.childchain.client.payments import sign_payment, submit
from noria.childchain.hub import calls, views
from noria.childchain.operator.loss_budget import BUDGET_GAS
from noria.execution.fees import DEFAULT_TIP
from noria.operate.network.group import leaving
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from tests.childchain.operator.shop import ALICE, BOB, HUB, OWNER, POLICY, balance, serving, settle

pytestmark = pytest.mark.slow

DATA = b"\1" * 100_000


def charge(shop, monkeypatch, tip):
    """Set the tip that the main chain suggests."""

    async def suggest():
        return tip

    monkeypatch.setattr(shop.parent.access, "tip", suggest)


@pytest.fixture(autouse=True)
def usual_tip(shop, monkeypatch):
    charge(shop, monkeypatch, DEFAULT_TIP)


async def test_a_transaction_pays_for_its_data_or_learns_the_tip(shop):
    access = shop.parent.access
    async with shop.node() as node:
        node.chain.mempool.budget.spend(BUDGET_GAS)

        async def offer(tip):
            [outcome] = await node.submit(
                [shop.sign(ALICE, 0, data=DATA, gas=4_100_000, tip=tip, fee=tip + 7)]
            )
            return outcome

        refusal = await offer(node.chain.mempool.min_tip)
        assert refusal.kind == "underpriced"
        needed = int(NEEDED_TIP.search(refusal.message)[1])
        assert (await offer(needed * 999 // 1000)).kind == "underpriced"
        before = await access.balance(OWNER.address)
        assert isinstance(await offer(needed * 1001 // 1000), bytes)
        await shop.commit(node)
        assert balance(node, OWNER) >= 0.9 * (before - await access.balance(OWNER.address))


async def test_a_transfer_needs_only_the_lowest_tip(shop):
    async with shop.node() as node:
        tip = node.chain.mempool.min_tip
        await shop.pay(node, ALICE, 0, value=NOR + 1, tip=tip, fee=tip + 7)
        assert balance(node, BOB) == NOR + 1


async def test_a_client_repeats_with_the_named_tip_up_to_its_limit(shop):
    async with shop.node() as node, serving(node) as rpc, RpcAccess(rpc.url) as operator:
        sign = partial(sign_payment, operator, ALICE, BOB.address, 5, DATA[:20_000])
        first = await sign()
        node.chain.mempool.budget.spend(BUDGET_GAS)
        with pytest.raises(ChainAccessError, match=r"exceeds the fee limit.*--nonce 0"):
            await submit(operator, first, partial(sign, max_fee=first.max_cost))
        assert (await submit(operator, first, sign)).ok
        assert (balance(node, BOB), await operator.nonce(ALICE.address)) == (5, 1)


@pytest.mark.long
@pytest.mark.parametrize("price", [1, 5 * DEFAULT_TIP])
async def test_a_fixed_price_is_paid_as_it_is(shop, price):
    async with (
        shop.node(policy=replace(POLICY, price=price)) as node,
        serving(node) as rpc,
        RpcAccess(rpc.url) as operator,
    ):
        result = await submit(operator, await sign_payment(operator, ALICE, BOB.address, 5, DATA[:1_000]))
        assert balance(node, OWNER) == result.gas_used * price


@pytest.mark.long
@pytest.mark.parametrize("price", [None, 5 * DEFAULT_TIP, 10**15])
async def test_the_general_sender_follows_the_operators_price_within_its_limit(shop, price):
    async with (
        shop.node(policy=replace(POLICY, price=price)) as node,
        serving(node) as rpc,
        RpcAccess(rpc.url) as operator,
    ):
        sending = TransactionSender(operator, ALICE).send_call(BOB.address, DATA[:20_000], 5)
        if price == 10**15:
            with pytest.raises(ChainAccessError, match="underpriced"):
                await sending
        else:
            await sending
        assert balance(node, BOB) == (0 if price == 10**15 else 5)


async def test_a_higher_price_does_not_undo_an_announced_payment(shop, monkeypatch):
    async with shop.node() as node:
        await shop.pay(node, ALICE, 0, value=NOR, tip=node.operator.price)
        announced = node.chain.head.hash
        charge(shop, monkeypatch, 100 * DEFAULT_TIP)
        await shop.parent.advance(HUB.force_seconds)
        await settle(node)
        await shop.commit(node)
        assert node.chain.head.hash != announced
        assert balance(node, BOB) == NOR


async def operator_of(shop):
    return (await views.read_child(shop.parent.access, 1)).operator


async def test_an_operator_without_gas_money_resigns_and_keeps_its_bond(shop):
    async with shop.node() as node:
        await node.sender.send_call(
            BOB.address, b"", await shop.parent.access.balance(OWNER.address) - NOR // 100
        )
        await shop.deposit(BOB, 1)
        for seconds, operator in (
            (HUB.force_seconds * 14 // 10, OWNER.address),
            (HUB.force_seconds // 5, None),
        ):
            await shop.parent.advance(seconds)
            for _ in range(2):
                await settle(node)
            assert await operator_of(shop) == operator
        await shop.parent.advance(HUB.force_seconds)
        with pytest.raises(CallReverted, match="no operator"):
            await shop.parent.transact(BOB, calls.halt_call(1))
        assert (await views.read_child(shop.parent.access, 1)).bond == HUB.bond_min_wei


async def test_the_bond_of_a_resigned_operator_counts_among_its_keys_holdings(shop, monkeypatch):
    async def no_bond(*_):
        return SimpleNamespace(bond=0, unbonding=0)

    async def no_jobs(*_, **__):
        return AccountJobs([], 0)

    monkeypatch.setattr(leaving, "standing_of", no_bond)
    monkeypatch.setattr(leaving, "find_jobs", no_jobs)
    await shop.parent.transact(OWNER, calls.halt_call(1))
    found = await leaving.holdings(shop.parent.access, OWNER.address)
    assert any("1000 NOR that the children's hub owes" in line.replace(",", "") for line in found), found


@pytest.mark.long
@pytest.mark.parametrize(("error", "operator"), [(CallReverted, None), (ChainAccessError, OWNER.address)])
async def test_only_a_refused_commit_leads_to_resigning(shop, monkeypatch, error, operator):
    access = shop.parent.access
    real = access.call

    async def call(to, data, *, sender=None, **options):
        if sender == OWNER.address:
            raise error("no commit")
        return await real(to, data, sender=sender, **options)

    async with shop.node() as node:
        monkeypatch.setattr(access, "call", call)
        await shop.deposit(BOB, 1)
        await shop.parent.advance(HUB.force_seconds * 16 // 10)
        for _ in range(4):
            await node.step()
            if sending := node.operator.committer.sending:
                await sending
        assert await operator_of(shop) == operator


@pytest.mark.long
async def test_an_operator_that_returns_late_commits_instead_of_resigning(shop):
    async with shop.node():
        await shop.deposit(BOB, 1)
    await shop.parent.advance(HUB.force_seconds * 19 // 10)
    async with shop.node() as node:
        await settle(node)
        assert (await operator_of(shop), node.replica.history.inbox_taken) == (OWNER.address, 2)


async def test_a_watcher_warns_while_a_thief_could_outbid_it(shop):
    key = PrivateKey(b"\x09" * 32)
    await shop.parent.transact(ALICE, b"", 2 * NOR, key.address)
    async with shop.node("watcher", key=key, policy=None) as watcher, serving(watcher) as rpc:
        assert (await rpc("noria_child"))["warning"] is None
        for user in (ALICE, BOB):
            await shop.deposit(user, 7_450 * NOR)
        await watcher.step()
        assert "keep at least 3 NOR" in (await rpc("noria_child"))["warning"]
