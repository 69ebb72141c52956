"""A full node makes room for newcomers, whatever its other inbound peers do."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from itertools import count

import pytest

from noria.market.requester.assignment.connection import MinerContact, NotReachable, dial_miner
from noria.network.peers import PeerEvent, PeerEventKind, PeerInfo
from noria.node.discovery.eviction import GRACE_SECONDS, Evictor
from noria.node.discovery.service import explain_isolation
from noria.primitives.concurrency.background import BackgroundTasks, loop_time
from noria.primitives.concurrency.subscriptions import Topic
from tests.network.crowd import PeerCrowd
from tests.network.settings import config, connected, eventually, transport
from tests.node.discovery.discovering import Machines, node_of
from tests.virtual_time import run_virtually


class Lobby:
    """The part of a transport that an evictor uses."""

    def __init__(self) -> None:
        self.links: dict[str, tuple[str, float, bool]] = {}
        self.feed = Topic()
        self.tasks = BackgroundTasks("lobby")
        self.evictor = Evictor(self, 64)

    def events(self):
        return self.feed.subscribe(1_024)

    def peers(self) -> list[PeerInfo]:
        return [
            PeerInfo(peer, f"/ip4/{ip}/tcp/9", (), outbound, "noria/1", (), 0.0, None, loop_time() - since)
            for peer, (ip, since, outbound) in self.links.items()
        ]

    def disconnect(self, peer: str) -> None:
        del self.links[peer]
        self.feed.publish(PeerEvent(PeerEventKind.DISCONNECTED, peer, "", ""))

    async def connect(self, peer: str, ip: str, *, outbound: bool = False) -> None:
        self.links[peer] = ip, loop_time(), outbound
        self.feed.publish(PeerEvent(PeerEventKind.CONNECTED, peer, "", ""))
        await asyncio.sleep(0.001)

    async def redial(self, names, ip: str, pause: float) -> None:
        for peer in names:
            await self.connect(peer, ip)
            await asyncio.sleep(pause)
            while peer in self.links:
                await asyncio.sleep(pause)


@asynccontextmanager
async def full_lobby():
    """Yield a lobby with 48 old peers, each in its own group."""
    lobby = Lobby()
    lobby.tasks.spawn(lobby.evictor.run())
    for number in range(48):
        await lobby.connect(f"old-{number}", f"8.{number}.0.1")
    await asyncio.sleep(60)
    yield lobby
    await lobby.tasks.stop()


def test_a_flood_from_one_group_replaces_only_itself() -> None:
    """Attack: inbound peers fill a node, so that newcomers and requesters stay out.

    The node drops a peer of the largest address group for each newcomer, and spares useful and old peers. New
    peer ids from many groups, or silent handshakes from eight addresses, can still keep newcomers out.
    """

    async def story() -> None:
        async with full_lobby() as lobby:
            await lobby.connect("neighbour", "9.9.200.1")
            for number in range(100):
                await lobby.connect(f"flood-{number}", "9.9.0.1")
            assert len(lobby.links) == 48
            assert sum(peer.startswith("old") for peer in lobby.links) >= 46

    run_virtually(story())


def test_within_a_group_the_busiest_address_goes_first() -> None:
    async def story() -> None:
        async with full_lobby() as lobby:
            for number in range(10):
                lobby.disconnect(f"old-{number}")
                await lobby.connect(f"flood-{number}", "9.9.0.1")
            await lobby.connect("neighbour", "9.9.200.1")
            assert "neighbour" in lobby.links
            assert len(lobby.links) == 48

    run_virtually(story())


def test_a_requester_and_its_light_client_do_not_replace_each_other() -> None:
    async def story() -> None:
        async with full_lobby() as lobby:
            await lobby.connect("light", "9.0.0.1")
            await lobby.connect("work", "9.0.0.1")
            for number in range(20):
                await lobby.connect(f"flood-{number}", "12.0.0.1")
            assert {"light", "work"} <= lobby.links.keys()

            lobby.evictor.rankings.append(lambda: lobby.evictor.with_neighbours(["work"]))
            await asyncio.sleep(2 * GRACE_SECONDS)
            for number in range(60):
                await lobby.connect(f"new-{number}", f"13.{number}.0.1")
            assert {"light", "work"} <= lobby.links.keys()

    run_virtually(story())


def test_useful_old_and_outbound_peers_outlast_a_flood_from_many_groups() -> None:
    async def story() -> None:
        async with full_lobby() as lobby:
            await lobby.connect("outbound", "9.0.0.1", outbound=True)
            lobby.evictor.rankings += [lambda: ["old-47"], lambda: ["old-46", "old-45"]]
            for number in range(60):
                await lobby.connect(f"flood-{number}", f"11.{number}.0.1")
            spared = {f"old-{number}" for number in (*range(21), 45, 46, 47)}
            assert {peer for peer in lobby.links if not peer.startswith("flood")} == {"outbound", *spared}
            assert len(lobby.links) == 49

    run_virtually(story())


def test_useful_peers_cannot_keep_newcomers_out() -> None:
    async def story() -> None:
        async with full_lobby() as lobby:
            lobby.evictor.rankings.append(lambda: [f"old-{number}" for number in range(48)])
            await lobby.connect("newcomer", "9.0.0.1")
            assert "newcomer" in lobby.links

    run_virtually(story())


@pytest.mark.long
def test_newcomers_get_their_time_among_more_redialling_peers_than_places() -> None:
    async def story() -> None:
        async with full_lobby() as lobby:
            for number in range(48):
                lobby.disconnect(f"old-{number}")
            for number in range(80):
                lobby.tasks.spawn(lobby.redial([f"loyal-{number}"] * 1_000, f"11.{number}.0.1", 2.0))
            lobby.tasks.spawn(lobby.redial((f"flood-{number}" for number in count()), "12.0.0.1", 0.2))
            await asyncio.sleep(30)
            for number in range(30):
                await lobby.connect(f"new-{number}", f"13.{number}.0.1")
                young = range(max(0, number - int(GRACE_SECONDS) + 1), number + 1)
                assert all(f"new-{each}" in lobby.links for each in young)
                await asyncio.sleep(1)

    run_virtually(story())


@pytest.mark.long
async def test_a_full_node_hands_out_addresses_although_its_peers_hold_many_connections(tmp_path) -> None:
    async with node_of(Machines(tmp_path).follower("seed", max_peers=16)) as node:
        rules = node.chain.rules
        async with PeerCrowd(node.transport.addresses[0], rules.genesis_root, rules.parameters) as crowd:
            for number in range(12):
                peer, route = await crowd.peer(), await crowd.route(f"127.1.{number // 4}.1")
                for _ in range(4):
                    await peer.dial(route.partition("/p2p/")[0])
            await eventually(lambda: len(node.transport.peers()) == 12)
            # Until then the node drops each newcomer, which may or may not have got its addresses first.
            peers = node.transport.peers
            await eventually(lambda: all(info.connected_seconds >= GRACE_SECONDS for info in peers()))
            for number in range(3):
                assert await crowd.newcomer(f"127.3.{number}.1") is not None
            await eventually(lambda: len(node.transport.peers()) == 12)
            assert sum("/127.3." in info.address for info in node.transport.peers()) == 3
            assert node.transport.bans() == []


async def test_a_node_that_turns_a_peer_away_is_not_called_a_firewall() -> None:
    async with connected(config(connections_per_ip=1), config()) as (full, _), transport(3) as late:
        line = await explain_isolation(late, full.addresses)
        with pytest.raises(NotReachable) as failure:
            await dial_miner(late, MinerContact(full.peer_id, tuple(full.addresses)))
    for text in (line, str(failure.value)):
        assert "may be full" in text
        assert "firewall" not in text
