"""Who can record that a callback has failed. A caller that runs code could have caused the failure."""

import pytest

from noria._core import decode_transaction
from noria.bindings.market.calls import call_data
from noria.bindings.portal import calls
from noria.bindings.portal.events import Delivered
from noria.bindings.portal.views import LetterState, LetterStatus
from noria.execution.accounts import DevAccount
from noria.execution.system_contracts import PORTAL
from tests.chain.transfers import authorization_transaction
from tests.contracts.portal.world import BUDGET, REVERT, STRANGER, WITHOUT_REPAIRS, World, one, refused

pytestmark = pytest.mark.slow
HAS_CODE = "the callback failed, and the caller has code"


def arrived(child, to):
    """A message that waits on the main chain."""
    letter = child.message(0, to)
    child.bring(letter)
    return letter


def deliver_inside_the_lock(chain, letter) -> list:
    """Let the recipient, a ``guarded.vy``, call a stranger's contract that delivers the letter."""
    inner = call_data("run(address,bytes)", PORTAL, calls.deliver_call(letter))
    data = call_data("call_out(address,bytes)", chain.install("client"), inner)
    return chain.transact(STRANGER, data, to=letter.recipient)


@pytest.fixture
def broken(world):
    client = world.install("client")
    world.behave(client, REVERT)
    return client


def test_a_stranger_earns_no_reward_for_making_a_sound_callback_fail(world, child):
    """Attack: a stranger delivers inside the recipient's own lock, where a sound callback fails.

    On the main chain, only a caller without code can record a failed attempt.
    """
    letter = arrived(child, world.install("guarded"))
    with refused(HAS_CODE):
        deliver_inside_the_lock(world, letter)
    assert world.status(letter) == LetterStatus(LetterState.WAITING, BUDGET)
    assert world.deliver(letter) == [Delivered(letter.id, letter.hash, True)]


@pytest.mark.parametrize("place", ["child", "main chain without the fork"])
def test_elsewhere_a_stranger_makes_it_fail_and_anybody_repeats_it(tmp_path, place):
    with World(tmp_path, **({} if place == "child" else {"forks": WITHOUT_REPAIRS})) as world:
        child = world.start()
        chain = child if place == "child" else world
        guarded = chain.install("guarded")
        letter = world.message(1, guarded) if chain is child else arrived(child, guarded)
        assert not one(deliver_inside_the_lock(chain, letter), Delivered).success
        assert chain.deliver(letter) == [Delivered(letter.id, letter.hash, True)]
        assert chain.get(guarded, "uint256", "handled()") == 1


def test_a_contract_delivers_only_what_succeeds(world, child, broken):
    relayer = world.install("client")
    world.behave(relayer, accepts_money=True)
    letter = arrived(child, broken)
    with refused(HAS_CODE):
        world.through(relayer, calls.deliver_call(letter))
    world.behave(broken)
    assert one(world.through(relayer, calls.deliver_call(letter)), Delivered).success


def test_a_constructor_records_no_failure(world, child, broken):
    letter = arrived(child, broken)
    # It sends the bytes after its 42 to Portal, and ignores the result.
    code = bytes.fromhex(f"38602a5f39 5f5f 602a3803 5f5f 73{PORTAL.hex()} 5af1 00").ljust(42, b"\0")
    assert world.transact(STRANGER, code + calls.deliver_call(letter), to=b"") == []
    world.behave(broken)
    assert one(world.transact(STRANGER, code + calls.deliver_call(letter), to=b""), Delivered).success


def test_an_account_with_a_delegation_records_no_failure(world, child, broken):
    letter = arrived(child, broken)
    account = DevAccount(STRANGER.address, STRANGER.secret)
    nonce = world.engine.account(world.engine.head.hash, account.address).nonce
    world.mine(1, [decode_transaction(authorization_transaction(account, nonce, account, nonce + 1))])
    with refused(HAS_CODE):
        world.deliver(letter, key=STRANGER)
    assert world.deliver(letter) == [Delivered(letter.id, letter.hash, False)]


def test_a_contract_expires_a_request_whose_callback_fails(world, broken):
    asked = world.request(broken, world.source)
    world.outwait_panel()
    assert not one(world.through(broken, calls.expire_call(asked.id)), Delivered).success
