"""Keeps a miner's reservations at relays, and replaces those that end."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import structlog

from noria.network.discovery.cards import RELAYS_MAX, Relay
from noria.network.discovery.outbound import named_peer
from noria.network.discovery.peer_lists import socket_of, spread
from noria.network.errors import TransportError
from noria.network.names import has_name
from noria.network.peers import RELAY_PROTOCOL, PeerId, PeerInfo
from noria.network.transport import Transport
from noria.node.discovery.known_peers import listen_address
from noria.node.resolving import ResolvedAddress
from noria.primitives.concurrency.ticks import next_tick

POLL_SECONDS: Final = 0.5
RETRY_SECONDS: Final = (1.0, 60.0)
"""First and longest pause between two attempts at one relay. The pause also grows if a relay keeps granting
and dropping reservations, because each change costs a new card."""
TRACKED_MAX: Final = 512
RESOLVE_SECONDS: Final = 10.0
"""Interval at which the node looks up the name of a relay that it has lost: the time of one failed dial."""

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class _Attempt:
    """The last attempt to reserve at one relay. `failure` is empty if it succeeded."""

    ended: float
    pause_seconds: float
    failure: str


class RelayReservations:
    """Reserves at the user's own relays, and at public nodes until the card has `RELAYS_MAX` relays.

    Parameters
    ----------
    transport
        The node's transport.
    own
        The multiaddresses of the user's relays, each with a peer ID. They may have host names.
    nodes
        Returns the directly connected nodes.
    uses_nodes
        Returns whether the miner needs public nodes as relays, and is registered, as they demand.
    """

    def __init__(
        self,
        transport: Transport,
        own: Sequence[str],
        nodes: Callable[[], Sequence[PeerInfo]],
        uses_nodes: Callable[[], bool],
    ) -> None:
        self._transport = transport
        self._nodes = nodes
        self._uses_nodes = uses_nodes
        self._addresses = [ResolvedAddress(text, () if has_name(text) else (text,)) for text in own]
        self._attempts: dict[PeerId, _Attempt] = {}

    @property
    def _own(self) -> tuple[Relay, ...]:
        return _relays([address.found[0] for address in self._addresses if address.found])

    def held(self) -> tuple[Relay, ...]:
        """Return the relays for the card: the user's own, then those with the widest scope."""
        reserved = {relay.peer: relay for relay in _relays(self._transport.reservations())}
        own = [relay for relay in self._own if reserved.pop(relay.peer, None)]
        others = sorted(reserved.values(), key=_scope, reverse=True) if self._uses_nodes() else []
        return (*own, *others)[:RELAYS_MAX]

    def offered(self) -> list[Relay]:
        """Return the connected nodes that relay, in a random order that prefers different networks."""
        nodes = [info for info in self._nodes() if RELAY_PROTOCOL in info.protocols]
        random.SystemRandom().shuffle(nodes)
        return [Relay(info.peer, address) for info in spread(nodes) if (address := listen_address(info))]

    def own_problem(self) -> str | None:
        """Describe why one of the user's relays holds no reservation."""
        for address in self._addresses:
            if address.has_failed and not address.found:
                return (
                    f"your relay {address.text} cannot be resolved: check the name and this machine's network"
                )
        for relay in self._own:
            if (attempt := self._attempts.get(relay.peer)) and attempt.failure:
                return (
                    f"your relay at {relay.address} does not work ({attempt.failure:.120}): check that its"
                    f" port is open and that it runs {self.relay_command()}"
                )
        return None

    def relay_command(self) -> str:
        """Return the command that relays for this node, quoted for a message."""
        return f"`noria relay --for {self._transport.peer_id} --genesis 0x{self._transport.config.network}`"

    async def wait_for_offer(self, seconds: float) -> bool:
        """Return whether, within this time, a relay holds a reservation or a node offers to relay."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not (self.held() or self.offered()):
                    await asyncio.sleep(POLL_SECONDS)
                return True
        return False

    async def run(self) -> None:
        """Keep the reservations until cancelled. A silent relay delays no other."""
        pending: dict[PeerId, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            for address in self._addresses:
                group.create_task(self._follow(address))
            while True:
                pending = {peer: task for peer, task in pending.items() if not task.done()}
                for relay in self._missing(set(pending)):
                    pending[relay.peer] = group.create_task(self._reserve(relay))
                await next_tick(POLL_SECONDS)

    async def _follow(self, address: ResolvedAddress) -> None:
        while has_name(address.text):
            if all(relay.peer != named_peer(address.text) for relay in self.held()):
                await address.refresh()
            await asyncio.sleep(RESOLVE_SECONDS)

    def _missing(self, pending: set[PeerId]) -> list[Relay]:
        held = self.held()
        now = asyncio.get_running_loop().time()
        chosen: list[Relay] = []
        for relay in (*self._own, *(self.offered() if self._uses_nodes() else ())):
            last = self._attempts.get(relay.peer)
            is_due = last is None or now >= last.ended + last.pause_seconds
            is_new = relay.peer not in pending and all(each.peer != relay.peer for each in (*held, *chosen))
            # A relay on the miner's own LAN must not take the room of one that everybody can reach.
            as_good = sum(each in self._own or _scope(each) >= _scope(relay) for each in held)
            if (
                is_due
                and is_new
                and (relay in self._own or as_good + len(pending) + len(chosen) < RELAYS_MAX)
            ):
                chosen.append(relay)
        return chosen

    async def _reserve(self, relay: Relay) -> None:
        failure = ""
        try:
            await self._transport.reserve(relay.address.text(relay.peer))
            _log.info("relay_reserved", relay=str(relay.address))
        except TransportError as error:
            failure = error.cause
            _log.debug("relay_not_reserved", relay=str(relay.address), reason=failure)
        now = asyncio.get_running_loop().time()
        pause, longest = RETRY_SECONDS
        if (last := self._attempts.pop(relay.peer, None)) and now - last.ended < 2 * longest:
            pause = min(2 * last.pause_seconds, longest)
        self._attempts[relay.peer] = _Attempt(now, pause, failure)
        if len(self._attempts) > TRACKED_MAX:
            del self._attempts[next(iter(self._attempts))]


def _relays(texts: Sequence[str]) -> tuple[Relay, ...]:
    return tuple(Relay(PeerId(text.rpartition("/")[2]), at) for text in texts if (at := socket_of(text)))


def _scope(relay: Relay) -> int:
    return relay.address.scope or 0
