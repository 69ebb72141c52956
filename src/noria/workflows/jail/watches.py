"""Notes which files a job's steps use, and which folders they list. See ``inotify(7)``."""

from __future__ import annotations

import ctypes
import os
import struct
from contextlib import suppress
from typing import Final

ACCESS: Final = 0x1
MODIFY: Final = 0x2
CLOSE_WRITE: Final = 0x8
CLOSE_READ: Final = 0x10
"""Reads through ``mmap`` cause no event but the closing."""
DELETE_SELF: Final = 0x400
MOVE_SELF: Final = 0x800
ONESHOT: Final = 0x80000000
READ_EVENTS: Final = ACCESS | CLOSE_READ | DELETE_SELF | MOVE_SELF | ONESHOT
FILE_EVENTS: Final = READ_EVENTS | MODIFY | CLOSE_WRITE
"""Only a file's first event matters: a program that replaces a file may then read it."""
EVENT: Final = struct.Struct("iIII")
"""It ends with the length of a name, which is 0, since only files are watched."""


class Watches:
    """Notes the first event of each watched path."""

    def __init__(self) -> None:
        self._library = ctypes.CDLL(None, use_errno=True)
        # A user has only 128 such descriptors, so it is opened when it is needed.
        self._descriptor: int | None = None
        self._names: dict[int, str] = {}
        self._first: dict[str, int] = {}

    def add(self, name: str, events: int) -> None:
        """Watch a file."""
        if self._descriptor is None:
            self._descriptor = _checked(self._library.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))
        number = self._library.inotify_add_watch(self._descriptor, os.fsencode(name), ctypes.c_uint32(events))
        self._names[_checked(number)] = name

    def first_events(self) -> dict[str, int]:
        """Return the first event of each path that has had one."""
        with suppress(BlockingIOError):
            while self._descriptor is not None:
                for number, mask, _, _ in EVENT.iter_unpack(os.read(self._descriptor, 1 << 16)):
                    # A queue that has overflowed ends so.
                    if number < 0:
                        raise RuntimeError("it has used more undeclared files than its machine can note")
                    if mask & FILE_EVENTS:
                        self._first.setdefault(self._names[number], mask)
        return self._first

    def close(self) -> None:
        """Stop watching."""
        if self._descriptor is not None:
            os.close(self._descriptor)


def forget_listings(folder: str) -> None:
    """Clear a folder's access time. Inotify cannot serve, since the miner's count of the disk opens all."""
    os.utime(folder, ns=(0, os.stat(folder).st_mtime_ns))


def notes_listings(folder: str) -> bool:
    """Return whether a folder's disk sets access times, which one with ``noatime`` does not."""
    os.utime(folder, ns=(0, 0))
    os.listdir(folder)
    return bool(os.stat(folder).st_atime_ns)


def _checked(result: int) -> int:
    if result < 0:
        reason = os.strerror(ctypes.get_errno())
        raise RuntimeError(
            f"its machine cannot watch for undeclared inputs ({reason}): ask the owner to raise "
            "fs.inotify.max_user_watches and fs.inotify.max_user_instances, or name large folders "
            "that rules do not search in --noria-without"
        )
    return result
