"""Leaving gets all money out, whatever the operator does."""

import asyncio

import pytest

from noria.bindings.access import ChainAccessError, InsufficientFunds
from noria.childchain.client.claims import claim
from noria.childchain.client.errors import (
    ChildError,
)
from noria.childchain.client.leaving import RESERVE_WEI, SWEEPS_MAX, leave
from noria.childchain.hub.calls import force_call, halt_call, send_call, take_call
from noria.childchain.hub.views import read_child, read_owed
from noria.execution.system_contracts import CHAIN_HUB, GATEWAY
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from tests.childchain.client.shop import BOND, FRIEND, User
from tests.childchain.thief import Thief

pytestmark = pytest.mark.slow

FEES = NOR // 20


async def assert_leaves_with(user: User, amount: int):
    before, user.shop.rpc = await user.main_balance(), None
    left = await leave(user)
    assert await user.main_balance() - before == pytest.approx(amount, abs=FEES), user.log
    assert left.remaining == await user.shop.balance(user.address) <= RESERVE_WEI
    assert (left.problems, await read_owed(user.access, user.address)) == ((), 0)
    assert all(step.reason and step.seconds for step in user.steps if step.action.startswith("waiting"))
    return left


@pytest.mark.long
async def test_an_honest_operator_stays_and_repeating_costs_nothing(shop, alice):
    (paid,) = (await assert_leaves_with(alice, 5 * NOR)).claims
    assert paid.message.value == 5 * NOR - RESERVE_WEI
    assert alice.history.operator == shop.parent.keys[0].address
    before = await alice.main_balance()
    assert (await leave(alice)).claims == ()
    assert await alice.main_balance() == before


@pytest.mark.long
async def test_a_dead_operator_with_a_waiting_deposit_and_an_unclaimed_withdrawal(shop, alice):
    await shop.serve(alice.sign(0, GATEWAY, NOR, send_call(0, alice.address)))
    shop.turn = None
    await shop.fund(alice.address, 2 * NOR)
    assert len((await assert_leaves_with(alice, 7 * NOR)).claims) == 2
    assert alice.history.operator is None


@pytest.mark.long
async def test_a_child_that_never_had_a_batch(shop):
    shop.turn, bob = None, await shop.user(2)
    await shop.fund(bob.address, NOR)
    await assert_leaves_with(bob, NOR)


@pytest.mark.long
async def test_the_owner_of_a_dead_operator_gets_the_whole_bond_back(shop):
    owner, shop.turn = await shop.user(0, 5 * NOR), None
    await assert_leaves_with(owner, 5 * NOR + BOND)


@pytest.mark.long
@pytest.mark.parametrize("fraud", ["mint", "outbox-root"])
@pytest.mark.parametrize("honest_turns", [0, 1, 3])
async def test_a_thief_is_slashed(shop, alice, fraud, honest_turns):
    async def turn():
        if alice.ticks <= honest_turns:
            await shop.serve()
        else:
            shop.turn = None
            await shop.operator.steal(fraud, FRIEND, 5 * NOR)

    shop.turn = turn
    await assert_leaves_with(alice, 5 * NOR + BOND // 4)


@pytest.mark.long
async def test_an_operator_that_ignores_the_inbox_but_keeps_committing(shop, alice):
    async def turn():
        if alice.ticks <= 3:
            await shop.commit_before_entries()

    shop.turn = turn
    await assert_leaves_with(alice, 5 * NOR)
    assert alice.history.operator is None


@pytest.mark.long
async def test_a_new_operator_takes_over_midway(shop, alice):
    parent = shop.parent
    await shop.serve(alice.sign(0, GATEWAY, NOR, send_call(0, alice.address)))
    await claim(alice, wait=True)

    async def turn():
        await parent.transact(parent.keys[0], halt_call(1))
        await parent.transact(parent.keys[5], take_call(1), BOND)
        shop.operator, shop.turn = Thief(shop.replica, parent.sender(parent.keys[5])), shop.serve

    shop.turn = turn
    await assert_leaves_with(alice, 4 * NOR)
    assert alice.history.operator == parent.keys[5].address


@pytest.mark.long
async def test_withheld_transactions_use_up_the_nonce(shop, alice):
    withheld = [alice.sign(nonce, FRIEND, NOR) for nonce in range(4)]

    async def turn():
        if withheld:
            await shop.commit_before_entries(withheld.pop(0))
        await shop.serve()

    shop.turn = turn
    await assert_leaves_with(alice, NOR)
    assert alice.log.count("left out: nonce too low") == 4


@pytest.mark.long
async def test_each_wait_can_be_interrupted_and_continued_on_a_fresh_machine(shop, alice):
    async def interrupt():
        await shop.parent.advance(25)
        raise InterruptedError

    before, shop.turn, left, runs = await alice.main_balance(), interrupt, None, 0
    while left is None:
        user, runs = await shop.user(1), runs + 1
        assert runs < 20
        try:
            left = await leave(user)
        except InterruptedError:
            continue
    assert runs > 3
    assert len(user.holdings.forced()) == 1
    assert await alice.main_balance() - before == pytest.approx(5 * NOR, abs=FEES)


@pytest.mark.long
async def test_a_reorganisation_drops_the_forced_withdrawal(shop, alice):
    fork = shop.parent.chain.head.hash

    async def turn():
        shop.turn = shop.serve
        await shop.parent.revert_to(fork)

    shop.turn = turn
    await assert_leaves_with(alice, 5 * NOR)
    assert alice.log.count("forcing the transaction") == 2


@pytest.mark.long
async def test_users_leave_at_once(shop):
    users = [await shop.user(number, number * NOR) for number in range(1, 6)]
    shop.turn = None
    await asyncio.gather(*(assert_leaves_with(user, n * NOR) for n, user in enumerate(users, 1)))
    assert (await read_child(shop.parent.access, 1)).locked == len(users) * RESERVE_WEI


@pytest.mark.long
async def test_dust_and_copied_transactions_neither_cost_nor_delay(shop, alice):
    pest = await shop.user(2, NOR)
    await shop.serve(pest.sign(0, GATEWAY, 1, send_call(0, alice.address)))

    async def turn():
        await shop.serve()
        await shop.fund(alice.address, 1)
        await shop.parent.transact(
            pest.key, force_call(1, alice.holdings.forced()[0].transaction.raw, 20_000), NOR
        )

    shop.turn = turn
    left = await leave(alice)
    assert ([each.message.sender for each in left.claims], left.problems) == ([alice.address], ())


@pytest.mark.long
async def test_an_account_that_keeps_receiving_is_told_so(shop, alice):
    async def turn():
        await shop.fund(alice.address, NOR)
        await shop.serve()

    shop.turn = turn
    left = await leave(alice)
    assert len(left.claims) == SWEEPS_MAX
    assert "again" in left.problems[0]


async def test_a_rejected_withdrawal_does_not_block_the_rest(shop, alice):
    await shop.serve(alice.sign(0, GATEWAY, NOR, send_call(0, CHAIN_HUB)))
    left = await leave(alice)
    assert [each.message.to for each in left.claims] == [alice.address]
    assert "withdrawal 0 cannot be paid" in left.problems[0]


async def test_a_false_batch_that_nobody_challenged_ends_the_wait(shop, alice):
    await shop.operator.steal("mint", FRIEND, NOR)
    await shop.parent.advance(100)
    with pytest.raises(ChildError, match="nobody challenged it in time"):
        await leave(alice)


async def test_fees_are_paid_on_the_main_chain(shop, alice):
    poor = User(shop, alice.replica, PrivateKey(b"\x07" * 32))
    await shop.fund(poor.address, NOR)
    with pytest.raises(InsufficientFunds, match=r"on the main chain.*send money"):
        await leave(poor)


@pytest.mark.long
@pytest.mark.parametrize("failures", [2, 10])
async def test_an_outage_of_the_node_is_endured_for_a_time(shop, alice, monkeypatch, failures):
    monkeypatch.setattr("noria.childchain.client.session.POLL_SECONDS", 0)
    sync, outage = alice.replica.sync, [ChainAccessError("the node is down")] * failures

    async def failing(*progress, **limits):
        if outage:
            await shop.parent.advance(100)
            raise outage.pop()
        await sync(*progress, **limits)

    monkeypatch.setattr(alice.replica, "sync", failing)
    if failures == 2:
        await assert_leaves_with(alice, 5 * NOR)
    else:
        with pytest.raises(ChildError, match="the node is down"):
            await leave(alice)
    assert alice.log.count("the node is down") == 1
