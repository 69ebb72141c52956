"""Lays stand-ins in a jail, and tells which of them were used.

A stand-in is a sparse file. Listings, patterns and tests of existence or size thus give the same answers as
on the user's machine, in any language.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
import tempfile
from collections.abc import Collection, Set
from contextlib import suppress
from typing import Final

from noria.workflows.jail.orders import FENCED, FOLDER, TRAPS, UNLISTED, Listed
from noria.workflows.jail.watches import (
    DELETE_SELF,
    FILE_EVENTS,
    MODIFY,
    READ_EVENTS,
    Watches,
    forget_listings,
    notes_listings,
)

HEAD_BYTES: Final = 64
MARK: Final = b"noria stand-in\xfe\xff"
"""Ends each stand-in, and so outlasts a write that does not replace the content."""


class StandIns:
    """The stand-ins of one call, in its working folder.

    The folder `clocked` must keep access times. `aside` is a folder on the disk of the sent files.
    """

    def __init__(self, clocked: str | None = None, aside: str | None = None) -> None:
        self._watches = Watches()
        self._reads = Watches()
        self._growing: list[str] = []
        self._appended: dict[str, int] | None = None
        self._files: dict[str, os.stat_result] = {}
        self._links: dict[str, os.stat_result] = {}
        self._copies: dict[str, tuple[os.stat_result, str]] = {}
        """The status of each shared file's copy, and where the file itself waits."""
        self._modes: dict[str, int] = {}
        self._traps: dict[str, str] = {}
        self._holders: set[str] = set()
        self._fenced: set[str] = set()
        """The folders with traps of the listing, and those with traps of the fence."""
        # The search for scratch files would follow the traps in a folder of another name.
        self._trap_folder = tempfile.mkdtemp(prefix=".noria-", dir=clocked)
        self._aside = aside or self._trap_folder
        self.folders: list[str] = []

    @property
    def laid(self) -> Collection[str]:
        """The files and folders that the steps find at first."""
        return self._modes.keys()

    def lay(self, listing: list[Listed], growing: Collection[str] = ()) -> None:
        """Create each listed path that does not exist, and give all their modes.

        To append to one of the `growing` files does not count as a use.
        """
        parents = {""}
        # A folder that has a trap under one name may be listed under another.
        for name, size, mode, time_ns in sorted(listing, key=lambda row: row[1] in TRAPS):
            try:
                if (parent := os.path.dirname(name)) not in parents:
                    # An outside link through which nothing is sent still leads nowhere.
                    os.makedirs(os.path.realpath(parent), exist_ok=True)
                    parents.add(parent)
                self._lay_path(name, size, mode, time_ns)
            except OSError as error:
                # A file that a job has left may have the name of a folder here, or the reverse. A read-only
                # place outside the project is the machine's own.
                if error.errno not in (errno.EEXIST, errno.ENOTDIR, errno.EROFS):
                    raise
        # A folder's entries change its time, and cannot be made once it is read-only.
        for name, size, mode, time_ns in listing:
            if size == FOLDER and os.path.isdir(name) and os.access(name, os.W_OK):
                self._modes[name] = mode | 0o500
                os.chmod(name, mode | 0o500)
                os.utime(name, ns=(time_ns, time_ns))
        # The project's own folder has a trap only for one that the user cannot read either.
        self._holders.discard("")
        # A search takes a trap for a link, and passes it by. But it must first list the trap's folder.
        for folder in self._holders:
            forget_listings(folder)
        for trap in self._traps.values():
            os.utime(trap, ns=(0, 0), follow_symlinks=False)
        self._growing = [name for name in growing if name in self._files]
        for name in self._growing:
            self._reads.add(name, READ_EVENTS)

    def entered(self, traced: Set[str] = frozenset()) -> list[str]:
        """Return the folders whose missing entries may have mattered, or of which this disk cannot tell.

        The steps have listed the `traced` outside places.
        """
        followed = {name for name, trap in self._traps.items() if os.lstat(trap).st_atime_ns}
        listed = set(filter(os.path.isdir, self._holders))
        if notes_listings(self._aside):
            listed = {folder for folder in listed if os.stat(folder).st_atime_ns}
        return sorted(followed | listed | (self._fenced & traced))

    def used(self) -> list[str]:
        """Return the stand-ins whose content has mattered."""
        first = dict(self._watches.first_events())
        others = self._files.keys() - self.appended().keys()
        return sorted(name for name in others if self._is_used(name, first.get(name, 0)))

    def appended(self) -> dict[str, int]:
        """Return the former sizes of the growing files that have only got a new end."""
        # It decides once, since it reads these files itself.
        if self._appended is None:
            unread = set(self._growing) - self._reads.first_events().keys()
            laid = {name: self._files[name] for name in unread}
            self._appended = {name: one.st_size for name, one in laid.items() if _has_grown(name, one)}
        return self._appended

    def altered(self) -> tuple[list[str], dict[str, int]]:
        """Return the listed paths that a step has removed, and the modes that a step has changed."""
        gone = []
        modes = {}
        for name, laid in self._modes.items():
            try:
                status = os.lstat(name)
            except OSError:
                gone.append(name)
                continue
            if status.st_mode & 0o777 != laid and not stat.S_ISLNK(status.st_mode):
                modes[name] = status.st_mode & 0o777
        return gone, modes

    def remove(self) -> None:
        """Stop watching, and remove the stand-ins and copies that no step has changed."""
        self._watches.close()
        self._reads.close()
        for name in self.folders:
            with suppress(OSError):
                if not os.access(name, os.W_OK):
                    os.chmod(name, os.stat(name).st_mode | 0o700)
        for name, laid in (self._files | self._links).items():
            if _is_unchanged(name, laid):
                os.unlink(name)
        # The worker then finds the files as it has given them, and keeps them for the next call.
        for name, (laid, shared) in self._copies.items():
            if _is_unchanged(name, laid):
                os.replace(shared, name)
        shutil.rmtree(self._trap_folder, ignore_errors=True)

    def _lay_path(self, name: str, size: int, mode: int, time_ns: int) -> None:
        if size in TRAPS:
            self._lay_trap(name)
            if size == UNLISTED:
                self._holders.add(os.path.dirname(name))
            elif size == FENCED:
                self._fenced.add(os.path.dirname(name))
        elif size == FOLDER:
            os.makedirs(name, exist_ok=True)
            self.folders.append(name)
        else:
            try:
                self._lay_file(name, size, mode | 0o400, time_ns)
            except FileExistsError:
                self._set_mode(name, mode | 0o400)

    def _lay_trap(self, name: str) -> None:
        """Lead a name to a link to itself, which no program can enter, and whose time shows each attempt."""
        trap = f"{self._trap_folder}/{len(self._traps)}"
        os.symlink(trap, name)
        os.symlink(trap, trap)
        self._links[name] = os.lstat(name)
        self._traps[name] = trap

    def _set_mode(self, name: str, mode: int) -> None:
        """Give a sent file its mode. A large one is read-only, since calls share it, and so needs a copy."""
        status = os.lstat(name)
        if name in self._files or not stat.S_ISREG(status.st_mode):
            return
        if status.st_mode & 0o777 != mode:
            if status.st_nlink > 1:
                shared = f"{self._aside}/shared-{len(self._copies)}"
                os.rename(name, shared)
                shutil.copy2(shared, name)
                self._copies[name] = os.lstat(name), shared
            os.chmod(name, mode)
        self._modes[name] = mode

    def _lay_file(self, name: str, size: int, mode: int, time_ns: int) -> None:
        handle = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            os.fchmod(handle, mode)
            mark = _mark(size)
            os.pwrite(handle, mark, size - len(mark))
            os.utime(handle, ns=(time_ns, time_ns))
            self._files[name] = os.fstat(handle)
        finally:
            os.close(handle)
        self._modes[name] = mode
        # An empty file needs no watch, because its stand-in has the true content.
        if size:
            self._watches.add(name, FILE_EVENTS)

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


def _is_unchanged(name: str, laid: os.stat_result) -> bool:
    try:
        now = os.lstat(name)
    except OSError:
        return False
    return (now.st_ino, now.st_size, now.st_mtime_ns) == (laid.st_ino, laid.st_size, laid.st_mtime_ns)


def _has_grown(name: str, laid: os.stat_result) -> bool:
    """Return whether a stand-in is still whole, with or without a new end."""
    mark = _mark(laid.st_size)
    hole = bytes(min(laid.st_size - len(mark), HEAD_BYTES))
    try:
        now = os.lstat(name)
        is_alone = now.st_ino == laid.st_ino and now.st_nlink == 1
        return is_alone and _ends_of(name, laid.st_size) == (hole, mark)
    except OSError:
        return False


def _mark(size: int) -> bytes:
    """Return the end of a stand-in, which is at most its second half."""
    return MARK[max(len(MARK) - (size + 1) // 2, 0) :]


def _has_remains(name: str, size: int) -> bool:
    """Return whether a written stand-in was appended to or edited, and not replaced."""
    mark = _mark(size)
    hole = bytes(min(size - len(mark), HEAD_BYTES))
    try:
        head, end = _ends_of(name, size)
    except OSError:
        return True
    return (bool(hole) and head == hole) or end == mark


def _ends_of(name: str, size: int) -> tuple[bytes, bytes]:
    """Return what a file has where a stand-in of this size has the start of its hole, and its mark."""
    start = size - len(_mark(size))
    with open(name, "rb") as file:
        head = file.read(min(start, HEAD_BYTES))
        file.seek(start)
        return head, file.read(size - start)
