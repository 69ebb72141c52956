"""Inbound peers decide neither whom a node dials, nor whom it remembers, nor whom it follows."""

from __future__ import annotations

import asyncio
import time
from dataclasses import replace
from ipaddress import ip_address
from types import SimpleNamespace

import pytest

from noria.network.discovery.outbound import OutboundPolicy, address_group
from noria.network.discovery.peer_exchange import PeerExchange
from noria.network.discovery.peer_lists import (
    PEERS_MAX,
    PeerRecord,
    SocketAddress,
    decode_peers,
    encode_peers,
    encode_peers_request,
)
from noria.network.errors import DialFailed
from noria.network.transport import Request, Verdict
from noria.node.config import NodeConfig
from noria.node.discovery.known_peers import KNOWN_MAX, KnownPeers
from noria.node.discovery.seeds import SeedDialler, is_stalled
from noria.node.errors import InvalidSetting
from tests.network.crowd import PeerCrowd
from tests.network.exchange_stub import PROTOCOL, Stub, info, listed, name
from tests.network.settings import config, connected, eventually, publish_until_heard, transport
from tests.node.discovery.discovering import Machines, node_of
from tests.virtual_time import run_virtually

STRANGERS = [info(300 + n, f"/ip4/6.{n}.0.1/tcp/9", f"/ip4/6.{n}.0.1/tcp/9") for n in range(48)]
HONEST = info(1, "/ip4/9.9.9.9/tcp/9", outbound=True)


def in_groups(groups: int, each: int) -> bytes:
    """Return a peer list with `each` peers in each of some groups."""
    addresses = [ip_address(f"8.{group}.0.{at + 1}") for group in range(groups) for at in range(each)]
    return encode_peers(
        [PeerRecord(name(200 + n), (SocketAddress(ip, 9),)) for n, ip in enumerate(addresses)]
    )


class Surrounded(Stub):
    """A transport whose inbound peers list only their accomplices."""

    async def request(self, peer, protocol, data, *, timeout_seconds=None) -> bytes:
        return listed(PEERS_MAX, "7.7.0.0", first=500) if peer in {s.peer for s in STRANGERS} else self.answer

    def disconnect(self, peer) -> None:
        self.infos = [each for each in self.infos if each.peer != peer]


def exchanged(stub: Stub, policy: OutboundPolicy, seconds: float = 200) -> Stub:
    async def story() -> None:
        exchange = PeerExchange(stub, PROTOCOL, policy=policy)
        exchange.start()
        await asyncio.sleep(seconds)
        await exchange.stop()

    run_virtually(story())
    return stub


def public_policy() -> OutboundPolicy:
    policy = OutboundPolicy(16)
    policy.seeds = frozenset({HONEST.peer})
    return policy


# ---------------------------------------------------------------- dialling


def test_address_groups() -> None:
    def group(ip: str) -> bytes:
        return address_group(SocketAddress(ip_address(ip), 9))

    assert group("8.8.1.1") == group("8.8.200.2") != group("8.9.1.1")
    assert group("2a00:1:2::1") == group("2a00:1:ffff::1") != group("2a00:2::1")
    assert group("192.168.1.1") != group("192.168.1.2")


def test_inbound_peers_neither_stop_discovery_nor_choose_the_outbound_peers() -> None:
    """Attack: inbound peers steer a node's dials, stored peers or sync.

    The node dials until eight outbound peers count, two per address group, and asks them first. It returns to
    its seeds when blocks or finality stop. Reachable nodes in four groups can still take all eight places.
    """
    stub, policy = Surrounded(HONEST, in_groups(16, 2), ["/ip4/"]), OutboundPolicy(16)
    stub.infos += STRANGERS
    exchanged(stub, policy)
    assert policy.count(stub.infos) >= 8
    assert all(address.startswith("/ip4/8.") for address in stub.dialled)


def test_one_group_counts_twice_and_is_then_left_alone() -> None:
    stub, policy = Surrounded(HONEST, in_groups(1, 32), ["/ip4/"]), OutboundPolicy(16)
    stub.infos += STRANGERS
    exchanged(stub, policy)
    assert policy.count(stub.infos) == 1 + 2
    assert len(stub.dialled) <= 4  # The first dials run at once.


def test_on_a_public_network_even_a_lonely_node_ignores_inbound_advice() -> None:
    assert exchanged(Surrounded(STRANGERS[0], b"", ["/ip4/"]), public_policy()).dialled == []
    assert exchanged(Surrounded(STRANGERS[0], b"", ["/ip4/"]), OutboundPolicy(16)).dialled


def test_a_stranger_that_gets_itself_redialled_is_not_chosen() -> None:
    assert public_policy().count([replace(each, outbound=True) for each in STRANGERS]) == 0


def test_dead_addresses_at_a_seed_do_not_silence_it() -> None:
    stub = exchanged(Surrounded(HONEST, in_groups(16, 2)), public_policy())
    assert (len(stub.dialled), stub.scores) == (32, [])


def test_a_crowd_from_one_network_does_not_fill_the_head_of_a_list() -> None:
    async def story() -> None:
        stub = Stub(HONEST, b"")
        stub.infos += [info(400 + n, f"/ip4/7.7.0.{n}/tcp/9", f"/ip4/7.{n}.0.1/tcp/9") for n in range(1, 41)]
        stub.infos += STRANGERS[:7]
        exchange = PeerExchange(stub, PROTOCOL, policy=OutboundPolicy(0))
        exchange.start()
        answer = await stub.handler(Request(PROTOCOL, HONEST.peer, encode_peers_request(PEERS_MAX)))
        assert {each.peer for each in STRANGERS[:7]} <= {record.peer for record in decode_peers(answer)[:8]}
        await exchange.stop()

    run_virtually(story())


@pytest.mark.parametrize("is_public", [False, True])
def test_inbound_peers_cannot_replace_the_stored_peers(tmp_path, is_public: bool) -> None:
    stored = [f"/ip4/8.{n}.0.1/tcp/9/p2p/{name(200 + n)}" for n in range(KNOWN_MAX // 2)]
    (tmp_path / "known").write_text("\n".join(stored))
    nodes = []
    known = KnownPeers(
        tmp_path / "known", None, public_policy() if is_public else OutboundPolicy(16), lambda: nodes
    )
    for nodes[:] in (STRANGERS[:24], STRANGERS[24:]):
        known.save()
    assert list(known.addresses[: len(stored)]) == stored
    assert len(known.addresses) == (len(stored) if is_public else KNOWN_MAX)


# ---------------------------------------------------------------- seeds


def test_seeds_are_released_and_redialled_under_their_new_address(monkeypatch: pytest.MonkeyPatch) -> None:
    world = SimpleNamespace(ip=None, is_stalled=True)

    async def resolve(address: str) -> list[str]:
        if world.ip is None:
            raise DialFailed("unknown name")
        return [address.replace("/dns4/seed.example", f"/ip4/{world.ip}")]

    monkeypatch.setattr("noria.node.resolving.resolve", resolve)

    async def story() -> None:
        stub, policy = Surrounded(STRANGERS[0], b"", ["/ip4/"]), OutboundPolicy(16)
        dialler = SeedDialler(stub, policy, stub.peers, lambda: world.is_stalled, tuple)
        dialler.replace([f"/dns4/seed.example/tcp/9/p2p/{HONEST.peer}"])
        task = asyncio.create_task(dialler.run())

        async def seed_with(outbound: int, seconds: float = 2) -> str | None:
            others = [info(200 + n, f"/ip4/8.{n}.0.1/tcp/9", outbound=True) for n in range(outbound)]
            for other in others:
                policy.choose(other.peer, ())
            stub.infos = [*STRANGERS, *others, *(each for each in stub.infos if each.peer == HONEST.peer)]
            await asyncio.sleep(seconds)
            return next((each.address.split("/")[2] for each in stub.infos if each.peer == HONEST.peer), None)

        assert await seed_with(8) is None
        world.ip = "9.0.0.1"
        assert await seed_with(8, 5) == "9.0.0.1"  # The node has no chain yet.
        world.is_stalled = False
        assert await seed_with(8) is None
        world.ip = "9.0.0.2"
        assert await seed_with(4) is None
        assert await seed_with(3) == "9.0.0.2"
        assert await seed_with(7) == "9.0.0.2"
        assert await seed_with(8) is None
        world.ip, world.is_stalled = None, True
        assert await seed_with(8) == "9.0.0.2"
        task.cancel()

    run_virtually(story())


@pytest.mark.parametrize(("head_slot", "final", "expected"), [(68, 6, False), (67, 6, True), (100, 5, True)])
def test_a_chain_stalls_without_blocks_or_without_finality(
    head_slot: int, final: int, expected: bool
) -> None:
    status = SimpleNamespace(slot=100, epoch=10, head_slot=head_slot, finalised=SimpleNamespace(epoch=final))
    rules = SimpleNamespace(parameters=SimpleNamespace(epoch_slots=32))
    assert is_stalled(SimpleNamespace(status=status, rules=rules)) is expected


def test_a_seed_needs_a_peer_id() -> None:
    with pytest.raises(InvalidSetting, match="has no peer id"):
        NodeConfig(seeds=("/dns4/seed.example/tcp/30400",))


async def cut_until_it_returns(transport, peer) -> None:
    """Wait for a younger connection, because the gap can be too short to see."""
    cut_at = time.monotonic()
    transport.disconnect(peer)

    def has_returned() -> bool:
        since = time.monotonic() - cut_at
        return any(each.peer == peer and each.connected_seconds < since for each in transport.peers())

    await eventually(has_returned)


@pytest.mark.long
async def test_a_node_joins_through_a_named_seed_and_dials_no_advertised_address(tmp_path) -> None:
    machines = Machines(tmp_path)
    async with node_of(machines.follower("seed")) as seed, node_of(machines.follower("old", seed)) as old:
        await eventually(lambda: bool(seed.discovery.nodes()))
        address = seed.transport.addresses[0].replace("/ip4/127.0.0.1", "/dns4/localhost")
        async with node_of(machines.follower("new", peers=16, seeds=(address,))) as new:
            await eventually(lambda: set(new.sync.peers) == {seed.transport.peer_id, old.transport.peer_id})
            assert new.discovery.outbound.count(new.transport.peers()) == 1
            rules = new.chain.rules
            async with PeerCrowd(new.transport.addresses[0], rules.genesis_root, rules.parameters) as crowd:
                stranger = await crowd.peer()
                await stranger.dial(new.transport.addresses[0])
                await eventually(lambda: sum(bool(each.listens) for each in new.transport.peers()) == 3)
                stranger.disconnect(crowd.node)
                await eventually(lambda: not new.transport.is_connected(stranger.peer_id))
                # The transport would redial within a second. The seed's return takes several dials longer.
                for _ in range(3):
                    await cut_until_it_returns(seed.transport, new.transport.peer_id)
                assert stranger.peers() == []


# ---------------------------------------------------------------- gossip


@pytest.mark.long
async def test_silent_inbound_peers_in_the_mesh_do_not_hold_back_gossip() -> None:
    heard = []
    async with (
        connected(*[config(peers_wanted=0)] * 11) as (node, *strangers),
        transport(20, config(peers_wanted=0)) as forwarder,
        transport(21, config(forwarder.addresses[0], peers_wanted=0)) as author,
    ):
        forwarder.subscribe("blocks", lambda message: Verdict.ACCEPT)
        for stranger in strangers:
            stranger.subscribe("blocks", lambda message: Verdict.IGNORE)
        node.subscribe("blocks", lambda message: heard.append(message.source) or Verdict.ACCEPT)
        await publish_until_heard(node, "blocks", b"the mesh has only strangers")
        await node.dial(forwarder.addresses[0])
        async with asyncio.timeout(30):
            while not heard:
                await author.publish("blocks", str(asyncio.get_running_loop().time()).encode())
                await asyncio.sleep(0.1)
    assert set(heard) == {forwarder.peer_id}
