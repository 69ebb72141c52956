"""Lays stand-ins in a jail, and tells which of them were used. See ``inotify(7)``.

A stand-in is a sparse file. Listings, patterns and tests of existence or size thus give the same answers as
on the user's machine, in any language. This module runs in the jail, with only the standard library.
"""

from __future__ import annotations

import ctypes
import os
import shutil
import stat
import struct
import tempfile
from contextlib import suppress
from typing import Final

from noria.workflows.orders import FOLDER, UNLISTED, Listed

ACCESS: Final = 0x1
MODIFY: Final = 0x2
CLOSE: Final = 0x8 | 0x10
"""With and without the right to write. Reads through ``mmap`` cause no other event."""
DELETE_SELF: Final = 0x400
MOVE_SELF: Final = 0x800
ONESHOT: Final = 0x80000000
FILE_EVENTS: Final = ACCESS | MODIFY | CLOSE | DELETE_SELF | MOVE_SELF | ONESHOT
"""Only a file's first event matters: a program that replaces a file may then read it."""
EVENT: Final = "iIII"
"""The events of files have no names. A queue that has overflowed ends with a negative number."""
HEAD_BYTES: Final = 64
MARK: Final = b"noria stand-in\xfe\xff"
"""Ends each stand-in, and so outlasts a write that does not replace the content."""


class StandIns:
    """The stand-ins of one call, in its working folder. The folder `clocked` must keep access times."""

    def __init__(self, clocked: str | None = None) -> None:
        self._library = ctypes.CDLL(None, use_errno=True)
        self._events = self._checked(self._library.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))
        self._watched: dict[int, str] = {}
        self._files: dict[str, os.stat_result] = {}
        self._links: dict[str, os.stat_result] = {}
        self._traps: dict[str, str] = {}
        self._trap_folder = tempfile.mkdtemp(dir=clocked)
        self.folders: list[str] = []

    def lay(self, listing: list[Listed], *, copies_shared: bool = False) -> None:
        """Create each listed path that does not exist, and give all their modes.

        A large sent file is read-only, since other calls share it, unless this `copies_shared` ones.
        """
        parents = {""}
        for name, size, mode, time_ns in listing:
            # A file that a job has left may have the name of a folder here, or the reverse.
            with suppress(FileExistsError, NotADirectoryError):
                if (parent := os.path.dirname(name)) not in parents:
                    os.makedirs(parent, exist_ok=True)
                    parents.add(parent)
                if size >= 0:
                    try:
                        self._lay_file(name, size, mode, time_ns)
                    except FileExistsError:
                        self._set_mode(name, mode, copies_shared=copies_shared)
                elif size == UNLISTED:
                    self._lay_trap(name)
                else:
                    os.makedirs(name, exist_ok=True)
                    self.folders.append(name)
        # A folder's entries change its time, and cannot be made once it is read-only.
        for name, size, mode, time_ns in listing:
            if size == FOLDER and os.path.isdir(name):
                os.chmod(name, mode | 0o500)
                os.utime(name, ns=(time_ns, time_ns))

    def entered(self) -> list[str]:
        """Return the folders whose missing entries may have mattered."""
        return sorted(name for name, trap in self._traps.items() if os.lstat(trap).st_atime_ns)

    def used(self) -> list[str]:
        """Return the stand-ins whose content has mattered."""
        first = self._first_events()
        return sorted(name for name in self._files if self._is_used(name, first.get(name, 0)))

    def gone(self) -> list[str]:
        """Return the stand-ins that a step has removed."""
        return [name for name in (*self._files, *self.folders) if not os.path.lexists(name)]

    def remove(self) -> None:
        """Stop watching, and remove the stand-ins that no step has replaced."""
        os.close(self._events)
        shutil.rmtree(self._trap_folder, ignore_errors=True)
        for name in self.folders:
            with suppress(OSError):
                if not os.access(name, os.W_OK):
                    os.chmod(name, os.stat(name).st_mode | 0o700)
        for name, laid in (self._files | self._links).items():
            with suppress(OSError):
                now = os.lstat(name)
                if (now.st_ino, now.st_mtime_ns) == (laid.st_ino, laid.st_mtime_ns):
                    os.unlink(name)

    def _lay_trap(self, name: str) -> None:
        """Lead a name to a link to itself, which no program can enter, and whose time shows each attempt."""
        trap = f"{self._trap_folder}/{len(self._traps)}"
        os.symlink(trap, name)
        os.symlink(trap, trap)
        os.utime(trap, ns=(0, 0), follow_symlinks=False)
        self._links[name] = os.lstat(name)
        self._traps[name] = trap

    def _set_mode(self, name: str, mode: int, *, copies_shared: bool) -> None:
        status = os.lstat(name)
        if name in self._files or not stat.S_ISREG(status.st_mode) or status.st_mode & 0o777 == mode:
            return
        if status.st_nlink > 1:
            if not copies_shared:
                return
            os.replace(shutil.copy2(name, f"{name}.noria-copy"), name)
        os.chmod(name, mode | 0o400)

    def _lay_file(self, name: str, size: int, mode: int, time_ns: int) -> None:
        handle = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            os.fchmod(handle, mode | 0o400)
            mark = _mark(size)
            os.pwrite(handle, mark, size - len(mark))
            os.utime(handle, ns=(time_ns, time_ns))
            self._files[name] = os.fstat(handle)
        finally:
            os.close(handle)
        # An empty file needs no watch, because its stand-in has the true content.
        if size:
            events = ctypes.c_uint32(FILE_EVENTS)
            number = self._library.inotify_add_watch(self._events, os.fsencode(name), events)
            self._watched[self._checked(number)] = name

    def _checked(self, result: int) -> int:
        if result < 0:
            reason = os.strerror(ctypes.get_errno())
            raise RuntimeError(
                f"its machine cannot watch for undeclared inputs ({reason}): ask the owner to raise "
                "fs.inotify.max_user_watches and fs.inotify.max_user_instances, or name large folders "
                "that rules do not search in --noria-without"
            )
        return result

    def _first_events(self) -> dict[str, int]:
        first: dict[str, int] = {}
        with suppress(BlockingIOError):
            while data := os.read(self._events, 1 << 16):
                for number, mask, _, _ in struct.iter_unpack(EVENT, data):
                    if number < 0:
                        raise RuntimeError("it has used more undeclared files than its machine can note")
                    if mask & FILE_EVENTS:
                        first.setdefault(self._watched[number], mask)
        return first

    def _is_used(self, name: str, event: int) -> bool:
        laid = self._files[name]
        if not laid.st_size or event & DELETE_SELF:
            return False
        try:
            now = os.lstat(name)
        except OSError:
            # It has moved, perhaps with its folder.
            return True
        if event & MODIFY:
            return now.st_ino != laid.st_ino or _has_remains(name, laid.st_size)
        return bool(event) or now.st_nlink > 1


def _mark(size: int) -> bytes:
    """Return the end of a stand-in, which is at most its second half."""
    return MARK[max(len(MARK) - (size + 1) // 2, 0) :]


def _has_remains(name: str, size: int) -> bool:
    """Return whether a written stand-in was appended to or edited, and not replaced."""
    mark = _mark(size)
    hole = bytes(min(size - len(mark), HEAD_BYTES))
    try:
        with open(name, "rb") as file:
            head = file.read(len(hole))
            file.seek(size - len(mark))
            return (bool(hole) and head == hole) or file.read(len(mark)) == mark
    except OSError:
        return True
