"""A group's members behind routers call each other through their relay."""

import asyncio
from itertools import pairwise
from unittest.mock import Mock

import pytest

from noria.network.discovery.cards import ContactCard, Relay
from noria.network.discovery.peer_lists import read_address
from noria.network.peers import CIRCUIT, PeerInfo
from noria.node.discovery.punching import HolePuncher
from noria.primitives.concurrency.background import loop_time
from tests.virtual_time import run_virtually

HUB = "/ip4/192.0.2.1/tcp/1"
CLAIMED = read_address("/ip4/192.0.2.99/tcp/1")


class Home:
    """The transport of a member that is connected to a relay. Only `punchable` peers allow a hole."""

    peer_id = "own"

    def __init__(self, punchable=()):
        self.links = {"hub": HUB}
        self.punchable = punchable
        self.calls = []
        self.is_connected = self.links.__contains__
        self.disconnect = Mock(side_effect=self.links.pop)

    def peers(self):
        return [PeerInfo(peer, at, (), False, "", (), 0.0, None, 0.0) for peer, at in self.links.items()]

    def nodes(self):
        return [info for info in self.peers() if not info.relayed]

    async def dial(self, address):
        relay, peer = address.split(f"{CIRCUIT}/p2p/")
        assert relay == f"{HUB}/p2p/hub"
        assert self.nodes() == self.peers(), "another circuit is open"
        self.calls.append(loop_time())
        self.links[peer] = "/ip4/192.0.2.2/tcp/1" if peer in self.punchable else relay + CIRCUIT

    async def live(self, seconds, peers, relay="hub", wanted=16):
        cards = [ContactCard(b"", peer, 0, (), (Relay(relay, CLAIMED),)) for peer in peers]
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(HolePuncher(self, lambda: cards, self.nodes, wanted).run(), seconds)


def test_holes_are_punched_one_at_a_time_and_again_after_their_loss():
    home = Home(punchable="ab")

    async def story():
        asyncio.get_running_loop().call_later(200, home.links.pop, "a")
        await home.live(230, ["own", "a", "b", "strict"])

    run_virtually(story())
    assert {info.peer for info in home.nodes()} == {"hub", "a", "b"}
    assert {call.args for call in home.disconnect.call_args_list} == {("strict",)}


def test_a_router_that_allows_no_hole_soon_costs_one_circuit_an_hour():
    home = Home()
    run_virtually(home.live(9_200, ["strict"]))
    pauses = [after - before for before, after in pairwise(home.calls)]
    assert pauses[0] < 30
    assert 3_600 < pauses[-1] < 3_630
    assert list(home.links) == ["hub"]


def test_a_circuit_of_another_service_stays():
    home = Home()
    home.links["a"] = HUB + CIRCUIT
    run_virtually(home.live(60, "a"))
    assert (home.calls, list(home.links)) == ([], ["hub", "a"])


@pytest.mark.parametrize(("relay", "calls"), [("hub", 2), ("victim", 0)])
def test_cards_choose_neither_the_address_nor_the_number_of_peers(relay, calls):
    home = Home(punchable="abcdef")
    run_virtually(home.live(60, "abcdef", relay, wanted=3))
    assert len(home.calls) == calls
