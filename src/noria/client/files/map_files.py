"""The files of one map's calls."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from functools import partial
from itertools import groupby
from typing import Any, NamedTuple, TypeAlias

from noria.client.files.errors import FileChanged, NeedsOwnUnit
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.inputs.arguments import paths_in
from noria.client.files.inputs.snapshot import Mounts, Snapshot
from noria.client.files.renaming import UNCHANGED, Renaming
from noria.client.files.unit_files import UnitFiles
from noria.client.maps.mapping import Group, chunked, numbered
from noria.client.maps.reading import CopyItem, read_ahead
from noria.work.files.source import FolderSource
from noria.work.guest.encoder import SCALARS

Arguments: TypeAlias = tuple[Any, ...]


class _CallFiles(NamedTuple):
    """The files of one call of a map: the listing that it uses, its own trees, and its renamed paths."""

    snapshot: Snapshot
    mounts: Mounts
    renaming: Renaming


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
        self._own: dict[int, _CallFiles | Exception] = {}
        """By position: the calls that have files or renamed paths of their own, and no unit yet."""
        with files.steady:
            self._snapshot = files.snapshot()
            self._calls = self._attach_all(calls) if isinstance(calls, list) else self._attach_lazily(calls)

    def groups(self, size: Callable[[], int], copy: CopyItem | None = None) -> Iterator[Group]:
        """Yield the calls in groups of at most `size`. With `copy`, none waits for a slow iterator."""
        # The iterator may write its next item into the files of this one, so such a call starts first.
        cut = partial(read_ahead, lambda call: None if self._own else copy(call)) if copy else chunked
        for first, calls in numbered(cut(self._calls, lambda: 1 if self._has_folder else size())):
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
        try:
            snapshot, mounts, renaming = self._files_of(first)
        finally:
            self.skip(first)
        unit = self._files.unit(self._kind, snapshot, mounts, len(calls), renaming=renaming, has_future=False)
        self._files.check_lookups(self._function, self._kind, calls[0], {}, unit)
        return unit

    def source(self, position: int) -> tuple[FolderSource | None, Renaming]:
        """Return the folder and the renamed paths of a call that has no unit yet, or raise its refusal."""
        snapshot, mounts, renaming = self._files_of(position)
        return self._files.source(self._kind, snapshot, mounts), renaming

    def skip(self, position: int) -> None:
        """Forget a call that gets no unit."""
        self._own.pop(position, None)

    def _files_of(self, position: int) -> _CallFiles:
        own = self._own.get(position, _CallFiles(self._snapshot, {}, UNCHANGED))
        if isinstance(own, Exception):
            raise own
        return own

    @property
    def _has_folder(self) -> bool:
        return self._files.has_folder(self._kind)

    def _attach_all(self, calls: list[Arguments]) -> Iterator[Arguments]:
        trees = list(self._snapshot.shared.values())
        for index, call in enumerate(calls) if paths_in(calls) else ():
            calls[index], _, mounts, renaming = self._files.attach(self._snapshot, call, {})
            if mounts or renaming.names:
                self._own[index] = _CallFiles(self._snapshot, mounts, renaming)
                trees += mounts.values()
        self._files.read(trees)
        return iter(calls)

    def _attach_lazily(self, calls: Iterator[Arguments]) -> Iterator[Arguments]:
        for index, call in enumerate(calls):
            is_plain = SCALARS.issuperset(map(type, call)) or not paths_in(call)
            is_fixed = not self._snapshot.shared and self._files.places is None
            yield call if is_plain and is_fixed else self._attach_now(index, call)

    def _attach_now(self, index: int, call: Arguments) -> Arguments:
        try:
            with self._files.steady:
                snapshot = self._files.snapshot()
                call, _, mounts, renaming = self._files.attach(snapshot, call, {})
                self._files.read([*snapshot.shared.values(), *mounts.values()])
            if mounts or snapshot.shared or snapshot.folders or renaming.names:
                self._own[index] = _CallFiles(snapshot, mounts, renaming)
        except (ValueError, FileChanged) as error:
            self._own[index] = error
        return call
