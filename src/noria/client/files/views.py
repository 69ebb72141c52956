"""The files of a view with the options ``files`` and ``outputs``. It shares all else with its executor."""

from __future__ import annotations

import os
from collections.abc import Hashable, Iterable
from copy import copy
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from noria.client.files.declared import DeclaredOutputs
from noria.client.files.delivery.outputs import OutputWriter
from noria.client.files.executor_files import AnyPath, ExecutorFiles
from noria.client.files.hub.cache import is_model
from noria.client.files.inputs.hidden import WHOLE_SCHEME
from noria.client.files.inputs.snapshot import Mounts, Snapshot
from noria.client.files.places import WRITABLE, paths_of, with_folders
from noria.client.files.unit_files import UnitFiles
from noria.primitives.errors import InvalidOption
from noria.work.carried.lookup_guest import sent_name


@dataclass(frozen=True, slots=True)
class ExpectedOutputs:
    """What one call must return, what writes that, and the trees that the call was `sent`."""

    declared: DeclaredOutputs
    writer: OutputWriter
    sent: Mounts

    def sent_names(self) -> set[str]:
        """Return the manifest's names of all that was sent, without the folders that only lead there."""
        return {(top + name).strip("/") for top, tree in self.sent.items() for name in tree.details}

    def newest_ns(self) -> int:
        """Return the latest time of a sent file or folder."""
        return max((row[0] for tree in self.sent.values() for row in tree.details.values()), default=0)


class ViewFiles(ExecutorFiles):
    """Adds `files` to those of an executor or another view. `outputs` replaces its list, unless it is None.

    Raises
    ------
    TypeError, ValueError
        If an option is invalid.
    """

    def __init__(
        self, parent: ExecutorFiles, files: Iterable[AnyPath] | None, outputs: Iterable[AnyPath] | None
    ) -> None:
        vars(self).update(vars(parent))
        self._path_names = copy(self._path_names)
        self.named = copy(self.named)
        # The links that this view's calls need, and the user's consent to them, concern no other call.
        self.outside = self.outside.copy()
        self._path_names.outside = self.named.outside = self.outside
        if outputs is not None:
            declared = DeclaredOutputs(outputs, self.outside)
            self.declared = declared if declared.names else None
            usual = self.places.covers if self.places else declared.covers
            self._path_names.is_written = declared.covers if declared.names else usual
        located = self.declared.locate() if self.declared else {}
        self.named.output_folders = {str(path) for name, path in located.items() if name.endswith("/")}
        if files is not None:
            self._add(files)
        self._has_folder |= files is not None or self.declared is not None

    def _add(self, files: Iterable[AnyPath]) -> None:
        if isinstance(files, str | bytes) or not isinstance(files, Iterable):
            raise TypeError(f'files must be a list of paths, such as ["data"], not {files!r:.80}')
        names = list(files)
        if model := next(filter(is_model, names), None):
            raise InvalidOption("files", f"names the model {model!r}: give it to the executor, not to a view")
        if self._is_fixed:
            raise InvalidOption("files", "cannot add to the folder of use_folder(): put the files in there")
        whole = [name for name in names if isinstance(name, str) and name.startswith(WHOLE_SCHEME)]
        plain = [name for name in names if name not in set(whole)]
        self.named.add(plain, [name.removeprefix(WHOLE_SCHEME) for name in whole])

    def _is_result_folder(self, path: Path) -> bool:
        folders = self.named.output_folders
        is_folder = bool(folders) and os.path.isdir(path)  # noqa: PTH112 - it never raises
        is_output = is_folder and str(path.parent.resolve() / path.name) in folders
        return is_output or super()._is_result_folder(path)

    def unit(
        self, kind: Hashable, snapshot: Snapshot, mounts: Mounts, calls: int = 1, **options: Any
    ) -> UnitFiles:
        """Act like `ExecutorFiles.unit`. With outputs, nothing goes to ``writes=`` or ``output=``."""
        if self.declared is None:
            return super().unit(kind, snapshot, mounts, calls, **options)
        alone = copy(self)
        alone.line = alone.writer = None
        unit = ExecutorFiles.unit(alone, kind, snapshot, mounts, calls, **options)
        unit.outputs = ExpectedOutputs(self.declared, self.output_writer, {**snapshot.shared, **mounts})
        unit.deliver = self._receiver
        assert unit.source is not None
        names = (name.removesuffix("/") for name in self.declared.names)
        if edited := paths_of(unit.source.folder).intersection(names):
            marks = frozenset(f"{WRITABLE}/{sent_name(name)}" for name in edited)
            unit.source = with_folders(unit.source, marks)
        return unit
