"""Connects a group's members behind routers to each other, so that they keep one chain without their relay.

A circuit carries no blocks, but its two ends try to punch a hole. The direct connection then outlives the
relay. It must exist beforehand, because nobody can open a circuit once the relay has stopped.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Sequence
from typing import Final

import structlog

from noria.network.discovery.cards import ContactCard
from noria.network.discovery.peer_lists import socket_of
from noria.network.errors import TransportError
from noria.network.peers import PeerId, PeerInfo, circuit_address
from noria.network.transport import TransportProtocol
from noria.primitives.backoff import Backoff
from noria.primitives.concurrency.background import loop_time

TURN_SECONDS: Final = (1.0, 3.0)
"""Range of the time between two calls. It is random, because two members that call each other at the same
moment compete for one pair of ports."""
PUNCH_SECONDS: Final = 15
"""Time for which a circuit stays open. It covers the second attempt, which follows a time-out of 10 s."""
PAUSE_SECONDS: Final = (10.0, 3_600.0)
"""First and longest pause between two calls to one member. Some routers never allow a hole."""

_log = structlog.get_logger(__name__)


class HolePuncher:
    """Calls the miners whose cards name a relay, one at a time, until each has a direct connection.

    Parameters
    ----------
    transport
        The node's transport.
    cards
        Returns the miners' current cards.
    nodes, wanted
        Returns the directly connected nodes, and the number of them that is enough.
    """

    def __init__(
        self,
        transport: TransportProtocol,
        cards: Callable[[], Sequence[ContactCard]],
        nodes: Callable[[], Sequence[PeerInfo]],
        wanted: int,
    ) -> None:
        self._transport = transport
        self._cards = cards
        self._nodes = nodes
        self._wanted = wanted

    async def run(self) -> None:
        """Keep the connections until cancelled."""
        chance = random.SystemRandom()
        pauses: dict[PeerId, Backoff] = {}
        while True:
            await asyncio.sleep(chance.uniform(*TURN_SECONDS))
            nodes = {info.peer for info in self._nodes()}
            missing = [card for card in self._cards() if card.relays and card.peer not in nodes]
            pauses = {card.peer: pauses.get(card.peer) or Backoff(*PAUSE_SECONDS) for card in missing}
            due = [card for card in missing if pauses[card.peer].due <= loop_time()]
            calls = [(card.peer, relay) for card in due for relay in self._relays_to(card)]
            if calls and len(nodes) < self._wanted:
                peer, relay = chance.choice(calls)
                await self._call(peer, relay)
                pauses[peer].delay(loop_time())

    def _relays_to(self, card: ContactCard) -> list[str]:
        """Return only relays that are connected already, so that no card can aim this node at an address."""
        # An existing circuit has had its attempt, and another service may be using it.
        if card.peer == self._transport.peer_id or self._transport.is_connected(card.peer):
            return []
        named = {relay.peer for relay in card.relays}
        relays = [info for info in self._transport.peers() if info.peer in named and not info.relayed]
        return [address.text(info.peer) for info in relays if (address := socket_of(info.address))]

    async def _call(self, peer: PeerId, relay: str) -> None:
        try:
            await self._transport.dial(circuit_address(relay, peer))
            for _ in range(PUNCH_SECONDS):
                await asyncio.sleep(1)
                if not any(info.peer == peer and info.relayed for info in self._transport.peers()):
                    return
            # An idle circuit would take a laptop's place at the relay, and prevent the next attempt.
            self._transport.disconnect(peer)
        except TransportError as error:
            _log.debug("member_not_called", peer=peer, reason=str(error))
