"""The files of a blob store: atomic writes, verified reads and quarantine.

::

    blobs/ab/cdef…      the blob abcdef…, read-only
    partial/…           writes in progress, each locked by its writer
    quarantine/…        files that did not match their ids
    index.sqlite        see `noria.work.blobs.index`
    users               share-locked by every process that has the store open
"""

from __future__ import annotations

import errno
import fcntl
import os
import re
import secrets
import stat
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria.primitives.disk.file_lock import NFS_LEFTOVER, try_lock
from noria.primitives.disk.files import sync_folder, write_all
from noria.primitives.errors import Error
from noria.primitives.system.storage import sync_descriptor
from noria.primitives.types import HASH_BYTES, Hash32
from noria.work.blobs.errors import BlobCorrupt, BlobMissing, BlobTooLarge, UnsafeFolder
from noria.work.blobs.index import IndexTransaction
from noria.work.units.ids import BlobId, InvalidId, blob_id

QUARANTINED_MAX: Final = 8
"""The number of damaged files kept for inspection."""
SYNC_THREADS: Final = 16
"""A file system lets concurrent syncs share one write of its journal."""
INDEX: Final = "index.sqlite"

_INDEX_FILES: Final = {INDEX + suffix for suffix in ("", "-wal", "-shm", "-journal")}
_OURS: Final = {"blobs", "partial", "quarantine", "users"} | _INDEX_FILES
_FOREIGN: Final = (".DS_Store", "._", NFS_LEFTOVER)
"""How the names begin that macOS and NFS add to any folder."""
_BLOB_NAME: Final = re.compile(r"[0-9a-f]{64}")


@dataclass(frozen=True, slots=True)
class HashedBlob:
    """A blob whose id this process has computed, so that the store need not hash it again.

    Attributes
    ----------
    file
        A file on the store's file system that holds exactly `data`. The store moves it instead of writing.
    """

    id: BlobId
    data: bytes
    file: Path | None = None


class DamagedFile(Error):
    """A file does not match its blob id. The caller quarantines it under the store's lock.

    Attributes
    ----------
    status
        The `stat` result that identifies the damaged file.
    """

    def __init__(self, status: os.stat_result) -> None:
        super().__init__()
        self.status = status


class BlobFiles:
    """The blob files in one folder.

    Parameters
    ----------
    folder
        The store's folder, created with mode 0700 if it is missing.
    durable
        Whether to sync files so that they survive a power cut.

    Raises
    ------
    UnsafeFolder
        If the folder is not private or contains unrelated files.
    OSError
        If a file operation fails, here or in any method.
    """

    def __init__(self, folder: Path, *, durable: bool) -> None:
        self.folder = folder
        self.blobs = folder / "blobs"
        self.partials = folder / "partial"
        self.quarantine = folder / "quarantine"
        self._durable = durable
        self._synced_folders: set[Path] = set()
        self.synced: set[BlobId] = set()
        """The blobs whose present files `sync` has covered."""
        _make_private(folder)
        for child in (self.blobs, self.partials, self.quarantine):
            child.mkdir(mode=0o700, exist_ok=True)
        flags = os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW
        self._users = os.open(folder / "users", flags, 0o600)

    def close(self) -> None:
        """Release the shared lock on the folder."""
        if self._users >= 0:
            os.close(self._users)
            self._users = -1

    @contextmanager
    def entering(self) -> Iterator[bool]:
        """Lock the folder and yield whether this is its only user. If so, new users wait meanwhile."""
        yield try_lock(self._users)
        fcntl.flock(self._users, fcntl.LOCK_SH)

    def path(self, blob: BlobId) -> Path:
        """Return a blob's path. A malformed id raises `InvalidId` and never becomes a path."""
        return self.blobs / _relative_path(blob)

    def _text_path(self, blob: BlobId) -> str:
        """Return a blob's path as text. For small blobs, `Path` objects cost more than the system calls."""
        return f"{self.blobs}/{_relative_path(blob)}"

    def read(self, blob: BlobId, blob_bytes_max: int, now_ns: int) -> bytes:
        """Read and verify a blob and update its last use.

        Raises
        ------
        BlobMissing
            If the file does not exist.
        BlobTooLarge
            If it exceeds `blob_bytes_max`.
        DamagedFile
            If it does not match the id.
        """
        path = self.path(blob)
        try:
            # Do not block on a pipe or follow a symbolic link.
            descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK)
        except FileNotFoundError:
            raise BlobMissing(f"blob {blob.hex()} is not in {self.folder}") from None
        except OSError as error:
            if error.errno in (errno.ELOOP, errno.ENXIO):  # A link or a socket.
                raise DamagedFile(path.lstat()) from None
            raise
        try:
            status = os.fstat(descriptor)
            if not stat.S_ISREG(status.st_mode):
                raise DamagedFile(status)
            if status.st_size > blob_bytes_max:
                raise BlobTooLarge(
                    f"blob {blob.hex()} has {status.st_size} bytes, at most {blob_bytes_max} are read"
                )
            # The further byte makes a file that has grown since `fstat` fail the check of its hash.
            data = _read_all(descriptor, status.st_size + 1)
            if blob_id(data) != blob:
                raise DamagedFile(status)
            used = max(now_ns, status.st_mtime_ns)
            os.utime(descriptor, ns=(used, used))
        finally:
            os.close(descriptor)
        return data

    def read_range(self, blob: BlobId, offset: int, size: int) -> bytes:
        """Read at most `size` bytes of a blob without verifying them."""
        descriptor = os.open(self.path(blob), os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK)
        try:
            os.lseek(descriptor, min(offset, os.fstat(descriptor).st_size), os.SEEK_SET)
            return _read_all(descriptor, size)
        finally:
            os.close(descriptor)

    def holds(self, blob: BlobId, data: bytes, now_ns: int) -> bool:
        """Return whether the blob's file contains exactly `data`. A match counts as a use."""
        try:
            return self.read(blob, len(data), now_ns) == data
        except (BlobMissing, BlobTooLarge, DamagedFile):
            return False

    def move_to_quarantine(self, blob: BlobId, damaged: DamagedFile, change: IndexTransaction) -> BlobCorrupt:
        """Quarantine a damaged file unless it has been replaced since. Return the error to raise."""
        path = self.path(blob)
        with suppress(FileNotFoundError):
            found = path.lstat()
            if (found.st_dev, found.st_ino) == (damaged.status.st_dev, damaged.status.st_ino):
                path.replace(self.quarantine / f"{time.time_ns():020}-{blob.hex()}")
                change.remove(blob)
        for old in sorted(self.quarantine.iterdir())[:-QUARANTINED_MAX]:
            with suppress(OSError):
                old.unlink()
        return BlobCorrupt(f"blob {blob.hex()} was damaged on disk; the file is now in {self.quarantine}")

    @contextmanager
    def partial(self, blob: HashedBlob, now_ns: int, *, sync: bool = True) -> Iterator[str]:
        """Yield a file to commit: the blob's own, or a temporary one, which is removed at exit."""
        if blob.file is None:
            path, descriptor = self._new_partial()
        else:
            path = str(blob.file)
            descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW)
        try:
            if blob.file is None:
                write_all(descriptor, blob.data)
            else:
                os.fchmod(descriptor, 0o400)
            os.utime(descriptor, ns=(now_ns, now_ns))
            if self._durable and sync:
                sync_descriptor(descriptor)
            yield path
        finally:
            if blob.file is None:
                # After a commit, the name is gone. After any other failure, `clean_partials` removes it.
                with suppress(OSError):
                    os.unlink(path)  # noqa: PTH108
            os.close(descriptor)

    def commit(self, partial: str, blob: BlobId, *, sync: bool = True) -> None:
        """Rename a partial file to its blob's path, replacing any existing file."""
        self.synced.discard(blob)
        path = self._text_path(blob)
        try:
            os.replace(partial, path)  # noqa: PTH105
        except FileNotFoundError:
            self.path(blob).parent.mkdir(mode=0o700, exist_ok=True)
            os.replace(partial, path)  # noqa: PTH105
        if sync:
            folder = self.path(blob).parent
            self._sync(folder)
            # A commit without `sync` may have made the folder.
            if folder not in self._synced_folders:
                self._sync(self.blobs)
                self._synced_folders.add(folder)

    def sync(self, blobs: Sequence[BlobId]) -> None:
        """Put committed files and their names on disk. A missing file is left to its reader."""
        if self._durable:
            paths = [self.path(blob) for blob in blobs]
            with ThreadPoolExecutor(SYNC_THREADS, "noria-sync") as threads:
                list(threads.map(_sync_path, [*paths, *{path.parent for path in paths}, self.blobs]))
        self.synced.update(blobs)

    def remove(self, blob: BlobId) -> None:
        """Remove a blob's file, if there is one."""
        self.synced.discard(blob)
        self.path(blob).unlink(missing_ok=True)

    def has(self, blob: BlobId) -> bool:
        """Return whether a blob's file exists."""
        return self.path(blob).is_file()

    def touch(self, blob: BlobId, size: int | None, now_ns: int) -> bool:
        """Return whether a blob's file exists and has `size` bytes, if given. A match counts as a use."""
        path = self._text_path(blob)
        try:
            status = os.lstat(path)
        except FileNotFoundError:
            return False
        if not stat.S_ISREG(status.st_mode) or size not in (None, status.st_size):
            return False
        used = max(now_ns, status.st_mtime_ns)
        os.utime(path, ns=(used, used))
        return True

    def last_use(self, blob: BlobId) -> int | None:
        """Return a blob's last use in Unix nanoseconds, or None if it is missing."""
        try:
            return self.path(blob).lstat().st_mtime_ns
        except FileNotFoundError:
            return None

    def sizes(self, first_byte: int) -> dict[BlobId, tuple[int, int]]:
        """Return (size in bytes, last use) of each blob whose id starts with `first_byte`."""
        folder = self.blobs / f"{first_byte:02x}"
        found = {}
        with suppress(FileNotFoundError), os.scandir(folder) as entries:
            for entry in entries:
                name = folder.name + entry.name
                if _BLOB_NAME.fullmatch(name) and entry.is_file(follow_symlinks=False):
                    status = entry.stat(follow_symlinks=False)
                    found[BlobId(Hash32(bytes.fromhex(name)))] = (status.st_size, status.st_mtime_ns)
        return found

    def clean_partials(self) -> None:
        """Remove the partial files of killed writers."""
        for path in list(self.partials.iterdir()):
            # A file that stays costs only space. NFS cannot remove one that is deleted but still open.
            with suppress(OSError):
                descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK)
                try:
                    # The file is read-only, so NFS gives only a shared lock. A living writer excludes it too.
                    if try_lock(descriptor, is_shared=True):
                        path.unlink()
                finally:
                    os.close(descriptor)

    def _new_partial(self) -> tuple[str, int]:
        while True:
            path = f"{self.partials}/{secrets.token_hex(16)}"
            descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o400)
            # The lock protects the file from `clean_partials` while its writer lives. If a cleaner got there
            # first, try another name. NFS only renames an open file, so its count of links proves nothing.
            with ExitStack() as undo:
                undo.callback(os.close, descriptor)
                if try_lock(descriptor) and os.access(path, os.F_OK):
                    undo.pop_all()
                    return path, descriptor

    def _sync(self, folder: Path) -> None:
        if self._durable:
            sync_folder(folder)


def _relative_path(blob: BlobId) -> str:
    if not isinstance(blob, bytes) or len(blob) != HASH_BYTES:
        raise InvalidId(f"a blob id must be {HASH_BYTES} bytes, not {ascii(blob)[:80]}")
    name = blob.hex()
    return f"{name[:2]}/{name[2:]}"


def _sync_path(path: Path) -> None:
    with suppress(FileNotFoundError):
        if path.is_dir():
            sync_folder(path)
            return
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK)
        try:
            sync_descriptor(descriptor)
        finally:
            os.close(descriptor)


def _read_all(descriptor: int, size_max: int) -> bytes:
    """Read until the end of the file, but at most `size_max` bytes."""
    parts = []
    while size_max > 0 and (part := os.read(descriptor, size_max)):
        parts.append(part)
        size_max -= len(part)
    return b"".join(parts)


def _make_private(folder: Path) -> None:
    """Create the folder if necessary, and check that it is private and contains only a store."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    status = folder.stat()
    if status.st_uid != os.geteuid():
        raise UnsafeFolder(f"{folder} belongs to another user; choose another folder")
    if status.st_mode & 0o077:
        raise UnsafeFolder(f"{folder} is open to other users; chmod 700 {folder}")
    names = {entry.name for entry in folder.iterdir() if not entry.name.startswith(_FOREIGN)}
    if unrelated := names - _OURS:
        name = ascii(min(unrelated))[:80]
        raise UnsafeFolder(f"{folder} holds {name}, which is not part of a blob store; choose another folder")
