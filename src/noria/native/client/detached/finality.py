"""Tells when no reorganisation can take a job's money from its miners any more."""

from __future__ import annotations

from noria.bindings.access import Head, HistoryAccess
from noria.bindings.market.views import read_assignments, read_job
from noria.primitives.types import Address


class CapFinality:
    """Follows the caps of the job with this session key into a final block.

    A block's number proves nothing. A reorganisation can move the job's transactions into later blocks
    between two readings, and leave the caps as they were. So the hashes must show that the very blocks in
    which the caps were read have become final.
    """

    def __init__(self, access: HistoryAccess, session_key: Address) -> None:
        self._access = access
        self._session_key = session_key
        self._terms: tuple[int, tuple[int, ...]] | None = None
        self._blocks: tuple[Head, ...] = ()
        """The heads before and after the reading that has shown the terms, or none."""

    async def is_final(self, number: int, caps: tuple[int, ...]) -> bool:
        """Return whether a final block has job `number` with these caps. Call it again until it has."""
        if self._terms != (number, caps) or not self._blocks:
            self._blocks = await self._blocks_with(number, caps)
            self._terms = number, caps
            return False
        if await self._access.finalised_number() < max(each.number for each in self._blocks):
            return False
        for each in self._blocks:
            final = await self._access.block(each.number)
            if final is None or final.hash != each.hash:
                self._blocks = ()
                return False
        return True

    async def _blocks_with(self, number: int, caps: tuple[int, ...]) -> tuple[Head, ...]:
        before = await self._access.head()
        job = await read_job(self._access, number)
        if job is None or job.session_key != self._session_key:
            return ()
        rows = await read_assignments(self._access, number)
        if tuple(row.cap for row in rows) != caps:
            return ()
        return before, await self._access.head()
