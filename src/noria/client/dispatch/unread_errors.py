"""Report a failed call whose error the program never reads.

A call can fail here although it succeeds in a process pool, for example when the budget is spent. A program
that submits calls only for their files would then miss some without a word.

The reports come when an executor or a pool ends, and when the program exits. A destructor cannot give them,
because it may run when the interpreter has already taken its modules apart.
"""

from __future__ import annotations

import atexit
import os
import sys
import weakref
from collections.abc import Callable
from concurrent.futures import CancelledError, Future
from contextlib import suppress
from typing import Any, Final, TypeVar

from noria.client.notebook.futures import ShownFuture
from noria.functions.results.notices import SandboxWarning
from noria.primitives.voice import Once, warn

F = TypeVar("F", bound=Future[Any])


class UnreadErrors:
    """Reports an executor's or a pool's unread errors, once for each class, since calls often fail alike.

    `fail_exit` gets the report of an error whose class the program has never read, when that program exits.
    """

    def __init__(self, fail_exit: Callable[[str], None] | None = None) -> None:
        self.fail_exit = fail_exit
        self.reported = Once()
        self.read_kinds: set[str] = set()

    def watch(self, future: F) -> F:
        """Follow a future that the user gets."""
        future.add_done_callback(self._note)
        return future

    def report(self, *, only_lost: bool) -> None:
        """Warn of the unread errors. A lost one is that of a result which the program no longer holds."""
        for unread in list(PENDING):
            if unread.errors is self and not (only_lost and unread.owner() is not None):
                unread.report()

    def _note(self, future: Future[Any]) -> None:
        if isinstance(future, ShownFuture) and future._exception is not None:
            unread = UnreadError(self, future.label or "a call", future)
            unread.note(future._exception)
            future._unread = unread
            # The program may have woken before this callback.
            if future._is_read:
                unread.dismiss()


class UnreadError:
    """The first error of a future or a map, through which `owner` the program can read it."""

    def __init__(self, errors: UnreadErrors, what: str, owner: object) -> None:
        self.errors = errors
        self.owner = weakref.ref(owner)
        self.kind = ""
        self.message = ""
        self._what = what
        self._is_dismissed = False

    def note(self, error: BaseException | None) -> None:
        """Keep only an error's text, because its traceback would keep the owner."""
        if error is None or self.kind:
            return
        # The program has stopped this call. An error of the function has its traceback as the cause.
        if isinstance(error, CancelledError) and error.__cause__ is None:
            return
        self.kind = type(error).__name__
        self.message = f"{self._what} failed, and the program has not read its result: {self.kind}"
        # The user's own class may fail to give a text. The notes hold Noria's remedies.
        with suppress(Exception):
            self.message += ": " + "\n".join([str(error), *getattr(error, "__notes__", ())])[:1000]
        PENDING[self] = None
        if self._is_dismissed:
            self.dismiss()

    def dismiss(self) -> None:
        """Count the error as read, even if it has yet to come."""
        self._is_dismissed = True
        self.errors.read_kinds.add(self.kind)
        PENDING.pop(self, None)

    def report(self) -> None:
        """Warn, unless an error of this class has been reported."""
        if self.errors.fail_exit is None:
            PENDING.pop(self, None)
        if self.errors.reported.claim(self.kind):
            # No caller is left to whom a filter could raise it.
            warn(self.message, SandboxWarning, may_raise=False)


PENDING: Final[dict[UnreadError, None]] = {}


@atexit.register
def _report_pending() -> None:
    # A program that ends with an exception has a failing status already.
    has_failed = hasattr(sys, "last_value")
    for unread in list(PENDING):
        errors = unread.errors
        if errors.fail_exit is None or has_failed or unread.kind in errors.read_kinds:
            unread.report()
        else:
            errors.fail_exit(unread.message)
            errors.reported.claim(unread.kind)
            has_failed = True


# A forked process has only copies of the futures.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=PENDING.clear)
