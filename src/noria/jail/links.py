"""The large files that the node hard-links into a working folder, because no link can cross a mount.

Unless the node is root, a call owns such a file, and can make it writable. So only the jails of one job share
it, and the node examines it after each call. It counts as unchanged if one of these holds:

- Its status is that of the last examination. A write needs a ``chmod``, which moves the change time.
- It has not been open for writing, as inotify and a lease show. Each new link moves the change time too.
- Its chunks have the ids of the manifest.
"""

from __future__ import annotations

import ctypes
import os
import stat
import struct
import threading
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from typing import BinaryIO, Final

from noria.jail.copies import Placement, stamp
from noria.jail.inputs import SHARED_BYTES_MIN
from noria.jail.leases import read_lease
from noria.jail.process import Jail
from noria.primitives.system.storage import O_PATH
from noria.work.files.manifest import EMPTY_FOLDER, Entry
from noria.work.units.ids import blob_id

_EVENT: Final = struct.Struct("iIII")
"""The events of a watched file have no name, so all have this size."""
_MODIFY: Final = 0x2
_CLOSE_WRITE: Final = 0x8
_IGNORED: Final = 0x8000
_FOLDER: Final = O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW


class WriteWatches:
    """Tells which of a machine's shared files have never been written to. Any thread may call it."""

    def __init__(self) -> None:
        self._library = ctypes.CDLL(None)
        self._descriptor = -1
        self._lock = threading.Lock()
        self._is_unwritten: dict[int, bool] = {}

    def watch(self, path: str) -> int:
        """Watch a file until it is gone. Return the watch's number, which is negative if there is none."""
        with self._lock:
            # A user has only 128 such descriptors, and most machines never need this one.
            if self._descriptor < 0:
                self._descriptor = self._library.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
            kinds = _MODIFY | _CLOSE_WRITE
            number: int = self._library.inotify_add_watch(self._descriptor, os.fsencode(path), kinds)
            if number >= 0:
                self._is_unwritten.setdefault(number, True)
            return number

    def is_unwritten(self, number: int) -> bool:
        """Return whether the kernel vouches for the file of a watch, which no writer has open."""
        with self._lock:
            with suppress(BlockingIOError):
                while self._descriptor >= 0:
                    for watch, kind, _, _ in _EVENT.iter_unpack(os.read(self._descriptor, 1 << 16)):
                        self._note(watch, kind)
            return self._is_unwritten.get(number, False)

    def close(self) -> None:
        """End all watches."""
        with self._lock:
            if self._descriptor >= 0:
                os.close(self._descriptor)
            self._descriptor = -1
            self._is_unwritten.clear()

    def _note(self, watch: int, kind: int) -> None:
        if watch < 0:  # The queue has overflowed.
            self._is_unwritten = dict.fromkeys(self._is_unwritten, False)
        elif kind & _IGNORED:
            self._is_unwritten.pop(watch, None)
        else:
            self._is_unwritten[watch] = False


@dataclass(slots=True)
class _LinkedFile:
    """One file among a jail's read-only ones. `verified` is its `stamp` when it was last found unchanged."""

    placement: Placement
    path: str
    inode: int
    time_ns: int
    watch: int
    verified: tuple[int, ...] = ()


class LinkedFiles:
    """The files that are linked into one jail's working folder.

    Attributes
    ----------
    inodes
        Those of the files. Their space counts elsewhere, and not as something that a call has written.
    """

    def __init__(self, jail: Jail, watches: WriteWatches) -> None:
        self.inodes: set[int] = set()
        self._jail = jail
        self._watches = watches
        self._files: dict[Entry, _LinkedFile] = {}
        self._chunk_bytes = EMPTY_FOLDER.chunk_bytes

    def __bool__(self) -> bool:
        return bool(self._files)

    def replace(self, linked: Mapping[Entry, Placement], chunk_bytes: int) -> None:
        """Take the files of the next call, which have been laid out, and give them their times and modes."""
        known = {entry: file for entry, file in self._files.items() if linked.get(entry) == file.placement}
        self._files = {entry: known.get(entry) or self._adopt(entry, linked[entry]) for entry in linked}
        self.inodes = {file.inode for file in self._files.values()}
        self._chunk_bytes = chunk_bytes

    def link(self) -> None:
        """Link the missing files into the folders that the worker has made. Follow no link of a call's."""
        for entry, file in self._files.items():
            *folders, name = self._jail.layout.place_of(entry.path).split("/")
            with ExitStack() as stack, suppress(FileExistsError):
                handle = os.open(self._jail.work, _FOLDER)
                stack.callback(os.close, handle)
                for folder in folders:
                    handle = os.open(folder, _FOLDER, dir_fd=handle)
                    stack.callback(os.close, handle)
                os.link(file.path, name, dst_dir_fd=handle, follow_symlinks=False)
                # No other jail has so small a file, so it is still as assembled or as last examined.
                if entry.size < SHARED_BYTES_MIN:
                    file.verified = stamp(os.lstat(file.path))

    def grown_bytes(self) -> int:
        """Return what calls have appended. They can do so even after they have removed their link."""
        statuses = ((entry, os.lstat(file.path)) for entry, file in self._files.items())
        return sum(max(0, min(now.st_size, now.st_blocks * 512) - entry.size) for entry, now in statuses)

    def changed(self) -> list[Entry]:
        """After a call, restore the times and modes, and return the files whose content has changed."""
        return [entry for entry, file in self._files.items() if not self._is_unchanged(entry, file)]

    def _adopt(self, entry: Entry, placement: Placement) -> _LinkedFile:
        path = f"{self._jail.files}/{entry.path}"
        status = os.lstat(path)
        time_ns = status.st_mtime_ns if placement.time_ns is None else placement.time_ns
        # Watches are scarce, and only another jail's links move a file's change time without cause.
        watch = self._watches.watch(path) if entry.size >= SHARED_BYTES_MIN else -1
        file = _LinkedFile(placement, path, status.st_ino, time_ns, watch)
        # The disk may keep coarser times.
        file.time_ns = _restore(file, status).st_mtime_ns
        return file

    def _is_unchanged(self, entry: Entry, file: _LinkedFile) -> bool:
        status = os.lstat(file.path)
        if stamp(status) == file.verified:
            return True
        status = _restore(file, status)
        try:
            descriptor = os.open(file.path, os.O_RDONLY | os.O_NONBLOCK)
        except (BlockingIOError, PermissionError):  # Another call of the job keeps the node out.
            return False
        with open(descriptor, "rb") as content:
            # A writer's event comes when it closes the file, so the events are read after this.
            has_writer = _may_have_writer(descriptor)
            is_proven = not has_writer and self._watches.is_unwritten(file.watch)
            if status.st_size != entry.size or not (is_proven or self._has_chunks(content, entry)):
                return False
        file.verified = () if has_writer else stamp(status)
        return True

    def _has_chunks(self, content: BinaryIO, entry: Entry) -> bool:
        read = partial(content.read, self._chunk_bytes)
        return all(blob_id(read()) == chunk for chunk in entry.chunks)


def _restore(file: _LinkedFile, status: os.stat_result) -> os.stat_result:
    """Give a file its mode and its time, and return its status afterwards."""
    if (stat.S_IMODE(status.st_mode), status.st_mtime_ns) == (file.placement.mode, file.time_ns):
        return status
    os.chmod(file.path, file.placement.mode)
    os.utime(file.path, ns=(file.time_ns, file.time_ns))
    return os.lstat(file.path)


def _may_have_writer(descriptor: int) -> bool:
    try:
        with read_lease(descriptor):
            return False
    except OSError:
        return True
