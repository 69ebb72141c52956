"""Warn of a failed call whose error the program never reads.

A call can fail here although it succeeds in a process pool, for example when the budget is spent. A program
that submits calls only for their files would then miss some without a word.
"""

from __future__ import annotations

import atexit
import os
import weakref
from concurrent.futures import CancelledError, Future
from contextlib import suppress
from typing import Any, Final, TypeVar

from noria.client.notebook.futures import ShownFuture
from noria.functions.results.notices import SandboxWarning
from noria.primitives.voice import Once, warn

F = TypeVar("F", bound=Future[Any])


class UnreadErrors:
    """Reports one executor's unread errors, once for each class, because many calls often fail alike."""

    def __init__(self) -> None:
        self._reported = Once()
        self._process = os.getpid()

    def watch(self, future: F) -> F:
        """Follow a future that the user gets."""
        future.add_done_callback(self._note)
        return future

    def report(self, kind: str, message: str) -> None:
        """Warn, unless this is a forked process, which has only copies of the futures."""
        if os.getpid() == self._process and self._reported.claim(kind):
            # No caller is left to whom a filter could raise it.
            warn(message, SandboxWarning, may_raise=False)

    def _note(self, future: Future[Any]) -> None:
        if isinstance(future, ShownFuture) and future._exception is not None:
            unread = UnreadError(self, future.label or "a call")
            unread.note(future._exception)
            future._unread = unread
            # The program may have woken before this callback.
            if future._is_read:
                unread.dismiss()


class UnreadError:
    """The first error of a future or a map. It warns when it is freed with that owner, or at the exit."""

    def __init__(self, errors: UnreadErrors, what: str) -> None:
        self._errors = errors
        self._what = what
        self._kind = ""
        self._message = ""
        self._is_dismissed = False

    def note(self, error: BaseException | None) -> None:
        """Keep only an error's text, because its traceback would keep the owner."""
        if error is None or self._kind or self._is_dismissed:
            return
        # The program has stopped this call. An error of the function has its traceback as the cause.
        if isinstance(error, CancelledError) and error.__cause__ is None:
            return
        self._kind = type(error).__name__
        self._message = f"{self._what} failed, and the program has not read its result: {self._kind}"
        # The user's own class may fail to give a text.
        with suppress(Exception):
            self._message += f": {error!s:.500}"
        PENDING.add(self)

    def dismiss(self) -> None:
        """Never warn."""
        self._is_dismissed = True

    def report(self) -> None:
        """Warn now, if that is due."""
        if self._kind and not self._is_dismissed:
            self._errors.report(self._kind, self._message)

    __del__ = report


PENDING: Final[weakref.WeakSet[UnreadError]] = weakref.WeakSet()


@atexit.register
def _report_pending() -> None:
    """Warn while the interpreter still can. It does not free every object."""
    for unread in list(PENDING):
        unread.report()
