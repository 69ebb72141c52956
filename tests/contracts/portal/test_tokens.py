"""Tokens on their way down and up, also those that break the standard."""

from dataclasses import replace

import pytest
from eth_abi.abi import encode

from noria.bindings.market.calls import call_data
from noria.bindings.portal import calls, views
from noria.bindings.portal.events import Delivered
from noria.bindings.portal.letters import Tokens
from noria.bindings.portal.views import LetterState, LetterStatus
from noria.execution.system_contracts import CHAIN_HUB, ORACLE_HUB, PORTAL, PORTAL_TOKEN
from noria.oracle.hub import calls as oracle_calls
from noria.primitives.types import ZERO_ADDRESS
from tests.contracts.portal.departures import leave
from tests.contracts.portal.world import (
    ALICE,
    BUDGET,
    DENY,
    GREEDY,
    IDLE,
    ON_TOP,
    REFUND,
    REFUSE,
    RELAYER,
    SILENT,
    STRANGER,
    TAX,
    letter_of,
    refused,
)
from tests.traces import call_trace

pytestmark = pytest.mark.slow
DEFAULTS = (b"Unknown token", b"UNKNOWN", 18)


@pytest.fixture
def token(world):
    return world.install("token")


@pytest.fixture
def local(world, child, token):
    """The token on the child, where Alice has 100."""
    child.deliver(world.send_token(1, token, 100))
    return child.read(views.read_local_token, token)


def describe(world, token, text: bytes, decimals: bytes) -> None:
    for function, output in [("name()", text), ("symbol()", text), ("decimals()", decimals)]:
        world.transact(ALICE, call_data("answer(bytes4,bytes)", call_data(function), output), to=token)


@pytest.mark.long
@pytest.mark.parametrize(("mode", "arrives"), [(SILENT, 100), (TAX, 90), (GREEDY, 100)])
def test_portal_locks_what_arrives_and_releases_it(world, child, token, mode, arrives):
    world.order(token, mode)
    letter = world.send_token(1, token, 100)
    assert letter.tokens == Tokens(token, arrives, *DEFAULTS)
    assert world.read(views.read_locked, 1, token) == world.tokens(token, PORTAL) == arrives
    assert world.gas_used < 700_000
    child.deliver(letter, gas=calls.deliver_gas_limit(letter))
    with refused("the letter is done"):
        child.deliver(letter)
    letter = leave(child, child.read(views.read_local_token, token), arrives)
    world.deliver(letter, gas=calls.deliver_gas_limit(letter))
    assert world.read(views.read_locked, 1, token) == world.tokens(token, PORTAL) == 0
    with refused("the letter is done"):
        world.deliver(letter)


def test_the_main_chain_refuses_what_it_cannot_lock(world, child, token):
    for address in (REFUND, PORTAL, CHAIN_HUB, (2).to_bytes(20), (4).to_bytes(20)):
        with refused("this is not a token"):
            world.send_token(1, address, 1)
    with refused("no tokens arrived"):
        world.send_token(1, token, 0)
    with refused("zero or Portal's"):
        world.send_token(1, token, 1, to=ZERO_ADDRESS)
    for mode in (DENY, REFUSE, IDLE):
        world.order(token, mode)
        with refused("the token refused"):
            world.send_token(1, token, 1)
    child.halt()
    with refused("the child has no operator"):
        world.send_token(1, token, 1)


@pytest.mark.long
@pytest.mark.parametrize(
    ("output", "text", "word", "decimals"),
    [
        (encode(["string"], ["Dollar"]), b"Dollar", (6).to_bytes(32), 6),
        (b"MKR".ljust(32, b"\0"), b"MKR", bytes(32), 0),
        (b"x" * 32, b"x" * 32, (255).to_bytes(32) + b"more", 255),
        (encode(["string"], ["y" * 150]), b"y" * 64, (256).to_bytes(32), 18),
        ((32).to_bytes(32) + b"\xff" * 32 + b"abc", b"abc", b"\6", 18),
        (encode(["string"], [""]), None, b"", 18),
        (b"\xff" * 96, None, b"", 18),
        (bytes(32), None, b"", 18),
        (b"short", None, b"", 18),
    ],
    ids=["string", "bytes32", "full", "long", "false length", "empty", "false offset", "zeros", "short"],
)
def test_any_metadata_gives_a_letter(world, child, token, output, text, word, decimals):
    describe(world, token, output, word)
    letter = world.send_token(1, token, 1)
    assert letter.tokens == Tokens(token, 1, text or DEFAULTS[0], text or DEFAULTS[1], decimals)
    child.deliver(letter, gas=calls.deliver_gas_limit(letter))
    local = child.read(views.read_local_token, token)
    assert [child.get(local, "bytes", "name()"), child.get(local, "uint8", "decimals()")] == [
        letter.tokens.name,
        decimals,
    ]


def test_the_first_delivery_fixes_the_metadata_at_one_address_on_all_children(world, child, token, local):
    describe(world, token, b"NEW".ljust(32, b"\0"), bytes(32))
    letter, other = world.send_token(1, token, 1), world.start()
    child.deliver(letter)
    other.deliver(world.send_token(2, token, 5, to=other.install("client")))
    assert other.callbacks == []
    assert [each.get(local, "bytes", "symbol()") for each in (child, other)] == [b"UNKNOWN", b"NEW"]
    assert [each.get(local, "uint256", "totalSupply()") for each in (child, other)] == [101, 5]
    assert world.read(views.read_local_token, token) == token


def test_only_minted_tokens_leave_and_only_for_the_main_chain(child, local):
    for arguments, reason in [
        ((2, local, 1), "only for the main chain"),
        ((0, child.install("token"), 1), "did not come from the main chain"),
        ((0, PORTAL_TOKEN, 1), "did not come from the main chain"),
        ((0, local, 0), "the amount is zero"),
        ((0, local, 101), "the balance is too small"),
        ((0, local, 1, ZERO_ADDRESS), "zero or Portal's"),
        ((0, local, 1, REFUND, 0), "at least 1 wei"),
    ]:
        with refused(reason):
            child.send_token(*arguments)


def test_a_childs_token_is_a_plain_erc20(child, local):
    def send(key, signature, *arguments):
        child.transact(key, call_data(signature, *arguments), to=local)

    take = "transferFrom(address,address,uint256)"
    send(ALICE, "transfer(address,uint256)", ALICE.address, 100)
    send(ALICE, "transfer(address,uint256)", REFUND, 10)
    send(ALICE, "approve(address,uint256)", STRANGER.address, 7)
    send(ALICE, "approve(address,uint256)", RELAYER.address, 2**256 - 1)
    for key in (STRANGER, RELAYER):
        send(key, take, ALICE.address, REFUND, 5)
    assert (child.tokens(local, ALICE.address), child.tokens(local, REFUND)) == (80, 20)
    allowed = "allowance(address,address)"
    assert [
        child.get(local, "uint256", allowed, ALICE.address, key.address) for key in (STRANGER, RELAYER)
    ] == [
        2,
        2**256 - 1,
    ]
    for arguments, reason in [
        ((take, ALICE.address, REFUND, 3), "the allowance is too small"),
        (("transfer(address,uint256)", REFUND, 1), "the balance is too small"),
        (("transfer(address,uint256)", PORTAL, 0), "use sendToken"),
        (("mint(address,uint256)", REFUND, 1), "only Portal"),
        (("burn(address,uint256)", REFUND, 1), "only Portal"),
        (("initialise(string,string,uint8)", "", "", 0), "only Portal"),
    ]:
        with refused(reason):
            send(STRANGER, *arguments)


@pytest.mark.parametrize("mode", [IDLE, REFUSE])
def test_a_release_that_the_token_refuses_keeps_its_letter_and_reward(world, child, token, local, mode):
    letter = leave(child, local)
    world.order(token, mode)
    with refused("the token refused"):
        world.deliver(letter)
    assert world.status(letter) == LetterStatus(LetterState.WAITING, BUDGET)
    world.order(token)
    world.deliver(letter)
    assert world.tokens(token, REFUND) == 30


def test_a_false_child_takes_only_its_own_tokens(world, child, token, local):
    liar = world.start()
    world.send_token(2, token, 5)
    true = replace(child.send_token(0, local, 1, to=REFUND), source=2)
    amounts = [(token, 6), (token, 0), (ORACLE_HUB, 0), (token, 5), (token, 1)]
    letters = [replace(true, data=Tokens(*each).encode()) for each in amounts]
    liar.forge(*(letter.encode() for letter in letters))
    for letter in letters:
        if letter.tokens.amount == 5:
            world.deliver(letter)
        else:
            with refused("does not hold this amount"):
                world.deliver(letter)
    assert (world.tokens(token, REFUND), world.tokens(token, PORTAL)) == (5, 100)


@pytest.mark.parametrize("outer", ["lock", "release"])
def test_a_token_can_neither_lock_nor_release_nor_deliver_while_it_runs(world, child, token, local, outer):
    """Attack: a hostile token re-enters `Portal` or lies about a transfer.

    `Portal` counts what arrives, under a lock, and bounds the gas and the output of other queries.
    """
    client = world.install("client")
    message = child.message(0, client)
    child.bring(message)
    world.transact(ALICE, call_data("transfer(address,uint256)", token, 50), to=token)
    own = leave(child, local, 5, to=token)
    hooks = (calls.deliver_call(message), calls.send_token_call(1, token, REFUND, 1), calls.take_call(own, 5))
    for hook in hooks:
        letter = leave(child, local)
        world.order(token, 0, PORTAL, hook)
        world.send_token(1, token, 1) if outer == "lock" else world.deliver(letter)
        assert b"a token is running".hex() in str(call_trace(world.engine, world.engine.head.hash, 0))
    assert world.status(message).state == world.status(own).state == LetterState.WAITING


def test_an_answer_arrives_while_a_token_runs(world, child, token):
    asked = world.request(world.install("client"), world.source)
    world.outwait_panel()
    world.order(token, 0, ORACLE_HUB, oracle_calls.expire_call(int.from_bytes(asked.id)))
    world.transact(ALICE, calls.send_token_call(1, token, REFUND, 1), BUDGET)
    assert len(world.callbacks) == 1


def test_a_callback_can_send_tokens(world, child, token):
    client = world.install("client")
    world.transact(ALICE, call_data("transfer(address,uint256)", client, 5), to=token)
    world.behave(client, inner=calls.send_token_call(1, token, REFUND, 5), value=BUDGET)
    message = child.message(0, client, gas=1_000_000)
    child.bring(message)
    assert letter_of(world.deliver(message)).tokens.amount == 5


def test_a_sender_cannot_choose_the_defaults_with_too_little_gas(world, child, token):
    with refused("too little gas for the token"):
        world.transact(ALICE, calls.send_token_call(1, token, REFUND, 1), BUDGET, gas=200_000)


def test_the_second_deposit_has_the_true_metadata_if_it_is_delivered_first(world, child, token):
    describe(world, token, encode(["string"], ["USD"]), (6).to_bytes(32))
    first = world.send_token(1, token, 1)
    child.deliver(world.send_token(1, token, 2))
    child.deliver(first)
    local = child.read(views.read_local_token, token)
    assert (child.get(local, "string", "symbol()"), child.get(local, "uint8", "decimals()")) == ("USD", 6)
    assert child.tokens(local, ALICE.address) == 3


@pytest.mark.long
@pytest.mark.parametrize("character", ["x", "é", "円", "🌾"])
def test_a_long_name_is_cut_between_two_characters(world, child, token, character):
    width = len(character.encode())
    for shift in range(width):
        for count in ((64 - shift) // width, (64 - shift) // width + 1, 40):
            name = ("a" * shift + character * count).encode()
            describe(world, token, encode(["bytes"], [name]), b"")
            tokens = world.send_token(1, token, 1).tokens
            assert tokens.name == tokens.symbol == name[:64].decode(errors="ignore").encode()


def test_a_long_name_that_is_no_text_loses_at_most_three_bytes(world, child, token):
    describe(world, token, encode(["bytes"], [b"\x80" * 70]), b"")
    assert world.send_token(1, token, 1).tokens.name == b"\x80" * 61


def test_an_nft_does_not_enter(world, child):
    nft = world.install("nft")
    with refused("an NFT could never leave"):
        world.send_token(1, nft, 7)


@pytest.mark.parametrize("output", [(1).to_bytes(32), bytes(32), (2).to_bytes(32), b"\1"])
def test_a_token_that_gives_one_answer_about_all_interfaces_enters(world, child, token, output):
    selector = call_data("supportsInterface(bytes4)", bytes(4))[:4]
    world.transact(ALICE, call_data("answer(bytes4,bytes)", selector, output), to=token)
    assert world.send_token(1, token, 7).tokens.amount == 7


def test_a_token_whose_transfer_moves_the_amount_but_returns_false_leaves(world, child, token, local):
    letter = leave(child, local, 100)
    world.order(token, DENY)
    world.deliver(letter)
    assert (world.tokens(token, REFUND), world.read(views.read_locked, 1, token)) == (100, 0)


def test_a_child_bears_what_its_token_charges_and_its_last_leaver_takes_less(world, child, token, local):
    world.start()
    world.send_token(2, token, 500)
    first = leave(child, local, 50)
    last = leave(child, local, 50, to=STRANGER.address)
    world.order(token, ON_TOP)
    world.deliver(first)
    assert world.read(views.read_locked, 1, token) == 45
    with refused("does not hold this amount"):
        world.deliver(last)
    with refused("takes more than the child holds"):
        world.transact(STRANGER, calls.take_call(last, 42))
    before = world.balance(STRANGER.address)
    assert world.transact(STRANGER, calls.take_call(last, 41)) == [Delivered(last.id, last.hash, True)]
    assert world.balance(STRANGER.address) == before + BUDGET - world.gas_used * world.base_fee
    assert (world.tokens(token, STRANGER.address), world.read(views.read_locked, 1, token)) == (41, 0)
    assert world.tokens(token, PORTAL) == world.read(views.read_locked, 2, token) == 500


def test_a_whole_letter_does_not_spend_the_tokens_of_another_child(world, child, token, local):
    """Attack: a token's charges spend another child's tokens.

    A release subtracts what `Portal` has really lost from its own child's balance.
    """
    world.start()
    world.send_token(2, token, 500)
    letter = leave(child, local, 100)
    world.order(token, ON_TOP)
    with refused("takes more than the child holds"):
        world.deliver(letter)


def test_only_the_recipient_takes_at_most_the_amount_of_a_waiting_letter_once(world, child, token, local):
    letter = child.send_token(0, local, 30, to=STRANGER.address)
    with refused("has not arrived"):
        world.transact(STRANGER, calls.take_call(letter, 1))
    child.bring(letter)
    for key, amount, reason in [
        (ALICE, 1, "only the recipient"),
        (STRANGER, 31, "holds less than this amount"),
        (STRANGER, 0, "does not hold this amount"),
    ]:
        with refused(reason):
            world.transact(key, calls.take_call(letter, amount))
    world.transact(STRANGER, calls.take_call(letter, 20))
    assert world.status(letter) == LetterStatus(LetterState.DONE, 0)
    assert (world.tokens(token, STRANGER.address), world.read(views.read_locked, 1, token)) == (20, 80)
    for data in (calls.take_call(letter, 10), calls.deliver_call(letter)):
        with refused("the letter is done"):
            world.transact(STRANGER, data)


def test_take_refuses_what_only_looks_like_tokens(world, child, token, local):
    true = child.send_token(0, local, 1, to=STRANGER.address)
    message = child.message(0, STRANGER.address, true.data)
    child.bring(message)
    onward = replace(true, target=2)
    padded = true.encode() + bytes(32)
    child.forge(onward.encode(), padded)
    for raw, reason in [
        (message.encode(), "holds no tokens"),
        (onward.encode(), "holds no tokens"),
        (padded, "malformed"),
    ]:
        with refused(reason):
            world.transact(STRANGER, call_data("take(bytes,uint256)", raw, 1))
