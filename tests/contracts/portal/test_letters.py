"""Messages: their ways, their delivery, and what a false child can write."""

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from noria.bindings.access import CallReverted
from noria.bindings.portal import calls, views
from noria.bindings.portal.events import Arrived, Delivered, Forwarded, decode_event
from noria.bindings.portal.letters import Answer, Letter, LetterKind, Tokens
from noria.bindings.portal.views import LetterState, LetterStatus
from noria.bindings.views import UndecodableReturnData
from noria.childchain.hub import calls as hub_calls
from noria.childchain.hub.prices import force_fee
from noria.childchain.messages import Entry, EntryKind
from noria.execution.contract import Portal
from noria.execution.system_contracts import (
    BLAKE3_PRECOMPILE,
    BURNED,
    CHAIN_HUB,
    GATEWAY,
    ORACLE_HUB,
    PORTAL,
    PORTAL_TOKEN,
)
from noria.primitives.hashes import keccak256
from noria.primitives.types import NOR, ZERO_ADDRESS
from tests.contracts.portal.world import (
    ALICE,
    BUDGET,
    BURN,
    GAS,
    HUNGRY,
    REFUND,
    RELAYER,
    REVERT,
    STRANGER,
    one,
    refused,
)

pytestmark = pytest.mark.slow
FORGED = Letter(LetterKind.MESSAGE, 1, 0, b"\1" * 32, ALICE.address, REFUND, GAS, b"")


@pytest.fixture(params=["down", "up"])
def way(request, world, child):
    """The target chain, and a function that lets a message arrive there."""

    def up(to, **fields):
        letter = child.message(0, to, **fields)
        child.bring(letter)
        return letter

    def down(to, **fields):
        letter = world.message(1, to, **fields)
        child.commit()
        return letter

    return (child, down) if request.param == "down" else (world, up)


def gain(world, key, send) -> int:
    """What an account earns with a transaction, apart from its gas."""
    before = world.balance(key.address)
    send()
    return world.balance(key.address) - before + world.gas_used * world.base_fee


def test_a_letter_goes_down_as_an_entry_at_the_usual_price(world, child):
    spent = -gain(world, ALICE, lambda: world.message(1, REFUND))
    [queued] = world.hub_events
    letter = Letter.decode(queued.entry.raw)
    id = keccak256(bytes(32) + ALICE.address.rjust(32, b"\0") + bytes(32))
    assert letter == Letter(LetterKind.MESSAGE, 0, 1, id, ALICE.address, REFUND, GAS, b"hello")
    room = 16_000 + len(letter.encode())
    assert queued.entry == Entry(EntryKind.LETTER, PORTAL, ZERO_ADDRESS, 0, room, world.now, letter.encode())
    assert (spent, queued.fee, world.balance(PORTAL)) == (force_fee(room, world.base_fee), spent, 0)
    assert world.message(1, REFUND, value=spent).id != id
    with refused("below the entry's price"):
        world.message(1, REFUND, value=spent - 1)


def test_a_letter_goes_up_with_its_reward(world, child):
    letter = child.message(0, REFUND, value=5)
    [sent] = child.messages()
    assert (sent.sender, sent.chain, sent.value) == (PORTAL, int.from_bytes(letter.hash), 5)
    with refused("has not arrived"):
        world.deliver(letter)
    child.settle()
    with refused("only a claim for a child takes value"):
        world.transact(STRANGER, child.claim_call(), 1, CHAIN_HUB)
    assert child.bring(letter) == [Arrived(letter.hash, 1, 5)]
    assert world.status(letter) == LetterStatus(LetterState.WAITING, 5)
    # The attempt fails, because the recipient has no code. The value returns.
    assert gain(world, RELAYER, lambda: world.deliver(letter, NOR)) == 5
    assert (world.status(letter), world.balance(PORTAL)) == (LetterStatus(LetterState.FAILED, 0), 0)


def test_send_refuses_bad_arguments(world, child):
    for chain, own, other in [(world, 0, 1), (child, 1, 0)]:
        for arguments, reason in [
            ((own, REFUND), "the target is this chain"),
            ((other, ZERO_ADDRESS), "zero or Portal's"),
            ((other, PORTAL), "zero or Portal's"),
            ((other, REFUND, b"", 1_500_001), "at most 1,500,000"),
            ((other, REFUND, bytes(4_097)), "revert"),
        ]:
            with refused(reason):
                chain.message(*arguments)
    with refused("at least 1 wei"):
        child.message(0, REFUND, value=0)
    with refused("not its id"):
        child.message(child.chain_id + 1, REFUND)


def test_a_letter_succeeds_once_even_from_inside_its_callback(way):
    chain, send = way
    client = chain.install("client")
    letter = send(client)
    chain.behave(client, inner=calls.deliver_call(letter))
    with refused("has not arrived"):
        chain.deliver(replace(letter, data=b"other"))
    assert chain.deliver(letter) == [Delivered(letter.id, letter.hash, True)]
    assert (len(chain.callbacks), chain.get(client, "bool", "inner_succeeded()")) == (1, False)
    assert chain.status(letter).state == LetterState.DONE
    with refused("the letter is done"):
        chain.deliver(letter)


def test_a_callback_can_deliver_a_letter_that_is_older(way):
    chain, send = way
    client = chain.install("client")
    first, second = send(client, data=b"1"), send(client, data=b"2", gas=1_000_000)
    chain.behave(client, inner=calls.deliver_call(first))
    chain.deliver(second)
    assert [data for _, _, data, _, _ in chain.callbacks] == [b"2", b"1"]


@pytest.mark.long
@pytest.mark.parametrize("mode", [REVERT, BURN])
def test_a_failed_letter_stays_until_it_succeeds(way, mode):
    chain, send = way
    client = chain.install("client")
    letter = send(client, data=bytes(4_096), gas=1_500_000)
    chain.behave(client, mode)
    assert not one(chain.deliver(letter, gas=calls.deliver_gas_limit(letter)), Delivered).success
    with refused("the callback failed again"):
        chain.deliver(letter)
    chain.behave(client, HUNGRY)
    with refused("the letter was tried"):
        chain.transact(RELAYER, calls.deliver_call(letter, first_only=True))
    assert chain.status(letter).state == LetterState.FAILED
    assert one(chain.deliver(letter), Delivered).success


@pytest.mark.long
def test_the_first_attempt_gives_the_declared_gas_or_reverts(way):
    """Attack: starving or repeating a callback of `Portal`.

    A callback gets its declared gas. A message is marked before the call, and stays if the call fails.
    """
    chain, send = way
    client = chain.install("client")
    chain.deliver(send(client, gas=1_500_000))
    [(*_, plenty)] = chain.callbacks
    letter, gas = send(client, gas=1_500_000), 1_540_000
    with refused("too little gas for the callback"):
        chain.deliver(letter, gas=gas)
    while chain.status(letter).state == LetterState.WAITING:
        gas += 2_000
        try:
            chain.deliver(letter, gas=gas)
        except CallReverted as error:
            assert "too little gas" in str(error)  # noqa: PT017
    assert 1_490_000 < chain.callbacks[0][-1] == plenty < 1_500_000


def test_a_callbacks_output_costs_portal_nothing(way):
    chain, send = way
    # Code that returns 700,000 bytes.
    chain.transact(ALICE, bytes.fromhex("65620aae605ff35f526006601af3"), to=b"")
    letter = send(bytes.fromhex(chain.receipt["contractAddress"][2:]), gas=1_100_000)
    assert one(chain.deliver(letter, gas=calls.deliver_gas_limit(letter)), Delivered).success


@pytest.mark.long
def test_no_system_contract_or_precompile_takes_a_message(way):
    chain, send = way
    numbered = [BURNED[:-1] + bytes([number]) for number in range(16)]
    assert {GATEWAY, ORACLE_HUB, CHAIN_HUB} < set(numbered)
    for to in [*numbered, PORTAL_TOKEN, BLAKE3_PRECOMPILE, (4).to_bytes(20)]:
        assert not one(chain.deliver(send(to)), Delivered).success


def test_the_main_chain_forwards_a_message_once_for_its_reward_and_the_value(world, child):
    other = world.start()
    letter = child.message(2, other.install("client"), value=5)
    child.bring(letter)
    price = force_fee(16_000 + len(letter.encode()), 0)
    with refused("below the entry's price"):
        world.deliver(letter, price - 6)
    assert world.deliver(letter, price - 5) == [Forwarded(letter.id, letter.hash, 2)]
    assert (other.queued[-1].entry.raw, world.balance(PORTAL)) == (letter.encode(), 0)
    with refused("the letter is done"):
        world.deliver(letter, NOR)
    with refused("has not arrived"):
        child.deliver(letter)


def test_a_letter_for_one_child_runs_on_no_other_chain(world, child):
    other = world.start()
    letter = world.message(child.number, child.install("client"))
    assert child.deliver(letter) == [Delivered(letter.id, letter.hash, True)]
    for chain in (other, world):
        with refused("has not arrived"):
            chain.deliver(letter)


def test_a_message_to_a_child_without_an_operator_arrives_with_an_escape(world, child):
    client = child.install("client")
    child.halt()
    child.settle()
    letter = world.message(child.number, client)
    assert child.status(letter).state == LetterState.UNKNOWN
    child.force(child.sign(PORTAL, 0, calls.deliver_call(letter), gas=calls.deliver_gas_limit(letter)))
    child.escape()
    assert child.status(letter).state == LetterState.DONE


def test_only_portals_outbox_messages_arrive(world, child):
    child.transact(ALICE, hub_calls.send_call(int.from_bytes(FORGED.hash), REFUND), 5, GATEWAY)
    assert (child.bring(FORGED), world.balance(REFUND)) == ([], 5)
    old = world.start(portal=False)
    with refused("the recipient refused"):
        old.forge(replace(FORGED, source=2).encode())


def test_a_false_child_touches_no_letter_of_another(world, child):
    """Attack: a child forges a cross-chain message of another chain, or takes its tokens.

    The main chain trusts a child only about itself, and keeps each child's tokens apart.
    """
    liar = world.start()
    letter = child.message(0, world.install("client"))
    own = replace(letter, source=0)
    liar.forge(letter.encode(), own.encode())
    for forged in (letter, own):
        with refused("has not arrived"):
            world.deliver(forged)
    child.bring(letter)
    assert gain(world, RELAYER, lambda: world.deliver(letter)) == BUDGET


def test_a_letter_that_arrives_again_stays_done_and_its_reward_burns(world, child):
    letter = replace(FORGED, recipient=world.install("client"))
    child.forge(letter.encode(), reward=0)
    world.deliver(letter)
    assert child.forge(letter.encode(), reward=9) == []
    assert world.status(letter) == LetterStatus(LetterState.DONE, 0)
    assert world.read(views.read_owed, BURNED) == world.balance(PORTAL) == 9


def test_the_main_chain_refuses_what_no_true_child_writes(world, child):
    world.start()
    answer, tokens = Answer(b"", b"", REFUND, 0).encode(), Tokens(REFUND, 1).encode()
    cases = {
        replace(FORGED, kind=LetterKind.ANSWER, data=answer).encode(): "cannot send this",
        replace(FORGED, kind=LetterKind.ANSWER, data=answer, target=2).encode(): "cannot send this",
        replace(FORGED, kind=LetterKind.TOKENS, data=tokens, target=2).encode(): "cannot send this",
        replace(FORGED, kind=4).encode(): "cannot send this",
        replace(FORGED, kind=LetterKind.TOKENS, data=b"short").encode(): "revert",
        replace(FORGED, target=3).encode(): "no child with Portal",
        replace(FORGED, target=2, gas=1_500_001).encode(): "malformed",
        replace(FORGED, target=2).encode() + bytes(32): "malformed",
        FORGED.encode()[:-1]: "revert",
    }
    child.forge(*cases)
    for raw, reason in cases.items():
        with refused(reason):
            world.transact(RELAYER, Portal.encode("deliver", raw), NOR)
    assert [Letter.decode(raw) is None for raw in cases] == [False] * 3 + [True] + [False] * 3 + [True] * 2


@pytest.mark.parametrize(
    "letter",
    [
        replace(FORGED, source=2, target=1, kind=LetterKind.TOKENS, data=Tokens(REFUND, 1).encode()),
        replace(
            FORGED, source=2, target=1, kind=LetterKind.ANSWER, data=Answer(b"", b"", REFUND, 0).encode()
        ),
        replace(FORGED, source=0, target=1, kind=4),
        replace(FORGED, source=0, target=2),
    ],
)
def test_a_child_checks_what_the_main_chain_posts(child, letter):
    raw = letter.encode()
    entry = Entry(EntryKind.LETTER, PORTAL, ZERO_ADDRESS, 0, 16_000 + len(raw), child.world.now, raw)
    draft = child.draft([child.sign(PORTAL, 0, calls.deliver_call(letter), gas=10**6)], entries=[entry])
    with refused("not for this chain"):
        child._outcome(draft.blocks[0].header.hash)


def test_a_refused_payment_waits_for_collect(world, child):
    client = world.install("client")
    world.through(client, calls.send_call(1, REFUND, b"", GAS), NOR)
    change = NOR - world.hub_events[0].fee
    assert world.read(views.read_owed, client) == world.balance(PORTAL) == change
    with refused("the recipient refused"):
        world.transact(STRANGER, calls.collect_call(client))
    world.behave(client, accepts_money=True)
    world.transact(STRANGER, calls.collect_call(client))
    assert (world.balance(client), world.balance(PORTAL)) == (change, 0)
    with refused("nothing is owed"):
        world.transact(STRANGER, calls.collect_call(client))


def test_the_bindings_refuse_what_a_false_node_sends(world, child):
    letter = world.message(1, REFUND)
    [log] = [log for log in world.logs if log.address == PORTAL]
    assert (letter.answer, letter.tokens) == (None, None)
    assert decode_event(replace(log, data=log.data.replace(b"hello", b"other"))) is None
    for answer in (b"short", (4).to_bytes(32) * 2):
        node = SimpleNamespace(call=AsyncMock(return_value=answer))
        with pytest.raises(UndecodableReturnData, match="use another node"):
            views.read_status(node, 0, letter.hash).send(None)
