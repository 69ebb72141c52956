"""Remembers the hashes of a service's files, so that a copy reads only those that may have changed.

A write, a truncation, a rename, a link and ``utime`` all move a file's change time, which no process of a
jail can set. That time misses three kinds of writes, so these files are not remembered:

- A file that has changed in the clock's present tick. Its next write could get the same time.
- A file that is open or mapped for writing. Only the first write to a mapped page moves the time.
- A file outside the `EXACT_FILE_SYSTEMS`. On tmpfs, even that first write may move no time.
"""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria.jail.leases import read_lease
from noria.primitives.system.storage import file_system_of
from noria.work.units.ids import BlobId

EXACT_FILE_SYSTEMS: Final = frozenset({"ext4", "xfs", "btrfs"})
"""These move a file's times at the first write through each new mapping."""


@dataclass(frozen=True, slots=True)
class HashedFile:
    """What a scan has learned by reading a file. `usual_mode` is the one that its first bytes imply."""

    chunks: tuple[BlobId, ...]
    digest: str
    usual_mode: int
    has_extended_attributes: bool


class FileHashes:
    """The files of one folder's last scan and its present one. Only one scan at a time may use it."""

    def __init__(self) -> None:
        self._last: dict[tuple[int, ...], HashedFile] = {}
        self._present: dict[tuple[int, ...], HashedFile] = {}
        self._clock: os.stat_result | None = None

    def begin(self, data: Path) -> None:
        """Begin a scan, and forget the files that the last one has not met."""
        self._last = self._present
        self._present = {}
        self._clock = None
        if file_system_of(data) in EXACT_FILE_SYSTEMS:
            # The file system has its own clock. A full or read-only disk may refuse to show it.
            with suppress(OSError):
                os.utime(data.parent)
                self._clock = data.parent.stat()

    def recall(self, status: os.stat_result) -> HashedFile | None:
        """Return a file if it is certainly unchanged, and keep it for the next scan."""
        stamp = _stamp(status)
        if not self._is_older_than_scan(status) or stamp not in self._last:
            return None
        self._present[stamp] = self._last[stamp]
        return self._last[stamp]

    def can_remember(self, status: os.stat_result, descriptor: int) -> bool:
        """Return whether every later write will change a file's status. Ask before reading it."""
        if self._is_older_than_scan(status):
            with suppress(OSError), read_lease(descriptor):
                return True
        return False

    def remember(self, status: os.stat_result, file: HashedFile) -> None:
        """Keep a file that `can_remember` has accepted."""
        self._present[_stamp(status)] = file

    def _is_older_than_scan(self, status: os.stat_result) -> bool:
        clock = self._clock
        return clock is not None and status.st_dev == clock.st_dev and status.st_ctime_ns < clock.st_ctime_ns


def _stamp(status: os.stat_result) -> tuple[int, ...]:
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
