"""How a host's applications share its worker processes.

Fuel does not bound a run's time, because a compilation and a repeated start-up use none. Nor does money,
because a follower must repeat whatever its leader has signed. So the shares go by the measured time.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from noria.hosting.start_ups import START_SECONDS
from noria.primitives.concurrency.background import loop_time
from noria.primitives.concurrency.fair_semaphore import FairSemaphore
from noria.primitives.types import Hash32

QUICK_SECONDS: Final = 10.0
"""A request's fuel lasts at most this long."""
PENALTY_FACTOR: Final = 100
"""An application is *slow* for this many times the seconds by which a run has exceeded `QUICK_SECONDS`."""
FIRST_RUN_SECONDS: Final = START_SECONDS
"""Ends a run of an application that is not slow. Any run may have to repeat the start-up."""


class WorkerShares:
    """Admits runs to `readers` + 1 workers.

    Reads leave one worker to writes, and slow applications together get half of the workers. Within
    these limits, the application with the least recent use comes first.
    """

    def __init__(self, readers: int) -> None:
        self._workers = FairSemaphore(readers + 1, limits={"read": readers, "slow": (readers + 1) // 2})
        self._slow_until: dict[Hash32, float] = {}

    @asynccontextmanager
    async def take(self, app: Hash32, *, is_read: bool) -> AsyncIterator[None]:
        """Hold a worker during the block. Unless the application is slow, `TimeoutError` may end it."""
        is_slow = loop_time() < self._slow_until.get(app, 0)
        # A slow read must not hold a reader's place, of which there may be only one.
        kind = "slow" if is_slow else "read" if is_read else "write"
        async with self._workers.take(app, kind):
            began = loop_time()
            try:
                async with asyncio.timeout(None if is_slow else FIRST_RUN_SECONDS):
                    yield
            finally:
                self._note_run(app, loop_time() - began)

    def _note_run(self, app: Hash32, seconds: float) -> None:
        if seconds > QUICK_SECONDS:
            now = loop_time()
            self._slow_until = {each: until for each, until in self._slow_until.items() if until > now}
            until = now + PENALTY_FACTOR * (seconds - QUICK_SECONDS)
            self._slow_until[app] = max(until, self._slow_until.get(app, 0))
