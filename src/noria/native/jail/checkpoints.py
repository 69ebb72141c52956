"""Keeps a copy of a running call's last complete checkpoint, outside its jail.

The copy outlasts any end of the call, so a call needs no signal and no time beyond its limit.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import signal
import stat
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, Self

from noria._core import MachineFailure
from noria.native.calls import FOLDER_BYTES_MAX
from noria.native.jail.process import Jail, remove_folder
from noria.native.jail.versions import Version, Versions
from noria.native.jail.worker import IN_PLACE
from noria.primitives.errors import Error
from noria.primitives.system.storage import O_PATH
from noria.work.files.manifest import CHUNK_BYTES, Entry, Folder
from noria.work.units.ids import BlobId, blob_id

COPIES: Final = "checkpoints"
"""The folder of the copies, beside a jail's scratch folders."""
STORAGE_SHARE: Final = 5
"""A checkpoint may be on the disk five times: as given, current and new file, and in two copies."""
POLL_SECONDS: Final = 0.05
PAUSE_FACTOR: Final = 20
"""The pause after a copy is this many times as long as the copy."""
CONFIRM_SECONDS: Final = 30.0
"""A call that runs on for this long after it has closed the file has not died of that write."""
LAST_SECONDS: Final = 0.5
"""The same for a call that reaches its time limit."""
UNCONFIRMED: Final = "it may be half-written: save under another name, and then rename the file"


class _Unusable(Error):
    """The file cannot serve as a checkpoint, for the given reason."""


class CheckpointKeeper:
    """Gives a call a writable copy of its file `name`, and follows that for the duration of a ``with``.

    Raises
    ------
    MachineFailure, OSError
        If this machine cannot follow the file.
    """

    def __init__(self, jail: Jail, name: str, storage_bytes: int) -> None:
        self._jail = jail
        self._path = jail.folder / "work" / name
        self._bytes_max = min(FOLDER_BYTES_MAX, storage_bytes // STORAGE_SHARE)
        self._copies = jail.folder / COPIES
        self._candidate = self._copies / "candidate"
        self._complete = self._copies / "complete"
        self._in_candidate: Version | None = None
        self._in_complete: Version | None = None
        self._problem = UNCONFIRMED
        self._ending = threading.Event()
        self._thread = threading.Thread(target=self._follow, name="noria-checkpoint", daemon=True)
        self._copies.mkdir(0o700)
        self._owner = self._path.parent.stat()
        self._try_lease()
        self._restore(jail.files / name)
        self._versions = Versions(self._path, jail.folder / "home")

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop()
        self._versions.close()
        remove_folder(self._copies)

    @property
    def notice(self) -> bytes:
        """After `salvage`: lines for the log if the last write does not count, or the copy may be partial."""
        lines = ""
        if self._versions.latest is not self._in_complete:
            lines += f"\nnoria: the last {self._path.name!r} is dropped, because {self._problem}\n"
        if self._in_complete is not None and not self._in_complete.is_renamed:
            lines += f"\n{IN_PLACE}\n"
        return lines.encode()

    def salvage(self, spool: Path, *, is_out_of_time: bool) -> Folder | None:
        """Kill the jail of a failed call. Put its last complete checkpoint, if that is new, in `spool`."""
        self._stop()
        self._update(LAST_SECONDS if is_out_of_time else CONFIRM_SECONDS)
        self._jail.kill()
        latest = self._versions.update()
        self._promote()
        self._problem = UNCONFIRMED
        if self._path.is_symlink() or (latest is not None and latest.is_complete):
            self._copy_latest(is_abandoned=bool)
            self._promote()
        return None if self._in_complete is None else self._spool(spool)

    def _try_lease(self) -> None:
        self._candidate.touch()
        os.chown(self._candidate, self._owner.st_uid, -1)
        try:
            with _leased(self._candidate):
                pass
        except BlockingIOError:
            pass  # Another thread has forked while the file was open.
        except OSError:
            raise MachineFailure(
                "this machine's disk has no file leases, which checkpoints need: use a local disk"
            ) from None

    def _restore(self, given: Path) -> None:
        if given.is_file():
            with given.open("rb") as source, self._path.open("xb") as target:
                os.fchown(target.fileno(), self._owner.st_uid, self._owner.st_gid)
                shutil.copyfileobj(source, target, CHUNK_BYTES)

    def _stop(self) -> None:
        self._ending.set()
        self._thread.join()

    def _follow(self) -> None:
        due = 0.0
        while not self._ending.wait(POLL_SECONDS):
            self._update(CONFIRM_SECONDS)
            latest = self._versions.latest
            if latest is not None and latest.is_closed and (began := time.monotonic()) >= due:
                self._copy_latest(self._ending.is_set)
                due = began + PAUSE_FACTOR * (time.monotonic() - began)

    def _update(self, confirm_seconds: float) -> None:
        latest = self._versions.update()
        if latest is not None and time.monotonic() - latest.closed_at >= confirm_seconds:
            latest.confirm()
        self._promote()

    def _promote(self) -> None:
        if self._in_candidate is not None and self._in_candidate.is_complete:
            self._candidate.replace(self._complete)
            self._in_complete = self._in_candidate
            self._in_candidate = None

    def _copy_latest(self, is_abandoned: Callable[[], bool]) -> None:
        version = self._versions.latest
        if version in (self._in_candidate, self._in_complete):
            return
        try:
            with _leased(self._path) as source:
                if self._versions.update() is version:
                    self._in_candidate = None
                    self._copy(source, is_abandoned)
                    self._in_candidate = version
        except _Unusable as problem:
            self._problem = str(problem)
        except OSError as error:
            self._problem = f"it cannot be copied: {error.strerror}"

    def _copy(self, source: int, is_abandoned: Callable[[], bool]) -> None:
        before = os.fstat(source)
        if not 0 < before.st_size <= self._bytes_max:
            raise _Unusable(
                f"it has {before.st_size:,} bytes, and this machine takes 1 to {self._bytes_max:,}"
            )
        with self._candidate.open("wb") as target:
            for at in range(0, before.st_size, CHUNK_BYTES):
                if is_abandoned():
                    raise _Unusable(UNCONFIRMED)
                target.write(os.pread(source, CHUNK_BYTES, at))
        after = os.fstat(source)
        # The kernel breaks a lease for which a writer has waited too long.
        if (after.st_size, after.st_mtime_ns) != (before.st_size, before.st_mtime_ns):
            raise _Unusable(UNCONFIRMED)

    def _spool(self, spool: Path) -> Folder:
        chunks: list[BlobId] = []
        written = set[BlobId]()
        with self._complete.open("rb") as source, spool.open("wb") as target:
            while data := source.read(CHUNK_BYTES):
                chunks.append(blob_id(data))
                if chunks[-1] not in written:
                    written.add(chunks[-1])
                    target.write(data)
            return Folder([Entry(self._path.name, source.tell(), tuple(chunks))], bytes_max=FOLDER_BYTES_MAX)


@contextmanager
def _leased(path: Path) -> Iterator[int]:
    """Open a regular file that no process has opened or mapped for writing, and hold new writers back.

    The call controls the name, so no link is followed, and nothing but a regular file is opened.
    """
    handle = os.open(path, O_PATH | os.O_NOFOLLOW)
    try:
        found = os.fstat(handle)
        if not stat.S_ISREG(found.st_mode) or found.st_nlink > 1:
            raise _Unusable("it is a link or no regular file: rename the real file instead")
        descriptor = os.open(f"/proc/self/fd/{handle}", os.O_RDONLY | os.O_NONBLOCK)
    finally:
        os.close(handle)
    try:
        # A waiting writer causes a signal. The usual one would end this process, and this one is ignored.
        fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)  # type: ignore[attr-defined, unused-ignore]
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_RDLCK)
        try:
            yield descriptor
        finally:
            # A fork of this process may hold the descriptor too.
            fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)
    finally:
        os.close(descriptor)
