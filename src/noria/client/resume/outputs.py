"""The files that a resume folder's calls have written to ``output``."""

from __future__ import annotations

import hashlib
import os
import stat
import threading
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path

from noria.client.files.output import UNIT_DIGITS, Content, OutputFolder, saved_names
from noria.client.resume.interrupted import bring_back
from noria.client.resume.program import ScriptRun
from noria.client.resume.report import ReuseReport
from noria.client.resume.tables import ResumeTables
from noria.primitives.voice import warn
from noria.work.files.manifest import CHUNK_BYTES


class OutputTracker:
    """Records which call wrote each file in the output folder, and moves outdated files away.

    A file is outdated if its call runs again. It then moves to `superseded`, because code that reads the
    whole output folder would count it beside its replacement. Files that the user has made or edited, and
    those of this run's results, always stay.

    Attributes
    ----------
    replaces_all
        Whether a call may displace the file of any earlier result, and not only those of its own key.
    """

    def __init__(
        self,
        output: OutputFolder,
        superseded: Path,
        tables: ResumeTables,
        script: ScriptRun,
        report: ReuseReport,
    ) -> None:
        self.path = output.path
        self.replaces_all = False
        self._finished: set[bytes] = set()
        """The keys of the calls that have their results."""
        self._output = output
        self._superseded = superseded
        self._tables = tables
        self._report = report
        self._lock = threading.Lock()
        self._current: set[str] = set()
        self._script = script

    def watch(self, folder_id: bytes) -> None:
        """Let the script's end warn of the files of calls that it no longer makes."""
        script = self._script
        if (folder_id, self.path) not in script.conclusions:
            query = "select name, key, digest from outputs where program = ? order by name"
            earlier = self._tables.query(query, script.name)
            script.conclusions[folder_id, self.path] = partial(_warn_of_left, script, self._output, earlier)

    def write(self, key: bytes, files: Mapping[str, Content], unit: bytes) -> dict[str, bytes]:
        """Write a call's files like `OutputFolder.write`, and return their digests."""
        names = saved_names(files)
        digests = {name: content_digest(files[name]) for name in names}
        with self._lock:
            new = []
            for name, saved in names.items():
                self._clear_spelling(key, saved)
                found = _file_digest(self._output, saved)
                if found not in (None, digests[name]) and (former := self._former_unit(key, saved, found)):
                    self._set_aside(saved, former)
                    found = None
                if found is None:
                    new.append((saved, key, digests[name], unit, self._script.name))
                self._claim([saved])
            # Record the files before they are written. After a kill between the two steps, they would
            # otherwise look like the user's own, which are never moved.
            if new:
                self._tables.write(("replace into outputs values (?, ?, ?, ?, ?)", new))
            self._output.write(files, unit)
        return digests

    def holds(self, key: bytes, digests: Mapping[str, bytes]) -> bool:
        """Return whether a result's files are still there, or raise `FileExistsError` for an edited one."""
        names = saved_names(digests)
        is_complete = True
        with self._lock:
            for name, saved in names.items():
                found = _file_digest(self._output, saved)
                if found == digests[name] or (
                    found is None and bring_back_saved(self.path / saved, digests[name])
                ):
                    continue
                if found is not None and digests[name] and not self._former_unit(key, saved, found):
                    raise FileExistsError(
                        f"{str(self.path / saved)!r} has changed since its call wrote it: undo that to reuse "
                        "the result, or move the file away to run the call again"
                    )
                is_complete = False
            if is_complete:
                self._claim(list(names.values()))
        return is_complete

    def finish(self, key: bytes, *, clears: bool) -> None:
        """Note that a call's files are in place. With `clears`, move away those of its earlier results."""
        self._finished.add(key)
        query = "select name, digest, unit from outputs where key = ?"
        with self._lock:
            for name, digest, unit in self._tables.query(query, key) if clears else ():
                # Executors count from zero, so another one of this script may have a call with this key.
                if self.path / name not in self._script.files and _file_digest(self._output, name) == digest:
                    self._set_aside(name, unit)

    def inherit(self, key: bytes, former: bytes) -> None:
        """Give a call the files that it wrote under a former key."""
        self._tables.write(("update outputs set key = ? where key = ?", [(key, former)]))
        # The calls that use its result or its files get new keys too, and must be able to replace their
        # files.
        self.replaces_all = True

    def conclude(self) -> list[str]:
        """Name the unedited files that only an earlier result of a finished call has."""
        # A script may have been renamed, or a call moved to another cell.
        others = self._tables.query("select name from outputs where program != ?", self._script.name)
        if moved := [(self._script.name, name) for (name,) in others if name in self._current]:
            self._tables.write(("update outputs set program = ? where name = ?", moved))
        return [
            name
            for name, key, digest in self._tables.query("select name, key, digest from outputs order by name")
            if key in self._finished
            and name not in self._current
            and _file_digest(self._output, name) == digest
        ]

    def _clear_spelling(self, key: bytes, name: str) -> None:
        """Move an earlier result's file away if this disk treats its name and the new one as the same."""
        other = self._output.spelling(name)
        if other == name or other.rpartition("/")[0] != name.rpartition("/")[0]:
            return
        if former := self._former_unit(key, other, _file_digest(self._output, other)):
            self._set_aside(other, former)

    def _set_aside(self, name: str, unit: bytes) -> None:
        self._output.move_out(name, self._superseded / unit.hex()[:UNIT_DIGITS] / name)
        self._report.announce(f"superseded files move from {str(self.path)!r} to {str(self._superseded)!r}")

    def _claim(self, names: list[str]) -> None:
        self._current.update(names)
        self._script.files.update(self.path / name for name in names)

    def _former_unit(self, key: bytes, name: str, digest: bytes | None) -> bytes | None:
        """Return the earlier unit that wrote a file, if the call with this key may displace the file."""
        rows = self._tables.query("select key, unit from outputs where name = ? and digest = ?", name, digest)
        if rows and name not in self._current and (self.replaces_all or rows[0][0] == key):
            return bytes(rows[0][1])
        return None


def warn_of_stale(names: Sequence[str], origin: str) -> None:
    """Warn of the files that earlier calls have left in the output folder, if there are any."""
    if names:
        more = f" and {len(names) - 1:,} more" if len(names) > 1 else ""
        warn(
            f"the output folder still has {names[0]!r}{more} from {origin}: delete them if they are "
            "outdated, or name another output folder",
            RuntimeWarning,
        )


def _warn_of_left(
    script: ScriptRun, output: OutputFolder, earlier: Sequence[tuple[str, bytes, bytes]]
) -> None:
    """Warn of the unedited files of the script's earlier runs whose calls this one has not made."""
    names = [
        name
        for name, key, digest in earlier
        if key not in script.keys
        and output.path / name not in script.files
        and _file_digest(output, name) == digest
    ]
    warn_of_stale(names, "calls that only an earlier run has made")


def bring_back_saved(path: Path, digest: bytes) -> bool:
    """Bring back a call's file that a script's restart has set aside, and return whether there was one."""
    return bring_back(path, lambda version: path_digest(version) == digest)


def content_digest(content: Content) -> bytes:
    """Return the digest by which a resume folder knows a returned file."""
    return _digest([content] if isinstance(content, bytes) else content.pieces())


def _file_digest(output: OutputFolder, name: str) -> bytes | None:
    return path_digest(output.path / name) if output.spelling(name) == name else None


def path_digest(path: Path) -> bytes | None:
    """Return None for a missing file, and a digest of no content for a link or a folder."""
    try:
        if not stat.S_ISREG(os.lstat(path).st_mode):
            return b"other"
        with path.open("rb") as file:
            return _digest(iter(partial(file.read, CHUNK_BYTES), b""))
    except (FileNotFoundError, NotADirectoryError):
        return None


def _digest(pieces: Iterable[bytes]) -> bytes:
    digest = hashlib.sha256()
    for piece in pieces:
        digest.update(piece)
    return digest.digest()
