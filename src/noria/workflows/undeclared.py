"""Puts the files that jobs write without declaring them into the project, and remembers those that it cannot.

A miner chooses their names. So only data returns, only to places that the workflow points to, and it replaces
nothing but what miners have made. Any other change is *lost*: later jobs get a stand-in for it.
"""

from __future__ import annotations

import filecmp
import json
import os
import re
import shutil
import threading
import time
from collections.abc import Callable, Collection, Set
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from noria.client.files import output
from noria.client.files.declared import DeclaredOutputs
from noria.client.files.outside import OutsideNames, script_name
from noria.primitives.disk.files import write_atomically
from noria.primitives.errors import InvalidOption
from noria.workflows.inputs import CODE_SUFFIXES, is_hidden, normal_name
from noria.workflows.listing import STATE, ProjectListing
from noria.workflows.orders import FOLDER, REMOVED, Change, JobReport

RECORDS_MAX: Final = 100_000
SIZE_MAX: Final = 1 << 40
RETURNED: Final = -4
REMODED: Final = -5
"""The sizes in the record of a file that has returned, and of a path of which only a new mode is lost."""
PLAIN_NAME: Final = re.compile(r"(?!-)(?!.*[/ ]-)[\w ./,+=@%:-]+")
"""A name may become a wildcard, and so a part of a local rule's command."""
READ_UNASKED: Final = re.compile(r"(\A|/)(profiles(/|\Z)|snakefile\Z)|\.(smk|lock|pin\.txt)\Z")
"""Snakemake and Noria take rules, settings and packages from such files."""
SUFFIXES: Final = tuple(suffix.lower() for suffix in (*CODE_SUFFIXES, *output.CODE_SUFFIXES))


class _Record(NamedTuple):
    """A job's change. The time of a file that has returned is that of this machine's copy; a folder has 0."""

    size: int
    time_ns: int
    mode: int = 0
    text: str = ""


class Arrival(NamedTuple):
    """The paths of a job that have `returned`, that are `lost`, and that another job has `clashed` with."""

    returned: set[str]
    lost: list[str]
    clashed: list[str]


class UndeclaredFiles:
    """The record outlasts a run, since the job that reads such a file may belong to the next.

    One thread may `take` reports while another plans jobs.

    Attributes
    ----------
    turn
        The number of reports that this run has taken.
    """

    def __init__(self) -> None:
        self._path = STATE / "undeclared.json"
        self._lock = threading.Lock()
        self._records: dict[str, _Record] = {}
        self._turns: dict[str, int] = {}
        self.turn = 0
        with suppress(OSError, ValueError, TypeError, AttributeError):
            stored = json.loads(self._path.read_bytes())
            self._records = {
                name: _Record(int(size), int(time_ns), int(mode), str(text))
                for name, (size, time_ns, mode, text) in stored.items()
            }

    def take(
        self,
        report: JobReport,
        side_folder: Path,
        turn: int,
        intermediate: Set[str],
        may_write: Callable[[str], bool],
    ) -> Arrival:
        """Apply the undeclared changes of a job that was planned at a `turn`.

        It may change its `intermediate` inputs. `may_write` says whether the workflow points to another path.
        """
        now = time.time_ns()
        remoded = {_key(name): mode for name, mode in report["remoded"].items() if _is_normal(name)}
        new = {name: _Record(REMODED, now, mode & 0o777) for name, mode in remoded.items()}
        new = {name: record for name, record in new.items() if os.path.lexists(name) and not self.holds(name)}
        appended = set(map(_key, report["appended"]))
        own = set(map(_key, intermediate))
        clashed = set()
        rows = [
            (_key(row[0]), index, row) for index, row in enumerate(report["changes"]) if _is_plausible(row)
        ]
        # A folder can only be removed after its files.
        for name, index, (_, size, mode, text) in sorted(rows, reverse=True):
            copy = side_folder / str(index)
            is_file = size >= 0 and not text and copy.is_file() and not copy.is_symlink()
            is_whole = is_file and name not in appended
            # This job has not seen that change, so one of the two would be missing from the file.
            if is_whole and self._turns.get(name, 0) > turn:
                clashed.add(name)
            new[name] = _Record(size, now, mode & 0o777, text)
            with suppress(OSError, InvalidOption):
                if is_whole and self._has_same(name, copy) and not mode & 0o111:
                    del new[name]
                elif name in own and name not in clashed and (is_whole or size == REMOVED):
                    _replace(name, copy if is_whole else None)
                    new[name] = _Record(RETURNED, _time_ns(name) or 0)
                elif name in clashed or size == REMOVED:
                    self._remove(name)
                elif is_file and not mode & 0o111 and may_write(name):
                    new[name] = self._put(name, copy, is_end=not is_whole) or new[name]
                elif size == FOLDER and (Path(name).is_dir() or may_write(name)):
                    _checked_place(f"{name}/new").parent.mkdir(parents=True, exist_ok=True)
                    new[name] = _Record(RETURNED, 0)
        self._note(new)
        lost = {name for name, record in new.items() if self._is_lost(name, record)} - clashed
        lost -= {name.rpartition("/")[0] for name in lost}
        returned = {name for name, _, _ in rows if self.has_returned(name)}
        return Arrival(returned, sorted(lost), sorted(clashed))

    def has_returned(self, name: str) -> bool:
        """Return whether a file on this machine is still as a job has written it."""
        record = self._records.get(_key(name))
        if record is None or record.size != RETURNED:
            return False
        return _time_ns(name) == record.time_ns and Path(name).is_file()

    def holds(self, name: str) -> bool:
        """Return whether this machine lacks the latest version of a file."""
        record = self._records.get(_key(name))
        if record is None or record.size in (RETURNED, REMODED):
            return False
        time_ns = _time_ns(name)
        return time_ns is None or (record.size != FOLDER and time_ns < record.time_ns)

    def outdated(self, paths: Set[str]) -> list[str]:
        """Return this machine's files at or below the `paths` that a job has since changed or removed."""
        starts = tuple("" if path == "." else f"{_key(path)}/" for path in paths)
        below = (name for name in self._snapshot() if f"{name}/".startswith(starts))
        return sorted(name for name in below if os.path.lexists(name) and self.holds(name))

    def amend(self, listing: ProjectListing, products: Collection[str]) -> list[str]:
        """Make a listing show what earlier jobs have left, except for a job's own `products`.

        Return the listed files that jobs have written.
        """
        own = tuple(f"{_key(name)}/" for name in products)
        records = {name: one for name, one in self._snapshot().items() if not f"{name}/".startswith(own)}
        if not records:
            return []
        held = {name: record for name, record in records.items() if self.holds(name)}
        modes = {name: record.mode for name, record in records.items() if _has_old_mode(name, record)}
        rows = ((_key(row[0]), *row) for row in listing.rows)
        listing.rows = [
            (name, size, modes.get(key, mode), at) for key, name, size, mode, at in rows if key not in held
        ]
        for name, (size, time_ns, mode, text) in held.items():
            listing.links.pop(name, None)
            listing.detours.pop(name, None)
            if text and not os.path.isabs(name):  # noqa: PTH117
                listing.links[name] = text
            elif size != REMOVED:
                listing.rows.append((os.path.relpath(name), size, mode, time_ns))
        written = {name for name, record in records.items() if record.size != REMODED}
        return [name for name, size, _, _ in listing.rows if size > 0 and _key(name) in written]

    def _snapshot(self) -> dict[str, _Record]:
        with self._lock:
            return dict(self._records)

    def _note(self, new: dict[str, _Record]) -> None:
        """Store records. The turn comes last, so that a job which is being planned counts as earlier."""
        if not new:
            return
        with self._lock:
            self._records = dict(list((self._records | new).items())[-RECORDS_MAX:])
        self._turns |= dict.fromkeys(new, self.turn + 1)
        self.turn += 1
        STATE.mkdir(parents=True, exist_ok=True)
        write_atomically(self._path, json.dumps(self._records).encode(), sync="nothing")

    def _has_same(self, name: str, copy: Path) -> bool:
        return not self.holds(name) and Path(name).is_file() and filecmp.cmp(name, copy, shallow=False)

    def _put(self, name: str, copy: Path, *, is_end: bool) -> _Record | None:
        """Return a file's record if its `copy` has become the file, or the end of the file."""
        path = _checked_place(name)
        if not self.has_returned(name) and (is_end or os.path.lexists(path)):
            return None
        if is_end:
            with copy.open("rb") as source, path.open("ab") as target:
                shutil.copyfileobj(source, target)
        else:
            path.parent.mkdir(parents=True, exist_ok=True)
            # The mode in the report may be another than that with which the copy has come.
            copy.chmod(copy.stat().st_mode & 0o666)
            shutil.move(copy, path)
        return _Record(RETURNED, path.stat().st_mtime_ns)

    def _remove(self, name: str) -> None:
        """Remove a file or an empty folder if it has returned."""
        if self.has_returned(name):
            Path(name).unlink()
        elif self._records.get(name) == _Record(RETURNED, 0):
            Path(name).rmdir()

    def _is_lost(self, name: str, record: _Record) -> bool:
        if record.size == REMOVED:
            return os.path.lexists(name)
        return record.size == REMODED or self.holds(name)


def is_data(name: str) -> bool:
    """Return whether nothing on this machine would run a file of this relative name, or read it unasked."""
    # Some disks ignore case and final dots.
    folded = name.casefold().rstrip(". ")
    is_code = folded.endswith(SUFFIXES) or READ_UNASKED.search(folded)
    return not is_code and not is_hidden(name) and bool(PLAIN_NAME.fullmatch(name))


def _checked_place(name: str) -> Path:
    """Return the real path of a file, or raise `InvalidOption` as for a declared output."""
    outside = OutsideNames(Path.cwd(), is_native=True, mirror=True)
    [path] = DeclaredOutputs([name], outside).locate().values()
    return path


def _replace(name: str, copy: Path | None) -> None:
    """Replace or remove a file. It keeps its mode."""
    path = _checked_place(name)
    if copy is None:
        path.unlink()
    else:
        shutil.copymode(path, copy)
        shutil.move(copy, path)


def _key(name: str) -> str:
    """Return a path's name in the record, which is absolute if it lies outside the project."""
    if name.startswith(("/", ".")):
        return normal_name(os.path.abspath(script_name(name)))  # noqa: PTH100 - it keeps links
    return name


def _time_ns(name: str) -> int | None:
    try:
        return os.lstat(name).st_mtime_ns
    except OSError:
        return None


def _has_old_mode(name: str, record: _Record) -> bool:
    """Return whether a job has changed a path's mode, and this machine has not changed the path since."""
    with suppress(OSError):
        return record.size == REMODED and os.lstat(name).st_ctime_ns < record.time_ns
    return False


def _is_normal(name: str) -> bool:
    return name.isprintable() and len(name) < 1024 and name == os.path.normpath(name) and name != "."


def _is_plausible(change: Change) -> bool:
    name, size, _, text = change
    has_size = 0 <= size <= SIZE_MAX or size in (REMOVED, FOLDER)
    return _is_normal(name) and text.isprintable() and len(text) < 4096 and has_size
