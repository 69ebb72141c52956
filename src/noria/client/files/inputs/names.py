"""Choose the names under which calls get their `Path` arguments.

A relative path below the current folder keeps its name. Any other path is split into a *root*, which is
not sent, and the rest, which it keeps. An *alias* stands for the root::

    /home/ada/study/data/a.csv    /.noria/current-folder/data/a.csv    in /home/ada/study
    ../raw/b.csv                  /.noria/outer-folder/raw/b.csv

No name has a part of its root, so a project can move without changing the keys of ``resume``. One executor
never gives two files the same name, because a jail outlives a call, and may cache what it has read by path.

With ``mirror``, a call works under the current folder's own name, so a path needs an alias only if its
spelling would not lead to it there.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import filterfalse
from pathlib import Path
from typing import NamedTuple

from noria.client.files.inputs.snapshot import RESERVED
from noria.client.files.outside import SHARED_FOLDERS, OutsideNames
from noria.client.files.renaming import CURRENT, JAIL_FOLDER, OUTER, RENAMED, Renaming
from noria.client.files.spellings import real_path


class _Location(NamedTuple):
    """An absolute path without ``..``, as its resolved root and the rest."""

    root: Path
    rest: Path


class PathNames:
    """Names the paths of one executor's calls. Thread-safe.

    Attributes
    ----------
    base
        The current folder when the executor was created. `os.chdir` does not move it.
    outside
        The names of the options' paths. A path that is spelled like one of them keeps its name.
    is_written
        Says whether ``writes=`` covers a relative path.
    """

    def __init__(self, *, is_native: bool, mirror: bool = False) -> None:
        self.base = Path("/")
        # A program whose current folder was deleted can still make calls without files.
        with suppress(FileNotFoundError):
            self.base = Path.cwd()
        self.outside = OutsideNames(self.base, is_native=is_native, mirror=mirror)
        self.is_written: Callable[[str], bool] = lambda _name: False
        self._is_native = is_native
        self._mirror = mirror
        self._lock = threading.Lock()
        self._working: dict[str, Path] = {}
        """For each top-level name of the working folder, the folder that it has come from."""
        self._outer: dict[str, Path] = {}
        """The same for `OUTER`."""
        self._numbers: dict[Path, int] = {}
        """The roots that have needed an alias of their own."""

    def choose(self, existing: Sequence[Path], missing: Sequence[Path], shared: Collection[str]) -> Renaming:
        """Name the paths of one call. `shared` has the top-level names of ``files=``."""
        current = Path.cwd()
        renaming = Renaming(tuple(existing))
        if self._mirror:
            existing, missing = self._unmirrored(existing, missing)
        # After `os.chdir`, a relative path would have a false absolute name in a mirror of the first folder.
        keeps_relative = current == self.base or not self._mirror
        kept = {path for path in existing if keeps_relative and is_plain(path)}
        tops = {path.parts[0] for path in kept}
        with self._lock:
            is_shared = current != self.base and not tops.isdisjoint(shared)
            if is_shared or not _claim(self._working, tops, current):
                # After `os.chdir`, another folder has used one of these names. All paths get an alias, so
                # that neighbours stay together.
                kept.clear()
        resolve = lru_cache(None)(real_path)

        def locate(path: Path) -> _Location:
            whole = _without_dots(current / path)
            if whole.is_relative_to(self.base):
                return _Location(self.base, whole.relative_to(self.base))
            # A shell's name for the current folder may lead through a link.
            top = next(each for each in (whole, *whole.parents) if current.is_relative_to(resolve(each)))
            return _Location(resolve(top), whole.relative_to(top))

        locations = {
            path: locate(path) for path in existing if path not in kept and not self.outside.keeps(path)
        }
        sent = {root / rest for root, rest in locations.values()}
        outputs: set[Path] = set()
        for path in filterfalse(self.outside.keeps, filterfalse(is_plain, missing)):
            with suppress(ValueError):  # It has a NUL.
                root, rest = locate(path)
                if self.outside.sent_as(root / rest) or not sent.isdisjoint((root / rest).parents):
                    locations[path] = _Location(root, rest)
                elif path.is_absolute() and self._is_private(root):
                    locations[path] = _Location(root, rest)
                    outputs.add(path)
        aliases = self._aliases(locations.values())
        for path, (root, rest) in locations.items():
            alias = aliases[root]
            if self._is_native and alias == CURRENT and (path in outputs or self.is_written(str(rest))):
                alias = JAIL_FOLDER
            if alias == CURRENT and self.outside.working_folder and is_plain(rest):
                # Only the working folder has the outside paths above it.
                alias = JAIL_FOLDER if self._is_native else Path(self.outside.working_folder)
            if level := self.outside.sent_as(root / rest).partition("/")[0]:
                # The path joins its neighbours, so that the call can reach them from it.
                alias = Path(JAIL_FOLDER if self._is_native else "/", level)
            renaming.add(path, alias, root, rest)
        return renaming

    def is_mirrored(self, path: Path) -> bool:
        """Return whether a path is absolute, and leads into the working folder of a call with ``mirror``."""
        return self._mirror and path.is_relative_to(self.base) and is_plain(path.relative_to(self.base))

    def _unmirrored(self, existing: Sequence[Path], missing: Sequence[Path]) -> tuple[list[Path], list[Path]]:
        """Let paths keep their spelling under ``mirror``, and return those that may still need an alias."""
        with self._lock:
            near = [path for path in missing if self.outside.sent_as(path)]
            for path in filterfalse(self.is_mirrored, filterfalse(is_plain, (*existing, *near))):
                self.outside.admit(path)
        return list(filterfalse(self.is_mirrored, existing)), list(filterfalse(self.is_mirrored, missing))

    def _is_private(self, root: Path) -> bool:
        """Whether a root is the user's own. A top-level folder, such as ``/opt``, may be anyone's."""
        if self._mirror:
            # Miners know the folders above the current one, and a call can write there.
            return root == self.base
        return root not in SHARED_FOLDERS and (root == self.base or root.parent != Path("/"))

    def _aliases(self, locations: Iterable[_Location]) -> dict[Path, Path]:
        """Give each root of a call another alias.

        Roots share `OUTER` where they can, because numbers depend on the order of the executor's calls.
        """
        tops: dict[Path, set[str]] = {}
        for root, rest in locations:
            tops.setdefault(root, set()).update(rest.parts[:1])
        aliases = {self.base: CURRENT}
        with self._lock:
            for root in (root for root in tops if root != self.base):
                if OUTER not in aliases.values() and _claim(self._outer, tops[root], root):
                    aliases[root] = OUTER
                else:
                    number = self._numbers.setdefault(root, len(self._numbers) + 2)
                    aliases[root] = Path(f"{OUTER}-{number}")
        return aliases


def is_plain(path: Path) -> bool:
    """Return whether a path is relative, and can keep its name in a call's working folder."""
    is_below = not path.is_absolute() and ".." not in path.parts
    return is_below and not any(top in (*RESERVED, RENAMED) for top in path.parts[:1])


def _claim(owners: dict[str, Path], names: Collection[str], folder: Path) -> bool:
    """Reserve top-level names for the entries of a folder, unless another folder has one of them."""
    if any(owners.get(name, folder) != folder for name in names):
        return False
    owners.update(dict.fromkeys(names, folder))
    return True


def _without_dots(path: Path) -> Path:
    """Apply each ``..`` as the system does: after a link, it leads to the parent of the link's target."""
    if ".." not in path.parts and path.root == "/":
        return path
    place = Path("/")
    for part in path.parts[1:]:
        if part != "..":
            place /= part
        elif os.path.islink(place):  # noqa: PTH114 - it never raises
            place = real_path(place).parent
        else:
            place = place.parent
    return place
