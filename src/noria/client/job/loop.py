"""An event loop in a background thread, and a second thread for the user's callbacks."""

from __future__ import annotations

import asyncio
import queue
import threading
from collections.abc import Callable, Coroutine
from typing import Any, Final, TypeVar

from noria.primitives.concurrency.background import serve_in_thread
from noria.primitives.concurrency.interpreter_exit import started_executor
from noria.primitives.voice import LOGGER

T = TypeVar("T")

JOIN_SECONDS: Final = 5.0


class JobLoop:
    """The two threads of a job: one runs its event loop, and the other delivers its results.

    Both start at once. Any thread may call the methods, also during interpreter shutdown.
    """

    def __init__(self) -> None:
        self._results: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self.loop = asyncio.new_event_loop()
        self.loop.set_default_executor(started_executor())
        self._thread = serve_in_thread(self.loop, "noria-job", joins_executor=False)
        self._finisher = threading.Thread(target=self._finish_all, name="noria-results", daemon=True)
        self._finisher.start()

    @property
    def is_running(self) -> bool:
        """Whether the loop's thread is alive."""
        return self._thread.is_alive()

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in one of the two threads."""
        return threading.current_thread() in (self._thread, self._finisher)

    def deliver(self, call: Callable[[], None]) -> None:
        """Queue a call for the second thread, where it cannot block the loop."""
        self._results.put(call)

    def soon(self, call: Callable[[], object]) -> None:
        """Queue a call for the loop."""
        try:
            self.loop.call_soon_threadsafe(call)
        except RuntimeError:
            # The loop has stopped, so the call is no longer needed.
            return

    def ask(self, work: Coroutine[Any, Any, T], timeout_seconds: float | None) -> T:
        """Run a coroutine on the loop and wait for its result."""
        future = asyncio.run_coroutine_threadsafe(work, self.loop)
        try:
            return future.result(timeout_seconds)
        except BaseException:
            future.cancel()
            raise

    def close(self) -> None:
        """Cancel the loop's tasks, deliver the queued calls and end both threads."""
        self.soon(self.loop.stop)
        if threading.current_thread() is not self._thread:
            self._thread.join(JOIN_SECONDS)
        self._results.put(None)
        if threading.current_thread() is not self._finisher:
            self._finisher.join(JOIN_SECONDS)

    def _finish_all(self) -> None:
        while (finish := self._results.get()) is not None:
            try:
                finish()
            except BaseException:
                # A user's callback must not kill this thread.
                LOGGER.critical("a callback of a call failed", exc_info=True)
            del finish
