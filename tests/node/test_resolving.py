"""Host names in the addresses of bootstrap peers and relays."""

from __future__ import annotations

import asyncio
import socket
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from noria.network.discovery.outbound import OutboundPolicy
from noria.network.errors import DialFailed, ReservationFailed
from noria.network.names import ADDRESSES_MAX, resolve
from noria.node.discovery.relays import RelayReservations
from noria.node.resolving import NameDialler, ResolvedAddress
from tests.virtual_time import run_virtually

PLAIN = "/ip4/192.0.2.1/tcp/30400/p2p/12D3KooW"


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> dict[str, list[tuple[Any, str]]]:
    """A fake DNS table."""
    known: dict[str, list[tuple[Any, str]]] = {}

    async def lookup(self: Any, host: str, port: None, *, family: int = 0, type: int = 0) -> list[Any]:
        found = [(kind, ip) for kind, ip in known.get(host, []) if family in (0, kind)]
        if not found:
            raise socket.gaierror(-2, "Name or service not known")
        return [(kind, type, 6, "", (ip, 0)) for kind, ip in found for _ in range(2)]

    monkeypatch.setattr(asyncio.BaseEventLoop, "getaddrinfo", lookup)
    return known


async def test_names_become_addresses_and_addresses_stay(names: dict[str, list[tuple[Any, str]]]) -> None:
    names["a.example"] = [(socket.AF_INET, "192.0.2.7"), (socket.AF_INET6, "2001:db8::7%eth0")]
    assert await resolve(PLAIN) == [PLAIN]
    assert await resolve("/dns/a.example/tcp/4/p2p/12D3") == [
        "/ip4/192.0.2.7/tcp/4/p2p/12D3",
        "/ip6/2001:db8::7/tcp/4/p2p/12D3",
    ]
    assert await resolve("/dns4/a.example/tcp/4") == ["/ip4/192.0.2.7/tcp/4"]
    assert await resolve("/dns6/a.example/tcp/4") == ["/ip6/2001:db8::7/tcp/4"]


async def test_so_many_addresses_of_a_name_are_taken(names: dict[str, list[tuple[Any, str]]]) -> None:
    names["many.example"] = [(socket.AF_INET, f"192.0.2.{number}") for number in range(20)]
    assert len(await resolve("/dns/many.example/tcp/4")) == ADDRESSES_MAX


async def test_a_failed_lookup_keeps_the_last_addresses(names) -> None:
    address = ResolvedAddress("/dns4/gone.example/tcp/4", [PLAIN])
    await address.refresh()
    assert address.found == [PLAIN]


class Dials:
    """A transport whose peers listen at the IP addresses in `places`."""

    peer_id = "own"

    def __init__(self, places):
        self.places = places
        self.connected = {}
        self.count = 0
        self.disconnect = self.connected.pop

    def peers(self):
        return [SimpleNamespace(peer=peer, relayed=False) for peer in self.connected]

    async def dial(self, address):
        self.count += 1
        if "/p2p/" in address:
            raise DialFailed("the peer is already connected or being dialled")
        ip = address.split("/")[2]
        self.connected[self.places[ip]] = ip
        return self.places[ip]


@pytest.mark.parametrize("suffix", ["/p2p/hub", ""])
def test_a_name_is_tried_until_it_resolves_and_again_when_its_peer_moves(suffix, names) -> None:
    transport = Dials({"192.0.2.1": "hub", "192.0.2.2": "hub"})
    dialler = NameDialler(transport, OutboundPolicy(0), [f"/dns4/hub.test/tcp/4{suffix}"])

    async def story():
        await dialler.resolve_all()
        task = asyncio.create_task(dialler.run())
        await asyncio.sleep(100)
        assert dialler.unresolved
        for ip in transport.places:
            names["hub.test"] = [(socket.AF_INET, ip)]
            transport.connected.clear()
            await asyncio.sleep(65)
            assert transport.connected == {"hub": ip}
        task.cancel()

    run_virtually(story())
    assert (transport.count, dialler.resolved) == (2, [f"/ip4/192.0.2.2/tcp/4{suffix}"])


def test_a_name_that_leads_to_another_peer_gives_no_connection(names) -> None:
    names["hub.test"] = [(socket.AF_INET, "192.0.2.1")]
    transport = Dials({"192.0.2.1": "stranger"})
    dialler = NameDialler(transport, OutboundPolicy(0), ["/dns4/hub.test/tcp/4/p2p/hub"])
    with pytest.raises(TimeoutError):
        run_virtually(asyncio.wait_for(dialler.run(), 100))
    assert not transport.connected
    assert 5 < transport.count < 12


def test_a_miner_follows_the_name_of_its_own_relay(names) -> None:
    held = []

    async def reserve(address):
        if names["relay.test"][0][1] not in address:
            raise ReservationFailed("no answer")
        held.append(address)

    async def story():
        transport = Mock(reserve=reserve, reservations=lambda: held)
        relays = RelayReservations(transport, ["/dns4/relay.test/tcp/4/p2p/relay"], list, bool)
        task = asyncio.create_task(relays.run())
        await asyncio.sleep(1)
        assert "cannot be resolved" in relays.own_problem()
        for ip in ("192.0.2.1", "192.0.2.2"):
            names["relay.test"] = [(socket.AF_INET, ip)]
            held.clear()
            await asyncio.sleep(40)
            assert ([str(relay.address) for relay in relays.held()], relays.own_problem()) == (
                [f"{ip}:4"],
                None,
            )
        task.cancel()

    run_virtually(story())
