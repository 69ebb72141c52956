"""Let an idle job on a light client rest, because following every block costs about a gigabyte a day.

Resting misses no deadline. A job rests only without units, so its vouchers already limit what miners can
charge. It polls each until its batches are approved, and the contract itself ends a job at its deadline.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from noria.bindings.access import ChainAccess, ChainAccessError, RestingAccess
from noria.market.requester.assignment.channel import ChannelAssignment
from noria.market.requester.lifecycle.workload import TICK_SECONDS

REST_AFTER_SECONDS: Final = 30.0
"""In a shorter pause, resting would save fewer bytes than catching up costs."""
REST_SECONDS: Final = 300.0
"""A resting job reads the chain and polls its miners after this time, because it may have ended."""


async def rest_without_job(access: ChainAccess, has_no_job: Callable[[], bool]) -> None:
    """Let an executor's view rest before its job opens and after it has ended, until cancelled."""
    rest = JobRest((), has_no_job)
    while True:
        await rest.rest_if_idle(access)
        if has_no_job():
            # Reading renews the view's checkpoint, which would otherwise expire.
            with suppress(ChainAccessError):
                await access.head()
        await asyncio.sleep(1)


class JobRest:
    """Decides when a job rests. `is_idle` returns whether it has no unit, problem or pending transaction."""

    def __init__(self, assignments: Sequence[ChannelAssignment], is_idle: Callable[[], bool]) -> None:
        self._assignments = assignments
        self._is_idle = is_idle
        self._signs: list[tuple[bool, int]] | None = None
        self._active_at = 0.0

    async def rest_if_idle(self, access: ChainAccess) -> None:
        """Return at once if the job is active. Otherwise wait until it is, for at most `REST_SECONDS`."""
        if not isinstance(access, RestingAccess) or not self._may_rest():
            return
        access.rest(REST_SECONDS)
        channels = [each.channel for each in self._assignments]
        for channel in channels:
            channel.is_job_resting = True
        try:
            for _ in range(round(REST_SECONDS / TICK_SECONDS)):
                await asyncio.sleep(TICK_SECONDS)
                if not self._may_rest():
                    return
        finally:
            for channel in channels:
                channel.is_job_resting = False
                channel.has_news.set()

    def _may_rest(self) -> bool:
        now = asyncio.get_running_loop().time()
        # A receipt shows a unit that came and went between two looks. A miner ends its session if the job is
        # closed or reverted, so the job then looks at the chain too.
        signs = [(each.channel.is_ready, each.channel.budget.received) for each in self._assignments]
        if signs != self._signs or not self._is_idle():
            self._signs = signs
            self._active_at = now
        return now - self._active_at >= REST_AFTER_SECONDS
