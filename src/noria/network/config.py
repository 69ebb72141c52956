"""Transport configuration, including the resource limits for peers."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

import msgspec

MEBIBYTE: Final = 1 << 20
FLOOR_BYTES_PER_SECOND: Final = 8 << 10
"""The slowest accepted transfer. Fifteen peers can share a line of 1 Mbit/s at this rate."""
BUFFERED_BYTES: Final = 256 << 10
"""This many sent bytes can be in transit without a sign of progress. ``time_limit.rs`` has both values."""


@dataclass(frozen=True, slots=True)
class TopicSpec:
    """A gossip topic.

    Attributes
    ----------
    name
        Topic name, identical on all nodes of the network.
    bytes_max
        Maximum message size in bytes, at most 64 MiB.
    weight
        Weight of the topic's first deliveries and invalid messages in a peer's score, from 0 to 100.
    """

    name: str
    bytes_max: int
    weight: float = 1.0


@dataclass(frozen=True, slots=True)
class ProtocolSpec:
    """A request-response protocol.

    Attributes
    ----------
    name
        Protocol name, which must begin with ``/``.
    request_bytes_max, response_bytes_max
        Maximum sizes in bytes, at most 64 MiB each.
    timeout_seconds
        Time limit from opening the stream to the last byte of the response. Both ends enforce it.
    is_bulk
        Whether the time limit measures silence instead. Each byte of a request or its response then adds the
        time that it takes at `FLOOR_BYTES_PER_SECOND`, and so do up to `BUFFERED_BYTES` of other bulk
        requests with the same peer. A silence is extended by at most the time of `BUFFERED_BYTES`.
    """

    name: str
    request_bytes_max: int
    response_bytes_max: int
    timeout_seconds: float = 10.0
    is_bulk: bool = False

    @property
    def extra_seconds_max(self) -> float:
        """The most time that moving bytes can add to a request's limit."""
        if not self.is_bulk:
            return 0.0
        return (self.request_bytes_max + self.response_bytes_max + BUFFERED_BYTES) / FLOOR_BYTES_PER_SECOND


@dataclass(frozen=True, slots=True)
class Budget:
    """The sustained rate and burst size of a token bucket."""

    per_second: float
    burst: float


@dataclass(frozen=True, slots=True)
class TransportLimits:
    """Resource limits, per peer and in total.

    Attributes
    ----------
    connections
        Total number of connections. At most three quarters may be inbound.
    connections_per_ip
        Inbound connections per IP address.
    pending_connections
        Concurrent handshakes in each direction.
    streams_per_connection
        Open streams per connection, including those for gossip and requests.
    connection_bytes
        Read rate per connection. Excess data backs up at the sender.
    peer_messages
        Rate of new messages per peer. The node ignores the excess. Above four times this rate it also
        penalises the peer, because an honest node cannot validate and forward that fast.
    peer_requests
        Rate of requests per peer. The node refuses the excess and applies a small penalty.
    peer_requests_open
        Concurrent inbound requests per peer.
    peer_request_bytes
        Bytes per peer of open requests and undelivered responses. Above this, the peer must retry later. The
        effective limit is at least twice the largest request or response of any protocol.
    own_requests_open
        Concurrent outbound requests. At most half of ``streams_per_connection`` may go to one peer.
    pending_messages, pending_message_bytes
        Number and total size of messages that await validation. One peer may use a quarter of the number.
    queued_events
        Capacity of the queue from the swarm to the event loop.
    validation_seconds
        Time limit for validation, after which the node ignores the message.
    handshake_seconds
        Time limit for connecting, and for a peer to identify itself.
    ping_seconds
        Time without a ping reply after which the node disconnects a peer.
    """

    connections: int = 64
    connections_per_ip: int = 16
    pending_connections: int = 32
    streams_per_connection: int = 128
    connection_bytes: Budget = Budget(16 * MEBIBYTE, 32 * MEBIBYTE)
    peer_messages: Budget = Budget(1_500, 6_000)
    peer_requests: Budget = Budget(50, 200)
    peer_requests_open: int = 16
    peer_request_bytes: int = 32 * MEBIBYTE
    own_requests_open: int = 256
    pending_messages: int = 8_192
    pending_message_bytes: int = 64 * MEBIBYTE
    queued_events: int = 8_192
    validation_seconds: float = 3.0
    handshake_seconds: float = 10.0
    ping_seconds: float = 20.0


@dataclass(frozen=True, slots=True)
class RelayLimits:
    """The limits of a node that relays for others.

    Attributes
    ----------
    reservations
        Number of peers that are reachable through this node. Each also needs a connection.
    circuits, circuits_per_peer
        Concurrent circuits in total, and the number at which a peer can open no more.
    circuit_bytes, circuit_seconds
        The traffic in both directions together, and the time, after which the node cuts a circuit.
    new_circuits
        Rate of circuit requests. One IP address may use half the rate and a quarter of the burst.
    """

    reservations: int = 64
    circuits: int = 16
    circuits_per_peer: int = 8
    circuit_bytes: int = 16 * MEBIBYTE
    circuit_seconds: float = 600.0
    new_circuits: Budget = Budget(16 / 600, 1_024)


@dataclass(frozen=True, slots=True)
class TransportConfig:
    """The configuration of a transport.

    Attributes
    ----------
    network
        Name of the network. The node bans peers of another network for a minute.
    agent
        Agent string that the node reports to its peers.
    topics, protocols
        The only topics and protocols that the transport can use.
    listen
        Addresses such as ``/ip4/0.0.0.0/tcp/30400``. With port 0 the system chooses a port.
    external
        Public addresses of this node, if they differ from the listen addresses.
    bootstrap
        Addresses that the node always redials. The suffix ``/p2p/<peer ID>`` is optional.
    mdns
        Whether to discover peers on the local network.
    peers_wanted
        The node dials known peers until it has this many connected.
    redial_seconds
        Minimum and maximum delay before a redial. The delay doubles after each failure.
    heartbeat_seconds
        Interval of the gossipsub heartbeat.
    ban_score, ban_seconds
        The score at which the node bans a peer, and the length of the ban.
    threads
        Number of worker threads for the swarm, from 1 to 64.
    relay
        The limits that apply once `Transport.relay_for` has switched relaying on.
    hole_punching
        Whether to try to replace circuits with direct connections. If ``listen`` is empty, the node opens an
        unadvertised port for this when it first uses a relay.
    """

    network: str
    agent: str
    topics: tuple[TopicSpec, ...] = ()
    protocols: tuple[ProtocolSpec, ...] = ()
    listen: tuple[str, ...] = ("/ip4/0.0.0.0/tcp/0",)
    external: tuple[str, ...] = ()
    bootstrap: tuple[str, ...] = ()
    mdns: bool = False
    peers_wanted: int = 16
    redial_seconds: tuple[float, float] = (0.5, 60.0)
    heartbeat_seconds: float = 0.7
    ban_score: float = -200.0
    ban_seconds: float = 3_600.0
    threads: int = 1
    limits: TransportLimits = field(default_factory=TransportLimits)
    relay: RelayLimits = RelayLimits()
    hole_punching: bool = True

    def encode(self) -> bytes:
        """Return the configuration as JSON for the Rust swarm."""
        return msgspec.json.encode(self)
