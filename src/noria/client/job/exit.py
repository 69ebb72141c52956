"""Wait for submitted calls when the interpreter exits, as a process pool does."""

from __future__ import annotations

# Imported first so that its exit hook runs after ours: the event loop needs its threads, for example for DNS.
import concurrent.futures.thread  # noqa: F401
import os
import sys
import threading
import weakref
from typing import Final, Protocol

from noria.market.requester.lifecycle.warnings import ResultsCorrected
from noria.primitives.concurrency.interpreter_exit import interruptible
from noria.primitives.voice import tell


class _Executor(Protocol):
    """What the exit hook needs of an executor's job. `owner` is the id of the process that created it."""

    owner: int

    def shutdown(self, *, wait: bool, cancel_futures: bool, stop_running: bool) -> None: ...


_EXECUTORS: Final[weakref.WeakSet[_Executor]] = weakref.WeakSet()


def finish_at_exit(executor: _Executor) -> None:
    """Register an executor whose calls must finish before the interpreter exits."""
    _EXECUTORS.add(executor)


def _finish_all(*, stop: bool) -> None:
    for executor in list(_EXECUTORS):
        # A forked process has only a copy.
        if executor.owner == os.getpid():
            try:
                executor.shutdown(wait=True, cancel_futures=stop, stop_running=stop)
            except ResultsCorrected as error:
                # No caller is left to catch it, and the other jobs must still close.
                tell(str(error))
    # The first executor imports this module. Without one, no job is open.
    for job_thread in getattr(sys.modules.get("noria.client.job.thread"), "open_job_threads", list)():
        job_thread.close(wait=True, cancel_queued=stop, stop_running=stop)


# `atexit` runs after `concurrent.futures` has shut down, so use the same hook as that package.
threading._register_atexit(interruptible(_finish_all))  # type: ignore[attr-defined]
