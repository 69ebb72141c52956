"""The newest contact card of each miner, and the rules for accepting a card (protocol 8)."""

from __future__ import annotations

import heapq
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

from noria.network.config import Budget
from noria.network.discovery.cards import ContactCard, is_signed
from noria.network.rate_limit import RateLimit
from noria.network.transport import Verdict
from noria.primitives.types import Address, Hash32

AHEAD_MILLISECONDS: Final = 10 * 60_000
"""How far a card's time may be ahead of the local clock."""
LIFE_MILLISECONDS: Final = 2 * 3_600_000
FORWARDED: Final = Budget(1 / 30, 12)
"""Cards of one miner that a node forwards. The burst covers a start, a restart and a new address."""

RegisteredPeer = Callable[[Address], Awaitable[str | None]]
"""Returns the peer ID that the registry names for a miner, or `None`."""


@dataclass(slots=True)
class _StoredCard:
    """A card in the table, whether its miner has a bond, and whether the node has forwarded it."""

    card: ContactCard
    is_bonded: bool
    is_forwarded: bool = False


async def _no_peer(miner: Address) -> None:
    return None


class CardTable:
    """Holds one verified card per registered miner until the card expires.

    Parameters
    ----------
    genesis_root
        The chain that cards must be signed for.
    registered_peer
        Reads the miner registry at the local head.
    milliseconds
        Returns the Unix time.
    capacity
        The most cards to hold. A further card evicts the one that arrived first.
    unbonded_peer
        Reads the attestation registry. One machine can register any number of miners there, so their cards
        never evict that of a bonded miner.
    """

    def __init__(
        self,
        genesis_root: Hash32,
        registered_peer: RegisteredPeer,
        milliseconds: Callable[[], int],
        capacity: int,
        unbonded_peer: RegisteredPeer = _no_peer,
    ) -> None:
        self.unbonded_peer = unbonded_peer
        self.genesis_root = genesis_root
        self.registered_peer = registered_peer
        self.milliseconds = milliseconds
        self.capacity = capacity
        self._entries: dict[Address, _StoredCard] = {}
        self._forwarded = RateLimit(FORWARDED, capacity)

    def get(self, miner: Address) -> ContactCard | None:
        """Return a miner's card, unless it has expired."""
        entry = self._entries.get(miner)
        return entry.card if entry is not None and _is_current(entry.card, self.milliseconds()) else None

    def cards(self) -> list[ContactCard]:
        """Return all cards that have not expired."""
        now = self.milliseconds()
        return [entry.card for entry in self._entries.values() if _is_current(entry.card, now)]

    def page(self, first: Address, count: int) -> list[ContactCard]:
        """Return at most `count` cards of the miners from `first` on, in the order of their addresses."""
        later = (card for card in self.cards() if card.miner >= first)
        return heapq.nsmallest(count, later, key=lambda card: card.miner)

    async def add(self, card: ContactCard) -> Verdict:
        """Store a card if it is valid and new. Only a false signature is the sender's fault."""
        if not self._is_new(card):
            return Verdict.IGNORE
        if not is_signed(card, self.genesis_root):
            return Verdict.REJECT
        bonded = await self.registered_peer(card.miner)
        peer = await self.unbonded_peer(card.miner) if bonded is None else bonded
        # A newer card may arrive while the node reads the registry.
        if peer != card.peer or not self._is_new(card):
            return Verdict.IGNORE
        self._entries.pop(card.miner, None)
        self._entries[card.miner] = _StoredCard(card, bonded is not None)
        if len(self._entries) > self.capacity:
            unbonded = (miner for miner, entry in self._entries.items() if not entry.is_bonded)
            del self._entries[next(unbonded, next(iter(self._entries)))]
        return Verdict.ACCEPT if card.miner in self._entries else Verdict.IGNORE

    def take_for_forwarding(self, card: ContactCard) -> bool:
        """Return `True` once for a stored card, if its miner is within the rate limit.

        This is separate from `add`, because the node may fetch a card just before gossip delivers it.
        """
        entry = self._entries.get(card.miner)
        if entry is None or entry.card != card or entry.is_forwarded:
            return False
        entry.is_forwarded = self._forwarded.take(card.miner)
        return entry.is_forwarded

    def _is_new(self, card: ContactCard) -> bool:
        held = self.get(card.miner)
        # A miner can register another peer id. Its new card must replace the old one whatever their times,
        # and `add` checks that id against the registry.
        is_later = held is None or held.peer != card.peer or held.milliseconds < card.milliseconds
        return is_later and _is_current(card, self.milliseconds())


def _is_current(card: ContactCard, now: int) -> bool:
    return now - LIFE_MILLISECONDS < card.milliseconds <= now + AHEAD_MILLISECONDS
