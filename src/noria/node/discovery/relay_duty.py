"""A public node's duty to relay for registered miners."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from noria.network.discovery.card_table import CardTable
from noria.network.errors import TransportBusy
from noria.network.peers import PeerId
from noria.network.transport import Transport
from noria.node.discovery.reachability import Reachability
from noria.primitives.concurrency.ticks import next_tick

POLL_SECONDS: Final = 0.5


async def relay_for_miners(transport: Transport, reachability: Reachability, table: CardTable) -> None:
    """Relay for the peers that have a card, whenever others can reach this node. Runs until cancelled.

    The table accepts a card only from the peer that a registry names, so strangers get no reservation.
    """
    applied: tuple[set[PeerId], list[str]] = (set(), [])
    while True:
        addresses = [address.text(transport.peer_id) for address in reachability.public_addresses()]
        peers = {card.peer for card in table.cards()} if addresses else set()
        if (peers, addresses) != applied:
            with suppress(TransportBusy):
                transport.relay_for(peers, addresses)
                applied = peers, addresses
        await next_tick(POLL_SECONDS)
