"""Deliver what a successful native call has changed beside the content of files.

Its empty folders always return, and its removals and execute bits with ``mirror=True``. A miner may have
invented them all. So only the places of ``writes=`` change, through no link, and only in versions that the
call had. A removed file moves to the backups, which never drop it.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterable, Mapping
from contextlib import AbstractContextManager, suppress
from pathlib import Path

from noria.client.files.delivery.backups import Backups, digest_of, guarded, is_open_for_writing
from noria.client.files.delivery.differences import EXECUTABLE, NEEDED, OTHER_NAME, PROTECTED, TWICE
from noria.client.files.inputs.snapshot import steps_of
from noria.client.files.output import expanded
from noria.client.files.places import WrittenPlaces
from noria.client.files.report import FolderChanges
from noria.client.files.spellings import folded
from noria.primitives.voice import tell


class ChangeWriter:
    """Applies the `FolderChanges` of one executor's calls. `PlaceWriter` calls it under its lock.

    Parameters
    ----------
    steady
        `PlaceWriter.steady`.
    needed
        The paths of ``files=``. They stay, because every later call would be refused without them.
    """

    def __init__(
        self,
        places: WrittenPlaces,
        backups: Backups,
        steady: AbstractContextManager[object],
        needed: Iterable[str],
    ) -> None:
        self._places = places
        self._backups = backups
        self._steady = steady
        self._needed = frozenset(needed)
        self._removed: dict[str, Path] = {}
        """The backup of each removed file."""

    def removable(
        self, changes: FolderChanges, sent: Mapping[str, str], written: Collection[str]
    ) -> tuple[list[str], dict[str, str]]:
        """Return the paths that may go, with the inner ones first, and why some others may not.

        The call was `sent` these versions, and returns the files `written`. A folder ends with a slash.
        """
        places = self._places
        tops = {name.rstrip("/") for name in changes.removed}
        if not tops or not places.mirror:
            return [], {}
        files = [name for name in sent if not tops.isdisjoint(steps_of(name)) and name not in written]
        # No call gets a hidden folder, and a repository breaks without some of its empty ones.
        folders = [name for name in changes.removed if name.endswith("/") and places.saved([name])]
        spellings = {folded(name): name for name in written}
        allowed = []
        reasons = {}
        for path in sorted([*files, *folders], reverse=True):
            name = path.rstrip("/")
            if not places.covers(name):
                continue
            if places.protects(name):
                reasons[name] = PROTECTED
            elif name in self._needed:
                reasons[name] = NEEDED
            elif self._has_other_name(name, tops, spellings.get(folded(name), name)):
                reasons[name] = OTHER_NAME
            elif name in self._removed and not os.path.lexists(places.path(name)):
                reasons[name] = TWICE
            else:
                allowed.append(path)
        permitted = changes.permit([path for path in allowed if path in sent])
        return [path for path in allowed if path in permitted or path not in sent], reasons

    def _has_other_name(self, name: str, removed: set[str], spelling: str) -> bool:
        """Return whether a path is only a link's target here, or a written file's other `spelling`."""
        places = self._places
        if places.link_in(name):
            return True
        # A place may be a link. To remove that at home would not touch its target.
        if any(os.path.islink(places.base / step) for step in removed.intersection(steps_of(name))):  # noqa: PTH114
            return True
        return spelling != name and os.path.lexists(places.path(spelling))

    def remove(self, path: str, sent: Mapping[str, str]) -> None:
        """Remove a `removable` path, if it is an empty folder or still the version that was sent."""
        name = path.rstrip("/")
        real = self._places.path(name)
        if not os.path.lexists(real):
            return
        if path.endswith("/"):
            with suppress(OSError), self._steady, self._places.parent_of(name) as folder:
                os.rmdir(real.name, dir_fd=folder)
            return
        with self._places.parent_of(name) as folder, self._steady, guarded(real.parent):
            if digest_of(real) == sent[name]:
                is_open = is_open_for_writing(real.stat())
                backup = self._backups.keep(name, real, sent[name], "", is_open=is_open)
                os.unlink(real.name, dir_fd=folder)
                self._removed[name] = backup

    def make_folders(self, changes: FolderChanges) -> None:
        """Create the call's empty folders. `Differences` names those that are still missing afterwards."""
        for name in self._plain(changes.folders):
            with suppress(OSError), self._steady, self._places.parent_of(name) as folder:
                os.mkdir(self._places.path(name).name, dir_fd=folder)

    def set_bits(
        self, changes: FolderChanges, sent: Mapping[str, str], written: Collection[str]
    ) -> dict[str, str]:
        """Give files the execute bits that they had in the call. Return why some still differ."""
        wanted = dict.fromkeys(changes.plain, False) | dict.fromkeys(changes.programs, True)
        allowed = set(self._plain((name for name in wanted if name in written or name in sent), written))
        reasons = {name: EXECUTABLE for name in wanted if name in sent and name not in allowed}
        for name in sorted(allowed):
            try:
                is_known = name in written or digest_of(self._places.path(name)) == sent[name]
                is_right = is_known and self._set_bit(name, is_program=wanted[name])
            except OSError:
                is_right = False
            if not is_right:
                reasons[name] = EXECUTABLE
        return reasons

    def _set_bit(self, name: str, *, is_program: bool) -> bool:
        path = self._places.path(name)
        with self._places.parent_of(name) as folder:
            status = os.lstat(path.name, dir_fd=folder)
            mode = status.st_mode & 0o777
            if bool(mode & stat.S_IXUSR) == is_program:
                return True
            # The file's other hard links may lie anywhere.
            if not self._places.mirror or status.st_nlink > 1 or _is_on_path(path):
                return False
            descriptor = os.open(path.name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=folder)
        try:
            # Whoever may read a program may run it.
            os.fchmod(descriptor, mode | (mode & 0o444) >> 2 if is_program else mode & 0o666)
        finally:
            os.close(descriptor)
        return True

    def conclude(self) -> None:
        """Say where the files are that have been removed since the last time."""
        if count := len(self._removed):
            name, backup = min(self._removed.items())
            more = f" and {count - 1:,} more, which {self._backups.journal} lists" if count > 1 else ""
            tell(f"calls have removed {name!r}{more}. Its content is in {backup}")
        self._removed.clear()

    def _plain(self, names: Iterable[str], own: Collection[str] = ()) -> list[str]:
        """Return the paths that lie in a place, behind no link, and may arrive under their own names."""
        saved = self._places.saved(names, own)
        return [name for name in saved if saved[name] == name and not self._places.link_in(name)]


def _is_on_path(path: Path) -> bool:
    """Return whether a shell would run this file by its bare name."""
    for folder in os.get_exec_path():
        with suppress(OSError):
            if path.parent.samefile(expanded(folder or ".")):
                return True
    return False
