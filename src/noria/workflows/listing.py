"""Lists the project for the stand-ins of a job, and remembers the undeclared files that jobs have written."""

from __future__ import annotations

import json
import os
import stat
import threading
import time
from collections import deque
from collections.abc import Collection, Iterable, Set
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Final

from noria.client.files.inputs.snapshot import steps_of
from noria.primitives.disk.files import write_atomically
from noria.workflows.orders import FOLDER, REMOVED, UNLISTED, Change, Listed

STATE: Final = Path(".snakemake/noria")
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
LOST_MAX: Final = 100_000
SIZE_MAX: Final = 1 << 40
HOPS_MAX: Final = 40
"""Linux follows no longer chain of links."""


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
    near: Iterable[str], products: Collection[str], whole: Set[str], without: Collection[str] = ()
) -> ProjectListing:
    """List the working folder, but neither a job's `products` nor what lies in the folders `without`.

    Of a hidden folder, an environment or a folder behind a detour, only the top and the way to the `near`
    paths are listed, unless it lies in one of the `whole` paths.
    """
    first = {step for name in near for step in steps_of(name)}
    listing = ProjectListing()
    pending = deque([(".", Path().stat(), False, False)])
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
        is_shallow &= whole.isdisjoint([".", *steps_of(folder)])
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


def is_inside(name: str) -> bool:
    """Return whether a normal path is relative, and stays below the working folder."""
    return name.partition("/")[0] not in ("", ".", "..")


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
        if entry.is_symlink():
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


class LostFiles:
    """The undeclared files that jobs have written. They never return, but later jobs get stand-ins.

    The record outlasts a run, since the job that reads such a file may belong to the next. Thread-safe.
    """

    def __init__(self) -> None:
        self._path = STATE / "undeclared.json"
        self._lock = threading.Lock()
        self._files: dict[str, tuple[int, int, int, str]] = {}
        """The size, time, mode and link text of each."""
        with suppress(OSError, ValueError, TypeError, AttributeError):
            stored = json.loads(self._path.read_bytes())
            self._files = {
                name: (int(size), int(time_ns), int(mode), str(text))
                for name, (size, time_ns, mode, text) in stored.items()
            }

    def add(self, written: Iterable[Change]) -> list[str]:
        """Note what a miner has reported, and return the names that are plausible."""
        now = time.time_ns()
        new = {
            name: (size, now, mode & 0o777, text)
            for name, size, mode, text in written
            if _is_plausible(name, size, text)
        }
        if new:
            with self._lock:
                self._files = dict(list((self._files | new).items())[-LOST_MAX:])
                STATE.mkdir(parents=True, exist_ok=True)
                write_atomically(self._path, json.dumps(self._files).encode(), sync="nothing")
        return sorted(new.keys() - {name.rpartition("/")[0] for name in new})

    def holds(self, name: str) -> bool:
        """Return whether this machine lacks the latest version of a file."""
        if name not in self._files:
            return False
        if self._files[name][0] == FOLDER:
            return not os.path.lexists(name)
        try:
            return Path(name).lstat().st_mtime_ns < self._files[name][1]
        except OSError:
            return True

    def outdated(self, paths: Set[str]) -> list[str]:
        """Return this machine's files at or below the `paths` that a job has since changed or removed."""
        starts = tuple("" if path == "." else f"{path}/" for path in paths)
        below = (name for name in list(self._files) if f"{name}/".startswith(starts))
        return sorted(name for name in below if os.path.lexists(name) and self.holds(name))

    def amend(self, listing: ProjectListing, products: Collection[str]) -> None:
        """Make a listing show what earlier jobs have left, except for a job's own `products`."""
        own = tuple(f"{name}/" for name in products)
        files = list(self._files.items())
        held = {name: row for name, row in files if not f"{name}/".startswith(own) and self.holds(name)}
        listing.rows = [row for row in listing.rows if row[0] not in held]
        for name, (size, time_ns, mode, text) in held.items():
            listing.links.pop(name, None)
            listing.detours.pop(name, None)
            if text:
                listing.links[name] = text
            elif size != REMOVED:
                listing.rows.append((name, size, mode, time_ns))


def _is_plausible(name: str, size: int, text: str) -> bool:
    is_text = (name + text).isprintable() and len(name) < 1024 and len(text) < 4096
    is_normal = is_text and name == os.path.normpath(name)
    return is_normal and is_inside(name) and (0 <= size <= SIZE_MAX or size in (REMOVED, FOLDER))
