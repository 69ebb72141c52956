"""An event loop in the background, so that blocking calls also work where a loop already runs."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from typing import TypeVar

from noria.primitives.concurrency.background import serve_in_thread

_T = TypeVar("_T")


class LoopThread:
    """An event loop in a background thread, on which blocking code runs one operation at a time.

    `resources` close with the thread. `closed` makes the error for a use after `close`, and `late` the error
    for an exceeded time limit.
    """

    def __init__(
        self,
        closed: Callable[[], Exception] = RuntimeError,
        late: Callable[[float | None], Exception] = TimeoutError,
    ) -> None:
        self._closed = closed
        self._late = late
        self.resources = AsyncExitStack()
        self._loop = asyncio.new_event_loop()
        self._turn = asyncio.Lock()
        self._operations: set[asyncio.Task[object]] = set()
        self._thread = serve_in_thread(self._loop, "noria-child", joins_executor=True)

    def run(self, operation: Callable[[], Awaitable[_T]], timeout_seconds: float | None = None) -> _T:
        """Return an operation's result. Ctrl-C and the time limit cancel it."""
        if not self._thread.is_alive():
            raise self._closed()
        future = asyncio.run_coroutine_threadsafe(self._perform(operation, timeout_seconds), self._loop)
        try:
            return future.result()
        finally:
            future.cancel()

    def close(self) -> None:
        """Cancel the operations, close the resources and end the thread."""
        if self._thread.is_alive():
            try:
                asyncio.run_coroutine_threadsafe(self._release(), self._loop).result()
            finally:
                self._loop.call_soon_threadsafe(self._loop.stop)
                self._thread.join()

    async def _perform(self, operation: Callable[[], Awaitable[_T]], timeout_seconds: float | None) -> _T:
        task = asyncio.current_task()
        assert task is not None
        self._operations.add(task)
        task.add_done_callback(self._operations.discard)
        try:
            async with asyncio.timeout(timeout_seconds) as limit, self._turn:
                return await operation()
        except TimeoutError:
            if not limit.expired():
                raise
            raise self._late(timeout_seconds) from None

    async def _release(self) -> None:
        for task in self._operations:
            task.cancel()
        async with self._turn:
            await self.resources.aclose()
