"""Start each call that has futures as arguments when their values have arrived.

One thread starts these calls and passes on failures. It may wait for room in the executor's queue, which the
threads that deliver results must not do, and it follows a chain of any length without recursion.
"""

from __future__ import annotations

import os
import threading
import weakref
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeAlias, TypeVar, cast

from noria.client.calls import PreparedFunction
from noria.client.graph.arguments import OpenArguments, Prepare
from noria.client.graph.dependant import DependantFuture
from noria.client.graph.values import copied
from noria.client.maps.call_counter import CallCounter
from noria.functions.captured import Arguments
from noria.primitives.voice import LOGGER

F = TypeVar("F", bound=Future[Any])
Start: TypeAlias = Callable[[PreparedFunction, Arguments], F]


class _FutureValue:
    """A private copy of a future's value, because the user may change the original while a call waits.

    It waits for the future as `concurrent.futures.wait` does: a callback would run after the user has woken.
    """

    def __init__(self, future: Future[Any]) -> None:
        self.value: object = None
        self.error: Exception | None = None
        with future._condition:
            if not future.done():
                future._waiters.append(cast("Any", self))
            elif not future.cancelled() and future.exception() is None:
                self.add_result(future)

    def add_result(self, future: Future[Any]) -> None:
        try:
            self.value = copied(future.result(), {})
        except Exception as error:
            self.error = ValueError(f"the value of a future cannot be copied ({error}); pass its result()")

    def add_exception(self, future: Future[Any]) -> None:
        """Leave failures to the future's callback."""

    add_cancelled = add_exception


@dataclass(slots=True)
class _WaitingCall:
    """A call that has not started."""

    start: Start[Future[Any]]
    function: PreparedFunction
    fill: Callable[[list[object]], Arguments]
    values: list[_FutureValue]
    missing: int


class TaskGraph:
    """The calls of one executor that wait for other calls. Thread-safe.

    Attributes
    ----------
    refusal
        Why this executor accepts no futures as arguments; empty if it does.
    """

    def __init__(self, counter: CallCounter) -> None:
        self.refusal = ""
        self._counter = counter
        self._owner = os.getpid()
        # Reentrant, because a finaliser may cancel a future while its thread holds the lock.
        self._changed = threading.Condition(threading.RLock())
        self._own: weakref.WeakKeyDictionary[Future[Any], _FutureValue | None] = weakref.WeakKeyDictionary()
        self._waiting: dict[DependantFuture[Any], _WaitingCall] = {}
        self._holds: set[Future[None]] = set()
        self._steps: deque[Callable[[], object]] = deque()
        self._at_end: list[Callable[[], object]] = []
        self._thread: threading.Thread | None = None

    def adopt(self, future: F) -> F:
        """Accept a future as an argument of later calls."""
        self._own.setdefault(future, None)
        return future

    def submit(
        self, kind: type[F], prepare: Prepare, fn: Callable[..., Any], arguments: Arguments, start: Start[F]
    ) -> F:
        """Start a call now, or when the futures in its arguments have their values.

        Parameters
        ----------
        kind
            The class of the executor's futures.
        prepare
            Captures a function.
        fn, arguments
            The call.
        start
            Encodes and queues a call, and returns its future.

        Raises
        ------
        ValueError
            If a future belongs to another executor, or this executor accepts none.
        """
        found = OpenArguments(*arguments)
        if not found.futures:
            return self.adopt(start(prepare(fn), arguments))
        if self.refusal:
            raise ValueError(self.refusal)
        if self._owner != os.getpid() or not all(future in self._own for future in found.futures):
            raise ValueError("a future of another executor cannot be an argument; pass its result() instead")
        function, fill = found.freeze(fn, prepare)
        function.freeze()
        values = [self._value_of(future) for future in found.futures]
        dependant: DependantFuture[Any] = self.adopt(DependantFuture(kind))
        with self._changed:
            self._start_thread()
            self._waiting[dependant] = _WaitingCall(start, function, fill, values, len(values))
        self._counter.expect(1)
        reference = weakref.ref(dependant)
        dependant.add_done_callback(self._forget)
        for future in found.futures:
            future.add_done_callback(partial(self._queue_arrival, reference))
        return cast("F", dependant)

    def hold(self, until: Future[None]) -> None:
        """Stay busy until a future is done, for accepted calls that get their units elsewhere."""
        with self._changed:
            self._start_thread()
            self._holds.add(until)
        until.add_done_callback(self._release)

    def _release(self, until: Future[None]) -> None:
        with self._changed:
            self._holds.remove(until)
            self._changed.notify_all()

    def _start_thread(self) -> None:
        if self._thread is None:
            thread = threading.Thread(target=self._serve, name="noria-graph", daemon=True)
            thread.start()
            self._thread = thread

    @property
    def is_busy(self) -> bool:
        """Whether a call of this process has yet to start."""
        return self._thread is not None and self._owner == os.getpid()

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in the graph's thread, as the callback of a failed call does."""
        return threading.current_thread() is self._thread

    def wait(self, timeout_seconds: float | None = None) -> bool:
        """Wait until every call has started or ended; return False after the timeout."""
        with self._changed:
            return self._changed.wait_for(lambda: not self.is_busy, timeout_seconds)

    def then(self, action: Callable[[], object]) -> None:
        """Run an action when every call has started or ended, which may be now."""
        with self._changed:
            if self.is_busy:
                self._at_end.append(action)
                return
        action()

    def cancel(self) -> None:
        """Cancel the calls that have not started."""
        for dependant in list(self._waiting) if self.is_busy else ():
            dependant.cancel()

    def _value_of(self, future: Future[Any]) -> _FutureValue:
        # The future's lock lets only one thread make the copy.
        with future._condition:
            value = self._own[future] = self._own[future] or _FutureValue(future)
        return value

    def _forget(self, dependant: Any, *, has_started: bool = False) -> None:
        with self._changed:
            # The arguments are released outside the lock.
            waiting = self._waiting.pop(dependant, None)
            self._changed.notify_all()
        if waiting is not None and has_started:
            # The unit counts itself.
            self._counter.expect(-1)
        elif waiting is not None:
            self._counter.end(1)

    def _queue_arrival(self, reference: weakref.ref[DependantFuture[Any]], future: Future[Any]) -> None:
        with self._changed:
            if (dependant := reference()) is not None and dependant in self._waiting:
                self._steps.append(partial(self._arrive, dependant, future))
                self._changed.notify_all()

    def _arrive(self, dependant: DependantFuture[Any], future: Future[Any]) -> None:
        if (waiting := self._waiting.get(dependant)) is None:
            return
        waiting.missing -= 1
        if future.cancelled():
            dependant.abandon()
        elif (error := future.exception()) is not None:
            dependant.abandon(error)
        elif not waiting.missing:
            self._start(dependant, waiting)

    def _start(self, dependant: DependantFuture[Any], waiting: _WaitingCall) -> None:
        try:
            for value in waiting.values:
                if value.error is not None:
                    raise value.error
            unit = waiting.start(waiting.function, waiting.fill([each.value for each in waiting.values]))
        except BaseException as error:
            # This thread's frames would not help the user, and they hold the values.
            dependant.abandon(error.with_traceback(None))
        else:
            self._forget(dependant, has_started=True)
            dependant.follow(unit)

    def _serve(self) -> None:
        while (step := self._next_step()) is not None:
            try:
                step()
            except BaseException:
                # A user's callback must not kill this thread.
                LOGGER.critical("a callback of a call failed", exc_info=True)
            del step

    def _next_step(self) -> Callable[[], object] | None:
        with self._changed:
            self._changed.wait_for(lambda: self._steps or not (self._waiting or self._holds))
            if self._steps:
                return self._steps.popleft()
            if self._at_end:
                return self._at_end.pop()
            self._thread = None
            self._changed.notify_all()
            return None
