"""Deposits, withdrawals and claims without a replica, and what a lying node can do to them."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.execution_access import ExecutionAccess
from noria.childchain.client.completion import await_deposit, await_withdrawal, claim
from noria.childchain.client.deposits import deposit
from noria.childchain.client.errors import ClaimRefused, DepositRefused, OperatorFailed, UnsafeRecipient
from noria.childchain.client.forcing import enqueue
from noria.childchain.client.history.folders import whole_folder
from noria.childchain.client.history.known_faults import folder_with_fault
from noria.childchain.client.history.replicas import open_replica
from noria.childchain.client.leaving import leave
from noria.childchain.client.payments import reach_operator, submit
from noria.childchain.client.withdrawals import withdraw
from noria.childchain.hub.calls import send_call
from noria.childchain.messages import LISTED_MESSAGES_MAX
from noria.childchain.node import view
from noria.execution.system_contracts import GATEWAY
from noria.primitives.types import NOR
from tests.childchain.client.shop import FRIEND
from tests.childchain.client.skipping import town as town

pytestmark = pytest.mark.slow
DEAD_END = bytes.fromhex("60015ff3")
"""Creates a contract whose code is STOP."""


def withdrawal(user, nonce=0):
    return user.sign(nonce, GATEWAY, NOR, send_call(0, FRIEND))


def has_replica(town):
    return whole_folder(town.shop.child).parent.exists()


async def receipt(town, transaction):
    await town.tick()
    return await ExecutionAccess(town.node.chain).result(transaction)


async def test_money_goes_in_and_out_without_a_replica(shop, town):
    shop.rpc.result = lambda transaction: receipt(town, transaction)
    async with town.customer() as customer:
        await await_deposit(customer, await deposit(customer, 5 * NOR, customer.key.address))
        assert await shop.balance(customer.key.address) == 5 * NOR
        paid = await await_withdrawal(customer, await withdraw(customer, NOR, FRIEND))
    assert paid.message.value == await customer.access.balance(FRIEND) == NOR
    assert town.log.count("cannot notice or challenge a false batch") == 1
    assert not has_replica(town)


async def test_a_claim_waits_for_the_window_and_pays_once(shop, alice, town):
    await shop.serve(withdrawal(alice), withdrawal(alice, 1))
    async with town.customer() as customer:
        with pytest.raises(ClaimRefused, match=r"is final in .* add --wait"):
            await claim(customer)
        assert [each.message.index for each in await claim(customer, wait=True)] == [0, 1]
        for index, reason in ((None, "lists no unclaimed"), (1, "already claimed"), (2, "no withdrawal 2")):
            with pytest.raises(ClaimRefused, match=reason):
                await claim(customer, index)
    assert await alice.access.balance(FRIEND) == 2 * NOR
    assert not has_replica(town)


async def test_a_followers_url_is_not_blamed_on_the_operator(shop, alice, town, monkeypatch):
    monkeypatch.setattr("noria.childchain.client.payments.RpcAccess", RpcAccess)
    with pytest.raises(OperatorFailed, match=r"a keeper or a follower.*noria child add shop 1.*pay twice"):
        async with reach_operator(replace(shop.child, url=town.url), alice.chain_id) as node:
            await submit(node, withdrawal(alice))


async def test_an_ignored_deposit_ends_with_advice(shop, town):
    shop.turn = None
    async with town.customer() as customer:
        with pytest.raises(OperatorFailed, match="noria child leave shop --skip-history"):
            await await_deposit(customer, await deposit(customer, NOR, FRIEND))


async def test_a_node_cannot_hide_a_dead_end(shop, alice, town, monkeypatch):
    async def ask(node, method, *params, kind):
        return lies.get(method) or await honest(node, method, *params, kind=kind)

    honest = RpcAccess.ask
    monkeypatch.setattr(RpcAccess, "ask", ask)
    await shop.serve(alice.sign(0, b"", data=DEAD_END))
    async with town.customer() as customer:
        for lies in ({}, {"eth_getCode": "0x"}, {"debug_getRawHeader": "0xc0"}):
            town.steps.clear()
            with pytest.raises(UnsafeRecipient, match="can never send anything"):
                await deposit(customer, NOR, alice.contract(0))
            assert ("after all" in town.log) == bool(lies)


def lying(answer, lie):
    honest = getattr(view, answer)
    return patch.object(view, answer, lambda *arguments: honest(*arguments) | lie)


async def test_a_false_answer_only_costs_time(shop, alice, town):
    lies = [
        lying("message_proof", {"value": hex(2 * NOR)}),
        lying("message_proof", {"chain": -1}),
        lying("message_proof", {"batch": 3}),  # Its root is the same, but it is not final.
        lying("unclaimed_messages", {"indices": [0] * (LISTED_MESSAGES_MAX + 1)}),
        lying("unclaimed_messages", {"count": 0, "batches": 1}),
    ]
    await shop.serve(*(alice.sign(nonce, GATEWAY, 1, send_call(0, FRIEND)) for nonce in range(len(lies))))
    await town.age()
    await shop.operator.commit()
    async with town.customer() as customer:
        for index, lie in enumerate(lies):
            with lie:
                await claim(customer, index)
    assert await alice.access.balance(FRIEND) == len(lies)
    assert town.log.count("checking the blocks of shop after all") == len(lies)


async def test_one_node_cannot_hide_a_withdrawal_that_another_lists(shop, alice, town, monkeypatch):
    async def ask(node, method, *params, kind, honest=RpcAccess.ask):
        if (node.url, method) == (town.url, "noria_unclaimedMessages"):
            return kind(batches=2, count=0, indices=[])
        return await honest(node, method, *params, kind=kind)

    monkeypatch.setattr(RpcAccess, "ask", ask)
    await shop.serve(withdrawal(alice))
    await town.age()
    async with town.customer(town.url, f"{town.url}/") as customer:
        await claim(customer)
    assert await alice.access.balance(FRIEND) == NOR


async def test_a_node_cannot_make_the_account_pay_for_a_strangers_claim(shop, town, monkeypatch):
    stranger = await shop.user(2, 5 * NOR)
    honest = view.unclaimed_messages
    monkeypatch.setattr(view, "unclaimed_messages", lambda node, _: honest(node, stranger.address))
    await shop.serve(withdrawal(stranger))
    async with town.customer() as customer:
        with pytest.raises(ClaimRefused, match="lists no unclaimed"):
            await claim(customer, wait=True)


@pytest.mark.parametrize("block", [2, 99])
async def test_a_withdrawal_with_a_false_receipt_is_forced(shop, alice, town, block):
    """The operator shows the receipt of an earlier, equal withdrawal, or promises a later block."""
    await shop.serve(old := withdrawal(alice))
    (log,) = (await receipt(town, old.hash)).logs
    shop.rpc.next_nonce = 1
    async with town.customer() as customer:
        sent = await withdraw(customer, NOR, FRIEND)
        shop.pending.clear()
        paid = await await_withdrawal(customer, replace(sent, logs=(replace(log, block_number=block),)))
    assert paid.message.index == 1
    assert await alice.access.balance(FRIEND) == NOR


@pytest.mark.parametrize("is_forced", [True, False])
async def test_a_claim_needs_no_operator(shop, alice, town, is_forced):
    await (enqueue(alice, withdrawal(alice)) if is_forced else shop.serve(withdrawal(alice)))
    shop.turn = None
    async with town.customer(town.url) as customer:
        await claim(customer, wait=True)
    assert await alice.access.balance(FRIEND) == NOR


async def test_a_false_batch_stays_known_until_it_is_removed(shop, alice, town):
    await shop.operator.steal("mint", FRIEND, NOR)
    async with open_replica(alice.access, shop.child, alice.report):
        pass
    async with town.customer() as customer:
        with pytest.raises(DepositRefused, match="false batch"):
            await deposit(customer, NOR, alice.address)
    shop.turn = None
    await leave(alice)
    assert await folder_with_fault(alice.access, shop.child) is None
