"""Follows the logs that name requests and letters on one chain, across reorganisations.

A `Letter` is the contracts' name for a cross-chain message.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Final

from noria.bindings.access import EventLog, Head, HistoryAccess
from noria.bindings.logs import Topics, pages
from noria.execution.system_contracts import PORTAL

REORGANISATION_SECONDS: Final = 3 * 3_600
"""Covers the main chain's time to finality, and the age at which an operator replaces its blocks."""


class Watch:
    """Reads each log of `Portal` that matches a filter, beginning `seconds` before the head.

    Attributes
    ----------
    first, head
        The number of the first block that was read, and the last block.
    """

    def __init__(self, access: HistoryAccess, filters: Sequence[Topics], seconds: int) -> None:
        self._access = access
        self._filters = filters
        self._seconds = seconds
        self.first = 0
        self.head: Head | None = None
        self._again: int | None = None

    async def has_reorganised(self, head: Head) -> bool:
        """Return whether the last block that was read has left the chain that ends in `head`."""
        if self.head is None or self.head == head:
            return False
        return await self._access.block(self.head.number) != self.head

    async def rewind(self) -> None:
        """Let the next `read` repeat all that a reorganisation of either chain can have undone."""
        if self.head is not None:
            self._again = await self._block_at(self.head.timestamp - REORGANISATION_SECONDS, self.head.number)

    async def read(self, head: Head) -> AsyncIterator[tuple[EventLog, bool]]:
        """Yield the logs up to `head`, and whether each one is new rather than history."""
        if self.head is None:
            first = self.first = await self._block_at(head.timestamp - self._seconds, head.number)
        else:
            first = self.head.number + 1 if self._again is None else self._again
        for topics in self._filters if first <= head.number else ():
            async for page in pages(self._access, PORTAL, topics, first, head.number):
                for log in page:
                    yield log, self.head is not None and log.block_number > self.head.number
        self.head = head
        self._again = None

    async def _block_at(self, time: int, high: int) -> int:
        """Return the first stored block from this time on, but at most `high` or the head's successor."""
        low = 0
        high = min(high, (await self._access.head()).number + 1)
        while low < high:
            block = await self._access.block(middle := (low + high) // 2)
            low, high = (middle + 1, high) if block is None or block.timestamp < time else (low, middle)
        return low
