"""What a pool's asynchronous methods return. Only the pool's result thread completes these objects."""

from __future__ import annotations

import builtins
import multiprocessing
import multiprocessing.pool
import threading
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError
from contextlib import suppress
from itertools import chain
from typing import Any, Final, Self, TypeVar

from noria.client.dispatch.unread_errors import UnreadError, UnreadErrors
from noria.client.maps.chunks import Chunk, Stretches
from noria.client.maps.partial_results import attach
from noria.functions.results.decode import RemoteError, RemoteTraceback
from noria.pool.threads import SerialThread, report_exception

T = TypeVar("T")

IN_CALLBACK: Final = (
    "a pool's callback cannot wait for that pool, because its thread delivers the results: "
    "use apply_async or map_async with a further callback"
)
TERMINATED: Final = (
    "the pool was terminated before this result arrived: get it inside the `with` block, "
    "or call close() and join() there"
)
INTERRUPTED: Final = "Ctrl-C has stopped the calls of this map: start another map for the remaining items"


class PoolResult(multiprocessing.pool.AsyncResult[T]):
    """The result of a pool's ``apply_async``, ``map_async`` or ``starmap_async``.

    Parameters
    ----------
    name
        The function's name, for messages.
    thread
        The pool's result thread.
    callback, error_callback
        One of them gets the value or the error, before the result is ready.
    is_single
        Whether the value is that of the only call, and not a list.
    errors
        Reports an error that neither the program nor `error_callback` sees.
    """

    def __init__(
        self,
        name: str,
        thread: SerialThread,
        callback: Callable[[T], object] | None,
        error_callback: Callable[[BaseException], object] | None,
        *,
        is_single: bool = False,
        errors: UnreadErrors | None = None,
    ) -> None:
        self._name = name
        self._thread = thread
        self._on_value = callback
        self._on_error = error_callback
        self._is_single = is_single
        self._is_ready = threading.Event()
        self._outcomes: dict[int, Chunk] = {}
        self._result: Any = None
        self._stretches: Stretches = []
        self._error: Exception | None = None
        self._unseen = UnreadError(errors or UnreadErrors(), f"a call of {name}", self)
        if error_callback is not None:
            self._unseen.dismiss()

    def ready(self) -> bool:
        """Return whether the calls have ended."""
        return self._is_ready.is_set()

    def successful(self) -> bool:
        """Return whether no call has failed, or raise `ValueError` if the result is not ready."""
        if not self.ready():
            raise ValueError(f"the result of {self._name} is not ready: wait() for it first")
        self._unseen.dismiss()
        return self._error is None

    def wait(self, timeout: float | None = None) -> None:
        """Wait until the result is ready, or for `timeout` seconds."""
        if timeout is None and self._thread.is_current and not self.ready():
            raise RuntimeError(IN_CALLBACK)
        self._is_ready.wait(timeout)

    def get(self, timeout: float | None = None) -> T:
        """Return the value, or raise the error. After `timeout`, raise `multiprocessing.TimeoutError`."""
        self.wait(timeout)
        if not self.ready():
            raise multiprocessing.TimeoutError
        if not self.successful():
            assert self._error is not None
            raise self._error
        value: T = self._result
        return value

    def receive(self, positions: range, outcome: Chunk) -> None:
        """Take the outcome of a group of calls."""
        self._outcomes[positions.start] = outcome
        self._unseen.note(outcome[1])

    def complete(self) -> None:
        """Join the outcomes in the order of their items, and run the callback."""
        outcomes = [self._outcomes.pop(first) for first in sorted(self._outcomes)]
        errors = [error for _, error in outcomes if error is not None]
        try:
            if errors:
                # A call that was stopped because of a later item's error must not hide that error.
                self._fail(min(errors, key=lambda error: isinstance(error, CancelledError)))
                return
            values = list(chain.from_iterable(values for values, _ in outcomes))
            self._result = values[0] if self._is_single else values
            if self._on_value is not None:
                self._on_value(self._result)
        except BaseException:
            report_exception()
        finally:
            self._stretches.clear()
            self._is_ready.set()

    def abandon(self) -> None:
        """End without a value, because the pool is terminated. As in a process pool, no callback runs."""
        self._outcomes.clear()
        self._error = CancelledError(TERMINATED)
        self._attach(self._error)
        self._is_ready.set()

    def _fail(self, error: Exception) -> None:
        self._error = _as_from_process_pool(error)
        self._attach(self._error)
        if self._on_error is not None:
            self._on_error(self._error)

    def _attach(self, error: Exception) -> None:
        if not self._is_single:
            attach(error, self._stretches)
        self._stretches.clear()


class PoolIterator(multiprocessing.pool.IMapIterator, Iterator[T]):  # type: ignore[type-arg]
    """The results of ``imap`` or ``imap_unordered``. A failed call raises in its place, and the rest follow.

    Parameters
    ----------
    thread
        The pool's result thread.
    is_ordered
        Whether the results come in the order of their items, and not as they arrive.
    errors
        Reports an error if the program never begins to read the results.

    Attributes
    ----------
    stop
        Stops the map's calls, until it has ended.
    """

    def __init__(self, thread: SerialThread, *, is_ordered: bool, errors: UnreadErrors | None = None) -> None:
        self._unseen = UnreadError(errors or UnreadErrors(), "a call of a map", self)
        self._thread = thread
        self._is_ordered = is_ordered
        self._changed = threading.Condition()
        self._early: dict[int, tuple[int, Chunk]] = {}
        """The outcomes that have arrived before those of earlier items, each after its number of calls."""
        self._passed = 0
        self._unread: deque[tuple[Any, Exception | None]] = deque()
        self._is_complete = False
        self._end_reason = TERMINATED
        self.stop: Callable[[], None] | None = None

    def __iter__(self) -> Self:
        return self

    def next(self, timeout: float | None = None) -> T:
        """Return the next value, or raise its error; after `timeout`, `multiprocessing.TimeoutError`."""
        self._unseen.dismiss()
        with self._changed:
            if timeout is None and self._thread.is_current and not self._has_answer():
                raise RuntimeError(IN_CALLBACK)
            self._wait(timeout)
            if not self._unread:
                raise StopIteration
            value: T
            value, error = self._unread.popleft()
        if isinstance(error, StopIteration):
            # The reader's loop would take it for the end of the results.
            raise RuntimeError("a call of the map raised StopIteration") from error
        if error is not None:
            raise error
        return value

    __next__ = next

    def receive(self, positions: range, outcome: Chunk) -> None:
        """Take the outcome of a group of calls."""
        self._unseen.note(outcome[1])
        with self._changed:
            # Without an order, each outcome takes the next free place, and so is passed on at once.
            self._early[positions.start if self._is_ordered else self._passed] = len(positions), outcome
            while self._passed in self._early:
                calls, (values, error) = self._early.pop(self._passed)
                self._passed += calls
                self._unread.extend((value, None) for value in values)
                if error is not None:
                    self._unread.append((None, _as_from_process_pool(error)))
            self._changed.notify_all()

    def complete(self) -> None:
        """End after the results that have arrived."""
        with self._changed:
            self._is_complete = True
            self.stop = None
            self._changed.notify_all()

    def abandon(self) -> None:
        """End with an error, because the map is stopped."""
        with self._changed:
            self._early.clear()
            self._unread.append((None, CancelledError(self._end_reason)))
            self.complete()

    def _wait(self, timeout: float | None) -> None:
        try:
            if not self._changed.wait_for(self._has_answer, timeout):
                raise multiprocessing.TimeoutError
        except KeyboardInterrupt:
            # A notebook outlives the interrupt, and would go on paying for results that no loop reads.
            if self.stop is not None:
                self._end_reason = INTERRUPTED
                self.stop()
            raise

    def _has_answer(self) -> bool:
        return bool(self._unread) or self._is_complete


def _as_from_process_pool(error: Exception) -> Exception:
    """Give a call's exception and its traceback the classes by which a program for a pool knows them."""
    cause = error.__cause__
    if isinstance(error, RemoteError):
        error = _built_in(error) or error
    if isinstance(cause, RemoteTraceback):
        error.__cause__ = vars(multiprocessing.pool)["RemoteTraceback"](f'\n"""\n{cause.text}"""')
    return error


def _built_in(error: RemoteError) -> Exception | None:
    """Rebuild a built-in exception whose arguments did not arrive, so that a handler catches it."""
    kind = getattr(builtins, error.kind.removeprefix("builtins:"), None)
    if isinstance(kind, type) and issubclass(kind, Exception):
        # A few classes need more arguments.
        with suppress(TypeError):
            rebuilt = kind(error.message)
            rebuilt.add_note("The arguments of this exception could not be sent, so it has only their text")
            return rebuilt
    return None
