"""Answers from contact cards where a miner listens."""

from __future__ import annotations

from typing import Final

from noria.network.discovery.card_exchange import CardExchange
from noria.network.discovery.cards import ContactCard
from noria.network.discovery.peer_lists import Scope, SocketAddress, connection_scope, socket_of
from noria.network.transport import Transport
from noria.primitives.types import Address

URLS_MAX: Final = 64


class MinerDirectory:
    """Reads the addresses of miners from the cards of `exchange`.

    A miner writes its own card, so the directory omits addresses that would point a requester at the
    requester's own machine or link. Loopback addresses count only in a network on this machine.
    """

    def __init__(self, transport: Transport, exchange: CardExchange) -> None:
        self._transport = transport
        self._exchange = exchange

    async def addresses(self, miner: Address, peer: str, *, asks_peers: bool) -> list[str]:
        """Return the multiaddresses on the card of a miner whose registration names `peer`."""
        if asks_peers and self._card(miner, peer) is None:
            await self._exchange.look_up(miner)
        card = self._card(miner, peer)
        if card is None:
            return []
        return [address.text(card.peer) for address in card.addresses if self._is_usable(address)]

    def relays(self, miner: Address, peer: str) -> list[str]:
        """Return the multiaddresses of the relays on a miner's card."""
        card = self._card(miner, peer)
        relays = () if card is None else card.relays
        return [relay.address.text(relay.peer) for relay in relays if self._is_usable(relay.address)]

    async def rpc_urls(self) -> list[str]:
        """Return the RPC URLs of at most `URLS_MAX` registered miners, this node and its peers first."""
        table = self._exchange.table
        near = {self._transport.peer_id, *(info.peer for info in self._transport.peers())}
        cards = [card for card in table.cards() if card.rpc_port]
        urls = []
        for card in sorted(cards, key=lambda card: card.peer not in near)[:URLS_MAX]:
            address = next(filter(self._is_usable, card.addresses), None)
            if address is not None and await table.registered_peer(card.miner) == card.peer:
                urls.append(f"http://{SocketAddress(address.ip, card.rpc_port)}")
        return list(dict.fromkeys(urls))

    def _card(self, miner: Address, peer: str) -> ContactCard | None:
        card = self._exchange.table.get(miner)
        return card if card is not None and card.peer == peer else None

    def _is_usable(self, address: SocketAddress) -> bool:
        return address.is_routable and (not address.ip.is_loopback or self._is_local())

    def _is_local(self) -> bool:
        peers = [info for info in self._transport.peers() if not info.relayed]
        if peers:
            return all(connection_scope(info) is Scope.LOOPBACK for info in peers)
        return all(own.ip.is_loopback for own in filter(None, map(socket_of, self._transport.addresses)))
