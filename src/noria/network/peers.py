"""Peer IDs, peer information, peer events and penalties."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import TYPE_CHECKING, Final, NewType, Protocol

from noria.network.errors import TransportError
from noria.primitives.concurrency.subscriptions import SubscriptionClosed
from noria.primitives.diagnostics.lazy_log import LazyLogger

if TYPE_CHECKING:
    from noria.network.transport import TransportProtocol

PeerId = NewType("PeerId", str)
"""A peer's ID, derived from its public key: ``12D3KooW…``."""

FOREIGN_BAN_PREFIX: Final = "the peer belongs to network "
"""Prefix of the ban reason for a peer of another network."""
EVENTS_CAPACITY: Final = 1_024
"""Capacity of each subscriber's event queue."""
RELAY_PROTOCOL: Final = "/libp2p/circuit/relay/0.2.0/hop"
"""The protocol that a peer lists while it relays."""
CIRCUIT: Final = "/p2p-circuit"
"""Follows the relay's part of an address."""

_log = LazyLogger(__name__)


def circuit_address(relay: str, peer: PeerId) -> str:
    """Return the address of `peer` at a relay. The relay's address must end in its peer ID."""
    return f"{relay}{CIRCUIT}/p2p/{peer}"


class PeerEventKind(Enum):
    """The kind of a peer event."""

    CONNECTED = "connected"
    IDENTIFIED = "identified"
    """The peer has reported its agent and protocols, which `Transport.peers` now shows."""
    DIRECT = "direct"
    """A relayed peer now has a direct connection, which carries all new requests."""
    RESERVATION_LOST = "reservation-lost"
    """This node's reservation at the peer has ended."""
    DISCONNECTED = "disconnected"
    BANNED = "banned"
    UNBANNED = "unbanned"
    LISTENING = "listening"
    """This node listens on a new address."""
    LAGGED = "lagged"
    """Events were lost because the event loop was too busy. Read `Transport.peers` again."""


@dataclass(frozen=True, slots=True)
class PeerEvent:
    """A change in a peer's state.

    Attributes
    ----------
    kind
        The kind of change.
    peer
        The affected peer, or this node for ``LISTENING`` and ``LAGGED``.
    address
        The remote address of the connection or the new listen address, otherwise empty.
    reason
        The cause, or an empty string.
    """

    kind: PeerEventKind
    peer: PeerId
    address: str
    reason: str


@dataclass(frozen=True, slots=True)
class PeerInfo:
    """A connected peer.

    Attributes
    ----------
    peer
        The ID that the handshake authenticated.
    address
        The remote address of the connection, or the relay's address followed by ``/p2p-circuit``.
    listens
        The listen addresses that the peer advertises, without implausible ones.
    outbound
        Whether this node dialled the peer, other than by hole punching.
    agent, protocols
        The peer's agent string and supported protocols. Empty until it has identified itself.
    score
        The sum of the gossipsub score and the application score, at most one second old.
    round_trip_seconds
        Round-trip time of the last ping, or `None` before the first reply.
    connected_seconds
        Time since the peer connected.
    """

    peer: PeerId
    address: str
    listens: tuple[str, ...]
    outbound: bool
    agent: str
    protocols: tuple[str, ...]
    score: float
    round_trip_seconds: float | None
    connected_seconds: float

    @property
    def relayed(self) -> bool:
        """Whether the peer is connected only through a relay, which carries requests but no gossip."""
        return self.address.endswith(CIRCUIT)


@dataclass(frozen=True, slots=True)
class Ban:
    """A banned peer. The node denies connections with it until the ban expires."""

    peer: PeerId
    seconds_left: float
    reason: str


async def follow_peers(
    transport: TransportProtocol, catch_up: Callable[[], None], handle: Callable[[PeerEvent], None]
) -> None:
    """Pass peer events to `handle` until the transport closes. Call `catch_up` first and after a gap."""
    while True:
        async with transport.events() as events:
            catch_up()
            try:
                while (event := await events.get()).kind is not PeerEventKind.LAGGED:
                    handle(event)
            except SubscriptionClosed as closed:
                if closed.reason == "transport-closed":
                    return


class PeerRequests(Protocol):
    """The part of a transport that a download needs."""

    async def request(self, peer: PeerId, protocol: str, data: bytes) -> bytes:
        """Return a peer's answer, or raise `RequestFailed`."""
        ...

    def score(self, peer: PeerId, delta: float, reason: str) -> None:
        """Add to a peer's score."""
        ...


def penalise(transport: PeerRequests, peer: PeerId, score: float, reason: str) -> None:
    """Log the reason, and add the negative `score` to a peer's score."""
    _log.warning("peer_blamed", peer=peer, score=score, reason=reason)
    try:
        transport.score(peer, score, reason)
    except TransportError as error:
        _log.debug("peer_not_scored", peer=peer, reason=str(error))
