"""A driver's lasting folder on its host, and the node's record in it. All functions here block.

The jail gets `project`, `home` and `log` as three mounts, and never the folder that holds them. So a script
cannot put a link in the place of one, which the next start would mount.
"""

from __future__ import annotations

import ctypes
import os
import stat
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec
import structlog

from noria.jail.driver import terms
from noria.jail.placing import plan_folder
from noria.jail.process import hand_over, remove_folder
from noria.jail.protocol.calls import Call
from noria.market.messages import Grant
from noria.primitives.disk.files import PRIVATE, sync_folder, write_atomically
from noria.primitives.hashes import blake3
from noria.work.files.manifest import CHUNK_BYTES
from noria.work.files.source import FolderSource
from noria.work.units.ids import blob_id

_OWNER_MAY_WRITE: Final = 0o600

_log = structlog.get_logger(__name__)


class StoredDriver(msgspec.Struct, kw_only=True):
    """All that a host needs to start a driver again. Times are in seconds since 1970.

    Attributes
    ----------
    call, payload
        The order's input. The variables hold the driver's key, so they are dropped at the end.
    job, k, number, unit
        The one order that pays for the driver.
    until
        The end of the grant, or of the paid time if that comes first.
    start_times
        The times of the latest starts.
    reason
        Why the driver has ended or must end; empty if it runs on, or if the script has ended by itself.
    milliseconds
        How long the last start has run. As for any call, the time before a restart is free.
    size, size_max
        The folder's bytes when it was last measured, and the most that it may have.
    """

    grant: Grant
    call: Call
    payload: bytes = b""
    job: int
    k: int
    number: int
    unit: bytes
    until: int
    is_unpacked: bool = False
    starts: int = 0
    start_times: list[int] = []
    reason: str = ""
    exit_code: int | None = None
    milliseconds: int = 0
    ended_at: int | None = None
    size: int = 0
    size_max: int


def content_hash(chunks: Iterable[bytes]) -> bytes:
    """Return the hash in a `ScriptFile`, given the ids of the file's chunks of `CHUNK_BYTES`."""
    return blake3(b"".join(chunks))


def file_hash(descriptor: int, size: int, check: Callable[[], None]) -> bytes:
    """Return the `content_hash` of the first `size` bytes of a file. `check` may raise to end the work."""
    chunks = []
    for offset in range(0, size, CHUNK_BYTES):
        check()
        chunks.append(blob_id(os.pread(descriptor, min(CHUNK_BYTES, size - offset), offset)))
    return content_hash(chunks)


def fingerprint(content: bytes, mode: int) -> bytes:
    """Return all that can return of a file, given its `content_hash` and its mode."""
    return content + b"x" if mode & stat.S_IXUSR else content


@dataclass(frozen=True, slots=True)
class DriverFolder:
    """The folder of one driver. Its methods raise `OSError`."""

    path: Path

    @property
    def kept(self) -> Path:
        """Holds all that the script can change."""
        return self.path / terms.KEPT

    @property
    def signals(self) -> Path:
        """The node writes here, and the wrapper reads."""
        return self.path / terms.SIGNALS

    def save(self, stored: bytes) -> None:
        """Write an encoded `StoredDriver` to the disk."""
        self.path.mkdir(0o700, parents=True, exist_ok=True)
        write_atomically(self.path / terms.STATE_FILE, stored, sync="folder", mode=PRIVATE)
        for parent in self.path.parents[:2]:
            sync_folder(parent)

    def unpack(self, source: FolderSource, call: Call, check: Callable[[], None]) -> None:
        """Create the script's folders, and note what was sent. `check` may raise to end the work."""
        self.path.mkdir(0o700, parents=True, exist_ok=True)
        remove_folder(self.kept)
        self.kept.mkdir(0o700)
        self.signals.mkdir(exist_ok=True)
        self.signals.chmod(0o755)
        project = self.kept / terms.PROJECT
        plan = plan_folder(source, call)
        for folder in (self.kept / terms.HOME, project, *(project / name for name in plan.folders)):
            folder.mkdir(0o755)
            hand_over(folder)
        (self.kept / terms.LOG).touch(PRIVATE)
        hand_over(self.kept / terms.LOG)
        sent = dict.fromkeys(plan.folders, b"")
        for entry in source.folder.entries:
            if (placement := plan.files.get(entry.path)) is None:
                continue
            with (project / entry.path).open("x+b") as file:
                for chunk in entry.chunks:
                    check()
                    file.write(source.read(chunk))
                file.flush()
                descriptor = file.fileno()
                is_known = source.folder.chunk_bytes == CHUNK_BYTES
                found = content_hash(entry.chunks) if is_known else file_hash(descriptor, entry.size, check)
                sent[entry.path] = fingerprint(found, placement.mode)
                hand_over(descriptor)
                # No other call shares a large file here, so the script may change it.
                os.fchmod(descriptor, placement.mode | _OWNER_MAY_WRITE)
                if placement.time_ns is not None:
                    os.utime(descriptor, ns=(placement.time_ns, placement.time_ns))
        for name, time_ns in plan.folders.items():
            if time_ns is not None:
                os.utime(project / name, ns=(time_ns, time_ns))
        (self.path / terms.SENT_FILE).write_bytes(msgspec.json.encode(sent))
        self.sync()

    def sent(self) -> dict[str, bytes]:
        """Return the `fingerprint` of each sent file. A folder ends with a slash, and has an empty one."""
        try:
            return msgspec.json.decode((self.path / terms.SENT_FILE).read_bytes(), type=dict[str, bytes])
        except msgspec.DecodeError as error:
            raise OSError("the list of the sent files is damaged") from error

    def sync(self) -> None:
        """Write the script's files to the disk, so that no record of them can outlive them in a power cut."""
        descriptor = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            # One call for the whole file system is quicker than one for each of thousands of files.
            if ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        finally:
            os.close(descriptor)

    def interrupt(self) -> None:
        """Ask the wrapper to give the script Ctrl-C."""
        (self.signals / terms.INTERRUPT).touch()

    def remove(self) -> None:
        """Delete the folder. The record goes first, so that the next start removes what a crash leaves."""
        (self.path / terms.STATE_FILE).unlink(missing_ok=True)
        remove_folder(self.path)


def folder_of(root: Path, owner: bytes, name: str) -> DriverFolder:
    """Return the folder of a driver."""
    return DriverFolder(root / owner.hex() / name)


def stored_drivers(root: Path) -> Iterator[StoredDriver]:
    """Yield the records below a host's folder, and remove the folders that have none."""
    for path in sorted(root.glob("*/*/")):
        try:
            yield msgspec.json.decode((path / terms.STATE_FILE).read_bytes(), type=StoredDriver)
        except FileNotFoundError:
            remove_folder(path)
        except (OSError, msgspec.DecodeError) as error:
            # The script's results may be intact, so only the machine's owner may delete them.
            _log.error("script_unreadable", folder=str(path), reason=str(error))
