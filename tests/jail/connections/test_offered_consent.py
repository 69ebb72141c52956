"""What a client concludes from offers, which hostile miners send too."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from noria.market.messages import NativeOffer
from noria.market.requester.assignment.connection import Connection, NotReachable
from noria.native.matchmaking.search import NativeSearch, NoNativeOffer, consent_lack
from tests.contracts.market import key_of

MACHINE = NativeOffer(2, 1 << 30, 1 << 30, ["3.12"], True, [])
HUB = ("*.hub.noria.test:443",)


@pytest.fixture
def search_of(monkeypatch):
    """Return a function that makes a search whose miner answers with `answer(request)`."""

    async def found(*_):
        return "contact"

    def make(answer, connect):
        async def ask(_, request, kind, **options):
            return answer(request)

        monkeypatch.setattr(Connection, "ask", ask)
        access = SimpleNamespace(genesis_root=bytes(32), contact=found)
        return NativeSearch(access, SimpleNamespace(peer_id="me"), key_of(1), connect)

    monkeypatch.setattr(Connection, "connect_for_work", found)
    return make


def test_an_offer_allows_only_what_it_repeats_and_does_not_miss():
    agreed = replace(MACHINE, connect=HUB)
    assert consent_lack(MACHINE, ()) == consent_lack(agreed, HUB) == ""
    assert consent_lack(agreed, ("a.hub.noria.test:443",)) == ""
    assert "has not agreed to hub.noria.test:443" in consent_lack(agreed, ("hub.noria.test:443",))
    assert f"does not allow {HUB[0]}" in consent_lack(replace(agreed, missing=HUB), HUB)
    assert f"has not agreed to {HUB[0]}" in consent_lack(MACHINE, HUB)


async def test_an_offer_with_a_malformed_list_is_no_offer(search_of):
    search = search_of(lambda _: replace(MACHINE, connect=("*\x1b[2J",)), HUB)
    assert await search.offer_of(bytes(20), "") == NoNativeOffer(
        "has sent an offer with a malformed list of destinations"
    )


async def test_a_hired_miner_that_does_not_answer_agrees_to_nothing_new(search_of):
    def answer(request):
        raise NotReachable("silence")

    stored = replace(MACHINE, connect=("a.hub.noria.test:443",))
    assert await search_of(answer, HUB).renew(bytes(20), stored) == stored


async def test_a_hired_miner_is_asked_again_for_its_labels(search_of):
    search = search_of(lambda _: replace(MACHINE, labels=("ssd",)), ())
    stored = replace(MACHINE, labels=("data",))
    assert await search.renew(bytes(20), stored) == stored
    assert (await search.renew(bytes(20), stored, needs_labels=True)).labels == ("ssd",)
