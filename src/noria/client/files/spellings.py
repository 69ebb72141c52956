"""Tell apart the names that a disk takes for one, because it ignores case or Unicode form.

One machine may have disks of both kinds, so the disk itself decides. Inode numbers cannot: some drivers give
each spelling its own.
"""

from __future__ import annotations

import os
import tempfile
import unicodedata
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

FOLDERS_MAX: Final = 256
"""Number of folders whose listings are kept."""


class DiskSpellings:
    """Finds the spelling under which a disk lists a name, on disks that ignore case or Unicode form.

    It caches listings, and lists a folder again only for a name that is new to it.
    """

    def __init__(self) -> None:
        self._listings: dict[Path, dict[str, str]] = {}

    def listed(self, folder: Path, name: str) -> str:
        """Return the entry that a name reaches in a folder, or the name itself if it reaches none."""
        key = folded(name)
        if name == ".." or self._listings.get(folder, {}).get(key) == name:
            return name
        if not os.path.lexists(folder / name) or _heeds_case(folder, name):
            return name
        try:
            names = os.listdir(folder)  # noqa: PTH208 - only the names matter
        except OSError:
            return name
        if len(self._listings) >= FOLDERS_MAX:
            self._listings.clear()
        listing = {folded(each): each for each in names}
        self._listings[folder] = listing
        return name if name in names else listing.get(key, name)

    def note(self, folder: Path, name: str) -> None:
        """Learn of a new entry."""
        self._listings.get(folder, {})[folded(name)] = name

    def path(self, path: Path) -> Path:
        """Return a path as its folders list it."""
        place = Path(path.anchor)
        for part in path.relative_to(place).parts:
            place /= self.listed(place, part)
        return place


def folded(name: str) -> str:
    """Return a string that is equal for all names that some disk takes for one."""
    # exFAT and NTFS compare capitals, which also joins the dotless i with i.
    return unicodedata.normalize("NFD", unicodedata.normalize("NFD", name).casefold().upper().casefold())


def real_path(path: str | os.PathLike[str]) -> Path:
    """Return an absolute path without links and in the disk's spelling, so that it can be compared."""
    return DiskSpellings().path(Path(os.path.realpath(path)))


def relative_name(name: str | os.PathLike[str], base: Path) -> str | None:
    """Return a path from the folder `base`, or None if it lies outside. Links below `base` stay."""
    path = Path(os.path.abspath(name))  # noqa: PTH100 - it keeps links
    if path.is_relative_to(base):
        return str(path.relative_to(base))
    # A shell's name for the current folder may lead through a link.
    real = real_path(base)
    return next((str(path.relative_to(each)) for each in path.parents if real_path(each) == real), None)


def taken_for(folder: Path, name: str) -> str:
    """Explain how a new path, or a folder in it, would merge with another spelling. Else return nothing."""
    spellings = DiskSpellings()
    for part in name.split("/"):
        if (listed := spellings.listed(folder, part)) != part:
            return contrast(part, listed)
        folder /= part
    return ""


def are_one(folder: Path, first: str, second: str) -> bool:
    """Return whether two relative paths would name one file in a folder. None of the three need exist."""
    if first == second or folded(first) != folded(second):
        return first == second
    with suppress(OSError), _trial(folder, first) as trial:
        return os.path.lexists(trial / second)
    return True


def stored_as(folder: Path, name: str) -> str:
    """Return how a folder would list a new name. HFS+ and some shares change its Unicode form."""
    with suppress(OSError), _trial(folder, name) as trial:
        return next((each.name for each in trial.iterdir() if folded(each.name) == folded(name)), name)
    return name


def contrast(first: str, second: str) -> str:
    """Say that two spellings are one, and show the difference even if they look the same."""
    if unicodedata.normalize("NFD", first) == unicodedata.normalize("NFD", second):
        return f"this disk ignores Unicode form, and takes {first!a} for {second!a}"
    return f"this disk ignores case, and takes {first!r} for {second!r}"


def _heeds_case(folder: Path, name: str) -> bool:
    """Return whether one cheap lookup proves that the disk tells cases apart, which saves a listing."""
    return name.isascii() and not os.path.lexists(folder / name.swapcase())


@contextmanager
def _trial(folder: Path, name: str) -> Iterator[Path]:
    """Yield a temporary folder on the same disk that holds only this path."""
    existing = next(each for each in (folder, *folder.absolute().parents) if each.is_dir())
    with tempfile.TemporaryDirectory(prefix=".noria-", dir=existing) as trial:
        Path(trial, name).mkdir(parents=True)
        yield Path(trial)
