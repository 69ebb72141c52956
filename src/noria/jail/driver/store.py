"""A driver's lasting folder on its host, and the node's record in it. All functions here block.

The jail gets `project`, `home` and `log` as three mounts, and never the folder that holds them. So a script
cannot put a link in the place of one, which the next start would mount.
"""

from __future__ import annotations

import ctypes
import os
import shutil
import stat
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec
import structlog

from noria.jail.driver import terms
from noria.jail.opening import open_as
from noria.jail.placing import plan_folder
from noria.jail.process import hand_over, remove_folder
from noria.jail.protocol.calls import Call
from noria.jail.usage import disk_bytes
from noria.market.messages import Grant
from noria.primitives.disk.files import PRIVATE, sync_folder, write_atomically
from noria.primitives.hashes import blake3
from noria.work.files.manifest import CHUNK_BYTES
from noria.work.files.source import FolderSource
from noria.work.units.ids import blob_id

_OWNER_MAY_WRITE: Final = 0o600
_OWN_NAMES: Final = ".noria"
"""Begins the names of resume folders, of commands' records and of backups, which all outlast a restart."""
_WORKFLOW: Final = ".snakemake"
_STAGING: Final = "interrupted"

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
    is_resetting
        Whether sent files may be missing because a restart has set them aside. They are then not deleted.
    start_times
        The times of the latest starts.
    reason
        Why the driver has ended or must end; empty if it runs on, or if the script has ended by itself.
    milliseconds
        How long the last start has run. As for any call, the time before a restart is free.
    size, size_max
        The folder's bytes when it was last measured, and the most that it may have.
    has_dropped_files
        Whether `DriverFolder.make_room` has deleted any.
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
    is_resetting: bool = False
    starts: int = 0
    start_times: list[int] = []
    reason: str = ""
    exit_code: int | None = None
    milliseconds: int = 0
    ended_at: int | None = None
    size: int = 0
    size_max: int
    has_dropped_files: bool = False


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
        for folder in self.kept / terms.HOME, self.kept / terms.PROJECT:
            _make_folder(folder)
        for file in self.kept / terms.LOG, self.kept / terms.HOME / terms.CALLS_FILE:
            file.touch(PRIVATE)
            hand_over(file)
        sent = self.place(source, call, lambda _: True, check)
        (self.path / terms.SENT_FILE).write_bytes(msgspec.json.encode(sent))
        self.sync()

    def place(
        self, source: FolderSource, call: Call, is_wanted: Callable[[str], bool], check: Callable[[], None]
    ) -> dict[str, bytes]:
        """Create the wanted ones of the sent files and folders, and return their fingerprints."""
        project = self.kept / terms.PROJECT
        plan = plan_folder(source, call)
        sent = dict.fromkeys(filter(is_wanted, plan.folders), b"")
        for name in sent:
            _make_folder(project / name)
        for entry in source.folder.entries:
            if (placement := plan.files.get(entry.path)) is None or not is_wanted(entry.path):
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
            if time_ns is not None and name in sent:
                os.utime(project / name, ns=(time_ns, time_ns))
        return sent

    def set_aside(self, start: int, bytes_max: int) -> set[str]:
        """Move away what a start has written, and return the sent paths that `place` must create again.

        The next start would otherwise append its rows to those of this one. The jail must be dead. At most
        `bytes_max` are read. After a crash, a second call finishes the work.
        """
        staging = self.kept / _STAGING
        sweep = _Sweep(self.kept, self.sent(), bytes_max)
        try:
            sweep.visit(Path(terms.PROJECT))
            sweep.visit(Path(terms.HOME))
        finally:
            # The script could not reach the folder so far, and so has put no link in the way.
            if os.path.lexists(target := self.interrupted(start)):
                remove_folder(staging)
            elif staging.exists():
                staging.rename(target)
        return sweep.lacking()

    def interrupted(self, start: int) -> Path:
        """Return the folder with what `set_aside` has moved."""
        return self.kept / terms.HOME / f"{terms.INTERRUPTED}{start}"

    def make_room(self, needed_bytes: int, start: int) -> int:
        """Delete the folders that Noria has filled unasked, if that suffices. Return the freed bytes.

        The log names each one. The jail of this `start` may be running, so no link is followed.
        """
        folders = [*map(self.interrupted, range(1, start)), self.kept / terms.HOME / terms.UNPLACED]
        if disk_bytes(folders) < needed_bytes:
            return 0
        # The whole is measured, because a script could have further links to the deleted files.
        before = left = disk_bytes([self.kept])
        for folder in filter(os.path.lexists, folders):
            if before - left >= needed_bytes:
                break
            with suppress(RecursionError):
                shutil.rmtree(folder, ignore_errors=True)
            left = disk_bytes([self.kept])
            # The script may hold a lease on its log, for which a plain opening would wait.
            flags = os.O_WRONLY | os.O_APPEND | os.O_NONBLOCK
            with suppress(OSError), os.fdopen(os.open(self.kept / terms.LOG, flags), "w") as log:
                log.write(f"noria: ~/{folder.name} is deleted, because the script's storage is full\n")
        return max(0, before - left)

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


class _Sweep:
    """One pass of `DriverFolder.set_aside`. Its paths begin at `kept`, and it follows no link."""

    def __init__(self, kept: Path, sent: dict[str, bytes], bytes_max: int) -> None:
        self._kept = kept
        self._sent = sent
        self._bytes_left = bytes_max
        self._untouched: set[Path] = set()

    def visit(self, folder: Path) -> None:
        """Move the changed and the new entries below a real folder."""
        self._unlock(folder)
        if self._is_folder(folder / _WORKFLOW):
            # Snakemake resumes by its files. Only its locks would keep it from starting.
            self._untouched.add(folder)
            self._unlock(folder / _WORKFLOW)
            if os.path.lexists(self._kept / folder / _WORKFLOW / "locks"):
                self._move(folder / _WORKFLOW / "locks")
            return
        # The hidden entries of the home folder are the wallet, the journal of jobs, and caches.
        staying = (".", terms.INTERRUPTED) if folder == Path(terms.HOME) else _OWN_NAMES
        for path in [folder / each.name for each in (self._kept / folder).iterdir()]:
            name = str(path).removeprefix(f"{terms.PROJECT}/") if path.parts[0] == terms.PROJECT else None
            if path.name.startswith(staying):
                self._untouched.add(path)
            elif self._is_folder(path):
                self.visit(path)
                if f"{name}/" not in self._sent and not any((self._kept / path).iterdir()):
                    self._make_aside(path)
                    (self._kept / path).rmdir()
            elif name not in self._sent or self._fingerprint(path) != self._sent[name]:
                self._move(path)

    def lacking(self) -> set[str]:
        """Return the sent paths that are missing, except in the folders that have stayed as they were."""
        paths = {name: Path(terms.PROJECT, name) for name in self._sent}
        swept = (name for name, path in paths.items() if self._untouched.isdisjoint(path.parents))
        return {name for name in swept if not os.path.lexists(self._kept / paths[name])}

    def _is_folder(self, path: Path) -> bool:
        return not (self._kept / path).is_symlink() and (self._kept / path).is_dir()

    def _unlock(self, folder: Path) -> None:
        (self._kept / folder).chmod((self._kept / folder).stat().st_mode | 0o700)

    def _fingerprint(self, path: Path) -> bytes | None:
        with suppress(OSError), open_as(str(self._kept / path), None, stat.S_IFREG) as descriptor:
            status = os.fstat(descriptor)
            if status.st_size <= self._bytes_left:
                self._bytes_left -= status.st_size
                return fingerprint(file_hash(descriptor, status.st_size, lambda: None), status.st_mode)
        return None

    def _make_aside(self, folder: Path) -> None:
        for step in (*reversed(folder.parents), folder):
            with suppress(FileExistsError):
                _make_folder(self._kept / _STAGING / step)

    def _move(self, path: Path) -> None:
        if self._is_folder(path):
            self._unlock(path)
        self._make_aside(path.parent)
        (self._kept / path).rename(self._kept / _STAGING / path)


def _make_folder(folder: Path) -> None:
    folder.mkdir(0o755)
    hand_over(folder)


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
