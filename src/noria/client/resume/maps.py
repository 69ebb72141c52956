"""Resume a map call by call, because the borders of its chunks differ between runs."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, groupby
from typing import Any

from noria.client.dispatch.backend import Items, MapUnit
from noria.client.dispatch.dispatcher import MapUnits
from noria.client.files.errors import FileChanged
from noria.client.maps.mapping import Group
from noria.client.resume.function import ResumedFunction
from noria.client.resume.record import ResultRecord
from noria.client.resume.tables import KeyedCall, Shape
from noria.work.guest.encoder import SCALARS


@dataclass(frozen=True, slots=True)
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
            for position, item in enumerate(items, first):
                try:
                    call = self._function.keyed((item, {}), *self._units.files.source(position))
                except (ValueError, TypeError, FileChanged):
                    # Its unit raises this error in place of the result.
                    call = self._function.unkeyed()
                self._run.look_up(self._function.name, call)
                self._calls[position] = call
                if call.earlier is not None and call.result is not None and not _is_scalar(item):
                    self._neighbours[call.result][call.earlier.position] = item

    def _stored_values(self, first: int, calls: list[KeyedCall], items: Items) -> list[Any] | None:
        if calls[0].result is None:
            return None
        neighbours = self._neighbours.get(calls[0].result, {})
        take = partial(self._run.values.take, self._function.reader)
        taken = [take(call, item, neighbours) for call, item in zip(calls, items, strict=True)]
        if taken[0] is not None:
            self._function.review(taken[0], partial(self._units.files.source, first))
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
        is_unchanged = partial(self._is_unchanged, calls, unit.calls)
        ResultRecord(self._run, self._function.reader, calls, shape, values, is_unchanged).attach(unit.files)
        return self._units.plan.start(unit)

    def _is_unchanged(self, calls: list[KeyedCall], items: Items) -> bool:
        """Check the items again, because a unit is encoded long after ``map`` has returned."""
        identity = self._function.identity
        with self._lock:
            identity.refresh()
            return all(call.arguments for call in calls) and all(
                _is_scalar(item) or identity.call(item, {}) == (call.arguments, call.fingerprint)
                for call, item in zip(calls, items, strict=True)
            )


def _is_scalar(item: Sequence[object]) -> bool:
    return SCALARS.issuperset(map(type, item))
