"""The engine of an executor's `map`: many calls, with only a few in flight at a time."""

from __future__ import annotations

import itertools
import operator
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import CancelledError, Future
from numbers import Real
from typing import Any, Generic, Protocol, SupportsIndex, TypeAlias, TypeVar

from noria.client.dispatch.unread_errors import UnreadError, UnreadErrors
from noria.client.maps.chunks import ChunkFuture
from noria.functions.capture.state.callers import in_this_context

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
A = TypeVar("A")

Group: TypeAlias = tuple[int, list[tuple[Any, ...]]]
"""Consecutive calls of a map, after the index of the first."""


class MapFuture(Protocol[T_co]):
    """The methods of a future that a map uses."""

    def result(self, timeout: float | None = None) -> T_co:
        """Wait for the result."""
        ...

    def add_done_callback(self, fn: Callable[[Any], object], /) -> None:
        """Call `fn` when the future is done."""
        ...

    def cancel(self) -> bool:
        """Cancel the call if it has not started."""
        ...

    def stop(self) -> bool:
        """Cancel the call even if it is running."""
        ...


class MapRun(Generic[A, T]):
    """Submits calls as earlier ones end, and yields their results in order.

    Parameters
    ----------
    submit
        Queues the call for one item; raises if the item is invalid.
    items
        The arguments of the calls.
    window
        Maximum number of queued or running calls, or a function that returns it.
    drop
        Called with the unsubmitted items when the map is cancelled.
    is_lazy
        Consume items as results are read, in the reading thread, instead of as calls end.
    errors
        Reports the first error if the program never reads the results.
    """

    def __init__(
        self,
        submit: Callable[[A], MapFuture[T]],
        items: Iterator[A],
        window: int | Callable[[], int],
        drop: Callable[[list[A]], None],
        *,
        is_lazy: bool,
        errors: UnreadErrors | None = None,
    ) -> None:
        self._unread = UnreadError(errors or UnreadErrors(), "a call of a map", self)
        self._submit = in_this_context(submit)
        self._items = items
        self._window = window if callable(window) else lambda: window
        self._drop = drop
        self._is_lazy = is_lazy
        # Reentrant, because a finished future runs a new callback immediately.
        self._changed = threading.Condition(threading.RLock())
        self._futures: deque[MapFuture[T] | Exception] = deque()
        self._in_flight = 0
        self._is_feeding = False
        self._is_exhausted = False
        self.feed()

    def feed(self) -> None:
        """Queue calls until the window is full."""
        with self._changed:
            # A call that ends at once brings this thread back here. The outer loop continues instead of
            # recursing.
            if self._is_feeding:
                return
            self._is_feeding = True
            try:
                while not self._is_exhausted and self._has_room():
                    self._next()
            finally:
                self._is_feeding = False
                self._changed.notify_all()

    def _has_room(self) -> bool:
        return (len(self._futures) if self._is_lazy else self._in_flight) < self._window()

    def _next(self) -> None:
        try:
            item = next(self._items)
        except StopIteration:
            self._is_exhausted = True
            return
        except BaseException:
            self._is_exhausted = True
            raise
        try:
            future = self._submit(item)
        except Exception as error:
            # Raise the error in place of the item's result, as if the call had failed.
            self._futures.append(error.with_traceback(None))
            self._unread.note(error)
            return
        self._futures.append(future)
        self._in_flight += 1
        future.add_done_callback(self._ended)

    def _ended(self, future: object) -> None:
        if isinstance(future, ChunkFuture) and future._result is not None:
            self._unread.note(future._result[1])
        elif isinstance(future, Future):
            self._unread.note(future._exception)
        with self._changed:
            self._in_flight -= 1
            self._changed.notify_all()
        self.refill()

    def refill(self) -> None:
        """Use new room in the window, unless the map is lazy. Any thread may call this."""
        if not self._is_lazy:
            self.feed()

    def wait(self) -> None:
        """Wait until all calls have ended. Of a lazy map, only those that it has started count."""
        with self._changed:
            self._changed.wait_for(lambda: not self._in_flight and (self._is_lazy or self._is_exhausted))

    def results(self, timeout: float | None) -> Iterator[T]:
        """Yield the results in item order. Closing the iterator stops the remaining calls."""
        end = None if timeout is None else time.monotonic() + timeout
        return self._results(end)

    def _results(self, end: float | None) -> Iterator[T]:
        # A program that begins to read meets the first error, or has chosen to do without the rest.
        self._unread.dismiss()
        try:
            while True:
                taken = self._take(end)
                if not taken:
                    return
                if self._is_lazy:
                    self.feed()
                # Keep no reference to the future or its result while the consumer runs.
                yield _outcome(taken, end)
        finally:
            self.cancel(stop_running=True)

    def _take(self, end: float | None) -> list[MapFuture[T] | Exception]:
        with self._changed:
            while not self._futures:
                if self._is_exhausted:
                    return []
                left = None if end is None else end - time.monotonic()
                if left is not None and left <= 0:
                    raise TimeoutError
                self._changed.wait(left)
            return [self._futures.popleft()]

    def cancel(self, *, stop_running: bool = False) -> None:
        """Queue no more calls and cancel those that wait."""
        with self._changed:
            if not self._is_exhausted:
                self._is_exhausted = True
                # A consumer that keeps reading must learn that results are missing.
                self._futures.append(CancelledError())
                self._drop([] if self._is_lazy else list(self._items))
            futures = [future for future in self._futures if not isinstance(future, Exception)]
            self._changed.notify_all()
        # The latest go first, so that no waiting call starts in the place of a stopped one.
        for future in reversed(futures):
            if stop_running:
                future.stop()
            else:
                future.cancel()


def _outcome(taken: list[MapFuture[T] | Exception], end: float | None) -> T:
    """Pop the only future from a list and return its result."""
    future = taken.pop()
    if isinstance(future, Exception):
        raise future
    try:
        try:
            return future.result(None if end is None else end - time.monotonic())
        finally:
            # After a timeout or an interrupt, the result is no longer needed.
            future.stop()
    finally:
        del future


def check_arguments(*, timeout: object, chunksize: object = 1, buffersize: object = None) -> None:
    """Validate a map's arguments as `concurrent.futures` does, before any call starts.

    Raises
    ------
    TypeError
        If `timeout` is not a number or a size is not an integer. `timeout` and `buffersize` may be None.
    ValueError
        If a size is below 1.
    """
    if timeout is not None and not isinstance(timeout, Real):
        raise TypeError(f"timeout must be a number of seconds or None, not {timeout!r:.80}")
    if not isinstance(chunksize, SupportsIndex):
        raise TypeError(f"chunksize must be an integer, not {chunksize!r:.80}")
    if buffersize is not None and not isinstance(buffersize, int):
        raise TypeError(f"buffersize must be an integer or None, not {buffersize!r:.80}")
    if operator.index(chunksize) < 1:
        raise ValueError("chunksize must be >= 1.")
    if buffersize is not None and buffersize < 1:
        raise ValueError("buffersize must be >= 1.")


def chunked(items: Iterator[A], size: Callable[[], int]) -> Iterator[list[A]]:
    """Yield the items in lists, calling `size` for the length of each list."""
    while chunk := list(itertools.islice(items, size())):
        yield chunk


def numbered(chunks: Iterable[list[tuple[Any, ...]]]) -> Iterator[Group]:
    """Yield each chunk with the index of its first call."""
    first = 0
    for calls in chunks:
        yield first, calls
        first += len(calls)
