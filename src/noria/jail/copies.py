"""The sent files in a call's working folder. Those that the call leaves intact serve the jail's next call.

This module runs in the jail's worker, with only the standard library.

A copy is *intact* if all of these hold, each of which covers a gap of the others:

- Its status is the same. Linking, renaming, ``chmod`` and most writes move its change time, which no call
  can set back.
- No process has it open or mapped for writing, since the runner could write to it later. A copy that calls
  are meant to edit has no reader either, which would see a later call's edit. SQLite may keep any other
  copy open: it opens each database for writing, but none of its writes leaves the status as it was.
- Its bytes are the same. They are compared only if the status can mislead: if inotify cannot rule out that
  the file was open for writing, since ``mmap`` moves no time on tmpfs, or if the file is so new that a
  change could have got the same time.

A hard link is intact while it has its inode and its mode. The node examines its bytes: see `links`.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

RESERVED = ".noria"
WRITABLE = f"{RESERVED}/writable"
"""Has an empty folder for each file or folder of which the call gets a copy that it may change."""
SENT_DETAILS = f"{RESERVED}/details"
"""A JSON object that maps a sent file's path to a `placing.SentDetail`."""
ORDINARY, REMOVED, PROGRAM, NO_PROGRAM, CUT = "o", "r", "x", "n", "c"
"""The kinds of the worker's notes. See `docs/protocol/native.md`."""
ORDER, TIMES, CLOSED = COLUMNS = "s", "t", "p"
"""The kinds of the notes that have a value for each returned file."""
COPY, EXCLUSIVE_COPY, HARD_LINK, SYMBOLIC_LINK = "copy", "exclusive copy", "hard link", "symbolic link"
"""The ways into the working folder. The files in the places of `WRITABLE` get an exclusive copy."""
WATCHES_MAX = 1024
"""All of a user's programs share the watches, of which older kernels allow only 8,192."""
_EVENT = struct.Struct("iIII")
_CLOSE_WRITE = 0x8
_OVERFLOW = 0x4000
_SET_LEASE = 1024
_BLOCK_BYTES = 1 << 16
_SQLITE = b"SQLite format 3\0"


class Placement(NamedTuple):
    """How a sent file appears in the working folder.

    `version` stands for its content. Without `time_ns`, it has the time at which the node assembled it.
    """

    version: str
    time_ns: int | None
    mode: int
    way: str


class WriteEvents:
    """Tells which files were not open for writing. It vouches for none that the kernel does not watch."""

    def __init__(self) -> None:
        self._library = ctypes.CDLL(None)
        self._descriptor = -1
        self._watches: dict[str, int] = {}

    def watch(self, paths: Iterable[str]) -> None:
        """Watch the folders of these files, and forget the earlier events."""
        if self._descriptor < 0:
            self._descriptor = self._library.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        earlier = set(self._watches.values())
        self._watches = {}
        for folder in sorted({_parent(path) for path in paths})[:WATCHES_MAX]:
            number = self._library.inotify_add_watch(self._descriptor, os.fsencode(folder), _CLOSE_WRITE)
            if number >= 0:
                self._watches[folder] = number
        for number in earlier.difference(self._watches.values()):
            self._library.inotify_rm_watch(self._descriptor, number)
        self._take_events()

    def unwritten(self, paths: Iterable[str]) -> Iterator[str]:
        """Yield those of these closed files that nothing has opened for writing since `watch`."""
        events = self._take_events()
        if events is None:
            return
        for path in paths:
            folder, _, name = path.rpartition("/")
            if folder in self._watches and (self._watches[folder], name) not in events:
                yield path

    def close(self) -> None:
        """Close this process's descriptor."""
        if self._descriptor >= 0:
            os.close(self._descriptor)

    def _take_events(self) -> set[tuple[int, str]] | None:
        """Return the watch and the file's name for each event, or None if some may be missing."""
        if self._descriptor < 0:
            return None
        events = set()
        has_overflowed = False
        with suppress(BlockingIOError):
            while data := os.read(self._descriptor, _BLOCK_BYTES):
                end = 0
                while end < len(data):
                    number, kind, _, length = _EVENT.unpack_from(data, end)
                    end += _EVENT.size + length
                    events.add((number, os.fsdecode(data[end - length : end].rstrip(b"\0"))))
                    has_overflowed |= bool(kind & _OVERFLOW)
        return None if has_overflowed else events


class _Given(NamedTuple):
    """A file as the call has got it."""

    source: str
    way: str
    status: os.stat_result


class GivenFiles:
    """The copies and hard links below the folder `top`, by their absolute paths.

    Its methods run only while no process of a call does.

    Attributes
    ----------
    intact
        The files that are there, and fit for the next call.
    """

    def __init__(self, top: str) -> None:
        self.events = WriteEvents()
        self.intact: set[str] = set()
        self._top = top
        self._given: dict[str, _Given] = {}
        self._started_ns = 0

    def copy(self, path: str, source: str, placement: Placement) -> None:
        """Make a copy."""
        import shutil

        shutil.copyfile(source, path)
        time_ns = os.stat(source).st_mtime_ns if placement.time_ns is None else placement.time_ns
        os.utime(path, ns=(time_ns, time_ns))
        os.chmod(path, placement.mode)
        self.add(path, source, placement)

    def add(self, path: str, source: str, placement: Placement) -> None:
        """Note a file that has just been put into place."""
        self._given[path] = _Given(source, placement.way, os.lstat(path))
        self.intact.add(path)

    def watch(self) -> None:
        """Watch all files for the next call."""
        self._given = {path: self._given[path] for path in self.intact}
        if self._given:
            self.events.watch(path for path, given in self._given.items() if given.way != HARD_LINK)
            # The file system has its own clock, which is coarser than that of a process.
            os.utime(self._top)
            self._started_ns = os.stat(self._top).st_ctime_ns

    def check(self) -> None:
        """After a call, find the files that are still intact."""
        folders = {_parent(path) for path in self._given}
        real = {folder for folder in folders if self._is_real(folder)}
        alike = {
            path: given
            for path, given in self._given.items()
            if _parent(path) in real and _is_alike(path, given)
        }
        # A file's event comes when it is closed, so the events are read only now.
        unwritten = set(self.events.unwritten(alike))
        self.intact = set()
        for path, given in alike.items():
            is_proven = path in unwritten and given.status.st_ctime_ns < self._started_ns
            if given.way == HARD_LINK or is_proven or _has_same_bytes(path, given.source):
                self.intact.add(path)

    def is_unedited(self, path: str, status: os.stat_result) -> bool:
        """Return whether a file has the time and the bytes with which it came, and so need not return."""
        if (given := self._given.get(path)) is None:
            return False
        if given.way == HARD_LINK and os.path.samestat(status, given.status):
            return True
        return status.st_mtime_ns == given.status.st_mtime_ns and _has_same_bytes(path, given.source)

    def kept_names(self, kept: Iterable[str]) -> dict[str, set[str]]:
        """Return the names that must stay in each folder that leads to an intact file or a `kept` folder."""
        names: dict[str, set[str]] = {self._top: set()}
        present = [f"{folder}/" for folder in kept if self._is_real(folder) and os.path.isdir(folder)]
        # No entry has an empty name, so that one only keeps its folder.
        for path in (*self.intact, *present):
            folder, _, name = path.rpartition("/")
            while folder not in names:
                names[folder] = {name}
                folder, _, name = folder.rpartition("/")
            names[folder].add(name)
        return names

    def _is_real(self, folder: str) -> bool:
        """Return whether no link leads to a folder. A call may have moved it, and left a link behind."""
        while folder != self._top and not os.path.islink(folder):
            folder = _parent(folder)
        return folder == self._top


def _parent(path: str) -> str:
    return path.rpartition("/")[0]


def stamp(status: os.stat_result) -> tuple[int, ...]:
    """Return the part of a file's status that reading does not change."""
    return status.st_ino, status.st_mode, status.st_nlink, status.st_mtime_ns, status.st_ctime_ns


def closed_bits(mode: int) -> int:
    """Return all permission bits of the group and others, or of others alone, if these cannot read a file."""
    if not mode & 0o040:
        return 0o077
    return 0 if mode & 0o004 else 0o007


def is_database(descriptor: int) -> bool:
    """Return whether an open file is one of SQLite's. It must be readable."""
    return os.pread(descriptor, len(_SQLITE), 0) == _SQLITE


def _is_alike(path: str, given: _Given) -> bool:
    """Return whether a file still has its status, and no process has a copy open that must not."""
    try:
        status = os.lstat(path)
        if given.way == HARD_LINK:
            return os.path.samestat(status, given.status) and status.st_mode == given.status.st_mode
        if stamp(status) != stamp(given.status):
            return False
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        try:
            # The kernel grants the first lease only to a file's sole user, and the second if none writes.
            lease = fcntl.F_WRLCK if given.way == EXCLUSIVE_COPY else fcntl.F_RDLCK
            fcntl.fcntl(descriptor, _SET_LEASE, lease)
        except BlockingIOError:
            return given.way == COPY and is_database(descriptor)
        finally:
            os.close(descriptor)
    except OSError:
        return False
    return True


def _has_same_bytes(copy: str, source: str) -> bool:
    try:
        with open(copy, "rb") as first, open(source, "rb") as second:
            while block := first.read(_BLOCK_BYTES):
                if block != second.read(_BLOCK_BYTES):
                    return False
            return not second.read(1)
    except PermissionError:
        return False
