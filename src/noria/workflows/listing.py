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
from itertools import islice
from pathlib import Path
from typing import Final

from noria.primitives.disk.files import write_atomically
from noria.workflows.orders import FOLDER, REMOVED, UNLISTED, Listed

STATE: Final = Path(".snakemake/noria")
ENTRIES_MAX: Final = 4000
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


def list_project(near: Iterable[str], products: Collection[str], sent: Set[str]) -> list[Listed]:
    """List the working folder without a job's `products`. The `near` paths' folders come first.

    A hidden folder is entered only if it is near, or if a `sent` folder would silently lack it.
    """
    first = {str(one) for name in near if is_inside(name) for one in (name, *Path(name).parents)}
    pending = deque(["."])
    listing: list[Listed] = []
    while pending:
        folder = pending.popleft()
        entries = _entries(folder, ENTRIES_MAX - len(listing))
        if folder != ".":
            listing.append((folder, UNLISTED if entries is None else FOLDER, 0, 0))
        elif entries is None:
            return [(".", UNLISTED, 0, 0)]
        for name, status in entries or ():
            if name in products:
                continue
            if stat.S_ISREG(status.st_mode):
                listing.append((name, status.st_size, status.st_mode & 0o777, status.st_mtime_ns))
            elif stat.S_ISDIR(status.st_mode):
                if name in first:
                    pending.appendleft(name)
                elif Path(name).name.startswith(".") and sent.isdisjoint(map(str, Path(name).parents)):
                    listing.append((name, UNLISTED, 0, 0))
                else:
                    pending.append(name)
    return listing


def is_inside(name: str) -> bool:
    """Return whether a normal path is relative, and stays below the working folder."""
    return name.partition("/")[0] not in ("", ".", "..")


def _entries(folder: str, room: int) -> list[tuple[str, os.stat_result]] | None:
    """Return a folder's paths; None if it has too many, cannot be read, or is an environment."""
    try:
        with os.scandir(folder) as scan:
            found = list(islice(scan, max(room, 0) + 1))
    except OSError:
        return None
    if len(found) > max(room, 0) or (folder != "." and any(one.name in ENVIRONMENT_MARKS for one in found)):
        return None
    entries = []
    for entry in found:
        # Another job's temporary output may vanish meanwhile.
        with suppress(OSError):
            if entry.name not in SKIPPED and not (entry.is_dir() and _is_own_state(entry.path)):
                entries.append((entry.path.removeprefix("./"), entry.stat()))
    return entries


def _is_own_state(folder: str) -> bool:
    return any(all(os.path.lexists(f"{folder}/{name}") for name in marks) for marks in STATE_MARKS)


class LostFiles:
    """The undeclared files that jobs have written. They never return, but later jobs get stand-ins.

    The record outlasts a run, since the job that reads such a file may belong to the next. Thread-safe.
    """

    def __init__(self) -> None:
        self._path = STATE / "undeclared.json"
        self._lock = threading.Lock()
        self._files: dict[str, tuple[int, int]] = {}
        with suppress(OSError, ValueError, TypeError, AttributeError):
            stored = json.loads(self._path.read_bytes())
            self._files = {name: (int(size), int(time_ns)) for name, (size, time_ns) in stored.items()}

    def add(self, written: Iterable[tuple[str, int]]) -> list[str]:
        """Note what a miner has reported, and return the names that are plausible."""
        now = time.time_ns()
        new = {name: (size, now) for name, size in written if _is_plausible(name, size)}
        if new:
            with self._lock:
                self._files = dict(list((self._files | new).items())[-LOST_MAX:])
                STATE.mkdir(parents=True, exist_ok=True)
                write_atomically(self._path, json.dumps(self._files).encode(), sync="nothing")
        return sorted(new)

    def holds(self, name: str) -> bool:
        """Return whether this machine lacks the latest version of a file."""
        if name not in self._files:
            return False
        try:
            return Path(name).stat().st_mtime_ns < self._files[name][1]
        except OSError:
            return True

    def is_removed(self, name: str) -> bool:
        """Return whether a job has removed a file that this machine still has."""
        return self.holds(name) and self._files.get(name, (0, 0))[0] == REMOVED

    def outdated(self, paths: Set[str]) -> list[str]:
        """Return this machine's files at or below the `paths` that a job has since changed or removed."""
        starts = tuple("" if path == "." else f"{path}/" for path in paths)
        below = (name for name in list(self._files) if f"{name}/".startswith(starts))
        return sorted(name for name in below if os.path.lexists(name) and self.holds(name))

    def listing(self, products: Collection[str]) -> list[Listed]:
        """Return the latest of these files, except for a job's own `products`."""
        latest = list(self._files.items())[-ENTRIES_MAX:]
        own = tuple(f"{name}/" for name in products)
        return [
            (name, size, 0o644, time_ns)
            for name, (size, time_ns) in latest
            if size != REMOVED and not f"{name}/".startswith(own) and self.holds(name)
        ]


def _is_plausible(name: str, size: int) -> bool:
    is_normal = name.isprintable() and len(name) < 1024 and name == os.path.normpath(name)
    return is_normal and is_inside(name) and (0 <= size <= SIZE_MAX or size == REMOVED)
