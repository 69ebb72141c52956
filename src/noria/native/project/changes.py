"""Remember the facts that miners may have cached, and log each change to them.

No notification covers every disk, so `ChangeLog.refresh` examines each remembered path. That must not stay
costly because one call has once read a whole tree. The log therefore *restarts* when the examining has cost
about as much as serving everything again: it forgets all, and jails do the same.
"""

from __future__ import annotations

import os
import stat
import time
from contextlib import suppress
from typing import Final

from noria.client.files.inputs.hashing import Version, seconds_to_settle
from noria.client.files.inputs.withheld import IGNORE_FILE
from noria.jail.protocol.project import PathFact
from noria.native.project.disk import WAY, ProjectDisk, version_of

MEMORY_BYTES_MAX: Final = 64 << 20
ROW_BYTES: Final = 400
"""What a remembered fact takes beside its path."""
CHEAP_PATHS: Final = 256
"""To examine so many paths takes less than a millisecond."""
FIRST_PATIENCE: Final = 4
"""The number of costly refreshes before a restart. It doubles if calls have needed the same paths again."""
END_OF_NAMES: Final = b"\xff" * 256


class ChangeLog:
    """The served facts of one executor. The caller holds the source's lock."""

    def __init__(self, disk: ProjectDisk) -> None:
        self._disk = disk
        # A miner may keep its facts for a later run of the same job, which must not reuse a position.
        self._start = time.time_ns()
        self._log: list[tuple[str, PathFact | None]] = []
        self._served: dict[str, PathFact | None] = {}
        self._listed: dict[str, tuple[bytes | None, bytes]] = {}
        """Each listed folder's version if that is reliable, and the last name that a miner has got."""
        self._lists: dict[str, bytes | None] = {}
        """The version of the ``.noriaignore`` in each served folder."""
        self._bytes = 0
        self._costly = 0
        self._patience = FIRST_PATIENCE
        self._forgotten: set[int] = set()
        """The hashes of the paths that were too costly last time."""

    @property
    def position(self) -> int:
        """A number that grows with each change and each restart."""
        return self._start + len(self._log)

    def since(self, position: int, count: int) -> list[tuple[str, PathFact | None]] | None:
        """Return at most `count` changes from a position on; None if the log does not reach there."""
        first = position - self._start
        return self._log[first : first + count] if 0 <= first <= len(self._log) else None

    def has_served(self, path: str) -> bool:
        """Return whether a miner has been told that a path exists."""
        return self._served.get(path) is not None

    def make_room(self) -> None:
        """Restart if too much is remembered. Call it before an answer, whose facts must not be forgotten."""
        if self._bytes > MEMORY_BYTES_MAX:
            self.restart()

    def restart(self) -> None:
        """Forget everything, and make jails do so before their next calls."""
        self._start = self.position + 1
        for table in (self._log, self._served, self._listed, self._lists):
            table.clear()
        self._bytes = self._costly = 0

    def record(self, path: str, fact: PathFact | None) -> None:
        """Remember a fact that a miner gets, and log it if another may have a different one."""
        size = ROW_BYTES + len(path) + (len(fact.target) if fact else 0)
        if path in self._served:
            is_changed = self._served[path] != fact
        else:
            self._bytes += size
            is_changed = fact is not None and self._is_in_listing(path)
        self._served[path] = fact
        if is_changed:
            self._bytes += size
            self._log.append((path, fact))
        if _is_open_folder(fact) and path not in self._lists:
            self._lists[path] = self._version(f"{path}/{IGNORE_FILE}")

    def listing_version(self, folder: str) -> bytes | None:
        """Return the version of a folder that is about to be listed; None if a new entry could keep it."""
        with suppress(OSError):
            status = os.lstat(self._disk.real(folder))
            return None if seconds_to_settle(Version.of(status)) else version_of(status)
        return None

    def record_listing(self, folder: str, version: bytes | None, last: bytes) -> None:
        """Remember that a miner has got a folder's entries up to the name `last`, after recording these."""
        version, known = self._listed.get(folder, (version, b""))
        self._listed[folder] = version, max(known, last)

    def note(self, path: str) -> None:
        """Log a path's change, if a miner may know of it."""
        if path in self._served or self._is_in_listing(path):
            self.record(path, self._disk.fact(path))

    def _is_in_listing(self, path: str) -> bool:
        """Return whether a listing has reached a name, and so has told a miner whether it exists."""
        parent, _, name = path.rpartition("/")
        return parent in self._listed and os.fsencode(name) <= self._listed[parent][1]

    def refresh(self) -> None:
        """Log the changes to all that was served."""
        self._costly += len(self._served) > CHEAP_PATHS
        if self._costly > self._patience:
            # Calls that each write a new file never repeat a path, and must not examine ever more of them.
            earlier, self._forgotten = self._forgotten, set(map(hash, self._served))
            if len(earlier & self._forgotten) > CHEAP_PATHS:
                self._patience *= 2
            self.restart()
        if any(self._version(f"{folder}/{IGNORE_FILE}") != known for folder, known in self._lists.items()):
            self.restart()
        for path, fact in list(self._served.items()):
            # A withheld name has no version, and nothing outside the roots changes.
            if fact is not WAY and self._version(path) != (fact and fact.version):
                self.record(path, self._disk.fact(path))
        for folder, (known, last) in list(self._listed.items()):
            if (version := self.listing_version(folder)) is None or version != known:
                self._listed[folder] = version, last
                with suppress(OSError):
                    for name in os.listdir(self._disk.real(folder)):  # noqa: PTH208
                        if f"{folder}/{name}" not in self._served:
                            self.note(f"{folder}/{name}")
        self.make_room()

    def _version(self, path: str) -> bytes | None:
        """Take a quick look. It may pass through a link, so it only decides what to examine properly."""
        try:
            return version_of(os.lstat(self._disk.real(path))) if self._disk.root_of(path) else None
        except OSError:
            return None


def _is_open_folder(fact: PathFact | None) -> bool:
    return fact is not None and stat.S_ISDIR(fact.mode) and bool(fact.version)
