"""``submit`` and ``map``, for every executor of Python functions."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Generic, TypeAlias, TypeVar

from noria.client.dispatch.backend import CallPlan, ExecutorBackend, Items, MapPlan, MapUnit
from noria.client.dispatch.labels import call_label, chunk_label, function_name
from noria.client.dispatch.submissions import Submissions
from noria.client.dispatch.views import ViewCalls
from noria.client.files.map_files import MapFiles
from noria.client.files.unit_files import UnitFiles
from noria.client.logs.standard_output import ScriptOutput, UnitPrints
from noria.client.maps.call_kinds import kind_of
from noria.client.maps.chunk_sizes import STREAMED_MAX
from noria.client.maps.chunks import ChunkFuture, equal_ranges
from noria.client.maps.item_copies import copied_items, small_copy
from noria.client.maps.mapping import Group, MapRun, check_arguments
from noria.client.maps.reading import read_all
from noria.client.notebook.futures import ShownFuture
from noria.functions.captured import Arguments
from noria.market.requester.scheduling.lot import SeatLot
from noria.primitives.system.limits import raise_open_files

F = TypeVar("F", bound=Future[Any])
StartGroup: TypeAlias = Callable[[Group], Any]


def dispatcher_for(backend: ExecutorBackend[F]) -> CallDispatcher[F]:
    """Return a dispatcher that uses the executor's resume folder, if it has one."""
    if backend.calls.run is None:
        return CallDispatcher(backend)
    from noria.client.resume.dispatcher import ResumingDispatcher

    return ResumingDispatcher(backend, backend.calls.run)


class CallDispatcher(Generic[F]):
    """Implements ``submit`` and ``map`` for one executor or view, on top of an `ExecutorBackend`.

    It gives calls their files, waits for the futures among their arguments, and groups and counts them.
    Several dispatchers can share a job. A view's dispatcher lists its calls in that view and in its parents.
    """

    def __init__(self, backend: ExecutorBackend[F]) -> None:
        raise_open_files()
        self._backend = backend
        self.calls = backend.calls
        self.files = self.calls.files
        """The executor's files, unless a view has its own."""
        self._views: tuple[ViewCalls, ...] = ()

    def for_view(self, backend: ExecutorBackend[F]) -> CallDispatcher[F]:
        """Return the dispatcher of a new view, whose `backend` shares this one's job."""
        self.check_open()
        other = dispatcher_for(backend)
        other._views = (*self._views, ViewCalls(self.calls))
        return other

    @property
    def backend(self) -> ExecutorBackend[F]:
        """The place where the calls run."""
        return self._backend

    @property
    def view(self) -> ViewCalls | None:
        """The calls that this dispatcher's view shuts down; None if it is the executor's own."""
        return self._views[-1] if self._views else None

    def check_open(self) -> None:
        """Raise `RuntimeError` if the backend or a view accepts no more calls."""
        self._backend.check_open()
        for view in self._views:
            view.check_open()

    def track(self, future: F) -> F:
        """Let the views' shutdown cover a call."""
        for view in self._views:
            view.add(future)
        return future

    def _track_map(self, run: MapRun[Any, Any]) -> None:
        for view in self._views:
            view.add_map(run)

    def submit(
        self, fn: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any], *, is_seen: bool = True
    ) -> F:
        """Schedule one call. See `noria.Executor.submit`.

        `is_seen` says whether the user gets the future. If not, it cannot keep the call's files for them.
        """
        self.check_open()
        is_kept = is_seen and self._backend.keeps_files
        arguments, files = self.files.submitted(fn, args, kwargs, is_kept=is_kept)
        future = self.submit_with_files(fn, arguments, files)
        return self.calls.errors.watch(future) if is_seen else future

    def submit_with_files(
        self, fn: Callable[..., Any], arguments: Arguments, files: UnitFiles, lot: SeatLot | None = None
    ) -> F:
        """Schedule a call whose files the caller has chosen. For `lot`, see `ExecutorBackend.plan_call`."""
        prints = _expect_prints(files, self._script_output(), lot)
        future = self.track(_with_prints(self._schedule(fn, arguments, files, lot), prints))
        return self.calls.name(future, call_label(function_name(fn), *arguments))

    def _script_output(self) -> ScriptOutput | None:
        return ScriptOutput() if self._backend.returns_prints else None

    def _schedule(
        self, fn: Callable[..., Any], arguments: Arguments, files: UnitFiles, lot: SeatLot | None
    ) -> F:
        return self._follow(self._backend.plan_call(fn, files, lot), arguments)

    def _follow(self, plan: CallPlan, arguments: Arguments) -> F:
        def start(function: object, values: Arguments) -> Any:
            return self.calls.start(plan.start, function, values)

        return self.calls.graph.submit(
            self._backend.future_type, plan.prepare, plan.function, arguments, start
        )

    def map(
        self,
        fn: Callable[..., Any],
        iterables: Sequence[Iterable[Any]],
        *,
        timeout: float | None,
        chunksize: int | None,
        buffersize: int | None,
    ) -> Iterator[Any]:
        """Schedule a call for each item, and yield the results in order. See `noria.Executor.map`."""
        self.check_open()
        given = 1 if chunksize is None else chunksize
        check_arguments(timeout=timeout, chunksize=given, buffersize=buffersize)
        is_lazy = buffersize is not None
        items = zip(*iterables, strict=False) if is_lazy else read_all(fn, iterables)
        ready = self.prepare_map(fn, items, chunksize)
        window = buffersize or ready.window
        start = partial(self.calls.map, ready.start, ready.groups, window, timeout, on_run=self._track_map)
        return start(is_lazy=is_lazy, is_chunked=chunksize != 1)

    def prepare_map(
        self,
        fn: Callable[..., Any],
        items: Items | Iterator[tuple[Any, ...]],
        chunksize: int | None,
        *,
        is_awaited: bool = False,
        is_streamed: bool = False,
    ) -> PreparedMap:
        """Copy a map's function and group its calls, but start none.

        `items` is a new list of the arguments of all calls, or an iterator that the groups consume.
        Listed items are copied, unless the map `is_awaited` by its caller, who then cannot change them.
        A map that `is_streamed` has neither a `chunksize` nor ``resume``; see `noria.pool.feeding`.
        """
        known = items if isinstance(items, list) else []
        plan = self._backend.plan_map(fn, known, chunksize)
        files = MapFiles(self.files, fn, kind_of(fn), items)

        submission = self.calls.next_submission()
        is_lazy = isinstance(items, Iterator)
        output = self._script_output()
        units = MapUnits(self.calls, function_name(fn), plan, files, submission, chunksize, is_lazy, output)
        if is_streamed:
            copy = partial(small_copy, held=plan.held) if is_lazy else None
            groups = files.groups(lambda: min(plan.size(), STREAMED_MAX), copy)
        else:
            groups = files.groups(plan.size if chunksize is None else lambda: chunksize)
        start, groups = self._route(fn, units, known, groups)
        # The groups read this list later. Resume keys come from the originals, as those of `submit` do.
        if not is_awaited:
            known[:] = copied_items(known, plan.held)
        self.calls.counter.expect(len(known))
        return PreparedMap(start, groups, plan.window, is_lazy, units if is_streamed else None)

    def _route(
        self, fn: Callable[..., Any], units: MapUnits, known: Items, groups: Iterator[Group]
    ) -> tuple[StartGroup, Iterator[Group]]:
        """Return the function that starts a map's groups, and the groups. Resuming replaces both."""
        return units.start, groups


@dataclass(frozen=True, slots=True)
class PreparedMap:
    """A map whose calls have not started.

    Attributes
    ----------
    start
        Starts a group. Its future has the call's value if the chunk size is 1, and otherwise a `Chunk`.
    groups
        The calls, in the order of their items.
    window
        See `MapPlan`.
    is_lazy
        Whether the groups consume the user's iterator.
    streamed
        If the map is streamed, its groups start through `MapUnits.chunk` of this object instead.
    """

    start: StartGroup
    groups: Iterator[Group]
    window: int | Callable[[], int]
    is_lazy: bool
    streamed: MapUnits | None = None


@dataclass(frozen=True, slots=True)
class MapUnits:
    """Turns the groups of one map into units."""

    calls: Submissions
    function: str
    plan: MapPlan
    files: MapFiles
    submission: int
    chunksize: int | None
    is_lazy: bool
    output: ScriptOutput | None = None
    _running: set[Future[Any]] = field(default_factory=set)

    def start(self, group: Group) -> Any:
        """Start a group, count its calls, and return its future."""
        first, items = group
        counter = self.calls.counter
        if self.is_lazy:
            counter.expect(len(items))
        try:
            future = self._unit(items, first) if self.chunksize == 1 else self.chunk(items, first)
        except BaseException:
            counter.end(len(items))
            raise
        counter.end_with(future, len(items))
        return future

    def skip(self, group: Group) -> None:
        """Count the calls of a group that needs no unit."""
        first, items = group
        self.files.skip(first)
        if self.is_lazy:
            self.calls.counter.expect(len(items))
        self.calls.counter.end(len(items))

    def chunk(
        self,
        items: Items,
        first: int,
        lot: SeatLot | None = None,
        *,
        is_rest: bool = False,
        is_streamed: bool = False,
    ) -> ChunkFuture:
        """Start calls as a `ChunkFuture`, without counting them. It `is_rest` if they have had a unit."""
        is_fixed = self.chunksize is not None
        positions: list[int] = []
        lot = lot or SeatLot()

        def start(some: Items, /, *, is_next: bool, may_grow: bool) -> Any:
            position = first + positions.pop()
            is_next = (is_next and not is_fixed) or is_rest
            return self._unit(some, position, lot, is_next=is_next, may_grow=may_grow)

        hand_on = partial(self._hand_on, first, lot)
        hooks = start, self.plan.note, positions.append
        return ChunkFuture(items, *hooks, is_fixed=is_fixed, is_streamed=is_streamed, hand_on=hand_on)

    def _hand_on(self, first: int, lot: SeatLot, rest: Items, position: int) -> list[ChunkFuture]:
        """Divide the rest of a chunk among the free places of the window, if there are several."""
        room = self.calls.window(self.plan.window) - len(self._running)
        parts = min(room, len(rest) // self.plan.last_size())
        # The user has chosen how many units a lazy map has at once, and which calls share a fixed chunk.
        if parts <= 1 or self.is_lazy or self.chunksize is not None:
            return []
        ranges = equal_ranges(len(rest), parts)
        return [self.chunk(rest[at:end], first + position + at, lot, is_rest=True) for at, end in ranges]

    def _unit(
        self,
        items: Items,
        first: int,
        lot: SeatLot | None = None,
        *,
        is_next: bool = False,
        may_grow: bool = True,
    ) -> Future[Any]:
        files = self.files.unit(first, items)
        prints = _expect_prints(files, self.output, lot)
        future = self.plan.start(
            MapUnit(self.submission, first, items, files, is_next, may_grow, self.chunk, lot)
        )
        self._running.add(future)
        future.add_done_callback(self._running.discard)
        self.calls.start_bar()
        return self.calls.name(_with_prints(future, prints), chunk_label(self.function, items, first))


def _expect_prints(files: UnitFiles, output: ScriptOutput | None, lot: SeatLot | None) -> UnitPrints | None:
    """Lead a unit's prints to `output`, if there is one. Only the units of a chunk have a `lot`."""
    if output is None:
        return None
    files.prints = UnitPrints(output, files.renaming, is_chunk=lot is not None)
    return files.prints


def _with_prints(future: F, prints: UnitPrints | None) -> F:
    if prints is not None and isinstance(future, ShownFuture):
        future._prints = prints
    return future
