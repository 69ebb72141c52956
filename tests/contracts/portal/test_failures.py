"""What each failure does, and who pays for it.

tests/portal covers the failures of a running operator, and reorganisations.
"""

from dataclasses import replace

import pytest

from noria.bindings.market.calls import call_data
from noria.bindings.portal import calls, views
from noria.bindings.portal.events import Closed, Delivered
from noria.bindings.portal.letters import MAIN, Letter, LetterKind, Tokens
from noria.bindings.portal.views import LetterState, LetterStatus
from noria.execution.system_contracts import PORTAL
from noria.oracle.hub import views as oracle_views
from tests.contracts.portal.world import (
    ALICE,
    BUDGET,
    GAS,
    HUNGRY,
    REFUND,
    RELAYER,
    REVERT,
    STRANGER,
    letter_of,
    one,
    refused,
)

pytestmark = pytest.mark.slow
THIEF = b"\x66" * 20
TOKEN_REVERTS = 3


@pytest.fixture(params=["main", "child"])
def chain(request, world):
    return world if request.param == "main" else world.start()


def served(world, chain, asked, panel) -> tuple[Letter, list]:
    """Let `panel` end the hub's request. Return the letter, and the events of its first attempt."""
    events = panel(int.from_bytes(asked.id) if chain is world else world.relay(chain, asked).hub_id)
    letter = letter_of(events)
    if chain is not world:
        world.deliver(letter)
        events = chain.deliver(letter)
    return letter, events


def results(chain) -> list[tuple[bytes, bytes]]:
    return [(answer, error) for _, _, answer, error, _ in chain.callbacks]


@pytest.mark.long
@pytest.mark.parametrize("mode", [REVERT, HUNGRY])
def test_the_callback_reverts_or_runs_out_of_gas(world, chain, mode):
    client = chain.install("client")
    chain.behave(client, mode)
    letter, events = served(world, chain, chain.request(client, world.source), world.reply)
    assert not one(events, Delivered).success
    assert chain.status(letter).state == LetterState.FAILED
    refund, before = chain.balance(REFUND), chain.balance(STRANGER.address)
    if mode == REVERT:
        chain.behave(client)
    assert chain.deliver(letter, key=STRANGER) == [Delivered(letter.id, letter.hash, True)]
    assert results(chain) == [((7).to_bytes(32), b"")]
    assert chain.balance(STRANGER.address) < before
    assert chain.balance(REFUND) == refund


@pytest.mark.parametrize("error", [b"status 500", b"expired"])
def test_the_website_or_the_function_fails_or_the_panel_is_silent(world, chain, error):
    def panel(number):
        if error != b"expired":
            return world.reply(number, error=error)
        with refused("too early to expire"):
            world.transact(STRANGER, calls.expire_call(number.to_bytes(32)))
        world.outwait_panel()
        return world.transact(STRANGER, calls.expire_call(number.to_bytes(32)))

    _, events = served(world, chain, chain.request(chain.install("client"), world.source), panel)
    assert results(chain) == [(b"", error)]
    assert BUDGET - chain.balance(REFUND) == one(events, Closed).cost > 0


def test_the_budget_is_too_low(world, child):
    with refused("the budget is below the price"):
        world.request(world.install("client"), world.source, budget=1)
    client = child.install("client")
    relayed, ignored = (child.request(client, world.source, budget=5) for _ in range(2))
    world.next_panel()
    letter, events = served(world, child, relayed, world.reply)
    assert one(events, Closed) == Closed(relayed.id, 5, 0, False)
    assert letter.answer.cost > 5
    world.mine(calls.EXPIRY_SECONDS)
    assert one(child.transact(STRANGER, calls.expire_call(ignored.id)), Closed) == Closed(
        ignored.id, 0, 5, True
    )
    assert results(child) == [(b"", b"expired")]
    assert child.balance(REFUND) == 5


def test_the_operator_chooses_the_moment_or_asks_first(world, child):
    """It gets answers to two requests that differ only in their time, and posts the block it prefers."""
    client, time = child.install("client"), world.now
    data = call_data("run(address,bytes)", PORTAL, calls.ask_call(world.source, b"", GAS, REFUND))
    raw, letters = child.sign(client, BUDGET, data, gas=1_000_000), []
    drafts = [child.draft([raw], time=time + later) for later in (0, 1)]
    for value, draft in enumerate(drafts):
        [asked] = child._outcome(draft.blocks[0].header.hash)
        letters.append(letter_of(world.reply(world.relay(child, asked).hub_id, value)))
        with refused("already relayed"):
            world.relay(child, asked)
    child.commit(drafts[1])
    for letter in letters:
        world.deliver(letter)
    with refused("no such open request"):
        child.deliver(letters[0])
    child.deliver(letters[1])
    assert results(child) == [((1).to_bytes(32), b"")]


def test_a_childs_message_names_a_target_without_portal(world, child):
    old = world.start(portal=False)
    for target in (old.number, old.number + 1):
        letter = child.message(target, THIEF)
        child.bring(letter)
        with refused("no child with Portal"):
            world.deliver(letter, BUDGET)
        assert world.status(letter) == LetterStatus(LetterState.WAITING, BUDGET)
    assert world.balance(PORTAL) == 2 * BUDGET


def test_a_reward_is_too_low_or_a_token_refuses_its_recipient(world, child):
    other, token = world.start(), world.install("token")
    child.deliver(world.send_token(child.number, token, 100))
    tokens = child.send_token(MAIN, child.read(views.read_local_token, token), 100, to=REFUND)
    message = child.message(other.number, REFUND, value=1)
    child.bring(tokens)
    child.bring(message)
    world.transact(ALICE, call_data("set(uint256,address,bytes)", TOKEN_REVERTS, REFUND, b""), to=token)
    with refused("the token refused"):
        world.deliver(tokens)
    with refused("below the entry's price"):
        world.deliver(message)
    world.transact(ALICE, call_data("set(uint256,address,bytes)", 0, REFUND, b""), to=token)
    before = world.balance(ALICE.address)
    world.deliver(tokens, key=ALICE)
    assert world.balance(ALICE.address) == before + BUDGET - world.gas_used * world.base_fee
    world.deliver(message, BUDGET, key=ALICE)
    assert (world.tokens(token, REFUND), world.status(message).state) == (100, LetterState.DONE)
    assert world.balance(PORTAL) == 0


def test_a_false_batch_becomes_final(world, child):
    honest, token, client = world.start(), world.install("token"), world.install("client")
    for each in (child, honest):
        each.deliver(world.send_token(each.number, token, 10**29))
    everything = Tokens(token, 10**29).encode()
    theft = Letter(LetterKind.TOKENS, child.number, MAIN, bytes(32), ALICE.address, THIEF, 0, everything)
    more = replace(theft, data=Tokens(token, 1).encode())
    speech = replace(theft, kind=LetterKind.MESSAGE, sender=RELAYER.address, recipient=client, gas=GAS)
    child.forge(theft.encode(), more.encode(), speech.encode())
    world.deliver(theft)
    with refused("does not hold this amount"):
        world.deliver(more)
    world.deliver(speech)
    [(source, sender, *_)] = world.callbacks
    assert (int.from_bytes(source), sender) == (child.number, "0x" + RELAYER.address.hex())
    leaving = honest.send_token(MAIN, honest.read(views.read_local_token, token), 10**29, to=REFUND)
    honest.bring(leaving)
    world.deliver(leaving)
    assert [world.tokens(token, owner) for owner in (THIEF, REFUND, PORTAL)] == [10**29, 10**29, 0]


def test_two_thirds_of_the_panel_lie(world, chain):
    def panel(number):
        request = world.read(oracle_views.read_request, number)
        with refused("wrong number of observations"):
            world.answer(request, [666] * 2)
        return world.reply(number, 666)

    served(world, chain, chain.request(chain.install("client"), world.source), panel)
    assert results(chain) == [((666).to_bytes(32), b"")]
