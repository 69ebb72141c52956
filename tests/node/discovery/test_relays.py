"""Full nodes on loopback: who relays, reservations and their replacement, cards and reports."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace
from itertools import pairwise
from unittest.mock import AsyncMock, Mock

import pytest

from noria.execution.spec.chain_spec import GROUP_KIND
from noria.network.config import RelayLimits
from noria.network.discovery.dial_back import DialBack, DialBackServer, decode_ports, encode_dial_back
from noria.network.discovery.peer_lists import read_address, spread
from noria.network.errors import ProtocolUnsupported, ReservationFailed
from noria.network.peers import PeerInfo
from noria.network.transport import peer_id
from noria.node.discovery import punching, service
from noria.node.discovery.own_relay import LIMITS, own_relay
from noria.node.discovery.reachability import SILENCE_SECONDS, Reachability
from noria.node.discovery.relays import RelayReservations
from noria.node.doctor import check_reachability
from noria.node.errors import Unreachable
from noria.node.view import NodeView
from noria.primitives.hexes import format_data
from tests.chain.harness import address
from tests.network.settings import eventually, seed
from tests.node.discovery.discovering import LOOPBACK, Machines, node_of
from tests.virtual_time import run_virtually

MINER = peer_id(seed(0))


@pytest.fixture(autouse=True)
def only_the_miner_is_private(monkeypatch):
    async def answer(self, request):
        tried = read_address(f"/ip4/127.0.0.1/tcp/{decode_ports(request.data)[0]}")
        return encode_dial_back(DialBack(tried, request.peer != MINER))

    monkeypatch.setattr(DialBackServer, "answer", answer)


def peer_at(ip):
    return PeerInfo(ip, f"/ip4/{ip}/tcp/1", (), True, "noria/0", (), 0.0, None, 0.0)


@pytest.mark.slow
async def test_a_private_miner_keeps_three_relays_on_its_card(tmp_path):
    machines = Machines(tmp_path)
    async with AsyncExitStack() as stack:
        off = await stack.enter_async_context(node_of(machines.follower("off", relay="off")))
        public = [await stack.enter_async_context(node_of(machines.follower(name, off))) for name in "abcd"]
        miner = await stack.enter_async_context(node_of(machines.miner("miner", off, *public)))
        miner.announce_rpc(8545)
        for node in (off, *public, miner):
            await eventually(node.discovery.nodes)
            await node.check_reachable()

        def on_card():
            return set(off.discovery.directory.relays(address(0), MINER))

        await eventually(lambda: len(on_card()) == 3)
        nodes = {node.transport.addresses[0]: node for node in public}
        await nodes.pop(min(on_card())).stop()
        await eventually(lambda: on_card() == set(nodes))
        assert set((await NodeView(off).contact(address(0)))["relays"]) == set(nodes)
        assert await off.discovery.directory.rpc_urls() == []
        assert [node.discovery.status()["relayingFor"] for node in (off, *nodes.values())] == [0, 1, 1, 1]
        assert off.transport.config.relay == RelayLimits()
        check = check_reachability(NodeView(miner).status)
        assert check.status == "ok"
        assert check.detail.startswith("private: reachable through 3 relays")
        assert f"noria relay --for {MINER}" in check.advice
        with pytest.raises(ReservationFailed, match="does not relay for this peer"):
            await off.transport.reserve(min(nodes))


@pytest.mark.long
async def test_a_groups_relay_connects_its_members_and_reserves_for_no_stranger(tmp_path, monkeypatch):
    monkeypatch.setattr(punching, "TURN_SECONDS", (0.1, 0.1))
    # On loopback, the peer exchange would find the miner without any relay.
    monkeypatch.setattr(service.PeerExchange, "start", Mock())
    machines = Machines(tmp_path, extra_data=GROUP_KIND)
    async with node_of(machines.follower("hub")) as hub, node_of(machines.miner("miner", hub)) as miner:
        named = hub.transport.addresses[0].replace("/ip4/127.0.0.1", "/dns4/localhost")
        async with node_of(replace(machines.follower("other", peers=2), bootstrap=(named,))) as other:
            assert hub.discovery.status()["privateMembers"] == []
            for node in (hub, miner):
                await eventually(node.discovery.nodes)
                await node.check_reachable()
            await eventually(
                lambda: any(info.peer == MINER and not info.relayed for info in other.transport.peers())
            )
            assert hub.discovery.status()["privateMembers"] == [format_data(address(0))]
            assert hub.transport.config.relay == LIMITS
            with pytest.raises(ReservationFailed, match="does not relay for this peer"):
                await other.transport.reserve(hub.transport.addresses[0])


@pytest.mark.long
async def test_without_public_relays_a_miner_needs_its_own(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "RELAY_SECONDS", 0.1)
    machines = Machines(tmp_path)
    async with (
        node_of(machines.follower("off", relay="off")) as off,
        own_relay(seed(9), off.chain.rules.genesis_root, [], [LOOPBACK], []) as (relay, addresses),
        node_of(replace(machines.miner("miner", off), own_relays=tuple(addresses))) as miner,
    ):
        await eventually(lambda: miner.discovery.nodes() and miner.discovery.relays.own_problem())
        with pytest.raises(Unreachable, match=f"forward the port .*`noria relay --for {MINER} --genesis 0x"):
            await miner.check_reachable()
        assert check_reachability(NodeView(miner).status).status == "warn"
        relay.relay_for([MINER], addresses)
        await eventually(lambda: off.discovery.directory.relays(address(0), MINER) == addresses)
        await miner.check_reachable()
        assert not any("relay" in line for line in miner.discovery.problems())


@pytest.mark.parametrize("refuses", [False, True])
def test_the_pause_grows_if_a_relay_refuses_or_drops_reservations(refuses):
    times = []

    async def reserve(relay):
        times.append(asyncio.get_running_loop().time())
        if refuses:
            raise ReservationFailed("full")

    async def story():
        transport = Mock(reserve=reserve, reservations=list)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(RelayReservations(transport, [f"{LOOPBACK}/p2p/a"], list, bool).run(), 200)

    run_virtually(story())
    assert [round(after - before) for before, after in pairwise(times)] == [1, 2, 4, 8, 16, 32, 60, 60]


@pytest.mark.parametrize(
    ("reached", "state", "at_once", "later"),
    [
        ((True, True), "public", False, False),
        ((True, False), "public", True, True),
        ((), "unknown", False, True),
    ],
)
def test_one_failed_dial_back_or_a_long_silence_calls_for_relays(reached, state, at_once, later):
    own = "/ip4/10.0.0.9/tcp/1"
    answers = [encode_dial_back(DialBack(read_address(own), each)) for each in reached]
    request = AsyncMock(side_effect=answers or ProtocolUnsupported("an earlier release"))
    transport = Mock(addresses=[own], config=Mock(external=()), request=request)

    async def story():
        found = Reachability(transport, "", lambda: [peer_at("10.0.0.1"), peer_at("10.0.0.2")])
        task = asyncio.create_task(found.run())
        await asyncio.sleep(10)
        assert (found.state, found.needs_relays) == (state, at_once)
        await asyncio.sleep(SILENCE_SECONDS)
        assert found.needs_relays == later
        task.cancel()

    run_virtually(story())


def test_peers_of_different_networks_go_first():
    peers = map(peer_at, ["127.0.0.1", "10.1.0.1", "10.1.9.2", "10.2.0.1"])
    assert [info.peer for info in spread(peers)] == ["10.1.0.1", "10.2.0.1", "10.1.9.2", "127.0.0.1"]
