"""What every executor does with its calls: count them, show their progress, and end them at shutdown."""

from __future__ import annotations

import atexit
import itertools
import threading
import weakref
from collections.abc import Callable, Hashable, Iterable, Iterator, Sized
from concurrent.futures import Future
from functools import partial
from typing import TYPE_CHECKING, Any, Final, ParamSpec, Protocol, TypeVar

from noria.client.dispatch.unread_errors import UnreadErrors
from noria.client.files.executor_files import ExecutorFiles
from noria.client.graph.task_graph import TaskGraph
from noria.client.maps.call_costs import CallCosts
from noria.client.maps.call_counter import CallCounter
from noria.client.maps.mapping import MapFuture, MapRun
from noria.client.maps.partial_results import StartedCalls
from noria.client.notebook.futures import ShownFuture
from noria.client.progress import ProgressBar
from noria.primitives.concurrency.interpreter_exit import interruptible
from noria.primitives.errors import InvalidOption

if TYPE_CHECKING:
    from noria.client.resume.run import ResumeSession

T = TypeVar("T")
F = TypeVar("F", bound=Future[Any])
P = ParamSpec("P")
G = TypeVar("G", bound=tuple[int, Sized])


class _Feeder(Protocol):
    """Starts the calls of a map."""

    def refill(self) -> None:
        """Use new room in the window."""


class Submissions:
    """What all calls and maps of one executor share: their count, progress bar, task graph and shutdown.

    Parameters
    ----------
    close
        The method of the executor's `WorkerPool` or `JobThread`.
    files
        The executor's files.
    is_own_thread
        Says whether the caller is a thread that the calls need, and that thus must not wait for them.
    """

    def __init__(
        self,
        close: Callable[..., None],
        files: ExecutorFiles,
        is_own_thread: Callable[[], bool] = lambda: False,
    ) -> None:
        self._close = close
        self._is_own_thread = is_own_thread
        self.files = files
        self.counter = CallCounter()
        self.errors = UnreadErrors()
        self.graph = TaskGraph(self.counter)
        self.bar: ProgressBar | None = None
        self.run: ResumeSession | None = None
        """The executor's use of its resume folder."""
        self._runs: weakref.WeakSet[MapRun[Any, Any]] = weakref.WeakSet()
        self._futures: weakref.WeakValueDictionary[int, Future[Any]] = weakref.WeakValueDictionary()
        self._costs: dict[Hashable, CallCosts] = {}
        self._feeders: weakref.WeakSet[_Feeder] = weakref.WeakSet()
        self._listing = threading.RLock()
        self._numbers = itertools.count()
        self.is_shut = False
        _ALL.add(self)

    def show(self, bar: ProgressBar) -> None:
        """Show the calls, and the hashing of their files, in this bar."""
        self.bar = bar
        counter = self.counter

        def on_reading(done: int, total: int) -> None:
            counter.note_reading(done, total)
            if done < total:
                bar.start()

        self.files.on_reading = on_reading

    def check_open(self) -> None:
        """Raise `RuntimeError` after `shutdown`."""
        if self.is_shut:
            raise RuntimeError("cannot schedule new futures after shutdown")

    def refuse_resume(self, what: str) -> None:
        """Raise `InvalidOption` if the executor has a resume folder."""
        if self.run is not None:
            raise InvalidOption("resume", f"does not work with {what}: remove it, or use submit or map")

    def next_submission(self) -> int:
        """Return the number of a new ``submit`` or ``map``, by which a correction names it."""
        return next(self._numbers)

    def start(self, queue: Callable[P, F], /, *args: P.args, **kwargs: P.kwargs) -> F:
        """Count the one call that `queue` starts, and accept its future as an argument of later calls."""
        self.counter.expect(1)
        try:
            future = queue(*args, **kwargs)
        except BaseException:
            self.counter.end(1)
            raise
        if isinstance(future, ShownFuture):
            future._is_confidential = self.files.is_confidential
        self.counter.end_with(self.graph.adopt(future), 1)
        self.start_bar()
        return future

    def name(self, future: F, label: str) -> F:
        """Give a future its label, and list it for as long as it exists."""
        if isinstance(future, ShownFuture):
            future.label = label
            future._is_confidential = self.files.is_confidential
        self._futures[id(future)] = future
        return future

    def futures(self) -> list[Future[Any]]:
        """Return the named futures that still exist, the oldest first."""
        return [future for reference in self._futures.valuerefs() if (future := reference()) is not None]

    def start_bar(self) -> None:
        """Show the progress bar, if there is one."""
        if self.bar is not None:
            self.bar.start()

    def map(
        self,
        start: Callable[[G], MapFuture[T]],
        groups: Iterator[G],
        window: int | Callable[[], int],
        timeout: float | None,
        *,
        is_lazy: bool,
        is_chunked: bool = False,
        on_run: Callable[[MapRun[G, T]], None] = lambda _: None,
    ) -> Iterator[Any]:
        """Start a `MapRun` over numbered groups of calls, and return the result of each call."""
        started = StartedCalls(is_chunked=is_chunked)
        start = partial(started.add, start)
        run = MapRun(
            start, groups, partial(self.window, window), self.drop, is_lazy=is_lazy, errors=self.errors
        )
        self._runs.add(run)
        on_run(run)
        self.add_feeder(run)
        return started.results(run.results(timeout))

    def add_feeder(self, feeder: _Feeder) -> None:
        """Let `refill_maps` reach a map."""
        with self._listing:
            self._feeders.add(feeder)
        # Its window may have grown just before.
        feeder.refill()

    def costs_of(self, kind: Hashable, count: int) -> CallCosts:
        """Return the costs with which a map of `count` known items starts, and to which it adds."""
        # Samplers map one function again and again, so a list starts with the costs of the earlier maps. But
        # no length would bound an iterator's first chunk, and a resumed run finds only the units it repeats.
        remembers = count > 0 and self.run is None
        return self._costs.setdefault(kind, CallCosts()) if remembers else CallCosts()

    def refill_maps(self) -> None:
        """Let the maps queue more calls, because their windows have grown."""
        with self._listing:
            feeders = list(self._feeders)
        for feeder in feeders:
            feeder.refill()

    def window(self, wanted: int | Callable[[], int]) -> int:
        """Return how many units of a map may be queued or running. Large files allow fewer than `wanted`."""
        return min(wanted() if callable(wanted) else wanted, self.files.window_max)

    def drop(self, groups: Iterable[tuple[int, Sized]]) -> None:
        """Stop expecting the calls of a map's groups that will never start."""
        self.counter.expect(-sum(len(calls) for _, calls in groups))

    @property
    def may_wait(self) -> bool:
        """Whether the caller may wait for the calls. A future's callback would wait for its own thread."""
        return not (self.graph.is_current or self._is_own_thread())

    def shutdown(self, *, wait: bool, cancel_futures: bool, stop_running: bool) -> None:
        """Refuse new calls, and close the pool or job when the others have ended."""
        self.is_shut = True
        cancel_futures = cancel_futures or stop_running
        close = partial(self._close, cancel_queued=cancel_futures, stop_running=stop_running)
        may_wait = wait and self.may_wait
        if cancel_futures:
            self._cancel_unstarted(stop_running=stop_running)
        if stop_running:
            self._abandon()
        try:
            if cancel_futures or not self.graph.is_busy:
                close(wait=may_wait)
            elif may_wait:
                # Calls that wait for futures have no unit yet, and a closed pool or job would refuse them.
                self.graph.wait()
                close(wait=True)
            else:
                self.graph.then(partial(close, wait=False))
        except BaseException:
            # The wait was interrupted: leave nothing running in the background.
            self._cancel_unstarted(stop_running=True)
            self._abandon()
            close(wait=False, cancel_queued=True, stop_running=True)
            raise
        finally:
            if wait and self.bar is not None:
                self.bar.stop()
        if may_wait:
            # The program may still read the futures that it holds.
            self.errors.report(only_lost=True)
            self.files.close()
        if may_wait and self.run is not None:
            self.run.close()

    def _abandon(self) -> None:
        self.files.abandon()
        if self.run is not None:
            self.run.interrupt()

    def _cancel_unstarted(self, *, stop_running: bool) -> None:
        self.graph.cancel()
        for run in list(self._runs):
            run.cancel()
        self.files.cancel_waiting(stop_running=stop_running)


_ALL: Final[weakref.WeakSet[Submissions]] = weakref.WeakSet()


@atexit.register
@interruptible
def _finish_dependants(*, stop: bool) -> None:
    """Finish the calls that wait for futures. The pools' handler is registered earlier, so it runs later."""
    for calls in list(_ALL):
        if calls.graph.is_busy:
            calls.shutdown(wait=True, cancel_futures=stop, stop_running=stop)
