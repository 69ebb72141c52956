"""Wait for submitted calls when the interpreter exits, as a process pool does.

A script that has received a void result, and has never been told so by an error, must not end well.
"""

from __future__ import annotations

import atexit

# Imported first so that its exit hook runs after ours: the event loop needs its threads, for example for DNS.
import concurrent.futures.thread  # noqa: F401
import os
import sys
import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final, Protocol

from noria.market.requester.lifecycle.warnings import ResultsCorrected
from noria.primitives.concurrency.interpreter_exit import interruptible
from noria.primitives.voice import tell


class _Executor(Protocol):
    """What the exit hook needs of an executor's job. `owner` is the id of the process that created it."""

    owner: int

    def shutdown(self, *, wait: bool, cancel_futures: bool, stop_running: bool) -> None: ...


_EXECUTORS: Final[weakref.WeakSet[_Executor]] = weakref.WeakSet()
UNRAISED: Final[dict[object, Callable[[], str]]] = {}
"""Describes the void results that no error has reported yet. They may outlive their executors."""


def finish_at_exit(executor: _Executor) -> None:
    """Register an executor whose calls must finish before the interpreter exits."""
    _EXECUTORS.add(executor)


@contextmanager
def kept_for_exit() -> Iterator[None]:
    """Keep `ResultsCorrected` for the exit status. No caller is left, and other jobs must still close."""
    try:
        yield
    except ResultsCorrected as error:
        UNRAISED[error] = error.__str__


class _FailingStream:
    """A standard error whose last flush fails, so that Python exits with the status 120.

    An exit hook cannot choose the status, and `os._exit` would lose what the script's files have buffered.
    """

    def __init__(self, stream: Any) -> None:
        self._stream = stream
        self.closed = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def flush(self) -> None:
        if self._stream is not None:
            self._stream.flush()
        if sys.is_finalizing():
            raise OSError("the script has void or missing results")


def fail_exit(reason: str) -> None:
    """In an exit hook, give the program a failing status and say why. No filter of warnings hides that."""
    tell(reason)
    sys.stderr = _FailingStream(sys.stderr)


@atexit.register
def _fail_if_void() -> None:
    for describe in list(UNRAISED.values()):
        fail_exit(f"ResultsCorrected: {describe()}")


def _finish_all(*, stop: bool) -> None:
    for executor in list(_EXECUTORS):
        # A forked process has only a copy.
        if executor.owner == os.getpid():
            with kept_for_exit():
                executor.shutdown(wait=True, cancel_futures=stop, stop_running=stop)
    # The first executor imports this module. Without one, no job is open.
    for job_thread in getattr(sys.modules.get("noria.client.job.thread"), "open_job_threads", list)():
        job_thread.close(wait=True, cancel_queued=stop, stop_running=stop)


# A forked process has received nothing.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=UNRAISED.clear)
# `atexit` runs after `concurrent.futures` has shut down, so use the same hook as that package.
threading._register_atexit(interruptible(_finish_all))  # type: ignore[attr-defined]
