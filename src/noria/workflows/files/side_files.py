"""Puts the files that a job has written without declaring them into the project.

A miner chooses their names. So only data returns, and only to places that the workflow points to. Any other
change is *lost*, and `undeclared` remembers it.
"""

from __future__ import annotations

import filecmp
import os
import re
import shutil
import time
from collections.abc import Callable
from contextlib import suppress
from enum import Enum
from pathlib import Path
from typing import Final

from noria.client.files import output
from noria.client.files.declared import DeclaredOutputs
from noria.client.files.delivery.backups import Backups, digest_of
from noria.client.files.outside import OutsideNames
from noria.primitives.errors import InvalidOption
from noria.workflows.files.inputs import CODE_SUFFIXES, DOCUMENT_SUFFIXES, PATH_LENGTH_MAX, is_hidden
from noria.workflows.files.undeclared import (
    REMODED,
    RETURNED,
    RETURNED_FOLDER,
    SHARED,
    ChangeRecord,
    UndeclaredFiles,
    key_of,
    real_key_of,
)
from noria.workflows.jail.orders import FOLDER, HIDDEN_SCRATCH, REMOVED, Change, JobReport, Listed
from noria.workflows.jail.scratch import LEFT_MAX
from noria.workflows.results import restore_mode, restore_time

SIZE_MAX: Final = 1 << 40
NAME_BYTES_MAX: Final = 255
PLAIN_NAME: Final = re.compile(r"(?!-)(?!.*[/ ]-)[\w ./,+=@%:#()\[\]-]+")
"""A name may become a wildcard, and so a part of a local rule's command."""
READ_UNASKED: Final = re.compile(
    r"(\A|/)(profiles(/|\Z)|(snakefile|head)\Z)|\.(smk|pin\.txt|linux-.*\.lock)\Z|\.(dist|egg)-info(/|\Z)"
)
"""Snakemake, Python and Noria take rules, settings and packages from these. ``HEAD`` makes a repository."""
UNNAMED_RESULTS: Final = frozenset({"Rplots.pdf"})
"""R draws there unless a script names another file. Each job replaces it, so the last one's stays."""
SUFFIXES: Final = tuple(map(str.lower, (*CODE_SUFFIXES, *DOCUMENT_SUFFIXES, *output.CODE_SUFFIXES)))


class WriteRight(Enum):
    """What a job may do to a path."""

    NONE = "nothing"
    ADD = "create it, and change it if it has returned in this way"
    REPLACE = "also change or remove this machine's own version, which then goes to the backups"


class SideFiles:
    """Applies the undeclared changes in the `report` of a job that was planned at a `turn`.

    The job has seen the `listed` versions of the files.

    Attributes
    ----------
    returned, lost
        The files that are now here as the job has left them, and the paths that are not.
    stale
        Those of the lost of which this machine has an older content.
    clashed
        The files that another job has written at the same time.
    """

    def __init__(
        self,
        record: UndeclaredFiles,
        report: JobReport,
        turn: int,
        listed: list[Listed],
        right_to: Callable[[str], WriteRight],
    ) -> None:
        self._record = record
        self._report = report
        self._turn = turn
        self._seen_ns = {key_of(name): at for name, _, _, at in listed} if report["changes"] else {}
        self._right_to = right_to
        self._appended = set(map(key_of, report["appended"]))
        self._times = {key_of(name): time_ns for name, time_ns in report["times"].items() if _is_normal(name)}
        self.returned: set[str] = set()
        self.lost: list[str] = []
        self.stale: list[str] = []
        self.clashed: list[str] = []

    def take(self, folder: Path) -> None:
        """Apply and record the changes. The `folder` has the contents."""
        now = time.time_ns()
        modes = {key_of(name): mode for name, mode in self._report["remoded"].items() if _is_normal(name)}
        here = (name for name in modes if os.path.lexists(name) and not self._record.holds(name))
        new = {name: ChangeRecord(REMODED, now, modes[name] & 0o777) for name in here}
        changes = enumerate(self._report["changes"])
        rows = [(key_of(change[0]), index, change) for index, change in changes if _is_plausible(change)]
        odd = [change[0][:PATH_LENGTH_MAX] for change in self._report["changes"] if not _is_plausible(change)]
        absent = {name for name, _, _ in rows if not os.path.lexists(name)}
        # A folder can only be removed, or closed, after its files.
        for name, index, (_, size, mode, text) in sorted(rows, reverse=True):
            new[name] = ChangeRecord(size, now, mode & 0o777, text)
            with suppress(OSError, InvalidOption):
                if size == REMOVED:
                    self._remove(name)
                elif size == FOLDER:
                    new[name] = self._add_folder(name, mode, is_new=name in absent) or new[name]
                elif not text and self._has_written(name, folder / str(index), mode):
                    new[name] = ChangeRecord(RETURNED, Path(name).stat().st_mtime_ns)
                elif not text and self._is_same(name, folder / str(index)):
                    del new[name]
        # Other links may lead to a file whose new content is lost.
        edited = (name for name, record in new.items() if record.size >= 0 and Path(name).is_file())
        self._record.note({real_key_of(name): new[name] for name in edited} | new)
        self.returned = set(filter(self._record.has_returned, new))
        lost = {name for name, record in new.items() if self._is_lost(name, record)}
        self.lost = sorted(lost - {name.rpartition("/")[0] for name in lost} - {*self.clashed}) + odd
        self.stale = sorted(filter(os.path.isfile, (name for name in lost if new[name].size >= 0)))

    def _has_written(self, name: str, copy: Path, mode: int) -> bool:
        """Put a file's `copy`, or its new end, into place if the job may do that. Return whether so."""
        if not _is_own_file(copy):
            return False
        if name in self._appended:
            return self._append(name, copy)
        # The job has not seen that other change, so one of the two would be missing from the file.
        # Another run in this folder may have made it.
        is_unseen = Path(name).is_file() and Path(name).stat().st_mtime_ns != self._seen_ns.get(name)
        if name not in UNNAMED_RESULTS and (is_unseen or self._record.has_changed_since(name, self._turn)):
            self.clashed.append(name)
            if self._record.has_returned(name) and not self._is_same(name, copy):
                Path(name).unlink()
            return False
        # No miner may make a program, but an intermediate one stays one.
        is_new_program = mode & 0o111 and not (Path(name).is_file() and os.access(name, os.X_OK))
        is_free = self._is_open(name) if os.path.lexists(name) else self._right_to(name) != WriteRight.NONE
        if is_new_program or not is_free:
            return False
        path = self._backed_up(name, copy)
        path.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(copy, path)
        restore_mode(path, mode)
        if name in self._times:
            restore_time(path, self._times[name])
        return True

    def _append(self, name: str, end: Path) -> bool:
        if not self._record.has_returned(name):
            return False
        with end.open("rb") as source, _checked_place(name).open("ab") as target:
            shutil.copyfileobj(source, target)
        return True

    def _add_folder(self, name: str, mode: int, *, is_new: bool) -> ChangeRecord | None:
        """Create a folder, unless its files have done so. Return its record if a job has made it."""
        if is_new and (Path(name).is_dir() or self._right_to(name) != WriteRight.NONE):
            path = _checked_place(f"{name}/new").parent
            path.mkdir(parents=True, exist_ok=True)
            restore_mode(path, mode)
        is_made = is_new or self._record.get(name) == RETURNED_FOLDER
        return RETURNED_FOLDER if is_made and Path(name).is_dir() else None

    def _remove(self, name: str) -> None:
        if self._is_open(name):
            self._backed_up(name, None).unlink()
        elif self._record.get(name) == RETURNED_FOLDER or self._right_to(name) == WriteRight.REPLACE:
            # This fails for anything but an empty folder.
            Path(name).rmdir()

    def _is_same(self, name: str, copy: Path) -> bool:
        is_whole = name not in self._appended and _is_own_file(copy)
        is_current = Path(name).is_file() and not self._record.holds(name)
        return is_whole and is_current and filecmp.cmp(name, copy, shallow=False)

    def _is_open(self, name: str) -> bool:
        """Return whether the job may change an existing path."""
        if Path(name).is_symlink() or not Path(name).is_file():
            return False
        return self._record.has_returned(name) or self._right_to(name) == WriteRight.REPLACE

    def _backed_up(self, name: str, successor: Path | None) -> Path:
        """Return a file's real path. Keep its present version, unless a job has left that undeclared."""
        path = _checked_place(name)
        if path.exists() and not self._record.has_returned(name):
            digests = digest_of(path), digest_of(successor) if successor else ""
            Backups(Path.cwd()).keep(os.path.relpath(name), path, *digests, is_open=False)
        return path

    def _is_lost(self, name: str, record: ChangeRecord) -> bool:
        if record.size == REMOVED:
            return os.path.lexists(name)
        return record.size == REMODED or self._record.holds(name)


def note_scratch(record: UndeclaredFiles, left: list[Change], product: str) -> list[str]:
    """Record what the job with this `product` has `left` in its scratch space, and return the files."""
    now = time.time_ns()
    new = {}
    # A job reports this many plain paths, and as many hidden ones.
    for name, size, mode, text in left[: 2 * LEFT_MAX]:
        is_plausible = _is_plausible((name, 0 if size == HIDDEN_SCRATCH else size, mode, text))
        if is_plausible and key_of(name).startswith("/"):
            earlier = record.get(name)
            owner = SHARED if earlier and earlier.product not in ("", product) else product
            new[key_of(name)] = ChangeRecord(size, now, mode & 0o777, product=owner)
    record.note(new)
    return sorted(name for name in new if new[name].size >= 0 and record.holds(name))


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


def _is_own_file(copy: Path) -> bool:
    """Return whether a path in the side folder is a file there, and not one of the user's behind a link."""
    return copy.is_file() and not copy.is_symlink() and not copy.parent.is_symlink()


def _is_normal(name: str) -> bool:
    """Return whether later jobs could lay a stand-in of this name."""
    if len(name) > PATH_LENGTH_MAX or not name.isprintable():
        return False
    fits = all(len(part.encode()) <= NAME_BYTES_MAX for part in name.split("/"))
    return fits and name == os.path.normpath(name) and name != "."


def _is_plausible(change: Change) -> bool:
    name, size, _, text = change
    has_size = 0 <= size <= SIZE_MAX or size in (REMOVED, FOLDER)
    return _is_normal(name) and text.isprintable() and len(text) <= PATH_LENGTH_MAX and has_size
