"""Finishes pending calls at interpreter exit, unless Ctrl-C stops them."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Protocol

from noria.primitives.voice import show


class Finish(Protocol):
    """A function that waits for all pending calls, or stops them."""

    def __call__(self, *, stop: bool) -> None:
        """Return when no call is left."""


def started_executor(threads: int = 4) -> ThreadPoolExecutor:
    """Return an executor for an event loop that keeps running after the script ends.

    It starts all its threads now, because CPython 3.12.0 and 3.12.1 cannot start threads during shutdown.
    """
    executor = ThreadPoolExecutor(threads)
    all_run = threading.Barrier(threads)
    for _ in range(threads):
        # Each call blocks its thread until all have started, so the executor cannot reuse one.
        executor.submit(all_run.wait)
    return executor


def interruptible(finish: Finish) -> Callable[[], None]:
    """Return an exit handler that waits for pending calls.

    The handler stops the calls if Ctrl-C ended the script or arrives during the wait. In both cases the
    process then exits with SIGINT.
    """

    def run() -> None:
        if getattr(sys, "last_type", None) is KeyboardInterrupt:
            finish(stop=True)
            return
        try:
            finish(stop=False)
        except KeyboardInterrupt:
            with suppress(KeyboardInterrupt):
                show("interrupted: stopping the remaining calls")
                finish(stop=True)
            # CPython exits with SIGINT if a KeyboardInterrupt has escaped from code run by `exec`.
            with suppress(KeyboardInterrupt):
                exec("raise KeyboardInterrupt")

    return run
