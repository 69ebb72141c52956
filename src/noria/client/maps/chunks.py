"""Group a map's short calls into units, while each call keeps its own result or exception."""

from __future__ import annotations

import builtins
import threading
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import Future
from functools import partial
from itertools import chain, pairwise
from types import FunctionType
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeAlias, TypeVar

from noria.client.errors import OutOfFuel, TooMuchPrinted, UnitFailed
from noria.client.files.errors import NeedsOwnUnit
from noria.functions.capture.large.refusals import is_too_much
from noria.functions.capture.recipes import sent_from
from noria.functions.capture.state.callers import in_this_context
from noria.market.requester.errors import CallCancelled, UnitRefused
from noria.primitives.differences import is_unallowed
from noria.primitives.errors import Error
from noria.work.errors import ArchiveTooLarge
from noria.work.guest.kinds import UnencodableValue

if TYPE_CHECKING:
    from noria.client.network_futures import AnyNetworkFuture, NetworkFuture

T = TypeVar("T")

Arguments: TypeAlias = tuple[Any, ...]
Chunk: TypeAlias = tuple[list[Any], Exception | None]
"""The results up to the first failing call, and that call's exception, if any."""
Stretches: TypeAlias = list[tuple[int, list[Any]]]
"""Lists of consecutive calls' results, each after the position of its first call."""

SEARCH_PARTS: Final = 16
"""The parts of a chunk that has run out of fuel. Each round of the search pays the whole limit once more."""


@sent_from("chunks.py", 38)
def _call_some(function: Callable[..., T], calls: Iterable[Arguments], fuel: int) -> tuple[list[T], bool]:
    # Sandbox clocks advance one nanosecond per fuel.
    from time import perf_counter_ns

    end = perf_counter_ns() + fuel
    results: list[T] = []
    for call in calls:
        try:
            results.append(function(*call))
        except Exception:
            if not results:
                raise
            return results, True
        if perf_counter_ns() > end:
            break
    return results, False


CALL_SOME: Final = FunctionType(
    _call_some.__code__, {"__name__": "noria_calls", "__builtins__": builtins}, "call_some"
)
"""Calls a function repeatedly in one unit, until a call raises or the given fuel is burned.

Returns the results and whether the next call raised. Its module exists only in the sandbox.
"""


class StartUnit(Protocol):
    """Queues some calls as one unit, whose result is that of `CALL_SOME`."""

    def __call__(
        self, calls: list[Arguments], /, *, is_next: bool, may_grow: bool
    ) -> NetworkFuture[tuple[list[Any], bool]]:
        """Queue the unit.

        Parameters
        ----------
        calls
            Arguments of each call.
        is_next
            Whether the unit continues a started chunk.
        may_grow
            Whether the unit may exceed its first fuel limit.
        """
        ...


class LongCallFailed(Error):
    """A unit ended with the `error` of its call at `position`. The short calls before it gave no results."""

    def __init__(self, position: int, error: Exception) -> None:
        super().__init__(position, error)
        self.position = position
        self.error = error


class ChunkFuture(Future[Chunk]):
    """The future of a chunk: it runs the calls in one unit, and splits them if they fail together.

    For example, it splits calls whose arguments or results are too large. A call that raises is rerun alone,
    so that it has its own exception, log and traceback. After `LongCallFailed`, the earlier calls run again
    instead. If the calls run out of fuel, one of them fails. Calls that need a folder run one by one.

    With ``logs="stdout"``, it writes the standard output of those calls that will not run again.

    Parameters
    ----------
    calls
        Arguments of each call, at least one.
    start
        Queues a subset of the calls as a unit.
    note
        Called when a unit ends, with the number of calls that it ran and its future.
    on_position
        Called before each unit starts, with the position of its first call in `calls`.
    is_fixed
        Whether a unit returns only a list of results. An error other than size then replaces all results.
    is_streamed
        Whether it ends instead of continuing or splitting, and so leaves the remaining calls to its owner.
    hand_on
        Gets the calls that a unit has left undone, and the position of the first. It may start them as
        several chunks, and returns these. Otherwise the calls continue here, in one unit at a time.
    """

    def __init__(
        self,
        calls: list[Arguments],
        start: StartUnit,
        note: Callable[[int, AnyNetworkFuture], None] = lambda _calls, _unit: None,
        on_position: Callable[[int], None] = lambda _: None,
        *,
        is_fixed: bool = False,
        is_streamed: bool = False,
        hand_on: Callable[[list[Arguments], int], list[ChunkFuture]] = lambda _calls, _position: [],
    ) -> None:
        super().__init__()
        self._is_fixed = is_fixed
        self._is_streamed = is_streamed
        self._start_unit = in_this_context(start)
        self._hand_on = in_this_context(hand_on)
        self._parts: list[ChunkFuture] = []
        """The chunks that have taken over the remaining calls, with the last one first."""
        self._note = note
        self._on_position = on_position
        self._lock = threading.RLock()
        self._results: list[Any] = []
        self._count = len(calls)
        self._left = [calls]
        self._inner: AnyNetworkFuture | None = None
        self._is_stopping = False
        self._has_begun = False
        self._exhausted: OutOfFuel | None = None
        """The error of a chunk that ran out of fuel, kept while searching for the responsible call."""
        self._last_error: Exception | None = None
        """The error of the call that follows the remaining ones."""
        self._write_last: Callable[[], bool] = lambda: True
        """Writes the standard output of that call."""
        self._next()

    @property
    def is_running(self) -> bool:
        """Whether a miner has the present unit."""
        return (inner := self._inner) is not None and inner.running()

    def cancel(self) -> bool:
        """Cancel the calls if no miner has them yet."""
        with self._lock:
            inner = self._inner
            if self.done() or inner is None or self._results:
                return super().cancelled()
        return inner.cancel()

    def stop(self) -> bool:
        """Cancel the calls even if they run."""
        with self._lock:
            self._is_stopping = True
            inner = self._inner
            parts = self._parts.copy()
        if parts:
            return sum(part.stop() for part in parts) > 0
        return inner.stop() if inner is not None else self.cancelled()

    def arrived(self, first: int) -> Stretches:
        """Return the results so far, also those behind a failed call. `first` is this chunk's position."""
        stretches = [(first, self._result[0] if self._result else self._results)]
        end = first + self._count
        for part in self._parts.copy():
            end -= part._count
            stretches += part.arrived(end)
        return stretches

    def _next(self) -> None:
        """Start the next group of remaining calls."""
        with self._lock:
            if self._is_stopping:
                self._end_cancelled()
                return
            if not self._left:
                if self._write_last():
                    self._end(self._last_error)
                return
            calls = self._left.pop(0)
            parts = 2
            self._on_position(len(self._results))
            try:
                self._inner = self._start_unit(
                    calls, is_next=self._has_begun, may_grow=self._exhausted is None
                )
                self._has_begun = True
            except NeedsOwnUnit:
                self._inner = None
                parts = len(calls)
            except Exception as error:
                if not self._may_split(calls, error, UnencodableValue):
                    self._end(error.with_traceback(None))
                    return
                self._inner = None
            inner = self._inner
        if inner is None:
            self._split(calls, parts)
        else:
            # A reference to `inner` would form a cycle, which keeps the items until a garbage collection.
            inner.add_done_callback(partial(self._ended, calls))

    def _may_split(self, calls: list[Arguments], error: BaseException, *curable: type) -> bool:
        is_too_large = isinstance(error, ArchiveTooLarge | TooMuchPrinted) or is_too_much(error)
        is_curable = self._is_streamed or isinstance(error, curable) or is_unallowed(error)
        return len(calls) > 1 and (is_too_large or (not self._is_fixed and is_curable))

    def _split(self, calls: list[Arguments], parts: int, failed: AnyNetworkFuture | None = None) -> None:
        if failed is not None:
            failed._keep_calls(slice(0))
        if self._is_streamed:
            self._end(None)
            return
        self._left[:0] = [calls[start:end] for start, end in equal_ranges(len(calls), parts)]
        self._next()

    def _ended(self, calls: list[Arguments], inner: Any) -> None:
        if inner.cancelled():
            if self._is_streamed and self._is_stopping and len(calls) > 1:
                # The owner starts these calls again, and they then get rows of their own.
                inner._keep_calls(slice(0))
            self._end_cancelled()
            return
        error = inner.exception()
        if isinstance(error, CallCancelled) and not self._is_fixed:
            error = LongCallFailed(error.position, error)
        if error is None:
            chunk = (inner.result(), False) if self._is_fixed else inner.result()
            # A `Remote` in this place would run local units on the job's thread.
            if type(chunk) is not tuple or [*map(type, chunk)] != [list, bool]:
                self._end(UnexpectedChunk("a unit of several calls gave no list of results"))
                return
            results, has_raised = chunk
            self._note(len(results) + 1 if has_raised else len(results), inner)
            if not 0 < len(results) <= len(calls):
                self._end(UnexpectedChunk(f"a unit of {len(calls)} calls gave {len(results)} results"))
                return
            if not self._write_prints(inner, 0, len(results)):
                return
            inner._keep_calls(slice(len(results)))
            self._results += results
            rest = [] if self._is_streamed and self._last_error is None else calls[len(results) :]
            if rest and not has_raised and self._share_out(rest):
                return
            if rest:
                # The call that raised runs alone, because only a unit's first call returns its exception.
                self._left[:0] = [rest[:1], rest[1:]] if has_raised and len(rest) > 1 else [rest]
            self._next()
            return
        if isinstance(error, NeedsOwnUnit):
            self._split(calls, len(calls), inner)
            return
        self._note(len(calls), inner)
        if isinstance(error, LongCallFailed) and error.position >= len(calls):
            self._end(UnexpectedChunk(f"a unit of {len(calls)} calls blames its call {error.position}"))
        elif isinstance(error, LongCallFailed):
            inner._keep_calls(slice(error.position, error.position + 1))
            self._last_error = error.error
            self._write_last = partial(self._write_prints, inner, error.position)
            self._left = [calls[: error.position]] if error.position else []
            self._next()
        elif isinstance(error, OutOfFuel) and len(calls) == 1:
            # After a search, report the chunk's larger fuel, which is already paid for.
            self._end(max(error, self._exhausted or error, key=lambda each: each.fuel))
        elif isinstance(error, OutOfFuel) and not self._is_fixed:
            self._exhausted = self._exhausted or error
            self._split(calls, min(len(calls), SEARCH_PARTS), inner)
        elif self._may_split(calls, error, UnitFailed, UnencodableValue, UnitRefused):
            self._split(calls, 2, inner)
        elif not isinstance(error, Exception):
            self.set_exception(error)
        elif self._write_prints(inner):
            self._end(error)

    def _write_prints(self, inner: object, start: int = 0, stop: int | None = None) -> bool:
        """Write the standard output of some of a unit's calls. If that fails, end and return False."""
        try:
            if prints := getattr(inner, "_prints", None):
                prints.write(start, stop)
        except Exception as error:
            self._end(error.with_traceback(None))
            return False
        return True

    def _share_out(self, rest: list[Arguments]) -> bool:
        """Let idle workers have the calls after a unit that has stopped early; return whether they do."""
        with self._lock:
            # A chunk that is going to fail must not pay for the calls after the failing one.
            if self._is_stopping or self._exhausted is not None or self._last_error is not None:
                return False
            self._parts = self._hand_on(list(chain(rest, *self._left)), len(self._results))[::-1]
            if not self._parts:
                return False
        self._gather()
        return True

    def _gather(self, _: object = None) -> None:
        """Take the parts' results in order, up to the first error, which stops the later parts."""
        while self._parts:
            if not self._parts[-1].done():
                self._parts[-1].add_done_callback(self._gather)
                return
            part = self._parts[-1]
            if part.cancelled():
                self._end_cancelled()
            elif (failure := part.exception()) is not None:
                self.set_exception(failure)
            else:
                results, error = part.result()
                self._results += results
                if error is None:
                    self._parts.pop()
                if error is not None or not self._parts:
                    self._end(error)
            if self.done():
                self.stop()
                return

    def _end(self, error: Exception | None) -> None:
        with self._lock:
            self._inner = None
            self._left.clear()
            self._write_last = lambda: True
            results = self._results
            self._results = []
        if self.set_running_or_notify_cancel():
            self.set_result(([] if error is not None and self._is_fixed else results, error))

    def _end_cancelled(self) -> None:
        with self._lock:
            self._inner = None
            self._left.clear()
        if not self.done():
            super().cancel()
            self.set_running_or_notify_cancel()


class UnexpectedChunk(Error, ValueError):
    """A unit returned an impossible number of results, or no list of them."""


def equal_ranges(length: int, parts: int) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each of so many nearly equal parts of a list."""
    return pairwise(length * part // parts for part in range(parts + 1))


def each_result(chunks: Iterable[Chunk]) -> Iterator[Any]:
    """Yield each chunk's results without retaining them, then raise its exception, if any."""
    for results, error in chunks:
        results.reverse()
        while results:
            yield results.pop()
        if error is not None:
            if isinstance(chunks, Generator):
                # The error's traceback would keep the remaining calls running.
                chunks.close()
            raise error
