"""Ctrl-C: it stops the calls of a ``with`` block, but a call runs on if it only ends the wait for it."""

from __future__ import annotations

import sys
import threading
import weakref
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, TypeVar

from noria.client.notebook.futures import ShownFuture
from noria.primitives.formatting import count_of
from noria.primitives.voice import tell

if TYPE_CHECKING:
    from noria.client.dispatch.submissions import Submissions

T = TypeVar("T")

REMEDY: Final = "future.stop() ends it, and executor.shutdown(stop_running=True) ends all calls"
QUIET_SECONDS: Final = 3.0
"""A shorter wait needs no explanation, and lets the calls of a failed map stop first."""
_INTERRUPTED: Final[weakref.WeakSet[Future[Any]]] = weakref.WeakSet()


def leave_block(shutdown: Callable[..., None], calls: Submissions, kind: type[BaseException] | None) -> None:
    """Shut an executor down at the end of its ``with`` block. Only an interrupt stops the calls.

    Python shows an error only after the wait, so the user would pay for hours without knowing of it.
    """
    if kind is None or not issubclass(kind, Exception):
        shutdown(stop_running=kind is not None)
        return
    notice = threading.Timer(QUIET_SECONDS, _explain_wait, (calls, kind))
    # No thread can start while the interpreter exits.
    with suppress(RuntimeError):
        notice.start()
    try:
        shutdown(stop_running=False)
    finally:
        notice.cancel()


def _explain_wait(calls: Submissions, kind: type[Exception]) -> None:
    left = calls.counter.expected - calls.counter.ended
    is_detached = calls.run is not None and calls.run.withdraw is not None
    remedy = "run `noria job cancel`" if is_detached else "press Ctrl-C"
    if left > 0:
        tell(
            f"{kind.__name__} has ended the `with` block, which still waits for {count_of(left, 'call')}: "
            f"{remedy} to stop the work and any further cost"
        )


def awaited_result(self: ShownFuture[T], timeout: float | None = None) -> T:
    """Wait for the call's value, or raise its exception. An interrupt does not stop the call."""
    # An interrupt may come at any of these lines, and must not show this frame either.
    try:
        if _INTERRUPTED and not self.done():
            _warn_of_interrupted(self)
        return Future.result(self, timeout)
    except BaseException as error:
        if error is self._exception:
            self._note_read()
        # In a script, the interrupt goes on to close the executor.
        if isinstance(error, KeyboardInterrupt) and hasattr(sys, "ps1") and not self.done():
            _INTERRUPTED.add(self)
            tell(f"the call runs on: {REMEDY}")
        # This frame would not help the user, and would keep the future in a cycle.
        error.__traceback__ = error.__traceback__ and error.__traceback__.tb_next
        raise


def _warn_of_interrupted(awaited: Future[Any]) -> None:
    earlier = [one for one in _INTERRUPTED if one is not awaited and not one.done()]
    _INTERRUPTED.clear()
    if earlier:
        tell(f"the call that you interrupted still runs, and this one may wait behind it: its {REMEDY}")
