"""Tells when no reorganisation can take a job's money from its miners any more."""

from __future__ import annotations

from noria.bindings.finality import FinalityWatch
from noria.market.requester.job_contract import JobContract
from noria.primitives.types import Address


class CapFinality:
    """Checks that a job's caps are in a final block, so that no reorganisation can undo the prepayment."""

    def __init__(self, chain: JobContract, session_key: Address) -> None:
        self._chain = chain
        self._session_key = session_key
        self._terms: tuple[int, tuple[int, ...]] | None = None
        self._sighting = FinalityWatch(chain.access)

    async def is_final(self, number: int, caps: tuple[int, ...]) -> bool:
        """Return whether a final block has job `number` with these caps. Call it again until it has."""
        chain = self._chain
        if self._terms != (number, caps):
            self._terms = number, caps
            self._sighting = FinalityWatch(chain.access)
        before = await chain.head()
        if await chain.access.finalised_number() < self._sighting.number <= before.number:
            return False
        job = await chain.job(number)
        # After a reorganisation, another job may have this number.
        if job is None or not job.is_of(chain.requester, self._session_key):
            return False
        rows = await chain.assignments(number)
        return tuple(row.cap for row in rows) == caps and await self._sighting.is_final(before)
