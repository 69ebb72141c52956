"""The asyncio interface to the peer-to-peer network.

`Transport` runs a libp2p swarm on separate threads and delivers its events to the event loop in batches. No
call blocks the loop, and every wait has a timeout. Higher layers depend on `TransportProtocol`, so a
simulation can replace the swarm.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from typing import Final, Protocol, Self

from noria._core import (
    Network,
    NetworkError,
    NetworkMessage,
    NetworkNotice,
    NetworkOutcome,
    NetworkRequest,
)
from noria._core import peer_id as core_peer_id
from noria.network.config import TransportConfig
from noria.network.errors import HANDLER_FAILED, HANDLER_TIMED_OUT, Refusal, command_error
from noria.network.outcomes import Outcomes, call_swarm
from noria.network.peers import CIRCUIT, EVENTS_CAPACITY, Ban, PeerEvent, PeerEventKind, PeerId, PeerInfo
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.concurrency.subscriptions import Subscription, Topic
from noria.primitives.diagnostics.lazy_log import LazyLogger
from noria.primitives.system.allocator import keep_freed_buffers

BATCH: Final = 256
"""Maximum number of events handled before yielding to the event loop."""
GRACE_SECONDS: Final = 5.0
"""Margin added to the swarm's own timeouts, as a fallback if the swarm reports nothing."""
COMMAND_SECONDS: Final = 15.0
"""Timeout for commands that do not wait for a peer."""

_log = LazyLogger(__name__)


class Verdict(Enum):
    """The result of validating a gossip message."""

    ACCEPT = "accept"
    """Forward the message."""
    IGNORE = "ignore"
    """Drop the message without a penalty."""
    REJECT = "reject"
    """Drop the message and penalise its senders. Use this only if the message can never become valid."""


@dataclass(frozen=True, slots=True)
class Message:
    """A gossip message. ``source`` is the peer that forwarded it, which is rarely its author."""

    topic: str
    source: PeerId
    data: bytes


@dataclass(frozen=True, slots=True)
class Request:
    """An inbound request from a peer."""

    protocol: str
    peer: PeerId
    data: bytes


Validator = Callable[[Message], Verdict | Awaitable[Verdict]]
"""Validates a message, synchronously or not. If it raises or times out, the node ignores the message."""
Handler = Callable[[Request], Awaitable[bytes]]
"""Answers a request, or raises `Refusal`."""


class TransportProtocol(Protocol):
    """The network interface that a node uses. `Transport` documents the methods."""

    @property
    def peer_id(self) -> PeerId: ...  # noqa: D102
    async def publish(self, topic: str, data: bytes) -> bool: ...  # noqa: D102
    def subscribe(self, topic: str, validator: Validator) -> None: ...  # noqa: D102
    def unsubscribe(self, topic: str) -> None: ...  # noqa: D102
    async def request(  # noqa: D102
        self, peer: PeerId, protocol: str, data: bytes, *, timeout_seconds: float | None = None
    ) -> bytes: ...
    def serve(self, protocol: str, handler: Handler) -> None: ...  # noqa: D102
    def events(self) -> Subscription[PeerEvent]: ...  # noqa: D102
    def is_connected(self, peer: PeerId) -> bool: ...  # noqa: D102
    def peers(self) -> Sequence[PeerInfo]: ...  # noqa: D102
    async def dial(self, address: str) -> PeerId: ...  # noqa: D102
    def disconnect(self, peer: PeerId) -> None: ...  # noqa: D102
    def score(self, peer: PeerId, delta: float, reason: str) -> None: ...  # noqa: D102
    def ban(self, peer: PeerId, seconds: float, reason: str) -> None: ...  # noqa: D102
    def unban(self, peer: PeerId) -> None: ...  # noqa: D102
    def bans(self) -> Sequence[Ban]: ...  # noqa: D102
    async def close(self) -> None: ...  # noqa: D102


def peer_id(seed: bytes) -> PeerId:
    """Return the peer ID that an identity seed yields.

    Raises
    ------
    InvalidTransportConfig
        If the seed is not 32 bytes long.
    """
    try:
        return PeerId(core_peer_id(seed))
    except NetworkError as error:
        raise command_error(error) from None


class Transport:
    """A node's connection to the network. Create it with `start` and use it with ``async with``.

    Call its methods only from the event loop that started it.

    Examples
    --------
    >>> async def example(seed: bytes, config: TransportConfig) -> None:
    ...     async with await Transport.start(seed, config) as transport:
    ...         transport.subscribe("blocks", lambda message: Verdict.ACCEPT)
    ...         await transport.publish("blocks", b"block")
    """

    def __init__(self, network: Network, config: TransportConfig) -> None:
        self.config = config
        self._network = network
        self._loop = asyncio.get_running_loop()
        self._timeouts = {protocol.name: protocol.timeout_seconds for protocol in config.protocols}
        self._extra_seconds = {protocol.name: protocol.extra_seconds_max for protocol in config.protocols}
        self._validators: dict[str, Validator] = {}
        self._handlers: dict[str, Handler] = {}
        self._outcomes = Outcomes(network.abandon)
        self._tasks = BackgroundTasks("network")
        self._feed: Topic[PeerEvent] = Topic()
        self._closing: asyncio.Task[None] | None = None
        self._descriptor = network.descriptor
        if self._descriptor is not None:
            self._loop.add_reader(self._descriptor, self._drain_events)

    @classmethod
    async def start(cls, seed: bytes, config: TransportConfig) -> Self:
        """Start a swarm. The listeners are open when this returns.

        Parameters
        ----------
        seed
            The 32 secret bytes of the node's identity.
        config
            Topics, protocols, addresses and limits.

        Raises
        ------
        InvalidTransportConfig
            If the seed or a configuration value is invalid.
        ListenFailed
            If a listen address is in use or does not belong to this machine.
        TransportError
            If the system cannot create threads or sockets.
        """
        keep_freed_buffers()
        try:
            network = await asyncio.to_thread(Network, seed, config.encode())
        except NetworkError as error:
            raise command_error(error) from error
        return cls(network, config)

    async def __aenter__(self) -> Self:
        """Return the running transport."""
        return self

    async def __aexit__(self, *exception: object) -> None:
        """Close the transport."""
        await self.close()

    async def close(self) -> None:
        """Disconnect all peers and stop all threads. Pending calls raise `TransportClosed`."""
        if self._closing is None:
            self._closing = self._loop.create_task(self._close())
        await asyncio.shield(self._closing)

    @property
    def peer_id(self) -> PeerId:
        """The local peer ID."""
        return PeerId(self._network.peer_id)

    @property
    def addresses(self) -> list[str]:
        """The listen addresses, each with this node's peer ID."""
        return self._network.listening

    # ------------------------------------------------------------ gossip

    async def publish(self, topic: str, data: bytes) -> bool:
        """Publish a gossip message.

        Parameters
        ----------
        topic
            The name of a configured topic.
        data
            The message, within the topic's size limit.

        Returns
        -------
        bool
            Whether the message had at least one recipient. `False` is normal for a node without peers.

        Raises
        ------
        UnknownName, MessageTooLong
            If an argument is invalid.
        TransportBusy
            If the send queues of all peers are full.
        TransportClosed
            If the transport is closed.
        """
        sent = await self._outcomes.wait(lambda: self._network.publish(topic, data), COMMAND_SECONDS)
        return sent == b"\x01"

    def subscribe(self, topic: str, validator: Validator) -> None:
        """Subscribe to a topic. The node forwards only the messages that the validator accepts.

        Parameters
        ----------
        topic
            The name of a configured topic.
        validator
            Called once per message. Subscribing again replaces it.

        Raises
        ------
        UnknownName
            If the topic is not configured.
        """
        call_swarm(lambda: self._network.subscribe(topic, True))
        self._validators[topic] = validator

    def unsubscribe(self, topic: str) -> None:
        """Unsubscribe from a topic."""
        call_swarm(lambda: self._network.subscribe(topic, False))
        self._validators.pop(topic, None)

    # ------------------------------------------------------------ requests

    async def request(
        self, peer: PeerId, protocol: str, data: bytes, *, timeout_seconds: float | None = None
    ) -> bytes:
        """Send a request and wait for the response.

        Parameters
        ----------
        peer
            The ID of a connected peer.
        protocol
            The name of a configured protocol.
        data
            The request, within the protocol's size limit.
        timeout_seconds
            Time limit for this request. The protocol's timeout is the default and the maximum.

        Returns
        -------
        bytes
            The response, within the protocol's size limit.

        Raises
        ------
        UnknownName, MessageTooLong, InvalidAddress
            If an argument is invalid.
        RequestFailed
            If no valid response arrives: `PeerNotConnected`, `ProtocolUnsupported`, `RequestTimeout`,
            `RequestRefused` or `AnswerMalformed`.
        TransportBusy
            If too many requests are in flight.
        """
        limit = self._timeouts.get(protocol, COMMAND_SECONDS)
        return await self._outcomes.wait(
            lambda: self._network.request(peer, protocol, data, timeout_seconds),
            min(limit, timeout_seconds or limit) + self._extra_seconds.get(protocol, 0.0) + GRACE_SECONDS,
        )

    def serve(self, protocol: str, handler: Handler) -> None:
        """Start answering the requests of a protocol.

        Parameters
        ----------
        protocol
            The name of a configured protocol.
        handler
            Answers one request within the protocol's timeout, or raises `Refusal`.

        Raises
        ------
        UnknownName
            If the protocol is not configured.
        """
        call_swarm(lambda: self._network.serve([*self._handlers, protocol]))
        self._handlers[protocol] = handler

    # ------------------------------------------------------------ peers

    def events(self) -> Subscription[PeerEvent]:
        """Subscribe to future peer events."""
        return self._feed.subscribe(EVENTS_CAPACITY)

    def is_connected(self, peer: PeerId) -> bool:
        """Return whether a peer is among `peers`, without describing them all."""
        return self._network.is_connected(peer)

    def peers(self) -> list[PeerInfo]:
        """Return the connected peers."""
        return [
            PeerInfo(
                PeerId(peer.peer),
                peer.address,
                tuple(peer.listens),
                peer.outbound,
                peer.agent,
                tuple(peer.protocols),
                peer.score,
                peer.round_trip_seconds,
                peer.connected_seconds,
            )
            for peer in self._network.peers()
        ]

    async def dial(self, address: str) -> PeerId:
        """Dial an address once and return the remote peer ID.

        Parameters
        ----------
        address
            An address such as ``/ip4/127.0.0.1/tcp/30400``. The suffix ``/p2p/<peer ID>`` is optional.
            A `noria.network.peers.circuit_address` leads through a relay.

        Raises
        ------
        InvalidAddress
            If the address is malformed.
        DialFailed
            If the connection fails, or reaches a different peer than the address names.
        """
        relay, is_circuit, peer = address.partition(f"{CIRCUIT}/p2p/")
        name = await self._outcomes.wait(
            lambda: self._network.dial_through(relay, peer) if is_circuit else self._network.dial(address),
            self.config.limits.handshake_seconds * (2 if is_circuit else 1) + GRACE_SECONDS,
        )
        return PeerId(name.decode())

    def disconnect(self, peer: PeerId) -> None:
        """Close all connections to a peer. The peer may reconnect."""
        call_swarm(lambda: self._network.disconnect(peer))

    def score(self, peer: PeerId, delta: float, reason: str) -> None:
        """Add `delta` to a peer's application score, which has a half-life of ten minutes.

        If the peer's total score falls to ``ban_score``, the node bans it and records `reason`.
        """
        call_swarm(lambda: self._network.score(peer, delta, reason))

    def ban(self, peer: PeerId, seconds: float, reason: str) -> None:
        """Disconnect a peer and deny its connections for the given time."""
        call_swarm(lambda: self._network.ban(peer, seconds, reason))

    def unban(self, peer: PeerId) -> None:
        """Lift a ban."""
        call_swarm(lambda: self._network.unban(peer))

    def bans(self) -> list[Ban]:
        """Return the active bans."""
        return [Ban(PeerId(peer), seconds, reason) for peer, seconds, reason in self._network.bans()]

    def statistics(self) -> Mapping[str, int]:
        """Return the counters since the start. ``messages_pending`` and ``relay_reservations`` are gauges."""
        return self._network.statistics()

    # ------------------------------------------------------------ relays

    def relay_for(self, peers: Iterable[PeerId], addresses: Sequence[str]) -> None:
        """Relay for exactly these peers, and disconnect any other that holds a reservation.

        Parameters
        ----------
        peers
            The peers that may make a reservation. Malformed IDs are skipped.
        addresses
            The addresses at which others reach this node. Without one, the node stops relaying.
        """
        call_swarm(lambda: self._network.relay_for(list(peers), list(addresses)))

    async def reserve(self, relay: str) -> None:
        """Become reachable through the relay at an address, until the connection to it ends.

        Raises
        ------
        InvalidAddress
            If the address is malformed or lacks the relay's peer ID.
        ReservationFailed
            If the relay is unreachable or refuses.
        """
        limit = self.config.limits.handshake_seconds + GRACE_SECONDS
        await self._outcomes.wait(lambda: self._network.reserve(relay), limit)

    def reservations(self) -> list[str]:
        """Return the addresses of the relays at which this node holds a reservation."""
        return sorted(self._network.reservations())

    # ------------------------------------------------------------ event handling

    def _drain_events(self) -> None:
        for event in self._network.drain(BATCH):
            match event:
                case NetworkMessage():
                    self._on_message(event)
                case NetworkRequest():
                    self._tasks.spawn(self._answer(event))
                case NetworkOutcome():
                    self._outcomes.resolve(event)
                case NetworkNotice():
                    kind = PeerEventKind(event.kind)
                    self._feed.publish(PeerEvent(kind, PeerId(event.peer), event.address, event.reason))

    def _on_message(self, event: NetworkMessage) -> None:
        validator = self._validators.get(event.topic)
        result: Verdict | Awaitable[Verdict] = Verdict.IGNORE
        if validator is not None:
            try:
                result = validator(Message(event.topic, PeerId(event.source), event.data))
            except Exception:
                _log.exception("a validator has failed", topic=event.topic)
        if isinstance(result, Verdict):
            self._report_verdict(event.handle, result)
        else:
            self._tasks.spawn(self._await_verdict(event, result))

    async def _await_verdict(self, event: NetworkMessage, result: Awaitable[Verdict]) -> None:
        verdict = Verdict.IGNORE
        try:
            async with asyncio.timeout(self.config.limits.validation_seconds):
                verdict = await result
        except TimeoutError:
            _log.debug("a validator took too long", topic=event.topic)
        except Exception:
            _log.exception("a validator has failed", topic=event.topic)
        self._report_verdict(event.handle, verdict)

    def _report_verdict(self, handle: int, verdict: Verdict) -> None:
        # If this fails, the swarm ignores the message when its validation times out.
        with suppress(NetworkError):
            self._network.verdict(handle, verdict.value)

    async def _answer(self, event: NetworkRequest) -> None:
        handler = self._handlers.get(event.protocol)
        if handler is None:
            self._network.refuse(event.handle, "not served")
            return
        try:
            async with asyncio.timeout(self._timeouts[event.protocol]):
                answer = await handler(Request(event.protocol, PeerId(event.peer), event.data))
        except Refusal as refusal:
            self._network.refuse(event.handle, str(refusal))
        except TimeoutError:
            self._network.refuse(event.handle, HANDLER_TIMED_OUT)
        except Exception:
            _log.exception("a handler has failed", protocol=event.protocol)
            self._network.refuse(event.handle, HANDLER_FAILED)
        else:
            self._network.respond(event.handle, answer)

    async def _close(self) -> None:
        if self._descriptor is not None:
            self._loop.remove_reader(self._descriptor)
        self._outcomes.close()
        await self._tasks.stop()
        self._feed.close("transport-closed")
        await asyncio.to_thread(self._network.close)
