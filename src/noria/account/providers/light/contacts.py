"""Finds a miner's addresses. A wrong address only costs time, because the handshake proves the peer ID."""

from __future__ import annotations

from contextlib import suppress
from itertools import zip_longest
from typing import Final

from noria.account.providers.light.nodes import Node, Nodes
from noria.bindings.access import MinerContact
from noria.light.errors import FalseProof
from noria.light.messages import Contact, GetContact
from noria.network.discovery.cards import ContactCard, decode_page, encode_page_request, is_signed
from noria.network.discovery.peer_lists import SocketAddress, socket_of
from noria.network.errors import ProtocolUnsupported, RequestRefused
from noria.network.peers import PeerId
from noria.primitives.types import Address, Hash32

ADDRESSES_MAX: Final = 8


async def find_contact(nodes: Nodes, genesis_root: Hash32, miner: Address, peer: PeerId) -> MinerContact:
    """Return the newest card that the registered `peer` has signed, followed by the nodes' own hints."""
    cards: list[ContactCard] = []

    async def ask(node: Node) -> list[str]:
        # This query also makes the node look for a card that it lacks.
        hints = await nodes.request(node, GetContact(miner), Contact)
        with suppress(RequestRefused, ProtocolUnsupported):
            page = await nodes.transport.request(node.peer, nodes.topics.cards, encode_page_request(miner, 1))
            for card in decode_page(page, miner, 1):
                if not is_signed(card, genesis_root):
                    raise FalseProof(f"it sent a forged contact card of miner 0x{card.miner.hex()}")
                if (card.miner, card.peer) == (miner, peer):
                    cards.append(card)
        return [at.text(peer) for at in map(socket_of, hints.addresses) if at and node.may_name(at)]

    def is_usable(address: SocketAddress) -> bool:
        is_local = all(node.is_loopback for node in nodes.active) and bool(nodes.active)
        return address.is_routable and (is_local or not address.ip.is_loopback)

    # In turns, so that no node's hints can displace those of the others.
    hints = [hint for turn in zip_longest(*await nodes.gather(ask)) for hint in turn if hint]
    card = max(cards, key=lambda card: card.milliseconds, default=ContactCard(miner, peer, 0, ()))
    signed = [address.text(peer) for address in card.addresses if is_usable(address)]
    relays = tuple(relay.address.text(relay.peer) for relay in card.relays if is_usable(relay.address))
    return MinerContact(peer, tuple(dict.fromkeys([*signed, *hints]))[:ADDRESSES_MAX], relays)
