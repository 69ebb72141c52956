"""Finds what a job leaves in the jail's own folders for scratch files, and shows it the user's home folder.

On the user's machine, the next job would find such files. Here, it may have another jail, so it gets
stand-ins for them.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import stat
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import islice
from typing import Final

from noria.workflows.jail.links import users_path
from noria.workflows.jail.orders import FOLDER, HIDDEN_SCRATCH, Change, Listed

TEMPORARY: Final = ("/tmp", "/dev/shm")
LEFT_MAX: Final = 100
"""The upper paths come first, and a later job that reads any of them fails."""
HASHED_BYTES_MAX: Final = 1 << 20
LITTER: Final = re.compile(r"[-_.]noria\b|^(tmp[a-z\d]\w{7}|tmp\.\w{10}|Rtmp\w{6})\b")
"""What programs name after the jail's user, and the random names of Python, mktemp and R."""
STATE: Final = re.compile(r"(\A|/)\.|cache|\.lock$")
"""Programs keep their own state at such paths, so a stand-in would fail each later job that starts them."""
HOME_STATE: Final = (".cache", ".local/lib", ".local/state", ".nv", ".triton", ".noria-modules")
"""The caches in a home folder, and the user site, whose packages travel in another way. A jail keeps them."""
HOME_FOLDERS: Final = (".config", ".local/share")
"""A program that missed these would not go on to look for its own settings there."""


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
        self._caches = {f"{self._home}/{name}" for name in HOME_STATE}
        self._fixed = {f"{self._home}/{name}" for name in (".local", *HOME_FOLDERS)}

    def prepare(self, real_home: str) -> None:
        """Empty the home folder of all but caches, and `link_home`."""
        for name in HOME_FOLDERS:
            with suppress(OSError):
                os.makedirs(f"{self._home}/{name}")
        # A jail keeps this folder, so a result would otherwise depend on which jobs it has run.
        folders = [self._home]
        for folder in folders:
            for path in (path for path in _paths_in(folder) if path not in self._caches):
                if os.path.islink(path) or not os.path.isdir(path):
                    os.unlink(path)
                elif path in self._fixed:
                    folders.append(path)
                else:
                    shutil.rmtree(path, ignore_errors=True)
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
        self._laid = self._fixed.union(filter(os.path.isdir, self._found(lambda _: True)))

    def left(self) -> list[Change]:
        """Return what the steps have left, by its path on the user's machine. The stand-ins must be gone."""
        changes = []
        for path in islice(self._found(lambda path: not self._is_state(path)), LEFT_MAX):
            status = os.lstat(path)
            size = FOLDER if stat.S_ISDIR(status.st_mode) else status.st_size
            changes.append(
                (users_name(path, self._users_home), size, status.st_mode & 0o777, digest_of(path))
            )
        for path in islice(filter(self._is_state, self._found(lambda _: True)), LEFT_MAX):
            changes.append((users_name(path, self._users_home), HIDDEN_SCRATCH, 0, digest_of(path)))
        return changes

    def _found(self, is_wanted: Callable[[str], bool]) -> Iterator[str]:
        """Yield the paths that a step or a stand-in has made, but none at or below an unwanted one."""
        folders = [self._home, *TEMPORARY]
        passed = self._taken | self._caches
        for folder in folders:
            paths = [
                one for one in _paths_in(folder) if one not in passed and is_wanted(one) and _is_left(one)
            ]
            yield from (path for path in paths if path not in self._laid)
            folders += [path for path in paths if not os.path.islink(path) and os.path.isdir(path)]

    def _is_state(self, path: str) -> bool:
        return bool(STATE.search(path.removeprefix(self._home)))

    def _is_shown(self, path: str) -> bool:
        """Return whether a path has arrived with the job, or leads to the project."""
        # Programs must be able to write to hidden folders, such as .cache.
        if os.path.basename(path).startswith(".") and os.path.isdir(path):
            return False
        real = os.path.realpath(path)
        return os.path.commonpath([real, self._mount]) in (real, self._mount)


def digest_of(path: str) -> str:
    """Return the hash of a small file; nothing for any other path."""
    with suppress(OSError):
        if os.path.isfile(path) and os.path.getsize(path) <= HASHED_BYTES_MAX:
            with open(path, "rb") as file:
                return hashlib.sha256(file.read(HASHED_BYTES_MAX)).hexdigest()
    return ""


def users_name(place: str, users_home: str) -> str:
    """Return the path that a normal, absolute place has on the user's machine, also in the home folder."""
    home = os.path.expanduser("~")
    path = users_path(place)
    return users_home + path.removeprefix(home) if path.startswith(f"{home}/") else path


def _is_left(path: str) -> bool:
    """Return whether a later job may look for a path. A pipe or a socket holds no data."""
    is_data = os.path.isfile(path) or os.path.isdir(path)
    return is_data and path.isprintable() and not LITTER.search(os.path.basename(path))


def _paths_in(folder: str) -> list[str]:
    try:
        return sorted(os.path.join(folder, name) for name in os.listdir(folder))
    except OSError:
        return []
