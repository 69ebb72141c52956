"""An answer, a message and tokens on each of their ways."""

import pytest

from noria.bindings.portal import views
from noria.bindings.portal.events import Delivered
from tests.contracts.portal.world import ALICE, BUDGET, letter_of, one

pytestmark = pytest.mark.slow
SEVEN = (7).to_bytes(32)


def test_a_contract_on_the_main_chain_gets_an_answer(world):
    asked = world.request(world.install("client"), world.source)
    assert one(world.reply(asked.id), Delivered).success
    assert [(id, answer, error) for id, _, answer, error, _ in world.callbacks] == [(asked.id, SEVEN, b"")]


def test_a_contract_on_a_child_gets_an_answer(world, child):
    asked = child.request(child.install("client"), world.source)
    letter = letter_of(world.reply(world.relay(child, asked).hub_id))
    world.deliver(letter)
    assert one(child.deliver(letter), Delivered).success
    assert [(id, answer, error) for id, _, answer, error, _ in child.callbacks] == [(asked.id, SEVEN, b"")]


def test_messages_go_down_up_and_across(world, child):
    other = world.start()
    for source, target in [(world, child), (child, world), (child, other)]:
        letter = source.message(getattr(target, "number", 0), target.install("client"), b"\xff" * 4096)
        if source is child:
            child.bring(letter)
        if target is other:
            world.deliver(letter, BUDGET)
        target.deliver(letter)
        [(chain, sender, data, _, _)] = target.callbacks
        assert (int.from_bytes(chain), sender) == (getattr(source, "number", 0), "0x" + ALICE.address.hex())
        assert data == b"\xff" * 4096


def test_tokens_go_down_and_up(world, child):
    token = world.install("token")
    local = child.read(views.read_local_token, token)
    child.deliver(world.send_token(child.number, token, 100))
    assert (child.tokens(local, ALICE.address), child.read(views.read_main_token, local)) == (100, token)
    letter = child.send_token(0, local, 30, to=b"\x77" * 20)
    child.bring(letter)
    world.deliver(letter)
    assert (world.tokens(token, b"\x77" * 20), world.read(views.read_locked, 1, token)) == (30, 70)
    assert child.tokens(local, ALICE.address) == child.get(local, "uint256", "totalSupply()") == 70
