"""A user forces `deliver` past an operator that does nothing, with the room that the client chooses."""

import pytest

from noria.bindings.portal.calls import deliver_call, deliver_gas_limit, send_call, send_token_call
from noria.bindings.portal.events import Delivered, decode_event
from noria.bindings.portal.letters import CALLBACK_GAS_MAX, MESSAGE_BYTES_MAX, Letter
from noria.childchain.client.errors import ChildError
from noria.childchain.client.forcing import force, sign_forced
from noria.childchain.hub.calls import create_call
from noria.childchain.hub.limits import RATE_MIN
from noria.execution.system_contracts import PORTAL
from noria.primitives.addresses import create_address
from noria.primitives.types import NOR
from tests.childchain.client.shop import FRIEND
from tests.childchain.hub.world import logs
from tests.contracts.portal.world import creation_code

pytestmark = pytest.mark.slow


@pytest.fixture
def with_portal(monkeypatch):
    monkeypatch.setattr(
        "tests.childchain.client.shop.create_call", lambda: create_call(RATE_MIN, portal=True)
    )


async def largest_message(shop, alice) -> bytes:
    """The recipient has the largest code too."""
    creation = alice.sign(0, b"", data=b"\x61\x60\x00\x5f\xf3", gas=5_500_000)
    await shop.serve(creation)
    return send_call(1, alice.contract(0), b"\xff" * MESSAGE_BYTES_MAX, CALLBACK_GAS_MAX)


async def new_token(shop, alice) -> bytes:
    nonce = await shop.parent.access.nonce(alice.address)
    await shop.parent.transact(alice.key, creation_code("token"), to=b"")
    return send_token_call(1, create_address(alice.address, nonce), FRIEND, 5)


@pytest.mark.long
@pytest.mark.parametrize("has_arrived", [True, False], ids=["arrived", "in the inbox"])
@pytest.mark.parametrize("make", [largest_message, new_token])
async def test_a_forced_delivery_fits_its_first_room(with_portal, shop, alice, make, has_arrived):
    [queued] = await shop.parent.transact(alice.key, await make(shop, alice), NOR, PORTAL)
    letter = Letter.decode(queued.entry.raw)
    if has_arrived:
        await shop.serve()
    shop.turn = None
    await alice.replica.sync()
    gas = None if has_arrived else deliver_gas_limit(letter)
    assert (await force(alice, sign_forced(alice, PORTAL, 0, deliver_call(letter), gas))).ok
    events = map(decode_event, logs(alice.replica.engine, [alice.replica.safe.hash]))
    assert Delivered(letter.id, letter.hash, True) in events
    assert (len(alice.holdings.forced()), alice.history.operator) == (1, None)


async def test_money_for_portal_is_not_forced_on_a_child_without_it(alice):
    with pytest.raises(ChildError, match="has no Portal"):
        await force(alice, sign_forced(alice, PORTAL, 1, b""))
