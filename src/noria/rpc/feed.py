"""Recent chain events, buffered once for all filters and subscriptions."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

import structlog

from noria._core import Transaction
from noria.execution.events import HeadEvent, PendingEvent
from noria.primitives.concurrency.background import stop_tasks
from noria.primitives.concurrency.subscriptions import Subscription, SubscriptionClosed

if TYPE_CHECKING:
    from noria.execution.chain import ExecutionChain

_log = structlog.get_logger(__name__)

HEADS_KEPT: Final = 8_192
PENDING_KEPT: Final = 65_536

T = TypeVar("T")


class RecentEntries(Generic[T]):
    """A ring buffer whose entries are numbered from 0, so that a reader only stores its position."""

    __slots__ = ("_entries", "end")

    def __init__(self, kept: int) -> None:
        self._entries: deque[T] = deque(maxlen=kept)
        self.end = 0

    def append(self, entry: T) -> None:
        """Append an entry, evicting the oldest one if the buffer is full."""
        self._entries.append(entry)
        self.end += 1

    def keep_unread(self, positions: Iterable[int]) -> None:
        """Drop the entries that the readers at ``positions`` have all read. A new reader starts at `end`."""
        unread = self.end - min(positions, default=self.end)
        while len(self._entries) > unread:
            self._entries.popleft()

    def invalidate(self) -> None:
        """Clear the buffer after lost events. `since` then returns ``None`` for all earlier positions."""
        self._entries.clear()
        self.end += 1

    def since(self, position: int) -> list[T] | None:
        """Return the entries from ``position`` on, or ``None`` if some have been evicted."""
        wanted = self.end - position
        if wanted > len(self._entries):
            return None
        return list(islice(reversed(self._entries), wanted))[::-1]


class ChainFeed:
    """Buffers a chain's events for polled filters and forwards them to subscriptions.

    Attributes
    ----------
    head_listeners, pending_listeners, gap_listeners
        Called at each change of the head, with new pending transactions, and when events were lost. A
        listener must not block or raise.
    """

    def __init__(self, chain: ExecutionChain) -> None:
        self._chain = chain
        self.heads: RecentEntries[HeadEvent] = RecentEntries(HEADS_KEPT)
        self.pending: RecentEntries[bytes] = RecentEntries(PENDING_KEPT)
        self.head_listeners: set[Callable[[HeadEvent], None]] = set()
        self.pending_listeners: set[Callable[[list[Transaction]], None]] = set()
        self.gap_listeners: set[Callable[[], None]] = set()
        self._heads: Subscription[HeadEvent] | None = None
        self._pending: Subscription[PendingEvent] | None = None
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Subscribe to the chain's events."""
        self._heads = self._chain.events.subscribe_heads()
        self._pending = self._chain.events.subscribe_pending()
        loop = asyncio.get_running_loop()
        self._tasks = [
            loop.create_task(self._follow_heads(), name="rpc-heads"),
            loop.create_task(self._follow_pending(), name="rpc-pending"),
        ]

    async def stop(self) -> None:
        """Unsubscribe from the chain's events."""
        await stop_tasks(self._tasks)
        self._tasks = []
        for events in (self._heads, self._pending):
            if events is not None:
                events.close()
        self._heads = self._pending = None

    def catch_up(self) -> None:
        """Process the events that the chain has published but the event loop has not yet delivered.

        A new filter or subscription must not receive earlier events, and a poll must include every event that
        the client could have observed through other methods.
        """
        for moved in self._heads.drain() if self._heads is not None else ():
            self._head_changed(moved)
        for arrived in self._pending.drain() if self._pending is not None else ():
            self._arrived(arrived)

    async def _follow_heads(self) -> None:
        while self._heads is not None:
            try:
                while True:
                    self._head_changed(await self._heads.get())
            except SubscriptionClosed as ended:
                self._heads = None
                if self._handle_closed("heads", self.heads, ended):
                    self._heads = self._chain.events.subscribe_heads()

    async def _follow_pending(self) -> None:
        while self._pending is not None:
            try:
                while True:
                    self._arrived(await self._pending.get())
            except SubscriptionClosed as ended:
                self._pending = None
                if self._handle_closed("pending", self.pending, ended):
                    self._pending = self._chain.events.subscribe_pending()

    def _head_changed(self, event: HeadEvent) -> None:
        self.heads.append(event)
        for listener in tuple(self.head_listeners):
            listener(event)

    def _arrived(self, event: PendingEvent) -> None:
        for transaction in event.transactions:
            self.pending.append(transaction.hash)
        for listener in tuple(self.pending_listeners):
            listener(event.transactions)

    def _handle_closed(self, topic: str, buffer: RecentEntries[Any], ended: SubscriptionClosed) -> bool:
        """Report a gap if the subscription overflowed; return whether to subscribe again."""
        if ended.reason != "slow-subscriber":
            return False
        _log.warning("rpc_events_lost", topic=topic)
        buffer.invalidate()
        for listener in tuple(self.gap_listeners):
            listener()
        return True
