"""Ctrl-C: it stops the calls of a ``with`` block, but a call runs on if it only ends the wait for it."""

from __future__ import annotations

import sys
import weakref
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Final, TypeVar

from noria.client.notebook.futures import ShownFuture

T = TypeVar("T")

REMEDY: Final = "future.stop() ends it, and executor.shutdown(stop_running=True) ends all calls"
_INTERRUPTED: Final[weakref.WeakSet[Future[Any]]] = weakref.WeakSet()


def is_interrupt(kind: type[BaseException] | None) -> bool:
    """Return whether a ``with`` block ended with an interrupt, and not normally or with an error."""
    return kind is not None and not issubclass(kind, Exception)


def awaited_result(self: ShownFuture[T], timeout: float | None = None) -> T:
    """Wait for the call's value, or raise its exception. An interrupt does not stop the call."""
    if _INTERRUPTED and not self.done():
        earlier = [one for one in _INTERRUPTED if one is not self and not one.done()]
        _INTERRUPTED.clear()
        if earlier:
            _say(f"the call that you interrupted still runs, and this one may wait behind it: its {REMEDY}")
    try:
        return Future.result(self, timeout)
    except BaseException as error:
        if error is self._exception:
            self._note_read()
        # In a script, the interrupt goes on to close the executor.
        if isinstance(error, KeyboardInterrupt) and hasattr(sys, "ps1") and not self.done():
            _INTERRUPTED.add(self)
            _say(f"the call runs on: {REMEDY}")
        # This frame would not help the user, and would keep the future in a cycle.
        error.__traceback__ = error.__traceback__ and error.__traceback__.tb_next
        raise


def _say(line: str) -> None:
    with suppress(OSError, ValueError):
        print(f"noria: {line}", file=sys.stderr)
