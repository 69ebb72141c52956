"""A temporary folder on disk that does not outlast a killed process for long."""

from __future__ import annotations

import os
import shutil
import socket
import tempfile
import weakref
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import IO, Final

from noria.primitives.disk.databases import is_on_network
from noria.primitives.disk.file_lock import LocksUnsupported, try_lock

ON_DISK: Final = "/var/tmp"
"""Many systems keep ``/tmp`` in memory."""
LOCK: Final = "owner.lock"


class TemporaryFolder:
    """A temporary folder on disk that only this process uses, below ``TMPDIR`` if that is set.

    It is deleted by `remove`, with this object, or at the process's exit.

    Creating one removes those with the same `prefix` of the user's killed processes, which may hold many
    gigabytes. `remove_folder` deletes a folder with all its contents.
    """

    def __init__(self, prefix: str, remove_folder: Callable[[Path], None]) -> None:
        is_usable = "TMPDIR" not in os.environ and os.access(ON_DISK, os.W_OK | os.X_OK)
        self.path = Path(tempfile.mkdtemp(prefix=prefix, dir=ON_DISK if is_usable else None))
        # Under its final name the lock is never free while this process lives.
        self._lock_path = self.path / "new.lock"
        lock = self._lock_path.open("w")
        # Locks on a shared file system may not reach other machines, whose folders must therefore stay.
        name = f"{socket.gethostname()}@{LOCK}" if is_on_network(self.path) else LOCK
        with suppress(LocksUnsupported):  # Then no other process ever takes the folder for a leftover.
            try_lock(lock)
            self._lock_path = self._lock_path.rename(self.path / name)
        self._lock_status = self._lock_path.stat()
        self._remove = weakref.finalize(self, _remove, self.path, lock, os.getpid(), remove_folder)
        for other in self.path.parent.glob(f"{prefix}*"):
            with suppress(OSError):
                if other != self.path and not other.is_symlink() and other.lstat().st_uid == os.geteuid():
                    with (other / name).open("r+") as file:
                        is_leftover = try_lock(file)
                    # NFS cannot remove a folder with an open file.
                    if is_leftover:
                        remove_folder(other)

    def exists(self) -> bool:
        """Return whether the path still names this folder. After a removal, any user can take the name."""
        try:
            return os.path.samestat(self._lock_status, self._lock_path.stat())
        except OSError:
            return False

    def remove(self) -> None:
        """Remove the folder, which nothing may use any more."""
        self._remove()


_OF_PROCESS: Final[dict[int, list[TemporaryFolder]]] = {}


def process_folder() -> Path:
    """Return a private folder that lasts as long as this process, and a new one if a cleaner removes it."""
    # Earlier folders stay in the list, because another thread may just have made one and still use it.
    folders = _OF_PROCESS.setdefault(os.getpid(), [])
    if not folders or not folders[-1].exists():
        folders.append(TemporaryFolder("noria-process-", shutil.rmtree))
    return folders[-1].path


def _remove(path: Path, lock: IO[str], owner: int, remove_folder: Callable[[Path], None]) -> None:
    with lock, suppress(OSError):
        if os.getpid() != owner:
            return
        remove_folder(path)
    # NFS keeps the open lock, and with it the folder.
    with suppress(OSError):
        path.rmdir()
