"""Tokens on their way down and up, also those that break the standard."""

from dataclasses import replace

import pytest
from eth_abi.abi import encode

from noria.bindings.market.calls import call_data
from noria.bindings.portal import calls, views
from noria.bindings.portal.letters import Tokens
from noria.bindings.portal.views import LetterState, LetterStatus
from noria.execution.system_contracts import CHAIN_HUB, ORACLE_HUB, PORTAL, PORTAL_TOKEN
from noria.oracle.hub import calls as oracle_calls
from noria.primitives.types import ZERO_ADDRESS
from tests.contracts.portal.world import ALICE, BUDGET, COURIER, REFUND, STRANGER, letter_of, refused
from tests.traces import call_trace

pytestmark = pytest.mark.slow
SILENT, DENY, REVERT, TAX, GREEDY = range(1, 6)
DEFAULTS = (b"Unknown token", b"UNKNOWN", 18)


@pytest.fixture
def token(world):
    return world.install("token")


@pytest.fixture
def local(world, child, token):
    """The token on the child, where Alice has 100."""
    child.deliver(world.send_token(1, token, 100))
    return child.read(views.read_local_token, token)


def order(world, token, mode=0, to=ZERO_ADDRESS, hook=b"") -> None:
    world.transact(ALICE, call_data("set(uint256,address,bytes)", mode, to, hook), to=token)


def describe(world, token, text: bytes, decimals: bytes) -> None:
    for function, output in [("name()", text), ("symbol()", text), ("decimals()", decimals)]:
        world.transact(ALICE, call_data("answer(bytes4,bytes)", call_data(function), output), to=token)


def leave(child, local, amount=30):
    letter = child.send_token(0, local, amount, to=REFUND)
    child.bring(letter)
    return letter


@pytest.mark.parametrize(("mode", "arrives"), [(SILENT, 100), (TAX, 90), (GREEDY, 100)])
def test_portal_locks_what_arrives_and_releases_it(world, child, token, mode, arrives):
    order(world, token, mode)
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
    for mode in (DENY, REVERT):
        order(world, token, mode)
        with refused("the token refused"):
            world.send_token(1, token, 1)
    child.halt()
    with refused("the child has no operator"):
        world.send_token(1, token, 1)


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
    send(ALICE, "approve(address,uint256)", COURIER.address, 2**256 - 1)
    for key in (STRANGER, COURIER):
        send(key, take, ALICE.address, REFUND, 5)
    assert (child.tokens(local, ALICE.address), child.tokens(local, REFUND)) == (80, 20)
    allowed = "allowance(address,address)"
    assert [
        child.get(local, "uint256", allowed, ALICE.address, key.address) for key in (STRANGER, COURIER)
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


@pytest.mark.parametrize("mode", [DENY, REVERT])
def test_a_release_that_the_token_refuses_keeps_its_letter_and_reward(world, child, token, local, mode):
    letter = leave(child, local)
    order(world, token, mode)
    with refused("the token refused"):
        world.deliver(letter)
    assert world.status(letter) == LetterStatus(LetterState.WAITING, BUDGET)
    order(world, token)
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
def test_a_token_can_neither_lock_nor_deliver_while_it_runs(world, child, token, local, outer):
    client = world.install("client")
    message = child.message(0, client)
    child.bring(message)
    world.transact(ALICE, call_data("transfer(address,uint256)", token, 50), to=token)
    for hook in (calls.deliver_call(message), calls.send_token_call(1, token, REFUND, 1)):
        letter = leave(child, local)
        order(world, token, 0, PORTAL, hook)
        world.send_token(1, token, 1) if outer == "lock" else world.deliver(letter)
        assert b"a token is running".hex() in str(call_trace(world.engine, world.engine.head.hash, 0))
    assert world.status(message).state == LetterState.WAITING


def test_an_answer_arrives_while_a_token_runs(world, child, token):
    asked = world.request(world.install("client"), world.source)
    world.outwait_panel()
    order(world, token, 0, ORACLE_HUB, oracle_calls.expire_call(int.from_bytes(asked.id)))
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
