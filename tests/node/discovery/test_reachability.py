"""The dial-back between real transports, and the explanation for a start without peers."""

from __future__ import annotations

from ipaddress import ip_address

import pytest

from noria.network.config import Budget, ProtocolSpec
from noria.network.discovery import dial_back
from noria.network.discovery.dial_back import (
    DialBack,
    DialBackServer,
    decode_dial_back,
    encode_dial_back,
    encode_ports,
)
from noria.network.discovery.peer_lists import SocketAddress
from noria.network.errors import Refusal, RequestRefused
from noria.network.transport import Request, Transport
from noria.node.discovery import reachability
from noria.node.discovery.reachability import Reachability
from noria.node.discovery.service import explain_isolation
from noria.node.errors import Unreachable
from tests.network.settings import config, connected
from tests.node.discovery.ports import closed_port, port_of

PROTOCOL = "/test/dial-back/1"
PROTOCOLS = (ProtocolSpec(PROTOCOL, 32, 32),)
SETTINGS = config(protocols=PROTOCOLS)


async def test_a_dial_back_proves_the_peer_id_and_is_rate_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dial_back, "PER_IP", Budget(0, 2))
    async with connected(SETTINGS, SETTINGS, SETTINGS) as (peer, node, other):
        peer.serve(PROTOCOL, DialBackServer(peer).answer)

        async def ask(asker: Transport, *ports: int) -> tuple[str, bool]:
            found = decode_dial_back(await asker.request(peer.peer_id, PROTOCOL, encode_ports(ports)), ports)
            return str(found.address), found.is_reached

        assert await ask(node, port_of(other)) == (f"127.0.0.1:{port_of(other)}", False)
        assert await ask(node, port_of(other), port_of(node)) == (f"127.0.0.1:{port_of(node)}", True)
        with pytest.raises(RequestRefused, match="dial-back request"):
            await ask(node, *[port_of(node)] * 3)
        with pytest.raises(RequestRefused, match="too many"):
            await ask(other, port_of(other))


async def test_an_unreachable_node_names_the_port_to_forward() -> None:
    with closed_port() as port:
        hidden = config(protocols=PROTOCOLS, listen=(), external=(f"/ip4/127.0.0.1/tcp/{port}",))
        async with connected(SETTINGS, hidden) as (peer, node):
            own = Reachability(node, PROTOCOL, node.peers)
            # A peer of the first release cannot dial back, which must not keep a miner from joining.
            await own.require()
            before = own.state
            peer.serve(PROTOCOL, DialBackServer(peer).answer)
            await own.require()
            assert f"cannot reach port {port} of this machine at 127.0.0.1: forward" in str(own.problem)
            assert (before, own.state) == ("unknown", "private")


async def test_a_refusal_confirms_nothing_and_a_forwarded_port_goes_first(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with connected(SETTINGS, SETTINGS) as (peer, node):
        router = SocketAddress(ip_address("192.0.2.1"), port_of(node))

        async def refuse(request: Request) -> bytes:
            raise Refusal("busy")

        async def confirm(request: Request) -> bytes:
            return encode_dial_back(DialBack(router, True))

        own = Reachability(node, PROTOCOL, node.peers)
        peer.serve(PROTOCOL, refuse)
        with monkeypatch.context() as patch:
            patch.setattr(reachability, "REQUIRE_SECONDS", 0.2)
            with pytest.raises(Unreachable, match="no peer has tested"):
                await own.require()
        peer.serve(PROTOCOL, confirm)
        await own.require()
        assert (own.state, own.addresses()[0]) == ("public", router)


async def test_a_closed_port_and_a_wrong_peer_id_are_explained() -> None:
    with closed_port() as port:
        async with connected(SETTINGS, SETTINGS) as (peer, node):
            wrong = peer.addresses[0].replace(peer.peer_id, node.peer_id)
            line = await explain_isolation(node, [f"/ip4/127.0.0.1/tcp/{port}", wrong])
            assert f"127.0.0.1 does not accept connections on port {port} (Connection refused" in line
            assert f"port {port_of(peer)}, has the peer id {peer.peer_id}, not {node.peer_id}" in line
