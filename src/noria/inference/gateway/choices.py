"""The completions of one request, which succeed or fail together."""

from __future__ import annotations

import asyncio

from noria.inference.gateway.completion import Completion
from noria.inference.gateway.errors import ApiError
from noria.inference.structured.reader import Delta

Part = tuple[int, Delta | None]
"""A choice's index, and more of its answer or None at its end."""


class Choices:
    """The completions of one request, whose parts it merges into one queue for one reader."""

    def __init__(self) -> None:
        self.completions: list[Completion] = []
        self._parts: asyncio.Queue[tuple[int, Delta | ApiError | None]] = asyncio.Queue()
        self._ended: set[int] = set()

    def put(self, index: int, part: Delta | ApiError | None) -> None:
        """Take a completion's next part, its failure or its end."""
        self._parts.put_nowait((index, part))

    async def next_part(self) -> Part | None:
        """Return the next part, or None when all choices have ended. Raise `ApiError` if one fails."""
        while len(self._ended) < len(self.completions):
            index, part = await self._take()
            if isinstance(part, ApiError):
                await self._settle()
                part.is_paid |= any(each.is_paid for each in self.completions)
                raise part
            if not self.completions[index].is_cancelled:
                return index, part
        if any(each.is_cancelled for each in self.completions):
            raise ApiError(499, "cancelled", "the client has closed its connection: ask again")
        return None

    async def _take(self) -> tuple[int, Delta | ApiError | None]:
        index, part = await self._parts.get()
        if not isinstance(part, Delta):
            self._ended.add(index)
        return index, part

    async def _settle(self) -> None:
        """Wait until the cost is final. A cancelled choice starts no unit, and a stalled one is dropped."""
        self.cancel()
        while any(each.is_paid and at not in self._ended for at, each in enumerate(self.completions)):
            await self._take()

    def cancel(self) -> None:
        """Stop all miners."""
        for completion in self.completions:
            completion.cancel()
