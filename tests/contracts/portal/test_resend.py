"""An answer whose callback fits no block of the child, and the copy that repays its message relayer."""

from dataclasses import replace

import pytest

from noria.bindings.market.calls import call_data
from noria.bindings.portal import calls, views
from noria.bindings.portal.events import Closed, Delivered, Forwarded, Written
from noria.bindings.portal.views import LetterState, LetterStatus
from noria.execution.system_contracts import PORTAL
from noria.portal.costs import SOURCE_FEE_MAX, entry_price
from tests.contracts.portal.world import (
    ALICE,
    BUDGET,
    REFUND,
    RELAYER,
    REVERT,
    STRANGER,
    letter_of,
    one,
    refused,
)
from tests.oracle.hub.world import PAGE

pytestmark = pytest.mark.slow


@pytest.fixture
def letter(world, child):
    """A forwarded answer for ``client.vy``."""
    return world.forwarded(child, child.request(child.install("client"), world.source))


def resend(world, letter, key=RELAYER, value=BUDGET) -> list:
    return world.transact(key, calls.resend_call(letter), value)


def test_a_requester_cannot_take_the_relayers_money_with_a_callback_that_fits_no_block(world, child):
    """Attack: a requester keeps the relayer's repayment with a callback that fits no block.

    The relayer resends the answer without its callback. Only one of the two messages closes the request.
    """
    source = world.publish(replace(PAGE, owner=ALICE.address, fee=SOURCE_FEE_MAX))
    reader = child.install_heavy()
    asked = child.request(reader, source)
    before = world.balance(RELAYER.address) + child.balance(RELAYER.address)
    letter = world.forwarded(child, asked)
    child.commit()
    raw = child.sign(PORTAL, 0, calls.deliver_call(letter), key=RELAYER, gas=calls.deliver_gas_limit(letter))
    [(_, reason, *_)] = child.commit(child.draft([raw])).blocks[0].executed.rejected
    assert reason == "too-much-state"

    copy = letter_of(resend(world, letter))
    closed = one(child.deliver(copy), Closed)
    assert world.balance(RELAYER.address) + child.balance(RELAYER.address) >= before
    assert child.balance(REFUND) == BUDGET - closed.cost == BUDGET - letter.answer.cost
    assert child.status(copy).state == LetterState.FAILED

    child.transact(ALICE, call_data("forget()"), to=reader)
    child.deliver(copy, key=STRANGER)
    assert child.get(reader, "uint256", "total()") > 0


def test_the_copy_differs_only_in_its_gas_and_costs_the_relayer_one_entry(world, child, letter):
    copy = letter.without_callback
    price = world.read(entry_price, 1, len(copy.encode()), world.next.base_fee)
    with refused("below the entry's price"):
        resend(world, letter, value=price - 1)
    price = world.read(entry_price, 1, len(copy.encode()), world.next.base_fee)
    before = world.balance(RELAYER.address)
    assert resend(world, letter) == [Written(copy.id, copy.hash, 1, copy), Forwarded(copy.id, copy.hash, 1)]
    assert world.balance(RELAYER.address) == before - price - world.gas_used * world.base_fee
    assert (world.status(copy), world.balance(PORTAL)) == (LetterStatus(LetterState.DONE, 0), 0)


def test_only_the_relayer_resends_and_only_once(world, letter):
    for key in (STRANGER, ALICE):
        with refused("only the courier"):
            resend(world, letter, key)
    copy = letter_of(resend(world, letter))
    for again in (letter, copy):
        with refused("already forwarded without a callback"):
            resend(world, again)
    with refused("the letter is done"):
        world.deliver(copy, BUDGET)


def test_only_a_forwarded_answer_is_resent(world, child, letter):
    client = child.install("client")
    waiting = letter_of(world.reply(world.relay(child, child.request(client, world.source)).hub_id))
    own = letter_of(world.reply(world.request(world.install("client"), world.source).id))
    dearer = replace(letter, data=replace(letter.answer, cost=BUDGET).encode())
    message = child.message(world.start().number, client, letter.data)
    child.bring(message)
    world.deliver(message)
    forged = replace(letter, source=child.number)
    child.forge(forged.encode(), dearer.encode())
    for other in (waiting, own, dearer, message, forged, world.message(1, client, letter.data)):
        with refused("not a forwarded answer"):
            resend(world, other)


def test_after_the_copy_the_callback_runs_once(world, child, letter):
    copy = letter_of(resend(world, letter))
    assert one(child.deliver(copy), Delivered) == Delivered(copy.id, copy.hash, False)
    with refused("no such open request"):
        child.deliver(letter)
    assert child.deliver(copy, key=STRANGER) == [Delivered(copy.id, copy.hash, True)]
    assert [answer for _, _, answer, _, _ in child.callbacks] == [(7).to_bytes(32)]
    for again, reason in [(copy, "the letter is done"), (letter, "no such open request")]:
        with refused(reason):
            child.deliver(again)


@pytest.mark.parametrize("mode", [0, REVERT])
def test_after_the_answer_the_copy_pays_and_calls_nobody(world, child, letter, mode):
    child.behave(letter.recipient, mode)
    child.deliver(letter)
    copy = letter_of(resend(world, letter))
    with refused("no such open request"):
        child.deliver(copy)


def test_a_callback_cannot_deliver_the_other_letter(world, child, letter):
    copy = letter_of(resend(world, letter))
    child.behave(letter.recipient, inner=calls.deliver_call(copy))
    assert [type(event) for event in child.deliver(letter)] == [Closed, Delivered]
    assert child.get(letter.recipient, "bool", "inner_succeeded()") is False
    assert child.read(views.read_request, letter.id) is None
