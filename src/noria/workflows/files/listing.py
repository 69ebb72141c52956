"""Lists the project for the stand-ins of a job."""

from __future__ import annotations

import os
import stat
import tempfile
from collections import deque
from collections.abc import Collection, Iterable, Set
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Final

from noria.client.files.inputs.returned_links import HOPS_MAX
from noria.client.files.inputs.snapshot import steps_of
from noria.workflows.jail import orders
from noria.workflows.jail.orders import FOLDER, UNLISTED, Listed

STATE: Final = Path(orders.STATE)
ENTRIES_MAX: Final = 100_000
"""A jail needs about 0.1 ms and one watch of inotify for each."""
SKIPPED: Final = (".snakemake", "__pycache__")
ENVIRONMENT_MARKS: Final = frozenset({"pyvenv.cfg", "conda-meta"})
STATE_MARKS: Final = (
    ("network.json", "chain.json", "node-1.toml"),
    ("miner.key.json", "node.toml"),
    ("chain.json", "store/"),
)
"""What the folders of a local network, of a miner or a group's member, and of a node contain."""


@dataclass(slots=True)
class ProjectListing:
    """The `rows`, `links` and `detours` of a `JobOrder`. It ends at the folder that `overflows`, if any."""

    rows: list[Listed] = field(default_factory=list)
    links: dict[str, str] = field(default_factory=dict)
    detours: dict[str, str] = field(default_factory=dict)
    overflows: str = ""

    def resolved(self, name: str) -> str:
        """Return a path without the `links` on its way."""
        for _ in range(HOPS_MAX):
            link = next((step for step in steps_of(name) if step in self.links), None)
            if link is None:
                break
            name = os.path.normpath(_target_of(link, self.links[link]) + name.removeprefix(link))
        return name


def list_project(
    near: Iterable[str],
    products: Collection[str],
    whole: Set[str],
    without: Collection[str] = (),
    outside: Iterable[str] = (),
) -> ProjectListing:
    """List the working folder, but neither a job's `products` nor what lies in the folders `without`.

    Of a hidden folder, an environment, a folder behind a detour or one of the `outside` folders, only the top
    and the way to the `near` paths are listed, unless it lies in one of the `whole` paths.
    """
    first = {step for name in near for step in steps_of(name)}
    listing = ProjectListing()
    pending = deque([(".", Path().stat(), False, False)])
    outside = set(outside)
    tops = (name for name in sorted(outside) if outside.isdisjoint(steps_of(name)[:-1]))
    pending += [(name, Path(name).stat(), True, True) for name in tops if Path(name).is_dir()]
    while pending:
        folder, own, is_shallow, is_outside = pending.popleft()
        room = max(ENTRIES_MAX - len(listing.rows) - len(listing.links), 0)
        entries = [] if folder in without else _entries(folder, room + 1)
        if entries is None:
            listing.rows.append((folder, UNLISTED, 0, 0))
            continue
        if len(entries) > room:
            listing.overflows = folder
            break
        is_shallow |= folder != "." and any(one.name in ENVIRONMENT_MARKS for one in entries)
        is_shallow &= whole.isdisjoint(steps_of(folder))
        for entry in entries:
            name = entry.path.removeprefix("./")
            if name in products or (status := _status(listing, name, entry, is_outside=is_outside)) is None:
                continue
            if stat.S_ISREG(status.st_mode):
                listing.rows.append((name, status.st_size, status.st_mode & 0o777, status.st_mtime_ns))
            elif not stat.S_ISDIR(status.st_mode):
                continue
            elif is_shallow and name not in first and name not in without:
                listing.rows.append((name, UNLISTED, 0, 0))
            else:
                leaves = name in listing.detours
                is_far = is_shallow or entry.name.startswith(".") or (leaves and name not in first)
                pending.append((name, status, is_far, is_outside or leaves))
        if folder != ".":
            listing.rows.append((folder, FOLDER, own.st_mode & 0o777, own.st_mtime_ns))
    return listing


def rows_of(names: Iterable[str]) -> list[Listed]:
    """Return the rows of those paths that are files."""
    rows = []
    for name in names:
        # Another job's temporary output may vanish meanwhile.
        with suppress(OSError):
            status = Path(name).stat()
            if stat.S_ISREG(status.st_mode):
                rows.append((name, status.st_size, status.st_mode & 0o777, status.st_mtime_ns))
    return rows


def rows_above(names: Iterable[str], products: Collection[str], without: Collection[str]) -> list[Listed]:
    """Return the rows of the files beside those paths whose folders hold the project.

    The folders beside them are left out, since they are often other projects.
    """
    parents = (one for one in _parents_outside(names) if str(one) not in without)
    above = sorted(str(one) for one in parents if Path.cwd().is_relative_to(one.resolve()))
    entries = (entry.path for folder in above for entry in _entries(folder, ENTRIES_MAX) or ())
    return rows_of(name for name in entries if name not in products)


def is_inside(name: str) -> bool:
    """Return whether a normal path is relative, and stays below the working folder."""
    return name.partition("/")[0] not in ("", ".", "..")


def folders_outside(names: Iterable[str]) -> set[str]:
    """Return the folders of those paths that lie outside the project, except such as hold it."""
    return {str(one) for one in _parents_outside(names) if not Path.cwd().is_relative_to(one.resolve())}


def _parents_outside(names: Iterable[str]) -> list[Path]:
    """Return the folders of those paths that lie outside the project, except such as hold all a user has."""
    wide = (Path.home().resolve(), Path(tempfile.gettempdir()).resolve())
    parents = {Path(name).parent for name in names if not is_inside(name)}
    return [one for one in parents if not any(each.is_relative_to(one.resolve()) for each in wide)]


def _entries(folder: str, count: int) -> list[os.DirEntry[str]] | None:
    """Return a folder's first entries; None if it cannot be read."""
    try:
        with os.scandir(folder) as scan:
            return list(islice(scan, count))
    except OSError:
        return None


def _status(
    listing: ProjectListing, name: str, entry: os.DirEntry[str], *, is_outside: bool
) -> os.stat_result | None:
    """Note an entry if it is a link, and return its status if it needs a row."""
    # Another job's temporary output may vanish meanwhile.
    with suppress(OSError):
        if entry.name in SKIPPED or (entry.is_dir() and _is_own_state(name)):
            return None
        if entry.is_symlink() and is_inside(name):
            text = os.readlink(name)  # noqa: PTH115 - it keeps the spelling
            target = _target_of(name, text)
            stays = not is_outside and (target == "." or is_inside(target))
            if stays or not Path(name).exists():
                listing.links[name] = text
                return None
            listing.detours[name] = os.path.realpath(name)
        return entry.stat()
    return None


def _target_of(link: str, text: str) -> str:
    return f"{os.path.normpath(Path(link).parent / text)}/".removeprefix(f"{Path.cwd()}/")[:-1] or "."


def _is_own_state(folder: str) -> bool:
    return any(all(os.path.lexists(f"{folder}/{name}") for name in marks) for marks in STATE_MARKS)
