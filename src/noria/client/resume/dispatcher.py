"""``submit`` and ``map`` for an executor with a resume folder."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, groupby
from typing import Any, TypeVar, cast

from noria.client.dispatch.backend import ExecutorBackend, Items, MapUnit
from noria.client.dispatch.dispatcher import CallDispatcher, MapUnits, StartGroup
from noria.client.files.errors import FileChanged
from noria.client.files.unit_files import UnitFiles
from noria.client.graph.arguments import OpenArguments
from noria.client.integrations.dask_graphs import is_dask_task
from noria.client.maps.mapping import Group
from noria.client.resume.function import ResumedFunction
from noria.client.resume.old_keys import numbered_digest
from noria.client.resume.record import ResultRecord
from noria.client.resume.run import ResumeSession
from noria.client.resume.tables import KeyedCall, Shape
from noria.functions.captured import Arguments
from noria.market.requester.scheduling.lot import SeatLot
from noria.primitives.hashes import blake3
from noria.work.guest.encoder import SCALARS

F = TypeVar("F", bound=Future[Any])


class ResumingDispatcher(CallDispatcher[F]):
    """A dispatcher that answers calls from the resume folder, and has the results of the others saved."""

    def __init__(self, backend: ExecutorBackend[F], run: ResumeSession) -> None:
        super().__init__(backend)
        self._run = run
        self._tier = backend.resume_tier()

    def _schedule(
        self, fn: Callable[..., Any], arguments: Arguments, files: UnitFiles, lot: SeatLot | None
    ) -> F:
        if is_dask_task(fn):
            self.calls.refuse_resume("Dask, whose tasks have new names in each run")
        function = ResumedFunction(self._run, self._tier, fn)
        found = OpenArguments(*arguments)
        # Each future is represented by its own call's key. The call can thus be counted now, in the script's
        # order, and not in the order in which its futures happen to end.
        known = arguments
        if found.futures:
            known = found.filled([self._run.keys.get(future) for future in found.futures])
        call = function.keyed(known, files.inputs, files.renaming)
        key = call.key
        record = ResultRecord(self._run, function.reader, [call], "one", _values(known))
        origin = self._origin(function, call, found)
        if found.futures:
            future = self._schedule_dependant(function, record, fn, arguments, files, origin)
        elif reused := function.reused(call, record.values, self._backend.future_type, files):
            future = self.calls.start(lambda: cast("F", reused))
        else:
            record.attach(files)
            future = super()._schedule(fn, arguments, files, lot)
        self._run.keys[future] = key
        if origin:
            self._run.origins[future] = origin
        return future

    def _origin(self, function: ResumedFunction, call: KeyedCall, found: OpenArguments) -> bytes:
        """Identify a call without the files of ``writes=``; empty if the executor has no such option."""
        if call.inputs is None:
            return b""
        digest = call.arguments
        if found.futures:
            digest = function.identity.call(*found.filled(list(map(self._run.origins.get, found.futures))))[0]
        return blake3(call.function + digest + call.inputs.others)

    def _schedule_dependant(
        self,
        function: ResumedFunction,
        record: ResultRecord,
        fn: Callable[..., Any],
        arguments: Arguments,
        files: UnitFiles,
        origin: bytes,
    ) -> F:
        """Look a call up when its futures have their values, which may differ from an earlier run's."""
        record.attach(files, waits=True)
        function.reader.freeze()
        plan = self._backend.plan_call(fn, files)
        (call,) = record.calls
        waiting = self._run.script.waiting
        waiting.add(call.key)

        def start(prepared: object, arrived: Arguments) -> Future[Any]:
            function.identity.refresh()
            digest, fingerprint = function.identity.call(*arrived)
            waiting.discard(call.key)
            call.key = blake3(call.key + digest)
            if call.numbered_key:
                former = numbered_digest(function.identity, arrived, files.inputs, files.renaming)
                call.numbered_key = blake3(call.numbered_key + former)
            call.fingerprint |= fingerprint
            record.values = [*record.values, *_values(arrived)]
            if self._run.edits is not None and call.inputs is not None:
                call.inputs = self._run.edits.of_dependant(
                    call.function, blake3(origin + digest), call.inputs
                )
            record.track_places(files)
            reused = function.reused(call, record.values, self._backend.future_type, files)
            return reused or plan.start(prepared, arrived)

        return self._follow(replace(plan, start=start), arguments)

    def _route(
        self, fn: Callable[..., Any], units: MapUnits, known: Items, groups: Iterator[Group]
    ) -> tuple[StartGroup, Iterator[Group]]:
        resumed = ResumedMap(ResumedFunction(self._run, self._tier, fn), units, known)
        return resumed.start, resumed.groups(groups)


def _values(arguments: Arguments) -> list[object]:
    positional, named = arguments
    return [*positional, *named.values()]


@dataclass(frozen=True, slots=True, eq=False)
class _ReusedGroup:
    """The finished `MapFuture` of a group of reused calls. A real future is twenty times as large."""

    value: Any

    def result(self, timeout: float | None = None) -> Any:
        return self.value

    def add_done_callback(self, fn: Callable[[Any], object], /) -> None:
        fn(self)

    def cancel(self) -> bool:
        return False

    stop = cancel


class ResumedMap:
    """One map under ``resume``: it answers groups of calls from the folder, and starts units for the rest.

    It looks up all `known` items first, so that `RunChanged` comes before any of them is paid.
    """

    def __init__(self, function: ResumedFunction, units: MapUnits, known: Items) -> None:
        self._function = function
        self._run = function.run
        self._units = units
        self._lock = threading.Lock()
        self._calls: dict[int, KeyedCall] = {}
        """By position: the calls that have not started."""
        self._neighbours: defaultdict[int, dict[int, Sequence[object]]] = defaultdict(dict)
        """For each stored unit, the arguments of its calls. Decoding it may need their classes."""
        self._originals = known.copy()
        self._look_up(0, known)
        function.reader.freeze()

    def groups(self, groups: Iterator[Group]) -> Iterator[Group]:
        """Split groups so that each is new as a whole, or lies in one stored or prepaid unit."""
        for first, items in groups:
            if self._units.is_lazy:
                self._neighbours.clear()
                self._look_up(first, items)
            calls = [self._calls[position] for position in range(first, first + len(items))]
            start = 0
            for _, equal in groupby(calls, lambda call: (call.result, call.prepaid)):
                end = start + len(list(equal))
                yield first + start, items[start:end]
                start = end

    def start(self, group: Group) -> Any:
        """Return the future of a group from `groups`."""
        first, items = group
        units = self._units
        calls = [self._calls.pop(position) for position in range(first, first + len(items))]
        try:
            values = self._stored_values(first, calls, items)
        except BaseException:
            units.skip(group)
            raise
        if values is not None:
            units.skip(group)
            return _ReusedGroup(values[0] if units.chunksize == 1 else (values, None))
        plan = replace(units.plan, start=partial(self._start_unit, first, calls))
        return replace(units, plan=plan).start(group)

    def _look_up(self, first: int, items: Items) -> None:
        self._run.check_open()
        with self._lock:
            self._function.identity.refresh()
            began = self._run.tick()
            for position, item in enumerate(items, first):
                try:
                    call = self._function.keyed((item, {}), *self._units.files.source(position))
                except (ValueError, TypeError, FileChanged):
                    # Its unit raises this error in place of the result.
                    call = self._function.unkeyed()
                call.began = began
                self._run.look_up(self._function.name, call)
                self._calls[position] = call
                if call.earlier is not None and call.result is not None and not _is_scalar(item):
                    self._neighbours[call.result][call.earlier.position] = item

    def _stored_values(self, first: int, calls: list[KeyedCall], items: Items) -> list[Any] | None:
        if calls[0].result is None:
            return None
        neighbours = self._neighbours.get(calls[0].result, {})
        review = partial(self._function.review, partial(self._units.files.source, first))
        take = self._function.take
        taken = [take(call, item, neighbours, review) for call, item in zip(calls, items, strict=True)]
        found = [reused for reused in taken if reused is not None]
        if len(found) < len(calls):
            return None
        if (output := self._units.output) is not None:
            for call, reused in zip(calls, found, strict=True):
                output.write(reused.printed, call.renaming)
        return [reused.value for reused in found]

    def _start_unit(self, first: int, group: list[KeyedCall], unit: MapUnit) -> Any:
        offset = unit.first - first
        calls = group[offset : offset + len(unit.calls)]
        chunksize = self._units.chunksize
        shape: Shape = "some" if chunksize is None else "one" if chunksize == 1 else "each"
        values = list(chain.from_iterable(unit.calls))
        is_unchanged = partial(self._is_unchanged, calls, unit.calls, unit.first)
        ResultRecord(self._run, self._function.reader, calls, shape, values, is_unchanged).attach(unit.files)
        return self._units.plan.start(unit)

    def _is_unchanged(self, calls: list[KeyedCall], items: Items, first: int) -> bool:
        """Check the items again, because a map has no copy of some. A copy's pickle may differ by itself."""
        identity = self._function.identity
        with self._lock:
            identity.refresh()
            return all(call.arguments for call in calls) and all(
                _is_scalar(item)
                or any(
                    identity.call(one, {}) == (call.arguments, call.fingerprint)
                    for one in (item, *self._originals[position : position + 1])
                )
                for position, (call, item) in enumerate(zip(calls, items, strict=True), first)
            )


def _is_scalar(item: Sequence[object]) -> bool:
    return SCALARS.issuperset(map(type, item))
