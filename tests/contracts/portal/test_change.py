"""The main chain's quotes, and the change of a call that pays too much."""

import pytest

from noria.bindings.market.calls import call_data
from noria.bindings.portal import calls, views
from noria.bindings.portal.events import Owed
from noria.bindings.portal.letters import MESSAGE_BYTES_MAX, TEXT_BYTES_MAX
from noria.execution.system_contracts import PORTAL
from noria.portal.costs import entry_price
from noria.primitives.types import GWEI, NOR, ZERO_ADDRESS
from tests.contracts.portal.world import ALICE, GAS, REFUND, STRANGER, letter_of, one, refused

pytestmark = pytest.mark.slow


@pytest.fixture
def client(world):
    """Like a Solidity contract without `receive`, it refuses money."""
    return world.install("client")


@pytest.fixture(params=["message", "tokens"])
def send(request, world, child, client):
    """Let the client send a letter with 1 NOR. Returns the change and the events."""
    token = world.install("token")
    world.transact(ALICE, call_data("transfer(address,uint256)", client, 100), to=token)

    def send(refund_to=None):
        if request.param == "message":
            data = calls.send_call(1, ALICE.address, b"hello", GAS, refund_to)
        else:
            data = calls.send_token_call(1, token, ALICE.address, 1, refund_to)
        events = world.through(client, data, NOR)
        return NOR - world.read(entry_price, 1, len(letter_of(events).encode()), world.base_fee), events

    return send


def test_the_change_goes_to_the_refund_address(world, client, send):
    change, events = send(REFUND)
    assert letter_of(events).sender == client
    assert (world.balance(REFUND), world.balance(PORTAL)) == (change, 0)
    for address in (ZERO_ADDRESS, PORTAL):
        with refused("zero or Portal's"):
            send(address)


def test_a_contract_that_refuses_its_change_collects_it_for_another_account(world, client, send):
    change, events = send()
    assert one(events, Owed) == Owed(client, change)
    with refused("nothing is owed"):
        world.transact(STRANGER, calls.collect_to_call(STRANGER.address))
    for to, reason in [(ZERO_ADDRESS, "zero or Portal's"), (PORTAL, "zero or Portal's"), (client, "refused")]:
        with refused(reason):
            world.through(client, calls.collect_to_call(to))
    assert world.read(views.read_owed, client) == world.balance(PORTAL) == change
    world.through(client, calls.collect_to_call(REFUND))
    assert (world.balance(REFUND), world.read(views.read_owed, client)) == (change, 0)


def test_the_recipient_of_a_collection_cannot_collect_it_again(world, child, client):
    actor = world.install("actor")

    def act(data, value=0):
        return world.transact(ALICE, call_data("act(address,bytes)", PORTAL, data), value, actor)

    for _ in range(2):
        world.through(client, calls.send_call(1, REFUND, b"", GAS), NOR)
    world.transact(ALICE, call_data("toggle()"), to=actor)
    owed = one(act(calls.send_call(1, REFUND, b"", GAS), NOR), Owed).amount
    world.transact(ALICE, call_data("toggle()"), to=actor)
    act(calls.collect_to_call(actor))
    assert world.balance(actor) == owed
    assert world.balance(PORTAL) == world.read(views.read_owed, client)


@pytest.mark.parametrize("size", [0, 1, 32, 33, MESSAGE_BYTES_MAX])
def test_the_quote_pays_for_a_message_and_little_more(world, child, size):
    quote = world.read(views.read_quote, 1, size, world.next.base_fee)
    world.transact(ALICE, calls.send_call(1, ALICE.address, bytes(size), GAS, REFUND), quote)
    assert 0 < world.balance(REFUND) < quote // 25


def test_the_quote_pays_for_the_longest_tokens_and_answers(world, child):
    token = world.install("token")
    text = (32).to_bytes(32) + (64).to_bytes(32) + b"x" * 64
    for function in ("name()", "symbol()"):
        world.transact(ALICE, call_data("answer(bytes4,bytes)", call_data(function), text), to=token)
    letter = world.send_token(1, token, 1, value=world.read(views.read_quote, 1, 0, world.next.base_fee))
    assert letter.tokens.name == letter.tokens.symbol == b"x" * 64
    asked = child.request(child.install("client"), world.text)
    answer = world.forwarded(child, asked, value=b"x" * TEXT_BYTES_MAX)
    for base_fee in (0, GWEI, 77 * GWEI):
        quote = world.read(views.read_quote, 1, TEXT_BYTES_MAX, base_fee)
        assert quote == 40 * (16_832 + TEXT_BYTES_MAX) * max(GWEI, base_fee)
        assert quote >= world.read(entry_price, 1, len(answer.encode()), base_fee)


def test_there_is_no_quote_for_a_chain_without_portal(world, child):
    for number in (0, world.start(portal=False).number, 9):
        with refused("no child with Portal"):
            world.read(views.read_quote, number, 0, 0)


@pytest.mark.parametrize("gas", [0, 62, 63, GAS, 1_500_000])
def test_the_quote_of_a_request_is_its_exact_price(world, client, gas):
    def quote() -> int:
        return world.read(views.read_ask_quote, world.source, gas, world.next.base_fee)

    with refused("below the price"):
        world.request(client, world.source, gas=gas, budget=quote() - 1)
    world.request(client, world.source, gas=gas, budget=quote())
    assert world.balance(REFUND) == world.balance(PORTAL) == 0
