"""A resume folder: its lock, its database, and the flushes that let it survive a power cut.

Everything lies in a hidden subfolder, which is never sent with ``files=`` and takes no returned file.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from noria.client.files.output import expanded
from noria.client.resume.errors import ResumeError
from noria.client.resume.schema import MIGRATIONS
from noria.primitives.disk.databases import SharedDatabase, create_private
from noria.primitives.disk.file_lock import lock_as_owner
from noria.primitives.disk.files import sync_folder
from noria.primitives.disk.storage_faults import NewerData, is_disk_full, remedy

NAME: Final = ".noria-resume"
FLUSH_SECONDS: Final = 0.05
"""The pause between two flushes, so that one write to the disk covers many commits."""
CLOSE_SECONDS: Final = 60.0


class ResumeFolder:
    """A locked folder from `open_folder`. Any thread may call the methods, which raise `ResumeError`.

    Attributes
    ----------
    path, private
        The folder that the user named, and the hidden one in it.
    id
        Random bytes from the folder's creation.
    database
        A commit survives a killed process at once, and a power cut after the next flush.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.private = path / NAME
        self._owner = os.getpid()
        self._users = 0
        self._changed = threading.Condition()
        self._waiting: list[Callable[[], object]] = []
        self._is_closed = False
        self._flushing = threading.RLock()
        with ExitStack() as opened:
            try:
                self._lock_folder(opened)
                self.database = SharedDatabase(
                    self.private / "results", MIGRATIONS, synchronous="NORMAL", error=self._error
                )
            except NewerData as error:
                raise ResumeError(str(error)) from error
            except OSError as error:
                raise self._error(error) from error
            opened.callback(self.database.close)
            self.id = self.fact("id", os.urandom(16))
            self.flush()
            self._flusher = threading.Thread(target=self._flush_in_groups, name="noria-resume", daemon=True)
            self._flusher.start()
            self._opened = opened.pop_all()

    def _lock_folder(self, opened: ExitStack) -> None:
        self.private.mkdir(0o700, parents=True, exist_ok=True)
        self._lock = opened.enter_context((self.private / "lock").open("a+"))
        if holder := lock_as_owner(self._lock):
            raise ResumeError(
                f"process {holder} uses {self.path}: wait until it ends, or name another folder"
            )
        create_private(self.private / "results")
        sync_folder(self.path)
        sync_folder(self.path.parent)

    def fact(self, name: str, first: bytes) -> bytes:
        """Return a value that never changes, and store `first` if there is none yet."""
        self.database.query("insert or ignore into facts values (?, ?)", name, first)
        return bytes(self.database.query("select cast(value as blob) from facts where name = ?", name)[0][0])

    def attempts(self, seed: bytes) -> Path:
        """Return the folder for the failed attempts of a native unit."""
        return self.private / "attempts" / seed.hex()

    def flush(self) -> None:
        """Let all commits so far survive a power cut, and run the callbacks that wait for this."""
        with self._flushing:
            with self._changed:
                # Copy them before the flush: a callback that arrives later may wait for a later commit.
                callbacks = list(self._waiting)
            is_blocked = self.database.query("pragma wal_checkpoint(full)")[0][0]
            if is_blocked:
                raise ResumeError(f"another program holds the database in {self.private} open: end it")
            with self._changed:
                del self._waiting[: len(callbacks)]
            for callback in callbacks:
                callback()

    def after_flush(self, callback: Callable[[], object]) -> None:
        """Ask for a flush soon, and run a quick callback after it, in any thread."""
        with self._changed:
            self._waiting.append(callback)
            self._changed.notify()

    def close(self) -> None:
        """Undo one `open_folder`. The last call flushes and unlocks the folder."""
        if self._owner != os.getpid():
            return
        with _OPENING:
            self._users -= 1
            if self._users:
                return
            _OPEN.remove(self)
            with self._changed:
                self._is_closed = True
                self._changed.notify()
            # A finaliser may run in that thread, in the middle of a flush.
            if threading.current_thread() is not self._flusher:
                self._flusher.join(CLOSE_SECONDS)

    def _flush_in_groups(self) -> None:
        while not self._is_closed:
            with self._changed:
                self._changed.wait_for(lambda: self._waiting or self._is_closed)
            # After a failed flush, the callbacks stay in the list for the next attempt.
            with suppress(ResumeError):
                self.flush()
            with self._changed:
                self._changed.wait_for(lambda: self._is_closed, FLUSH_SECONDS)
        # If this last flush fails, the commits stay in SQLite's log, and native miners keep the results that
        # were not acknowledged.
        with self._opened, suppress(ResumeError):
            self.flush()

    def _is_at(self, path: Path) -> bool:
        """Return whether a path leads here. The user may have deleted the folder to begin anew."""
        try:
            return os.path.samestat(os.fstat(self._lock.fileno()), (path / NAME / "lock").stat())
        except OSError:
            return False

    def _error(self, cause: Exception) -> ResumeError:
        cure = remedy(cause, f"delete {self.private}, and pay again for what it recorded")
        error = ResumeError(f"the resume folder {self.path} is unusable ({cause}): {cure}")
        error.is_disk_full = is_disk_full(cause)
        return error


_OPEN: Final[list[ResumeFolder]] = []
# Reentrant, because a finaliser may close a folder while its thread holds the lock.
_OPENING: Final = threading.RLock()


def open_folder(path: str | os.PathLike[str], *, create: bool = True) -> ResumeFolder:
    """Lock a folder for this process. Its users share it, as a notebook's cell does with its earlier run.

    Raises
    ------
    ResumeError
        If the folder is in use, unusable or from a newer release, or if it is missing and `create` is false.
    """
    real = Path(os.path.realpath(expanded(path)))
    if not create and not os.path.isdir(real / NAME):  # noqa: PTH112 - it never raises
        raise ResumeError(f"{real} is no resume folder: name the folder of an executor's resume=")
    with _OPENING:
        folder = next((each for each in list(_OPEN) if each._is_at(real)), None)
        if folder is None:
            folder = ResumeFolder(real)
            _OPEN.append(folder)
        folder._users += 1
        return folder


def _leave_to_parent() -> None:
    """Drop a fork's copies of the locks, which would outlast a killed parent."""
    while _OPEN:
        _OPEN.pop()._lock.close()


os.register_at_fork(after_in_child=_leave_to_parent)
