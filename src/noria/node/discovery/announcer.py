"""Signs and publishes a miner's own contact card."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

import structlog

from noria.network.discovery.card_exchange import CardExchange
from noria.network.discovery.cards import ContactCard, Relay, encode_card, sign_card
from noria.network.discovery.peer_lists import SocketAddress
from noria.network.errors import TransportError
from noria.network.topics import Topics
from noria.network.transport import TransportProtocol, Verdict
from noria.primitives.concurrency.ticks import next_tick
from noria.primitives.types import Address

POLL_SECONDS: Final = 0.5
GAPS_SECONDS: Final = (2.0, 8.0, 1_800.0)
"""Times between the cards after a change; the last repeats. The early cards reach the peers that did not
have the miner's registration yet."""
LOOKUP_SECONDS: Final = 60.0
"""Interval at which the miner reads its own card at its peers."""

_log = structlog.get_logger(__name__)


class Announcer:
    """The task that publishes a miner's own contact card.

    It sends a card once the miner is registered, whenever the content changes, and every 30 minutes.

    Parameters
    ----------
    transport, topics, exchange
        The node's transport, the names of its chain, and its cards.
    miner, seed
        The miner's account and the node's identity seed.
    content
        Returns the node's addresses and its RPC port.
    has_nodes
        Returns whether another node is connected.
    deliver
        Hands an encoded card to peers over new connections. After the loss of an address, the old connections
        are dead, but both ends keep them until a ping times out.
    relays
        Returns the relays that lead to the node.
    """

    def __init__(
        self,
        transport: TransportProtocol,
        topics: Topics,
        exchange: CardExchange,
        miner: Address,
        seed: bytes,
        *,
        content: Callable[[], tuple[tuple[SocketAddress, ...], int]],
        has_nodes: Callable[[], bool],
        deliver: Callable[[bytes], Awaitable[None]],
        relays: Callable[[], tuple[Relay, ...]] = tuple,
    ) -> None:
        self._transport = transport
        self._topics = topics
        self._exchange = exchange
        self._miner = miner
        self._seed = seed
        self._relays = relays
        self._content = content
        self._has_nodes = has_nodes
        self._deliver = deliver

    async def run(self) -> None:
        """Keep the card current until cancelled."""
        loop = asyncio.get_running_loop()
        table = self._exchange.table
        last: ContactCard | None = None
        due = 0.0
        lookup_due = 0.0
        sent = 0
        had_nodes = has_moved = False
        while True:
            has_nodes = self._has_nodes()
            if has_nodes and loop.time() >= lookup_due:
                # Peers may hold a later card, from a run with a faster clock or from a copy of this node.
                await self._exchange.look_up(self._miner)
                lookup_due = loop.time() + LOOKUP_SECONDS
            addresses, rpc_port = self._content()
            if last is not None and (
                (last.addresses, last.relays, last.rpc_port) != (addresses, self._relays(), rpc_port)
                or table.get(self._miner) != last
                or (has_nodes and not had_nodes)
            ):
                due = 0.0
                sent = 0
                # If an address is gone, gossip may run over dead connections, so the card is also delivered
                # directly.
                has_moved |= not set(last.addresses) <= set(addresses)
            had_nodes = has_nodes
            if loop.time() >= due and (card := await self._publish(addresses, rpc_port)):
                last = card
                due = loop.time() + GAPS_SECONDS[min(sent, len(GAPS_SECONDS) - 1)]
                sent += 1
                if has_moved:
                    await self._deliver(encode_card(card))
                    has_moved = sent < len(GAPS_SECONDS)
            await next_tick(POLL_SECONDS)

    async def _publish(self, addresses: tuple[SocketAddress, ...], rpc_port: int) -> ContactCard | None:
        """Sign and publish a card. Return `None` if the registry does not name this node."""
        table = self._exchange.table
        peer = self._transport.peer_id
        if (await table.registered_peer(self._miner) or await table.unbonded_peer(self._miner)) != peer:
            return None
        held = table.get(self._miner)
        # Peers keep only a later card, and the held one may come from a run with a faster clock.
        milliseconds = max(table.milliseconds(), held.milliseconds + 1 if held else 0)
        card = ContactCard(self._miner, peer, milliseconds, addresses, self._relays(), rpc_port)
        card = sign_card(card, table.genesis_root, self._seed)
        if await table.add(card) is not Verdict.ACCEPT:
            return None
        try:
            await self._transport.publish(self._topics.contacts, encode_card(card))
        except TransportError as error:
            _log.warning("message_not_sent", topic=self._topics.contacts, reason=str(error))
        return card
