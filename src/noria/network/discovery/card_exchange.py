"""Fills the table of contact cards from gossip and from peers, and serves it (protocol 8)."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

import structlog

from noria.consensus.wire import InvalidMessage
from noria.network.config import Budget
from noria.network.discovery.card_table import CardTable
from noria.network.discovery.cards import (
    PAGE_CARDS,
    ContactCard,
    decode_card,
    decode_page,
    decode_page_request,
    encode_page,
    encode_page_request,
)
from noria.network.discovery.peer_exchange import MALFORMED_PENALTY
from noria.network.errors import Refusal, TransportError, decoded
from noria.network.peers import PeerId, PeerInfo
from noria.network.rate_limit import RateLimit
from noria.network.topics import Topics
from noria.network.transport import Message, Request, TransportProtocol, Verdict
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.concurrency.ticks import next_tick
from noria.primitives.types import ADDRESS_BYTES, Address

FIRST: Final = Address(bytes(ADDRESS_BYTES))
POLL_SECONDS: Final = 0.5
REPAIR_SECONDS: Final = 15.0
"""Interval at which the node fetches one page from a random peer, to replace lost gossip."""
ANSWER_SECONDS: Final = 2.0
ASKED_AT_ONCE: Final = 3
RECEIVED: Final = Budget(50, 256)
"""Cards of one sender that the node checks. Each costs a signature check and a read of the registry."""
PAGES: Final = Budget(2, 160)
"""Pages served to one peer. The burst covers a full table."""
LOOKUPS: Final = Budget(2, 64)
"""Searches for single cards, which RPC clients can cause."""

_log = structlog.get_logger(__name__)


class CardExchange:
    """Exchanges contact cards with peers.

    Parameters
    ----------
    transport, topics
        The node's transport, and the names of its chain.
    table
        Validates and holds the cards.
    nodes
        Returns the connected peers that are nodes rather than requesters, the most trusted first.
    is_behind
        Returns whether the node is catching up. Its registry then lacks miners, so it fetches again later.
    """

    def __init__(
        self,
        transport: TransportProtocol,
        topics: Topics,
        table: CardTable,
        nodes: Callable[[], Sequence[PeerInfo]],
        is_behind: Callable[[], bool],
    ) -> None:
        self._transport = transport
        self._topics = topics
        self.table = table
        self._nodes = nodes
        self._is_behind = is_behind
        self._received = RateLimit(RECEIVED)
        self._pages = RateLimit(PAGES)
        self._lookups = RateLimit(LOOKUPS)
        self._tasks = BackgroundTasks("cards")

    def start(self) -> None:
        """Start receiving, serving and fetching cards."""
        self._transport.subscribe(self._topics.contacts, self._validate)
        self._transport.serve(self._topics.cards, self._serve_page)
        self._transport.serve(self._topics.announce, self._serve_announcement)
        self._tasks.spawn(self._fetch_from_new_peers())
        self._tasks.spawn(self._repair())

    async def stop(self) -> None:
        """Stop receiving and fetching cards."""
        with suppress(TransportError):
            self._transport.unsubscribe(self._topics.contacts)
        await self._tasks.stop()

    async def look_up(self, miner: Address) -> None:
        """Ask a few peers for one miner's card, within the rate limit."""
        if self._lookups.take():
            await asyncio.gather(*(self._fetch(peer, miner, 1) for peer in self._sample(ASKED_AT_ONCE)))

    # ------------------------------------------------------------ receiving and serving

    async def _validate(self, message: Message) -> Verdict:
        if not self._received.take(message.source):
            return Verdict.IGNORE
        try:
            card = decode_card(message.data)
        except InvalidMessage:
            return Verdict.REJECT
        if await self.table.add(card) is Verdict.REJECT:
            return Verdict.REJECT
        return Verdict.ACCEPT if self.table.take_for_forwarding(card) else Verdict.IGNORE

    async def _serve_announcement(self, request: Request) -> bytes:
        """Publish the card of a miner whose gossip connections have broken."""
        verdict = await self._validate(Message(self._topics.contacts, request.peer, request.data))
        if verdict is Verdict.REJECT:
            raise Refusal("the card's form or signature is invalid")
        if verdict is Verdict.ACCEPT:
            try:
                await self._transport.publish(self._topics.contacts, request.data)
            except TransportError as error:
                raise Refusal(str(error)) from error
        return b""

    async def _serve_page(self, request: Request) -> bytes:
        if not self._pages.take(request.peer):
            raise Refusal("too many requests for cards: retry later")
        return encode_page(self.table.page(*decoded(decode_page_request, request.data)))

    # ------------------------------------------------------------ fetching

    async def _fetch_from_new_peers(self) -> None:
        asked: set[PeerId] = set()
        was_behind = False
        while True:
            present = [info.peer for info in self._nodes()]
            is_behind = self._is_behind()
            # While the node was behind, it ignored the cards of miners that it did not know. Ask again now.
            asked = set() if was_behind and not is_behind else asked.intersection(present)
            was_behind = is_behind
            new = [peer for peer in present if peer not in asked][:ASKED_AT_ONCE]
            asked.update(new)
            await asyncio.gather(*map(self._fetch_all, new))
            await next_tick(POLL_SECONDS)

    async def _fetch_all(self, peer: PeerId) -> None:
        """Fetch a peer's pages for as long as each brings a new card."""
        first = FIRST
        for _ in range(self.table.capacity // (PAGE_CARDS - 1) + 1):
            cards, has_news = await self._fetch(peer, first, PAGE_CARDS)
            if len(cards) < PAGE_CARDS or not has_news:
                return
            first = cards[-1].miner

    async def _repair(self) -> None:
        while True:
            await asyncio.sleep(REPAIR_SECONDS)
            starts = sorted(card.miner for card in self.table.cards())[PAGE_CARDS // 2 :: PAGE_CARDS // 2]
            for peer in self._sample(1):
                await self._fetch(peer, random.SystemRandom().choice([FIRST, *starts]), PAGE_CARDS)

    async def _fetch(self, peer: PeerId, first: Address, count: int) -> tuple[list[ContactCard], bool]:
        """Fetch and store one page. Return its cards, and whether any was new."""
        has_news = False
        try:
            cards = await request_cards(self._transport, self._topics, peer, first, count)
            for card in cards:
                verdict = await self.table.add(card)
                if verdict is Verdict.REJECT:
                    raise InvalidMessage("cards: a signature is invalid")
                has_news |= verdict is Verdict.ACCEPT
        except TransportError as error:
            _log.debug("cards_not_fetched", peer=peer, reason=str(error))
            return [], False
        except InvalidMessage as error:
            with suppress(TransportError):
                self._transport.score(peer, MALFORMED_PENALTY, str(error))
            return [], False
        return cards, has_news

    def _sample(self, count: int) -> list[PeerId]:
        peers = [info.peer for info in self._nodes()]
        return random.SystemRandom().sample(peers, min(count, len(peers)))


async def request_cards(
    transport: TransportProtocol, topics: Topics, peer: PeerId, first: Address, count: int
) -> list[ContactCard]:
    """Return one page of a peer's cards, unverified. Raise `TransportError` or `InvalidMessage`."""
    request = encode_page_request(first, count)
    answer = await transport.request(peer, topics.cards, request, timeout_seconds=ANSWER_SECONDS)
    return decode_page(answer, first, count)
