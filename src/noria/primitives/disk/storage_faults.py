"""Tells a full disk from a damaged file, and words the remedy for each."""

from __future__ import annotations

import errno
import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from noria.primitives.errors import Error, OperationError
from noria.primitives.system.storage import allocate

PROBE_BYTES: Final = 1 << 20
_DISK_FULL: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})


class StorageFault(Error):
    """A node's file is unusable. The message names the file and the remedy, so a traceback adds nothing."""


class NewerData(StorageFault):
    """A newer release has written a file in a format that this one does not know. The file is unchanged.

    It is no `sqlite3.Error` and no `OSError`, so code that replaces a damaged file never catches it.
    """


def require_known_format(path: Path | str, found: int, latest: int) -> None:
    """Raise `NewerData` if a file's format has a higher number than the latest that this release knows."""
    if found > latest:
        raise NewerData(
            f"a newer release of Noria wrote {path} (it has version {found}, and this release reads up to "
            f"{latest}): keep the file, and update Noria"
        )


def is_disk_full(error: BaseException) -> bool:
    """Return whether a write failed for lack of space or quota."""
    if isinstance(error, OSError):
        return error.errno in _DISK_FULL
    return getattr(error, "sqlite_errorname", "") == "SQLITE_FULL"


def is_damaged(error: BaseException) -> bool:
    """Return whether SQLite has found that a file is corrupt or is no database."""
    return getattr(error, "sqlite_errorname", "").startswith(("SQLITE_CORRUPT", "SQLITE_NOTADB"))


def may_pass(error: BaseException) -> bool:
    """Return whether a database's failure may be temporary: the disk or a lock caused it, not the content."""
    is_content = getattr(error, "sqlite_errorname", "") == "SQLITE_ERROR"
    return isinstance(error, sqlite3.OperationalError | OSError) and not is_content


def database_files(path: Path) -> str:
    """Name the files of a database. A log that stayed behind could damage the next database."""
    return f"{path} with its -wal and -shm files"


def remedy(error: BaseException, if_damaged: str = "") -> str:
    """Return what to do about a database's failure. Only a damaged file justifies its loss."""
    if is_damaged(error):
        return if_damaged
    if is_disk_full(error):
        return "free some space on its disk"
    return "check that its disk has space and that this user can write the file"


def write_problem(folder: Path) -> str | None:
    """Return why a folder takes no new data, or None if it does or does not exist.

    Only a real allocation also finds an exhausted quota, or a disk that has become read-only.
    """
    try:
        with tempfile.TemporaryFile(dir=folder) as probe:
            allocate(probe.fileno(), PROBE_BYTES)
    except OSError as error:
        if is_disk_full(error):
            return f"the disk of {folder} is full ({error.strerror}): free some space"
        if error.errno in (errno.EROFS, errno.EIO, errno.EACCES, errno.ESTALE):
            return f"{folder} cannot be written ({error.strerror}): check its disk and its permissions"
    return None


@contextmanager
def writing(path: Path, then: str = "repeat the command") -> Iterator[None]:
    """Name the file and the remedy if a write fails. The error of a write to a descriptor names neither."""
    try:
        yield
    except BrokenPipeError:
        raise
    except OSError as error:
        cure = "free some space on its disk" if is_disk_full(error) else "check its disk and its permissions"
        raise OperationError(f"{path} cannot be written: {error.strerror}; {cure}, then {then}") from error
