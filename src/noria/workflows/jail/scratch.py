"""Finds what a job leaves in the jail's own folders for scratch files, and shows it the user's home folder.

On the user's machine, the next job would find such files. Here, it may have another jail, so it gets
stand-ins for them.
"""

from __future__ import annotations

import os
import re
import shutil
import stat
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from noria.workflows.jail.orders import FOLDER, Change, Listed

TEMPORARY: Final = ("/tmp", "/dev/shm")
LEFT_MAX: Final = 100
"""The upper paths come first, and a later job that reads any of them fails."""
LITTER: Final = re.compile(r"^\.|cache|\.lock$|[-_.]noria\b|^(tmp[a-z\d]\w{7}|tmp\.\w{10}|Rtmp\w{6})\b")
"""Caches, what programs name after the jail's user, and the random names of Python, mktemp and R."""


class ScratchSpace:
    """The temporary folders and the home folder, during a job whose project lies in the `mount`.

    `users_home` is the path of the user's own home folder.
    """

    def __init__(self, users_home: str, mount: str) -> None:
        self._home = os.path.expanduser("~")
        self._users_home = users_home
        self._mount = mount
        self._names: dict[str, str] = {}
        """The listed name of each stand-in in the home folder."""
        self._taken: set[str] = set()
        """The paths that do not belong to the scratch space, such as the way to the project."""
        self._laid: set[str] = set()

    def prepare(self, real_home: str) -> None:
        """Empty the home folder of all but caches, and `link_home`."""
        # A jail keeps this folder, so a result would otherwise depend on which jobs it has run.
        for path in _paths_in(self._home):
            if os.path.islink(path) or _is_left(path):
                shutil.rmtree(path, ignore_errors=True)
                with suppress(OSError):
                    os.unlink(path)
        self._taken = {path for folder in TEMPORARY for path in _paths_in(folder)}
        self.link_home(real_home)

    def link_home(self, real_home: str) -> None:
        """Link the home folder to what the job has of the user's.

        If that is a link itself, the project lies below its target, the `real_home`.
        """
        for path in filter(self._is_shown, _paths_in(real_home) + _paths_in(self._users_home)):
            with suppress(FileExistsError):
                os.symlink(path, os.path.join(self._home, os.path.basename(path)))
        self._taken.update(filter(os.path.islink, _paths_in(self._home)))

    def home_rows(self, listing: list[Listed]) -> list[Listed]:
        """Return the outside rows in the user's home folder, as the job reaches them through ``~``."""
        rows = []
        for name, size, mode, time_ns in (row for row in listing if row[0].startswith(("/", "../"))):
            below = os.path.relpath(name, self._users_home)
            top = os.path.join(self._home, below.partition("/")[0])
            if not below.startswith(".") and top not in self._taken:
                place = os.path.join(self._home, below)
                self._names[place] = name
                rows.append((place, size, mode, time_ns))
        return rows

    def names_of(self, places: Iterable[str]) -> list[str]:
        """Return the listed names of some stand-ins."""
        return [self._names.get(place, place) for place in places]

    def watch(self) -> None:
        """Note the folders that exist before the steps run."""
        self._laid = set(filter(os.path.isdir, self._found(None)))

    def left(self) -> list[Change]:
        """Return what the steps have left, by its path on the user's machine. The stand-ins must be gone."""
        changes = []
        for path in self._found(LEFT_MAX):
            status = os.lstat(path)
            size = FOLDER if stat.S_ISDIR(status.st_mode) else status.st_size
            is_in_home = path.startswith(f"{self._home}/")
            name = self._users_home + path.removeprefix(self._home) if is_in_home else path
            changes.append((name, size, status.st_mode & 0o777, ""))
        return changes

    def _found(self, count: int | None) -> list[str]:
        """Return the first paths that a step or a stand-in has made."""
        found = []
        folders = [self._home, *TEMPORARY]
        for folder in folders:
            paths = [path for path in _paths_in(folder) if path not in self._taken and _is_left(path)]
            found += [path for path in paths if path not in self._laid]
            folders += [path for path in paths if not os.path.islink(path) and os.path.isdir(path)]
            if count is not None and len(found) >= count:
                break
        return found[:count]

    def _is_shown(self, path: str) -> bool:
        """Return whether a path has arrived with the job, or leads to the project."""
        # Programs must be able to write to hidden folders, such as .cache.
        if os.path.basename(path).startswith(".") and os.path.isdir(path):
            return False
        real = os.path.realpath(path)
        return os.path.commonpath([real, self._mount]) in (real, self._mount)


def _is_left(path: str) -> bool:
    """Return whether a later job may look for a path. A pipe or a socket holds no data."""
    is_data = os.path.isfile(path) or os.path.isdir(path)
    return is_data and path.isprintable() and not LITTER.search(os.path.basename(path))


def _paths_in(folder: str) -> list[str]:
    try:
        return sorted(os.path.join(folder, name) for name in os.listdir(folder))
    except OSError:
        return []
