"""The completions of one request, which succeed or fail together."""

from __future__ import annotations

import asyncio

from noria.inference.gateway.completion import Completion
from noria.inference.gateway.errors import ApiError
from noria.inference.structured.form import Delta

Part = tuple[int, Delta | None]
"""A choice's index, and more of its answer or None at its end."""


class Choices:
    """Merges completions for one reader."""

    def __init__(self) -> None:
        self.completions: list[Completion] = []
        self._parts: asyncio.Queue[Part | ApiError] = asyncio.Queue()
        self._ended = 0

    def put(self, index: int, part: Delta | ApiError | None) -> None:
        """Take a completion's next part, its failure or its end."""
        self._parts.put_nowait(part if isinstance(part, ApiError) else (index, part))

    async def next_part(self) -> Part | None:
        """Return the next part, or None when all choices have ended. Raise `ApiError` if one fails."""
        while self._ended < len(self.completions):
            part = await self._parts.get()
            if isinstance(part, ApiError):
                part.is_paid |= any(each.is_paid for each in self.completions)
                raise part
            self._ended += part[1] is None
            if not self.completions[part[0]].is_cancelled:
                return part
        if any(each.is_cancelled for each in self.completions):
            raise ApiError(499, "cancelled", "the client has closed its connection: ask again")
        return None

    def cancel(self) -> None:
        """Stop all miners."""
        for completion in self.completions:
            completion.cancel()
