"""A node's own addresses, and whether its peers can connect to them."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Final, Literal

import structlog

from noria.consensus.wire import InvalidMessage
from noria.network.discovery.dial_back import PORTS_MAX, DialBack, decode_dial_back, encode_ports
from noria.network.discovery.peer_lists import (
    ADDRESSES_MAX,
    Scope,
    SocketAddress,
    connection_scope,
    socket_of,
    spread,
)
from noria.network.errors import ProtocolUnsupported, TransportError
from noria.network.peers import PeerId, PeerInfo
from noria.network.transport import Transport
from noria.node.errors import Unreachable
from noria.primitives.concurrency.ticks import next_tick

ASKED_AT_ONCE: Final = 3
ASKED_MAX: Final = 9
CONFIRMED_MAX: Final = 2
"""Maximum number of confirmed addresses, so that false reports cannot displace the node's own addresses."""
POLL_SECONDS: Final = 0.5
PAUSE_SECONDS: Final = 3.0
"""Minimum time between two checks."""
RETRY_SECONDS: Final = 30.0
RECHECK_SECONDS: Final = 600.0
SILENCE_SECONDS: Final = 60.0
"""Time without any peer's answer after which the node assumes that it needs relays."""
REQUIRE_SECONDS: Final = 20.0
"""How long `Reachability.require` waits for a peer's answer."""

_log = structlog.get_logger(__name__)


class Reachability:
    """A node's knowledge of whether others can connect to it, and at which addresses.

    It asks peers to dial back, and keeps the addresses that they confirm.

    Parameters
    ----------
    transport, protocol
        The node's transport, and the name of the dial-back protocol.
    nodes
        Returns the connected peers that are nodes, the most trusted first.

    Attributes
    ----------
    state
        ``public`` if a peer has connected, ``private`` if all that tried have failed, otherwise ``unknown``.
    problem
        The failure and its remedy, if the state is ``private``.
    needs_relays
        Whether some peer has failed to connect, or none answers. One success is not enough, because it may
        come from the same LAN or be false.
    """

    def __init__(self, transport: Transport, protocol: str, nodes: Callable[[], Sequence[PeerInfo]]) -> None:
        self._transport = transport
        self._protocol = protocol
        self._nodes = nodes
        self._external = _usable(transport.config.external)
        self._confirmed: tuple[SocketAddress, ...] = ()
        self._checked_with: tuple[SocketAddress, ...] = ()
        self._answering_peers: frozenset[PeerId] = frozenset()
        self.state: Literal["public", "private", "unknown"] = "unknown"
        self.problem: str | None = None
        self.needs_relays = False

    def listening(self) -> tuple[SocketAddress, ...]:
        """Return the listen addresses, the widest scope first."""
        return tuple(sorted(_usable(self._transport.addresses), key=lambda address: -(address.scope or 0)))

    def addresses(self) -> tuple[SocketAddress, ...]:
        """Return the external, confirmed and listen addresses. Loopback counts only if no other exists."""
        listening = self.listening()
        confirmed = self._confirmed if listening == self._checked_with else ()
        found = list(dict.fromkeys([*self._external, *confirmed, *listening]))
        return tuple([address for address in found if not address.ip.is_loopback] or found)[:ADDRESSES_MAX]

    def public_addresses(self) -> tuple[SocketAddress, ...]:
        """Return the addresses that peers have confirmed, or that the user names and no peer has refuted."""
        return () if self.state == "private" else (*self._external, *self._confirmed)

    async def require(self) -> None:
        """Find the state now. Return without a result if no connected peer offers dial-backs.

        Raises
        ------
        Unreachable
            If the peers give no answer within `REQUIRE_SECONDS`.
        """
        try:
            async with asyncio.timeout(REQUIRE_SECONDS):
                while not await self._check() and self.state == "unknown":
                    await asyncio.sleep(PAUSE_SECONDS)
        except TimeoutError:
            if self.state == "unknown":
                raise Unreachable(
                    f"no peer has tested port {self._ports()[0]} of this machine within"
                    f" {REQUIRE_SECONDS:g} s: run this command again in a minute"
                ) from None

    async def run(self) -> None:
        """Check periodically, and after the loss of an address or of the peers that confirmed it."""
        loop = asyncio.get_running_loop()
        due = 0.0
        silent_since = loop.time()
        while True:
            await next_tick(POLL_SECONDS)
            remote = {info.peer for info in self._nodes() if connection_scope(info) > Scope.LOOPBACK}
            if self.listening() != self._checked_with or (
                self._answering_peers and not self._answering_peers & remote
            ):
                due = 0.0
            if not remote or self._external or self.state != "unknown":
                silent_since = loop.time()
            elif loop.time() - silent_since >= SILENCE_SECONDS:
                self.needs_relays = True
            if remote and loop.time() >= due:
                await self._check()
                due = loop.time() + (RECHECK_SECONDS if self.state == "public" else RETRY_SECONDS)
                await asyncio.sleep(PAUSE_SECONDS)

    async def _check(self) -> bool:
        """Ask peers to dial back. Return `False` if a later attempt may get the missing answer."""
        listening = self.listening()
        ports = self._ports()
        nodes = spread(self._nodes())[:ASKED_MAX] if ports else []
        # A peer on this machine cannot tell whether other machines get through.
        nodes = [info for info in nodes if connection_scope(info) > Scope.LOOPBACK] or nodes
        results: dict[PeerId, DialBack] = {}
        failed: list[PeerId] = []

        async def ask(peer: PeerId) -> None:
            try:
                answer = await self._transport.request(peer, self._protocol, encode_ports(ports))
                results[peer] = decode_dial_back(answer, ports)
            except ProtocolUnsupported:
                pass
            except (TransportError, InvalidMessage) as error:
                _log.debug("dial_back_not_answered", peer=peer, reason=str(error))
                failed.append(peer)

        while nodes and not results:
            await asyncio.gather(*(ask(info.peer) for info in nodes[:ASKED_AT_ONCE]))
            del nodes[:ASKED_AT_ONCE]
        if results or listening != self._checked_with:
            self._record(list(results.values()))
        self._checked_with = listening
        self._answering_peers = frozenset(results)
        return bool(results) or not failed

    def _record(self, results: Sequence[DialBack]) -> None:
        reached = Counter(result.address for result in results if result.is_reached)
        ranked = sorted(reached, key=lambda address: (-reached[address], -(address.scope or 0)))
        self._confirmed = tuple(ranked[:CONFIRMED_MAX])
        # Peers dial only the IP address that they see, so a failure says nothing about another external one.
        external = {address.ip for address in self._external}
        tried = [result.address for result in results if not external or result.address.ip in external]
        self.state = "public" if reached else "private" if tried else "unknown"
        self.problem = None
        if results:
            self.needs_relays = any(not result.is_reached and result.address in tried for result in results)
        if self.state == "private":
            self.problem = (
                f"other machines cannot reach port {tried[0].port} of this machine at {tried[0].ip}:"
                " forward the port in your router or open it in your firewall"
            )

    def _ports(self) -> list[int]:
        ports = dict.fromkeys(address.port for address in (*self._external, *self.listening()))
        return list(ports)[:PORTS_MAX]


def _usable(texts: Iterable[str]) -> tuple[SocketAddress, ...]:
    return tuple(address for address in map(socket_of, texts) if address and address.is_routable)
