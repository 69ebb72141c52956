"""The files of one map's calls."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from itertools import groupby
from typing import Any, TypeAlias

from noria.client.files.arguments import paths_in
from noria.client.files.errors import FileChanged, NeedsOwnUnit
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.snapshot import Mounts, Snapshot
from noria.client.files.unit_files import UnitFiles
from noria.client.maps.mapping import Group, chunked, numbered
from noria.work.files.source import FolderSource
from noria.work.guest.encoder import SCALARS

Arguments: TypeAlias = tuple[Any, ...]


class MapFiles:
    """Gives a map's calls their folders, and keeps each call with a folder out of the groups.

    A list of calls gets the files as they are now, so a refusal comes before any payment. An iterator's call
    gets them as they are when it is consumed, and a refusal replaces its result.

    Raises
    ------
    CannotTravel, ValueError, FileChanged
        See `ExecutorFiles.call`.
    """

    def __init__(
        self,
        files: ExecutorFiles,
        function: Callable[..., Any],
        kind: Hashable,
        calls: list[Arguments] | Iterator[Arguments],
    ) -> None:
        self._files = files
        self._function = function
        self._kind = kind
        self._snapshot = snapshot = files.snapshot()
        self._own: dict[int, tuple[Snapshot, Mounts] | Exception] = {}
        """By position: the calls that have files of their own and no unit yet."""
        if not isinstance(calls, list):
            self._calls: Iterator[Arguments] = self._attach_lazily(calls)
            return
        trees = list(snapshot.shared.values())
        for index, call in enumerate(calls) if paths_in(calls) else ():
            calls[index], _, mounts = files.attach(snapshot, call, {})
            if mounts:
                self._own[index] = snapshot, mounts
                trees += mounts.values()
        files.read(trees)
        self._calls = iter(calls)

    def groups(self, size: Callable[[], int]) -> Iterator[Group]:
        """Yield the calls in groups of at most `size`."""
        for first, calls in numbered(chunked(self._calls, lambda: 1 if self._has_folder else size())):
            if len(calls) == 1 or not self._own:
                yield first, calls
                continue
            runs = groupby(range(first, first + len(calls)), lambda i: i if i in self._own else None)
            for indices in [list(run) for _, run in runs]:
                yield indices[0], [calls[index - first] for index in indices]

    def unit(self, first: int, calls: list[Arguments]) -> UnitFiles:
        """Return the files of a unit with these calls, or raise `NeedsOwnUnit` or the call's refusal."""
        if len(calls) > 1 and self._has_folder:
            raise NeedsOwnUnit
        own = self._own.pop(first, (self._snapshot, {}))
        if isinstance(own, Exception):
            raise own
        unit = self._files.unit(self._kind, *own, len(calls), has_future=False)
        self._files.check_lookups(self._function, self._kind, calls[0], {}, unit)
        return unit

    def source(self, position: int) -> FolderSource | None:
        """Return the folder of a call that has no unit yet, or raise its refusal."""
        own = self._own.get(position, (self._snapshot, {}))
        if isinstance(own, Exception):
            raise own
        return self._files.source(self._kind, *own)

    def skip(self, position: int) -> None:
        """Forget a call that gets no unit."""
        self._own.pop(position, None)

    @property
    def _has_folder(self) -> bool:
        return self._files.has_folder(self._kind)

    def _attach_lazily(self, calls: Iterator[Arguments]) -> Iterator[Arguments]:
        for index, call in enumerate(calls):
            is_plain = SCALARS.issuperset(map(type, call)) or not paths_in(call)
            yield call if is_plain and not self._snapshot.shared else self._attach_now(index, call)

    def _attach_now(self, index: int, call: Arguments) -> Arguments:
        try:
            snapshot = self._files.snapshot()
            call, _, mounts = self._files.attach(snapshot, call, {})
            self._files.read([*snapshot.shared.values(), *mounts.values()])
            if mounts or snapshot.shared:
                self._own[index] = snapshot, mounts
        except (ValueError, FileChanged) as error:
            self._own[index] = error
        return call
