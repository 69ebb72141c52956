"""Simpler rules that would lose money. Each test plays the history in which one of them would.

tests/portal/test_relayer.py covers a message relayer that relays from the operator's account.
"""

from dataclasses import replace

import pytest

from noria.bindings.portal import calls, views
from noria.bindings.portal.events import Closed
from noria.bindings.portal.letters import MAIN, Answer, Letter, LetterKind, Tokens
from noria.childchain.hub import calls as hub_calls
from noria.childchain.messages import OUTBOX_DEPTH, MerkleTree
from noria.execution.system_contracts import CHAIN_HUB, GATEWAY, PORTAL
from noria.primitives.types import NOR
from tests.contracts.portal.world import (
    ALICE,
    BUDGET,
    GAS,
    REFUND,
    RELAYER,
    STRANGER,
    letter_of,
    one,
    refused,
)

pytestmark = pytest.mark.slow
THIEF = b"\x66" * 20


def theft(source, target, token, amount) -> Letter:
    data = Tokens(token, amount).encode()
    return Letter(LetterKind.TOKENS, source, target, bytes(32), ALICE.address, THIEF, 0, data)


def test_pass_any_outbox_message_to_arrive(world, child):
    token = world.install("token")
    child.deliver(world.send_token(child.number, token, 100))
    letter = theft(child.number, MAIN, token, 100)
    for to in (THIEF, PORTAL):
        child.transact(STRANGER, hub_calls.send_call(int.from_bytes(letter.hash), to), 1, GATEWAY)
    assert child.bring(letter) == []
    assert world.balance(THIEF) == 1
    with refused("the recipient refused"):
        world.transact(STRANGER, child.claim_call(1), to=CHAIN_HUB)
    with refused("has not arrived"):
        world.deliver(letter)
    assert world.read(views.read_locked, child.number, token) == 100


def test_accept_or_forward_any_letter_from_a_child(world, child):
    false, token = world.start(), world.install("token")
    child.deliver(world.send_token(child.number, token, 100))
    asked, entries = child.request(child.install("client"), world.source), child.state.entries
    data = Answer(b"lie", b"", THIEF, BUDGET).encode()
    answer = Letter(LetterKind.ANSWER, MAIN, child.number, asked.id, PORTAL, asked.requester, GAS, data)
    mint = theft(MAIN, child.number, token, 100)
    foreign = [answer, mint, theft(child.number, MAIN, token, 100)]
    own = [replace(letter, source=false.number) for letter in (answer, replace(answer, target=MAIN), mint)]
    assert len(false.forge(*(letter.encode() for letter in foreign + own))) == 6
    for letter in foreign + own:
        with refused("a child cannot send this" if letter in own else "has not arrived"):
            world.deliver(letter, BUDGET)
        with refused("has not arrived"):
            child.deliver(letter)
    assert child.state.entries == entries
    assert child.read(views.read_request, asked.id).budget == BUDGET


def test_refund_a_childs_request_that_the_panel_let_expire(world, child):
    asked = child.request(child.install("client"), world.source)
    before = world.balance(RELAYER.address)
    world.relay(child, asked)
    world.outwait_panel()
    letter = letter_of(world.transact(STRANGER, calls.expire_call(asked.id)))
    world.deliver(letter)
    spent, before = before - world.balance(RELAYER.address), child.balance(RELAYER.address)
    closed = one(child.deliver(letter, key=STRANGER), Closed)
    assert letter.answer.error == b"expired"
    assert child.balance(RELAYER.address) - before == closed.cost >= spent > 0
    assert child.balance(REFUND) == BUDGET - closed.cost


def test_let_the_requester_cancel_early(world, child):
    client = child.install("client")
    asked = child.request(client, world.source)
    letter = letter_of(world.reply(world.relay(child, asked).hub_id))
    world.mine(asked.time + calls.EXPIRY_SECONDS - 1 - world.now)
    with refused("too early to expire"):
        child.through(client, calls.expire_call(asked.id))
    world.deliver(letter)
    assert one(child.deliver(letter), Closed).cost == letter.answer.cost > 0


def test_let_portal_check_outbox_roots_and_is_claimed_itself(world, child):
    false, users = world.start(), b"\x67" * 20
    child.bring(child.message(MAIN, users, value=NOR))
    letter = false.message(MAIN, THIEF, value=1)
    false.bring(letter)
    # A false root has the claimed index again, with a larger reward.
    larger = replace(false.messages()[0], value=NOR)
    tree = MerkleTree(OUTBOX_DEPTH, [larger.leaf])
    n = false.commit(outbox_root=tree.root()).batch.n
    false.settle()
    with refused("already claimed"):
        world.transact(STRANGER, hub_calls.claim_call(false.number, n, larger, tree.path(0)), to=CHAIN_HUB)
    assert world.status(letter).reward == 1
    world.deliver(letter)
    assert world.balance(PORTAL) == NOR


def test_prove_answers_with_storage_proofs_as_mirrors_do(world, child):
    """The operator's only anchor is older than the letters, so no state that it offers could prove them."""
    token, asked = world.install("token"), child.request(child.install("client"), world.source)
    anchor = world.engine.head
    answer = letter_of(world.reply(world.relay(child, asked).hub_id))
    world.deliver(answer)
    letters = [answer, world.send_token(child.number, token, 100)]
    raws = [
        child.sign(PORTAL, 0, calls.deliver_call(letter), ahead=at, gas=calls.deliver_gas_limit(letter))
        for at, letter in enumerate(letters)
    ]
    draft = child.commit(child.draft(raws, anchor=anchor))
    child.challenge(draft)
    assert child.prove(draft).batch_hash == draft.batch.hash
    assert [child.status(letter).state for letter in letters] == [views.LetterState.DONE] * 2
    assert child.tokens(child.read(views.read_local_token, token), ALICE.address) == 100
