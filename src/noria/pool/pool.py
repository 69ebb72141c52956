"""`Pool`: the interface of `multiprocessing.Pool` over miners, or over this machine's sandbox or jail.

::

    from noria import Pool

    with Pool(budget="2 NOR") as pool:
        areas = pool.map(simulate, grids)

`docs/guide/futures.md` lists the differences from the standard library.
"""

from __future__ import annotations

import multiprocessing.pool
import operator
import os
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import chain
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, NoReturn, Self, TypeVar

from noria.client.dispatch.backend import Items
from noria.client.dispatch.labels import function_name
from noria.client.dispatch.network_backend import NetworkBackend
from noria.client.dispatch.unread_errors import UnreadErrors

# Its exit hook waits for all calls. Hooks run in reverse order, so ours terminates the pools before that.
from noria.client.job.exit import fail_exit, kept_for_exit
from noria.client.maps.mapping import check_arguments
from noria.client.maps.reading import read_all
from noria.functions.capture.state.callers import in_this_context
from noria.native.opening import AnyExecutor
from noria.pool import executors
from noria.pool.delivery import PoolTask, ResultDelivery
from noria.pool.differences import ForkedVariables
from noria.pool.feeding import MapFeeder, outcome_of
from noria.pool.results import PoolIterator, PoolResult
from noria.pool.threads import SerialThread
from noria.pool.waiting_calls import FunctionQueue, WaitingCalls
from noria.primitives.concurrency.interpreter_exit import interruptible
from noria.primitives.voice import warn

if TYPE_CHECKING:
    from noria.client.estimates.local import Estimate
    from noria.client.estimates.network import NetworkEstimate

T = TypeVar("T")
ErrorCallback = Callable[[BaseException], object]

_EMPTY: Final[tuple[Iterable[Any], ...]] = (
    [],
    (),
    set(),
    frozenset(),
    {},
    {}.keys(),
    {}.values(),
    {}.items(),
)
COLLECTIONS: Final = frozenset(type(one) for empty in _EMPTY for one in (empty, iter(empty)))
"""The built-in collections and their iterators."""
RUN: Final = "RUN"
CLOSE: Final = "CLOSE"
TERMINATE: Final = "TERMINATE"


# Libraries such as Dask recognise a pool by this base. None of its code runs.
class Pool(multiprocessing.pool.Pool):
    """Replaces `multiprocessing.Pool`. By default its calls run on miners, and each result is verified.

    Parameters
    ----------
    processes
        With `local`, the most calls at once. On a network it is only the size that libraries see, and the
        option ``max_running`` limits the calls.
    initializer, initargs
        As for the executor.
    maxtasksperchild
        The most units that one process of a jail runs. In the sandbox, each unit starts afresh anyway.
    context
        Ignored, because no process is started by `multiprocessing`.
    native
        Use a `NativeExecutor`, which runs any package and verifies nothing.
    local
        Run the calls on this machine, free of charge.
    executor
        Use this open executor, which stays open after the pool's end.
    options
        The executor's options, such as ``budget``. Unlike there, ``trust_results`` is on by default
        with `local`.

    Attributes
    ----------
    executor
        The executor, for its ``job``, ``stats`` and ``top_up``.

    Raises
    ------
    ValueError, TypeError
        If an argument is out of range or unknown.
    Error
        As the executor's constructor does.
    """

    _state = TERMINATE

    def __init__(
        self,
        processes: int | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[Any] = (),
        maxtasksperchild: int | None = None,
        context: object = None,
        *,
        native: bool = False,
        local: bool = False,
        executor: AnyExecutor | None = None,
        **options: Any,
    ) -> None:
        if (max_workers := options.pop("max_workers", None)) is not None:
            if processes is not None:
                raise TypeError("max_workers is another name for processes: remove one of the two")
            processes = max_workers
        if processes is not None and (processes := operator.index(processes)) < 1:
            raise ValueError(f"processes must be at least 1, not {processes}")
        if maxtasksperchild is not None and (not isinstance(maxtasksperchild, int) or maxtasksperchild < 1):
            raise ValueError(f"maxtasksperchild must be an integer above 0, not {maxtasksperchild!r:.40}")
        self.executor = executors.pool_executor(
            processes, initializer, initargs, native=native, local=local, executor=executor, **options
        )
        self._processes = processes or self.executor._max_workers
        # Libraries such as Dask count the workers with `len(pool._pool)`.
        self._pool = range(self._processes)
        self._dispatcher = executors.dispatcher_of(self.executor)
        self._backend = self._dispatcher.backend
        self._backend.serve_pool(maxtasksperchild, ForkedVariables(initializer).watch)
        self._counts_tasks = maxtasksperchild is not None
        self._waiting = (
            WaitingCalls(self._backend.sandbox) if isinstance(self._backend, NetworkBackend) else None
        )
        self._owner = os.getpid()
        self._task_thread = SerialThread("noria-pool-tasks")
        self._delivery = ResultDelivery()
        self._errors = UnreadErrors(_fail_exit)
        self._state = RUN
        _POOLS.add(self)

    # ------------------------------------------------------------ single calls

    def apply(self, func: Callable[..., T], args: Iterable[Any] = (), kwds: Mapping[str, Any] = {}) -> T:
        """Return ``func(*args, **kwds)``."""
        result: PoolResult[T] = self._result(func, None, _ignore, is_single=True)
        return self._await(result, self._start_call(func, args, kwds, result))

    def apply_async(
        self,
        func: Callable[..., T],
        args: Iterable[Any] = (),
        kwds: Mapping[str, Any] = {},
        callback: Callable[[T], object] | None = None,
        error_callback: ErrorCallback | None = None,
    ) -> PoolResult[T]:
        """Schedule ``func(*args, **kwds)``. It raises at once if the call cannot be sent."""
        self._check_running()
        result = self._result(func, callback, error_callback, is_single=True)
        given = tuple(args)
        waiting = self._waiting if self._waiting and not kwds and self._streams(func) else None
        if not (waiting and waiting.add(func, given, result, partial(self._start_line, func))):
            self._start_call(func, given, kwds, result)
        return result

    def _streams(self, func: Callable[..., Any]) -> bool:
        return not self._counts_tasks and executors.streams_chunks(self.executor, func)

    def _start_line(self, func: Callable[..., Any], line: FunctionQueue) -> None:
        # The task thread may be busy with an `imap` that waits for these results.
        _, feed = self._prepare(func, line.items, None, line)
        # The owner of a borrowed executor may shut it down while these calls wait for their units.
        self._dispatcher.calls.graph.hold(line.closed)
        threading.Thread(target=feed, name="noria-pool-line", daemon=True).start()

    def _start_call(
        self, func: Callable[..., Any], args: Iterable[Any], kwds: Mapping[str, Any], result: PoolResult[Any]
    ) -> PoolTask:
        self._check_running()
        positional = tuple(args)
        sent: Callable[..., Any] = func
        if executors.separates_parts(self.executor, func, (*positional, *kwds.values())):
            # As an argument, the function is copied together with the others.
            sent = operator.call
            positional = (func, *positional)
        # `is_seen` is false because the user never gets this future, so it cannot keep the call's files.
        future = self._dispatcher.submit(sent, positional, dict(kwds), is_seen=False)
        task = PoolTask(self, function_name(func), result, future.stop, calls=1)
        self._delivery.add(task)
        deliver = self._delivery.deliver
        future.add_done_callback(lambda done: deliver(task, range(1), outcome_of(done)))
        return task

    # ------------------------------------------------------------ maps

    def map(self, func: Callable[[Any], T], iterable: Iterable[Any], chunksize: int | None = None) -> list[T]:
        """Return the list of ``func(item)``. By default the number of calls in a unit adapts to them."""
        return self._map(func, read_all(func, [iterable]), chunksize)

    def starmap(
        self, func: Callable[..., T], iterable: Iterable[Iterable[Any]], chunksize: int | None = None
    ) -> list[T]:
        """Return the list of ``func(*item)``."""
        return self._map(func, _starred(func, iterable), chunksize)

    def map_async(  # type: ignore[override]
        self,
        func: Callable[[Any], T],
        iterable: Iterable[Any],
        chunksize: int | None = None,
        callback: Callable[[list[T]], object] | None = None,
        error_callback: ErrorCallback | None = None,
    ) -> PoolResult[list[T]]:
        """Schedule a `map`. It raises at once if the function cannot be sent."""
        result = self._result(func, callback, error_callback)
        self._task_thread.post(self._list_map(func, read_all(func, [iterable]), chunksize, result)[1])
        return result

    def starmap_async(
        self,
        func: Callable[..., T],
        iterable: Iterable[Iterable[Any]],
        chunksize: int | None = None,
        callback: Callable[[list[T]], object] | None = None,
        error_callback: ErrorCallback | None = None,
    ) -> PoolResult[list[T]]:
        """Schedule a `starmap`. It raises at once if the function cannot be sent."""
        result = self._result(func, callback, error_callback)
        self._task_thread.post(self._list_map(func, _starred(func, iterable), chunksize, result)[1])
        return result

    def imap(
        self, func: Callable[[Any], T], iterable: Iterable[Any], chunksize: int | None = None
    ) -> PoolIterator[T]:
        """Yield ``func(item)`` in the order of the items. A thread consumes them as earlier calls end.

        By default, short calls share units, and those beside a long or a failed call may run twice.
        """
        return self._imap(func, iterable, chunksize, is_ordered=True)

    def imap_unordered(
        self, func: Callable[[Any], T], iterable: Iterable[Any], chunksize: int | None = None
    ) -> PoolIterator[T]:
        """Act like `imap`, but yield the results as they arrive."""
        return self._imap(func, iterable, chunksize, is_ordered=False)

    def _map(self, func: Callable[..., T], items: Items, chunksize: int | None) -> list[T]:
        result: PoolResult[list[T]] = self._result(func, None, _ignore)
        task, feed = self._list_map(func, items, chunksize, result, is_awaited=True)
        feed()
        return self._await(result, task)

    def _list_map(
        self,
        func: Callable[..., Any],
        items: Items,
        chunksize: int | None,
        result: PoolResult[Any],
        *,
        is_awaited: bool = False,
    ) -> tuple[PoolTask, Callable[[], None]]:
        """Prepare a map whose result is one list. Return its task, and the function that starts its calls."""
        # Programs compute their chunk size from the number of items, and so get 0 for none.
        if chunksize is None or not items:
            chunksize = self._backend.default_chunksize(len(items))
        task, feed = self._prepare(func, items, chunksize, result, is_awaited=is_awaited)
        task.stops_at_error = not executors.finishes_failed_maps(self.executor)
        return task, feed

    def _imap(
        self, func: Callable[[Any], T], iterable: Iterable[Any], chunksize: int | None, *, is_ordered: bool
    ) -> PoolIterator[T]:
        results = PoolIterator[T](self._delivery.thread, is_ordered=is_ordered, errors=self._errors)
        # A collection is read at once, so that the files which its items name are checked before any call is
        # paid. Any other iterable may be endless.
        is_collection = type(iterable) in COLLECTIONS or isinstance(iterable, Set)
        items = list(zip(iterable)) if is_collection else ((item,) for item in iterable)
        size = 1 if chunksize is None and not self._streams(func) else chunksize
        task, feed = self._prepare(func, items, size, results)
        results.stop = partial(self._delivery.abandon, task)
        self._task_thread.post(feed)
        return results

    def _prepare(
        self,
        func: Callable[..., Any],
        items: Items | Iterator[tuple[Any, ...]],
        chunksize: int | None,
        receiver: PoolResult[Any] | PoolIterator[Any] | FunctionQueue,
        *,
        is_awaited: bool = False,
    ) -> tuple[PoolTask, Callable[[], None]]:
        """Copy a map's function. Return its task, and the function that starts its calls."""
        self._check_running()
        if chunksize is not None:
            check_arguments(timeout=None, chunksize=chunksize)
        sent: Callable[..., Any] = func
        if isinstance(items, list) and executors.separates_parts(
            self.executor, func, tuple(chain.from_iterable(items))
        ):
            # As an argument, the function is copied together with the others.
            sent = operator.call
            items = [(func, *item) for item in items]
        stretches = receiver._stretches if isinstance(receiver, PoolResult) else None
        is_streamed = stretches is None and chunksize is None
        ready = self._dispatcher.prepare_map(
            sent, items, chunksize, is_awaited=is_awaited, is_streamed=is_streamed
        )
        feeder = MapFeeder(ready, self._dispatcher.calls, stretches, is_chunked=chunksize != 1)
        task = PoolTask(self, function_name(func), receiver, feeder.stop)
        self._delivery.add(task)
        submitting = ExitStack()
        submitting.enter_context(self._backend.submitting())

        def feed() -> None:
            with submitting, self._abandoning(task):
                self._delivery.expect(task, feeder.feed(partial(self._delivery.deliver, task)))

        # The task thread may run `feed`, but the calls must get this thread's `decimal` and NumPy settings.
        return task, in_this_context(feed)

    def _result(
        self,
        func: Callable[..., Any],
        callback: Callable[[T], object] | None,
        error_callback: ErrorCallback | None,
        *,
        is_single: bool = False,
    ) -> PoolResult[T]:
        name = function_name(func)
        thread = self._delivery.thread
        return PoolResult(name, thread, callback, error_callback, is_single=is_single, errors=self._errors)

    def _await(self, result: PoolResult[T], task: PoolTask) -> T:
        with self._abandoning(task):
            result.wait()
        return result.get()

    @contextmanager
    def _abandoning(self, task: PoolTask) -> Iterator[None]:
        """Stop a task after an interrupt such as Ctrl-C, because the program cannot get its results then."""
        try:
            yield
        except BaseException:
            self._delivery.abandon(task)
            raise

    # ------------------------------------------------------------ trying a sample

    def estimate(
        self, func: Callable[[Any], Any], sample: Iterable[Any], *, compare: bool = False
    ) -> Estimate | NetworkEstimate:
        """Run ``func`` on a few items on this machine, free of charge, and return the cost of a call.

        With `compare`, a forked process repeats the calls, and the estimate lists the results that differ.
        That finds what no warning can, such as a global that its library's pickle changes. A native pool
        needs `compare`. `LocalExecutor.estimate` documents the errors.
        """
        self._check_running()
        return self.executor.estimate(func, sample, compare=compare)

    # ------------------------------------------------------------ the pool's end

    def close(self) -> None:
        """Refuse new calls, and close the executor when the others have ended."""
        if self._state == RUN:
            self._state = CLOSE
            self._delivery.close(then=partial(_release, self._task_thread, self.executor))

    def terminate(self) -> None:
        """Stop all calls, and close the executor. A result that has not arrived raises `CancelledError`."""
        self._state = TERMINATE
        # A forked process has only a copy of the pool, without its threads.
        if os.getpid() != self._owner:
            return
        has_stopped = self._delivery.terminate()
        self._task_thread.end()
        self._errors.report(only_lost=True)
        # Calls are stopped only if a task was unfinished. After a clean end, the executor may leave its job
        # open for a while, so that the next executor need not wait for the chain to open another.
        self.executor.shutdown(stop_running=has_stopped)

    def join(self) -> None:
        """Wait for all calls and callbacks, and warn of unread errors. Call `close` or `terminate` first."""
        if self._state == RUN:
            raise ValueError("Pool is still running: call close() or terminate() first")
        self._delivery.thread.join()
        self._errors.report(only_lost=False)
        self.executor.shutdown()

    def _check_running(self) -> None:
        if self._state != RUN:
            raise ValueError("Pool not running")
        self._dispatcher.check_open()

    def __enter__(self) -> Self:
        self._check_running()
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc_val: BaseException | None,
        exc_tb: TracebackType | None,
    ) -> None:
        self.terminate()

    def __del__(self) -> None:
        if self._state == RUN:
            self.close()
            warn("unclosed running multiprocessing pool of Noria", ResourceWarning)

    def __repr__(self) -> str:
        return f"<noria.Pool state={self._state} executor={type(self.executor).__name__}>"

    def __reduce__(self) -> NoReturn:
        raise NotImplementedError("pool objects cannot be passed between processes or pickled")


def _starred(func: Callable[..., Any], iterable: Iterable[Iterable[Any]]) -> Items:
    return [tuple(item) for (item,) in read_all(func, [iterable])]


def _ignore(_error: BaseException) -> None:
    """Take the error of a synchronous method, which raises it anyway."""


def _fail_exit(report: str) -> None:
    fail_exit(f"{report}\nThe program therefore fails. To accept failed calls, pass an error_callback.")


def _release(task_thread: SerialThread, executor: AnyExecutor) -> None:
    task_thread.end()
    executor.shutdown(wait=False)


_POOLS: Final[weakref.WeakSet[Pool]] = weakref.WeakSet()


def _terminate_all(*, stop: bool) -> None:
    """End the pools with the program, as `multiprocessing` does. An `imap` may have endless items."""
    for pool in list(_POOLS):
        if pool._state != TERMINATE:
            with kept_for_exit():
                pool.terminate()


threading._register_atexit(interruptible(_terminate_all))  # type: ignore[attr-defined]
