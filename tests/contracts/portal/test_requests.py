"""Requests on the main chain and on a child, and who pays what for them."""

from dataclasses import replace

import pytest
from eth_abi.abi import encode

from noria.bindings.portal import calls, views
from noria.bindings.portal.events import Asked, Closed, Delivered, Written
from noria.bindings.portal.letters import Answer
from noria.bindings.portal.views import LetterState, LetterStatus, OpenRequest, Relay
from noria.execution.spec.forks import DEFENCES
from noria.execution.system_contracts import ORACLE_HUB, PORTAL
from noria.oracle.hub import calls as oracle_calls
from noria.oracle.hub import views as oracle_views
from noria.primitives.hashes import keccak256
from noria.primitives.types import GWEI, NOR, ZERO_ADDRESS
from tests.childchain.parent import BEFORE_DEFENCES, GENESIS_TIME
from tests.contracts.portal.world import (
    ALICE,
    BUDGET,
    BURN,
    GAS,
    REFUND,
    RELAYER,
    REVERT,
    STRANGER,
    World,
    letter_of,
    one,
    refused,
)

pytestmark = pytest.mark.slow


def price(world, ordered: int) -> int:
    return world.read(oracle_views.read_price, world.source, ordered, world.next.base_fee)


def wait(world, asked, early=0) -> None:
    """Let the child's next block have the time at which a request can expire."""
    world.mine(asked.time + calls.EXPIRY_SECONDS - early - world.now)


def test_the_main_chain_takes_the_exact_price_and_refunds_the_rest(world):
    client = world.install("client")
    due = price(world, calls.hub_callback_gas(GAS))
    asked = world.request(client, world.source)
    assert asked == Asked(
        (1).to_bytes(32), client, 0, world.source, b"city=Leeds", GAS, world.now, REFUND, BUDGET
    )
    assert world.balance(REFUND) == BUDGET - due
    assert world.read(oracle_views.read_request, 1).callback_gas == GAS * 64 // 63 + 180_000
    closed = one(world.reply(asked.id), Closed)
    assert closed == Closed(asked.id, due - closed.refund, closed.refund, False)
    assert world.balance(REFUND) == BUDGET - closed.cost > BUDGET - due
    assert world.balance(PORTAL) == world.read(oracle_views.read_credit, PORTAL) == 0
    with refused("the budget is below the price"):
        world.request(client, world.source, budget=price(world, calls.hub_callback_gas(GAS)) - 1)


def test_ask_refuses_bad_arguments(world, child):
    for chain in (world, child):
        client = chain.install("client")
        for fields, reason in [
            ({"refund_to": ZERO_ADDRESS}, "zero or Portal's"),
            ({"refund_to": PORTAL}, "zero or Portal's"),
            ({"gas": 1_500_001}, "at most 1,500,000"),
            ({"input": bytes(1_025)}, "revert"),
        ]:
            with refused(reason):
                chain.request(client, world.source, **fields)


@pytest.mark.parametrize("gas", [0, 1_500_000])
@pytest.mark.parametrize("refunded", ["new account", "refuser"])
def test_the_hubs_callback_survives_the_worst_request(world, gas, refunded):
    client = world.install("client")
    world.behave(client, BURN)
    # With the exact price, the refund is the first payment to this account.
    to = client if refunded == "refuser" else b"\x44" * 20
    due = world.read(oracle_views.read_price, world.text, calls.hub_callback_gas(gas), world.next.base_fee)
    asked = world.request(client, world.text, gas=gas, refund_to=to, budget=due)
    events = world.reply(asked.id, b"\xff" * 1_024)
    assert not one(events, Delivered).success
    assert world.balance(to) + world.read(views.read_owed, to) == one(events, Closed).refund > 0
    world.behave(client)
    world.deliver(letter_of(events))
    assert world.callbacks[0][2] == b"\xff" * 1_024


def test_a_callback_can_ask_again(world):
    client = world.install("client")
    asked = world.request(client, world.source, gas=600_000)
    world.behave(client, inner=calls.ask_call(world.source, b"", GAS, REFUND), value=BUDGET)
    again = one(world.reply(asked.id), Asked)
    assert one(world.reply(again.id), Delivered).success
    assert world.balance(PORTAL) == world.read(oracle_views.read_credit, PORTAL) == 0


def test_the_main_chain_expires_only_its_own_requests(world, child):
    asked = world.request(world.install("client"), world.source)
    relayed = world.relay(child, child.request(child.install("client"), world.source))
    foreign = world.ask().id.to_bytes(32)
    with refused("too early to expire"):
        world.transact(STRANGER, calls.expire_call(asked.id))
    world.outwait_panel()
    assert one(world.transact(STRANGER, calls.expire_call(asked.id)), Closed).expired
    assert world.callbacks[0][2:4] == (b"", b"expired")
    letter = letter_of(world.transact(STRANGER, calls.expire_call(relayed.id)))
    assert (letter.answer.error, letter.answer.courier) == (b"expired", RELAYER.address)
    for id in (asked.id, relayed.id, foreign):
        with refused("no such open request"):
            world.transact(STRANGER, calls.expire_call(id))


def test_a_childs_request_has_the_hash_of_its_fields_as_its_id(world, child):
    client = child.install("client")
    first, second = (child.request(client, world.source) for _ in range(2))
    types = ["uint256", "address", "uint256", "bytes32", "bytes", "uint256", "uint256"]
    assert second.id == keccak256(
        encode(types, [1, client, 1, world.source, b"city=Leeds", GAS, second.time])
    )
    assert child.read(views.read_request, first.id) == OpenRequest(client, GAS, first.time, REFUND, BUDGET)
    assert child.balance(PORTAL) == 2 * BUDGET


def test_a_request_is_relayed_once_and_not_before_its_time(world, child):
    asked = child.request(child.install("client"), world.source)
    with refused("from the future"):
        world.relay(child, replace(asked, time=world.now + 2))
    with refused("at most 1,500,000"):
        world.relay(child, replace(asked, callback_gas=2**24))
    assert world.read(views.read_relay, asked.id) is None

    def due() -> int:
        return price(world, calls.FULFILMENT_GAS) + calls.forward_reward(world.next.base_fee)

    with refused("the budget is below the price"):
        world.relay(child, asked, value=due() - 1)
    assert world.relay(child, asked, value=due()).id == asked.id
    assert world.read(views.read_relay, asked.id) == Relay(1, RELAYER.address)
    world.reply(1)
    with refused("already relayed"):
        world.relay(child, asked, STRANGER)


@pytest.mark.parametrize("error", [b"", b"status 404"])
def test_the_relayer_gets_its_cost_and_the_requester_the_rest(world, child, error):
    asked = child.request(child.install("client"), world.text)
    before = world.balance(RELAYER.address)
    relayed = world.relay(child, asked)
    reward, gas = calls.forward_reward(world.base_fee), world.gas_used * world.base_fee
    events = world.reply(relayed.hub_id, b"\xff" * 1_024, error=error)
    [letter] = [event.letter for event in events]
    cost = (
        before - gas - reward - world.balance(RELAYER.address) + calls.relayer_allowance(GAS, world.base_fee)
    )
    assert letter.answer == Answer(b"" if error else b"\xff" * 1_024, error, RELAYER.address, cost)
    # Whoever forwards the answer gains, so a stranger cannot leave that work to the operator's relayer.
    assert world.status(letter) == LetterStatus(LetterState.WAITING, reward)
    before = world.balance(STRANGER.address)
    world.deliver(letter, key=STRANGER)
    assert (world.balance(STRANGER.address) > before, world.balance(PORTAL)) == (True, 0)
    closed = one(child.deliver(letter, key=STRANGER), Closed)
    assert closed == Closed(asked.id, cost, BUDGET - cost, False)
    assert (child.balance(RELAYER.address), child.balance(REFUND)) == (10 * NOR + cost, BUDGET - cost)
    assert (child.read(views.read_request, asked.id), child.balance(PORTAL)) == (None, 0)


@pytest.mark.parametrize("has_fork", [False, True])
def test_a_requester_cannot_earn_the_relayers_advance_when_the_base_fee_falls(tmp_path, has_fork):
    """The requester forwards its own answer. The fork also protects a request that was relayed before it.

    Attack: a requester earns the relayer's advance after the base fee falls. The answer's cost uses the
    higher of the two prices.
    """
    fork_time = GENESIS_TIME + 3_700
    forks = (*BEFORE_DEFENCES, (DEFENCES, fork_time)) if has_fork else BEFORE_DEFENCES
    with World(tmp_path, forks=forks, base_fee_per_gas=1_000 * GWEI) as world:
        child = world.start()
        asked = child.request(child.install("client"), world.source, budget=5 * NOR)
        world.at(fork_time - 5)
        before = world.balance(RELAYER.address)
        relayed = world.relay(child, asked, value=5 * NOR)
        advance = calls.forward_reward(world.base_fee) + world.gas_used * world.base_fee
        for _ in range(20):
            world.mine()
        letter = letter_of(world.reply(relayed.hub_id))
        world.deliver(letter, key=STRANGER)
        repaid = one(child.deliver(letter, key=STRANGER), Closed).cost
        loss = before - world.balance(RELAYER.address) - repaid
        assert loss < 0 if has_fork else advance // 2 < loss < advance


@pytest.mark.parametrize("budget", [0, 5])
def test_the_relayer_gets_at_most_the_budget(world, child, budget):
    client = child.install("client")
    child.request(client, world.source)
    asked = child.request(client, world.source, budget=budget)
    assert one(child.deliver(world.forwarded(child, asked)), Closed) == Closed(asked.id, budget, 0, False)
    assert child.balance(PORTAL) == BUDGET


def test_a_gift_to_portals_credit_does_not_stop_an_answer(world, child):
    relayed = world.relay(child, child.request(child.install("client"), world.source))
    world.transact(ALICE, oracle_calls.fund_call(PORTAL), NOR, ORACLE_HUB)
    assert letter_of(world.reply(relayed.hub_id)).answer.cost == calls.relayer_allowance(GAS, world.base_fee)


def test_an_answer_to_an_invented_request_calls_nobody(world, child):
    """Attack: a message relayer answers another question, or overcharges.

    The id covers all of a request's fields. The main chain computes the cost, and the budget limits it.
    """
    asked = child.request(child.install("client"), world.source)
    with refused("no such open request"):
        child.deliver(world.forwarded(child, replace(asked, input=b"city=Sahara")))


def test_a_repeated_answer_pays_nobody_again(world, child):
    client = child.install("client")
    child.request(client, world.source)
    letter = world.forwarded(child, child.request(client, world.source))
    child.behave(client, REVERT)
    assert [type(event) for event in child.deliver(letter)] == [Closed, Delivered]
    child.behave(client)
    assert child.deliver(letter) == [Delivered(letter.id, letter.hash, True)]
    assert child.balance(PORTAL) == BUDGET


def test_a_childs_request_expires_after_two_days_and_refuses_its_answer(world, child):
    client = child.install("client")
    asked = child.request(client, world.source)
    letter = world.forwarded(child, asked)
    child.behave(client, REVERT)
    wait(world, asked, early=1)
    with refused("too early to expire"):
        child.transact(STRANGER, calls.expire_call(asked.id))
    events = child.transact(STRANGER, calls.expire_call(asked.id))
    assert [type(event) for event in events] == [Closed, Written, Delivered]
    assert (events[0], child.balance(REFUND)) == (Closed(asked.id, 0, BUDGET, True), BUDGET)
    for data in (calls.deliver_call(letter), calls.expire_call(asked.id)):
        with refused("no such open request"):
            child.transact(STRANGER, data)
    child.behave(client)
    child.deliver(letter_of(events))
    assert child.callbacks[0][2:4] == (b"", b"expired")
    assert child.messages() == []


def test_on_a_child_a_contract_that_accepts_no_money_loses_its_refund(world, child):
    client = child.install("client")
    asked = child.request(client, world.source, refund_to=client)
    wait(world, asked)
    child.transact(STRANGER, calls.expire_call(asked.id))
    with refused("the recipient refused"):
        child.through(client, calls.collect_call(client))
    with refused("revert"):
        child.through(client, calls.collect_to_call(REFUND))
    assert child.read(views.read_owed, client) == child.balance(PORTAL) == BUDGET


def test_a_late_answer_wins_if_it_is_first_and_its_callback_cannot_expire_it(world, child):
    client = child.install("client")
    child.request(client, world.source)
    asked = child.request(client, world.source)
    letter = world.forwarded(child, asked)
    child.behave(client, inner=calls.expire_call(asked.id))
    wait(world, asked)
    assert not one(child.deliver(letter), Closed).expired
    assert (child.get(client, "bool", "inner_succeeded()"), child.balance(PORTAL)) == (False, BUDGET)
