"""Contact cards, in which miners sign their addresses, and the messages that fetch them (protocol 8)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from noria._core import peer_sign, peer_verify
from noria.consensus.wire import FieldOutOfRange, InvalidMessage, Reader, TooManyItems, integer_to_bytes
from noria.network.discovery.peer_lists import SocketAddress, read_peer_id, read_socket, read_sockets
from noria.network.peers import PeerId
from noria.primitives import rlp
from noria.primitives.types import ADDRESS_BYTES, Address, Hash32

VERSION: Final = 1
TAG: Final = b"noria/contact/1"
CARD_BYTES_MAX: Final = 512
RELAYS_MAX: Final = 3
SIGNATURE_BYTES: Final = 64
PAGE_CARDS: Final = 64
"""Maximum number of cards per response."""
PAGE_REQUEST_BYTES_MAX: Final = ADDRESS_BYTES + 4
PAGE_BYTES_MAX: Final = PAGE_CARDS * (CARD_BYTES_MAX + 3) + 4


@dataclass(frozen=True, slots=True)
class Relay:
    """A peer that forwards connections to a miner."""

    peer: PeerId
    address: SocketAddress


@dataclass(frozen=True, slots=True)
class ContactCard:
    """A miner's statement of where its node listens.

    Attributes
    ----------
    miner, peer
        The miner's account, and the peer ID that the registry must name for it.
    milliseconds
        The Unix time of the signature. A later card replaces an earlier one.
    addresses
        At most four addresses, in the order in which requesters should try them.
    relays
        At most three relays at which the miner holds a reservation, the preferred one first.
    rpc_port
        The port on which the node serves JSON-RPC to other machines, or 0.
    signature
        The peer's Ed25519 signature over the tag, the genesis root and the other fields.
    """

    miner: Address
    peer: PeerId
    milliseconds: int
    addresses: tuple[SocketAddress, ...]
    relays: tuple[Relay, ...] = ()
    rpc_port: int = 0
    signature: bytes = b""


def sign_card(card: ContactCard, genesis_root: Hash32, seed: bytes) -> ContactCard:
    """Return the card with the signature of an identity seed."""
    return replace(card, signature=peer_sign(seed, TAG + genesis_root + rlp.encode(_fields(card))))


def is_signed(card: ContactCard, genesis_root: Hash32) -> bool:
    """Return whether the card's peer has signed the card for this chain."""
    return peer_verify(card.peer, TAG + genesis_root + rlp.encode(_fields(card)), card.signature)


def encode_card(card: ContactCard) -> bytes:
    """Encode a card as an RLP list of the version and the card's fields."""
    return rlp.encode([*_fields(card), card.signature])


def decode_card(data: bytes) -> ContactCard:
    """Decode a card without checking its signature, or raise `InvalidMessage`."""
    reader = Reader.open(data, "card", max_bytes=CARD_BYTES_MAX)
    if (version := reader.integer("version", 8)) != VERSION:
        raise FieldOutOfRange(f"card: the version must be {VERSION}, not {version}")
    card = ContactCard(
        miner=Address(reader.fixed("miner", ADDRESS_BYTES)),
        peer=read_peer_id(reader),
        milliseconds=reader.integer("milliseconds", 63),
        addresses=read_sockets(reader),
        relays=tuple(
            Relay(read_peer_id(relay), read_socket(relay))
            for relay in reader.lists("relays", max_items=RELAYS_MAX)
        ),
        rpc_port=reader.integer("rpc_port", 16),
        signature=reader.fixed("signature", SIGNATURE_BYTES),
    )
    reader.close()
    # A second encoding of a signed card would count as a new gossip message.
    if encode_card(card) != data:
        raise InvalidMessage("card: an IPv4 address must have 4 bytes")
    return card


def _fields(card: ContactCard) -> list[rlp.RlpItem]:
    return [
        integer_to_bytes(VERSION),
        card.miner,
        card.peer.encode(),
        integer_to_bytes(card.milliseconds),
        [address.packed for address in card.addresses],
        [[relay.peer.encode(), relay.address.packed] for relay in card.relays],
        integer_to_bytes(card.rpc_port),
    ]


def encode_page_request(first: Address, count: int) -> bytes:
    """Encode a request for at most `count` cards of the miners from address `first` on."""
    return rlp.encode([first, integer_to_bytes(count)])


def decode_page_request(data: bytes) -> tuple[Address, int]:
    """Decode a request for cards, or raise `InvalidMessage`."""
    reader = Reader.open(data, "cards request", max_bytes=PAGE_REQUEST_BYTES_MAX)
    first = Address(reader.fixed("first", ADDRESS_BYTES))
    count = reader.integer("count", 8, least=1)
    reader.close()
    if count > PAGE_CARDS:
        raise FieldOutOfRange(f"cards request: {count} cards requested, but the limit is {PAGE_CARDS}")
    return first, count


def encode_page(cards: Sequence[ContactCard]) -> bytes:
    """Encode a response as an RLP list of encoded cards."""
    return rlp.encode([encode_card(card) for card in cards])


def decode_page(data: bytes, first: Address, count: int) -> list[ContactCard]:
    """Decode the response to a request for `count` cards from `first` on, or raise `InvalidMessage`."""
    reader = Reader.open(data, "cards", max_bytes=PAGE_BYTES_MAX)
    cards: list[ContactCard] = []
    while not reader.at_end:
        if len(cards) == count:
            raise TooManyItems(f"cards: more than {count}")
        card = decode_card(reader.blob("card", max_bytes=CARD_BYTES_MAX))
        if card.miner < first or (cards and card.miner <= cards[-1].miner):
            raise InvalidMessage("cards: the miners' addresses do not ascend from the requested one")
        cards.append(card)
    return cards
