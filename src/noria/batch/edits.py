"""Let a command resume although its lines have changed its own ``--files`` through ``--writes``.

A run's results belong to the files with which it began. Each edit is therefore logged before it is delivered.
A later run follows the log back from the present files. If that leads to the files of an earlier run, it
continues that run, and knows which lines' edits the files hold. The log has one JSON object on each line.
A removal counts as an edit whose new version is the empty string.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from noria.client.files.delivery.backups import Backups, chunks_of
from noria.client.files.output import Content, version_of
from noria.client.files.place_turns import Turn
from noria.client.files.places import versions_in, with_folders
from noria.client.resume.interrupted import bring_back_missing
from noria.primitives.disk.files import sync_folder
from noria.primitives.disk.storage_faults import writing
from noria.primitives.hashes import blake3
from noria.primitives.system.storage import sync_descriptor
from noria.primitives.voice import Once, tell
from noria.work.carried.lookup_guest import sent_name
from noria.work.files.manifest import CHUNK_BYTES, Entry, Folder
from noria.work.files.source import FolderSource

BACK: Final = (
    "{!r} is back after an earlier run removed it, and such files stay, because their lines' edits are not "
    "applied twice: to process them anew, use another --output-dir"
)


class _FirstFiles(msgspec.Struct, frozen=True, array_like=True):
    """The files with which a run began: the id of their folder, and a digest of their names and versions."""

    id: bytes
    versions: bytes


class _LoggedEdit(msgspec.Struct, frozen=True):
    """A file that a line has returned, and its versions. `old` is empty unless the file was sent."""

    first: _FirstFiles
    line: str
    name: str
    old: str
    new: str


class LineEdits:
    """The log at `path`, for a run whose units get the folder `inputs`.

    Attributes
    ----------
    removed
        The last version of each file that a line has removed in an earlier run.

    Raises
    ------
    OperationError
        Here and at a delivery, if the log cannot be read or written.
    """

    def __init__(self, path: Path, inputs: Folder) -> None:
        self._path = path
        present = versions_in(inputs)
        self._first = _FirstFiles(inputs.id, _digest(present))
        self._edited: defaultdict[str, set[str]] = defaultdict(set)
        """By line: the sent files that it has edited in an earlier run."""
        self._held: defaultdict[str, set[str]] = defaultdict(set)
        """By line: the files that still hold its edit."""
        self._removals: defaultdict[str, set[str]] = defaultdict(set)
        """By line: those of its edited files that it has removed."""
        self._once = Once()
        self.removed: dict[str, str] = {}
        for first, edits in reversed(_read(path).items()):
            versions, held = _rewound(present, edits)
            if _digest(versions) == first.versions:
                self._first = first
                for edit in filter(lambda edit: edit.old, edits):
                    self._edited[edit.line].add(edit.name)
                    if not edit.new:
                        self._removals[edit.line].add(edit.name)
                for edit in held:
                    self._held[edit.line].add(edit.name)
                    if edit.name not in present:
                        self.removed.setdefault(edit.name, edit.old)
                break

    @property
    def inputs_id(self) -> bytes:
        """The id of the folder with which the run began."""
        return self._first.id

    def with_removed(self, inputs: FolderSource, backups: Backups) -> FolderSource:
        """Add the `removed` files from the backups, so that a line gets them even if it runs again."""
        entries = [entry for entry in inputs.folder.entries if not entry.path.endswith("/")]
        folders = frozenset(entry.path[:-1] for entry in inputs.folder.entries if entry.path.endswith("/"))
        places = dict(inputs.places)
        for name, version in self.removed.items():
            path = backups.version(version)
            # If the user has deleted the backup, a line that needs the file fails as it would at home.
            with suppress(FileNotFoundError):
                chunks = chunks_of(path)
                entries.append(Entry(sent_name(name), path.stat().st_size, chunks))
                places |= {chunk: (path, index * CHUNK_BYTES) for index, chunk in enumerate(chunks)}
        folder = Folder(entries, bytes_max=sum(entry.size for entry in entries))
        return with_folders(replace(inputs, folder=folder, places=places, kept=backups.kept), folders)

    def is_lost(self, line: str) -> bool:
        """Return whether a file lacks an edit of this finished line, as it does once the user resets it.

        A removed file that is back may be a new one with equal content. If the line has entered the former
        one in a table, another run would remove it without a second entry. So the line stays finished.
        """
        lost = self._edited[line] - self._held[line]
        removals = self._removals[line]
        if lost and lost <= removals and self._edited[line] - removals:
            if self._once.claim(BACK):
                tell(BACK.format(min(lost)))
            return False
        return bool(lost)

    def watch(self, line: str, turn: Turn) -> None:
        """Log the edits of a line's call, and leave out those that the files already hold."""
        turn.pinned = turn.names & self._held[line]
        turn.before_place = partial(self._log, line, turn)
        turn.before_removal = partial(self._log_removals, line, turn)

    def _log(self, line: str, turn: Turn, files: Mapping[str, Content]) -> Mapping[str, Content]:
        files = {name: file for name, file in files.items() if name not in turn.pinned}
        self._append(line, turn, {name: version_of(file) for name, file in files.items()})
        return files

    def _log_removals(self, line: str, turn: Turn, names: Collection[str]) -> None:
        self._append(line, turn, {name: "" for name in names if name not in self.removed})

    def _append(self, line: str, turn: Turn, after: Mapping[str, str]) -> None:
        before = versions_in(turn.sent)
        edits = [
            _LoggedEdit(self._first, line, name, before.get(name, ""), new) for name, new in after.items()
        ]
        if not edits:
            return
        with writing(self._path), self._path.open("ab") as log:
            is_new = not log.tell()
            # A full disk may have cut the last line.
            log.write(b"\n" + msgspec.json.Encoder().encode_lines(edits))
            log.flush()
            sync_descriptor(log.fileno())
            if is_new:
                sync_folder(self._path.parent)


def log_beside(results: Path) -> Path:
    """Return the path of a results file's log. Whoever has deleted that file wants all edits made again."""
    path = results.parent / f".{results.name}.edits"
    bring_back_missing(path)
    if not bring_back_missing(results) and os.path.lexists(path):
        with writing(path):
            path.unlink()
    return path


def _read(path: Path) -> dict[_FirstFiles, list[_LoggedEdit]]:
    """Return the edits of each run. A damaged line is left out: it was cut before its edit was delivered."""
    runs: dict[_FirstFiles, list[_LoggedEdit]] = {}
    with writing(path), suppress(FileNotFoundError), path.open("rb") as log:
        for line in log:
            with suppress(msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
                edit = msgspec.json.decode(line, type=_LoggedEdit)
                runs.setdefault(edit.first, []).append(edit)
    return runs


def _rewound(
    present: Mapping[str, str], edits: list[_LoggedEdit]
) -> tuple[dict[str, str], list[_LoggedEdit]]:
    """Undo the edits that have led to the present versions. Return the first versions, and these edits.

    Of two edits that give equal files, the later one counts, because the earlier one never arrived.
    """
    versions = dict(present)
    held = []
    for edit in reversed(edits):
        if versions.get(edit.name, "") == edit.new:
            versions[edit.name] = edit.old
            held.append(edit)
    return versions, held


def _digest(versions: Mapping[str, str]) -> bytes:
    return blake3(msgspec.msgpack.encode(sorted(pair for pair in versions.items() if pair[1])))
