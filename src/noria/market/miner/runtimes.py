"""The runtimes that a unit may name in place of its job's program. No chain needs to pin them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from time import monotonic
from typing import Final

from noria.market.messages import RUNTIME_REFUSED
from noria.market.miner.admission import Declined
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.errors import Error
from noria.work.workers import ProgramSource

LOAD_SECONDS: Final = 2.0
"""How long the first answer waits for a preparation, which is usually enough to load an installed runtime."""
REFUSAL_SECONDS: Final = 10.0
"""A refusal holds at least this long, so that a requester that has heard "preparing" gets to hear it."""


class RuntimeNotOffered(Error):
    """The miner cannot prepare a runtime, and tries no more for `pause_seconds`. Requesters read the text."""

    def __init__(self, message: str, pause_seconds: float = REFUSAL_SECONDS) -> None:
        super().__init__(message)
        self.pause_seconds = pause_seconds


class RuntimeOffers:
    """The runtimes of one miner, each of which is prepared in the background at its first request.

    `preparers` has a function for each program id. It installs and compiles, or raises `RuntimeNotOffered`.
    """

    def __init__(self, preparers: Mapping[bytes, Callable[[], Awaitable[ProgramSource]]]) -> None:
        self._preparers = preparers
        self._tasks = BackgroundTasks("runtimes")
        self._attempts: dict[bytes, asyncio.Task[None]] = {}
        self._ready: dict[bytes, ProgramSource] = {}
        self._refusals: dict[bytes, str] = {}
        self._retry_at: dict[bytes, float] = {}

    def source(self, program: bytes) -> ProgramSource | None:
        """Return a runtime if it is ready."""
        return self._ready.get(program)

    async def request(self, program: bytes) -> bool:
        """Return True if a runtime is ready and False while it is being prepared, or raise `Declined`."""
        if program not in self._preparers:
            raise Declined(RUNTIME_REFUSED, "this miner's release does not know the runtime")
        if program in self._ready and self._ready[program].path.exists():
            return True
        is_preparing = program in self._attempts and not self._attempts[program].done()
        if not is_preparing and monotonic() >= self._retry_at.get(program, 0.0):
            self._ready.pop(program, None)
            self._refusals.pop(program, None)
            self._attempts[program] = self._tasks.spawn(self._prepare(program))
            await asyncio.wait([self._attempts[program]], timeout=LOAD_SECONDS)
        if program in self._refusals:
            raise Declined(RUNTIME_REFUSED, self._refusals[program])
        return program in self._ready

    async def _prepare(self, program: bytes) -> None:
        try:
            self._ready[program] = await self._preparers[program]()
        except RuntimeNotOffered as error:
            self._refusals[program] = str(error)
            self._retry_at[program] = monotonic() + error.pause_seconds

    async def close(self) -> None:
        """Stop all preparations."""
        await self._tasks.stop()
