"""The end of the interpreter waits for the calls that were submitted, as for those of a process pool."""

from __future__ import annotations

# Its own end must come after the one below: an event loop resolves names and starts threads with it.
import concurrent.futures.thread  # noqa: F401
import os
import threading
import weakref
from typing import Final, Protocol

from noria.client.job_thread import open_job_threads
from noria.primitives.interpreter_exit import interruptible


class Front(Protocol):
    """An executor's calls, bar and job."""

    owner: int

    def shutdown(self, *, wait: bool, cancel_futures: bool, stop_running: bool) -> None:
        """End the job after its calls."""


_FRONTS: Final[weakref.WeakSet[Front]] = weakref.WeakSet()


def finish_at_exit(front: Front) -> None:
    """Have an executor's calls finished before the interpreter ends, if they are not by then."""
    _FRONTS.add(front)


def _finish_all(*, stop: bool) -> None:
    for front in list(_FRONTS):
        # A forked process has only a copy.
        if front.owner == os.getpid():
            front.shutdown(wait=True, cancel_futures=stop, stop_running=stop)
    for session in open_job_threads():
        session.close(wait=True, cancel_waiting=stop, stop_running=stop)


# `atexit` is too late: `concurrent.futures` has ended by then. It registers its own end in the same way.
threading._register_atexit(interruptible(_finish_all))  # type: ignore[attr-defined]
