"""Brings a submitted script's files home, by the return trip of ``writes=["."]``.

Each file is downloaded beside the record and checked against its hash, before it replaces anything. The
*ledger* says which version of each file both sides have had. A local file with another version is the user's
edit, and stays. Because each step compares hashes, a collection can be repeated or interrupted at any point.
"""

from __future__ import annotations

import asyncio
import errno
import shutil
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from noria.client.files.delivery.backups import chunks_of, digest_of
from noria.client.files.delivery.writer import PlaceWriter
from noria.client.files.output import FULL, DiskRoom, Streamed
from noria.client.files.report import FileReport, FolderChanges
from noria.client.files.snapshot import steps_of
from noria.market.messages import ScriptFile, ScriptState
from noria.native.driver.terms import LOG, SENT_FILE, ScriptRecord
from noria.operate.submitted.link import HostFailed, HostRefused, ScriptLink
from noria.operate.submitted.project import CACHE, places_of
from noria.operate.submitted.records import command_for, folder_of, save_file, save_record
from noria.operate.submitted.watching import LogTooLong, has_failed, log_pieces
from noria.primitives.disk.files import PRIVATE, atomic_file, sync_folder
from noria.primitives.errors import OperationError
from noria.primitives.formatting import memory_size
from noria.primitives.system.storage import sync_descriptor
from noria.primitives.text import one_line
from noria.work.files.manifest import CHUNK_BYTES, EMPTY_FOLDER, Entry, Folder, InvalidFolder
from noria.work.files.paths import InvalidPath, check_paths
from noria.work.files.source import version_digest

INCOMING: Final = "incoming"
ASIDE: Final = "aside"
FILES_MAX: Final = 200_000
DEPTH_MAX: Final = 64
LIST_SECONDS: Final = 1800.0
RESERVE_BYTES: Final = 64 << 20
"""A collection leaves this much of a disk free, so that the record and the backups' journal still fit."""
FILE_SECONDS: Final = 120.0
BYTES_PER_SECOND_MIN: Final = 10_000
"""A file may take `FILE_SECONDS` and its size at this rate. The next collection continues a slower one."""
DIGEST_BYTES: Final = 20


class FileVersion(msgspec.Struct, frozen=True, array_like=True):
    """A file's `version_digest` and size."""

    digest: str
    size: int


class Ledger(msgspec.Struct):
    """The files as they were `sent`, and the digests of the host's versions that are `collected` since.

    An empty digest stands for a file that the host has removed.
    """

    sent: dict[str, FileVersion]
    collected: dict[str, str] = {}

    def shared(self, name: str) -> str:
        """Return the digest of the latest version of a file that both sides have had; empty for none."""
        return self.collected.get(name, self.sent[name].digest if name in self.sent else "")


@dataclass(slots=True)
class CollectedFiles:
    """What one collection has done, by the files' names.

    Attributes
    ----------
    state
        The script's state before its files were listed; None if the host does not have the script.
    beside
        For each file that the user has edited too, the name under which the script's version lies.
    unsent
        The written files that have replaced one that was never sent. That lies in `backups`.
    aside
        The files that may not enter the project, and lie in `aside_folder`.
    stayed
        The files that the script has removed, but that remain here.
    missing
        The files that could not be fetched.
    omitted
        The host's sentences about what it cannot return.
    """

    state: ScriptState | None
    aside_folder: Path
    backups: Path | None = None
    written: list[str] = field(default_factory=list)
    beside: dict[str, str] = field(default_factory=dict)
    unsent: list[str] = field(default_factory=list)
    aside: list[str] = field(default_factory=list)
    removed: list[str] = field(default_factory=list)
    stayed: list[str] = field(default_factory=list)
    missing: list[str] = field(default_factory=list)
    omitted: list[str] = field(default_factory=list)


def save_sent(record: ScriptRecord, folder: Folder) -> None:
    """Begin a script's ledger."""
    files = (entry for entry in folder.entries if not entry.path.endswith("/"))
    sent = {entry.path: FileVersion(version_digest(entry.chunks), entry.size) for entry in files}
    save_file(record, SENT_FILE, msgspec.json.encode(Ledger(sent)))


async def collect_files(link: ScriptLink, record: ScriptRecord, found: CollectedFiles) -> None:
    """Fetch what a script has changed so far. After its end, also save its log, and free the host's folder.

    The caller holds the record's lock. `found` gets what has been done, also if this then fails.

    Raises
    ------
    OperationError
        If the host or a disk fails. The host then keeps everything.
    """
    folder = folder_of(record.name)
    found.state = record.ending if record.is_collected else await link.state()
    if found.state is None:
        return
    if not record.is_collected:
        try:
            await _fetch_all(link, record, found)
            if found.state.phase != "ended" or found.missing:
                return
            await _save_log(link, folder / LOG, found)
        except OSError as error:
            problem = "the disk is full" if error.errno in FULL else "a file cannot be written"
            raise OperationError(
                f"{problem} ({error}). {link.host} keeps all files: repair that, and repeat "
                f"{command_for('collect', record)}"
            ) from error
        record.ending = found.state
        # What cannot return stays until the host's own time is up, so that its owner can still hand it over.
        record.keeps_host_folder = bool(found.omitted)
        save_record(record)
        shutil.rmtree(folder / INCOMING, ignore_errors=True)
    if not record.keeps_host_folder:
        with suppress(HostFailed):
            await link.ask("delete")


async def _fetch_all(link: ScriptLink, record: ScriptRecord, found: CollectedFiles) -> None:
    ledger = _load_ledger(record)
    delivery = _ProjectWriter(record, ledger, found)
    there = await _host_files(link, ledger, found)
    wanted = {name: version for name, version in there.items() if version.digest != ledger.shared(name)}
    gone = sorted(name for name in {*ledger.sent, *ledger.collected} - there.keys() if ledger.shared(name))
    try:
        # Removals come first, because a file may have become a folder. The backups keep what is removed.
        # A list with gaps does not show what is gone.
        for name in () if found.omitted else gone:
            delivery.remove(name)
        lacking = {name: each for name, each in sorted(wanted.items()) if not delivery.has(name, each)}
        _require_room(Path(record.project), sum(each.size for each in lacking.values()))
        for name, version in lacking.items():
            path = folder_of(record.name) / INCOMING / version.digest
            if await _download(link, name, version, path):
                delivery.put(name, version, path)
            else:
                found.missing.append(name)
            path.unlink(missing_ok=True)
    finally:
        delivery.close()
        # The ledger follows the files. If it lags behind, the next collection finds them already in place.
        save_file(record, SENT_FILE, msgspec.json.encode(ledger))


def _load_ledger(record: ScriptRecord) -> Ledger:
    path = folder_of(record.name) / SENT_FILE
    try:
        return msgspec.json.decode(path.read_bytes(), type=Ledger)
    except FileNotFoundError:
        # Without it, no local file is known to be unedited, so none that was sent is removed.
        return Ledger({})
    except (UnicodeError, msgspec.MsgspecError) as error:
        raise OperationError(f"{path} is damaged ({error}): delete it, and collect again") from error


async def _host_files(link: ScriptLink, ledger: Ledger, found: CollectedFiles) -> dict[str, FileVersion]:
    """Return all files of the host's copy. It lists only those that differ from the sent ones."""
    listed: list[ScriptFile] = []
    end = time.monotonic() + LIST_SECONDS
    while True:
        answer = await link.ask("files", offset=len(listed))
        if not listed:
            found.omitted += map(one_line, answer.omitted)
        listed += answer.files
        if answer.next_offset is None:
            break
        if not answer.files or len(listed) > FILES_MAX or time.monotonic() > end:
            raise HostFailed(f"{link.host} lists more than {FILES_MAX:,} files, or lists them too slowly")
    there = dict(ledger.sent)
    for file in listed:
        if not _is_plain(file.path):
            found.omitted.append(f"the name {file.path!r:.200} is not allowed")
        elif file.is_deleted or file.hash is None:
            there.pop(file.path, None)
        elif CACHE not in file.path.split("/"):
            there[file.path] = FileVersion(file.hash[:DIGEST_BYTES].hex(), file.size)
    return there


def _is_plain(name: str) -> bool:
    """Return whether a name is a normal, relative path of a file, and so cannot leave a folder."""
    try:
        # A manifest may not begin with ``tmp``, but a project may have such a folder by now.
        check_paths([b"project/" + name.encode(errors="surrogatepass")], DEPTH_MAX)
    except InvalidPath:
        return False
    return name.isprintable() and name != "" and not name.endswith("/")


def _require_room(folder: Path, size: int) -> None:
    free = shutil.disk_usage(folder).free
    if size and size + RESERVE_BYTES > free:
        sizes = f"{memory_size(size + RESERVE_BYTES)} are needed, and {memory_size(free)} are free"
        raise OSError(errno.ENOSPC, sizes, str(folder))


async def _download(link: ScriptLink, name: str, version: FileVersion, path: Path) -> bool:
    """Continue or begin a file's download. Return False if the host does not give that version."""
    path.parent.mkdir(exist_ok=True)
    end = time.monotonic() + FILE_SECONDS + version.size / BYTES_PER_SECOND_MIN
    with path.open("ab") as file:
        is_continued = file.tell() > 0
        _require_room(path.parent, max(0, version.size - file.tell()))
        while (rest := version.size - file.tell()) > 0:
            try:
                data = (await link.ask("read", name, file.tell())).data
            except HostRefused:
                return False
            if not data:
                return False
            # A running script may have appended to the file since it was listed.
            file.write(data[:rest])
            if time.monotonic() > end:
                raise HostFailed(f"{link.host} sends {name!r} too slowly: repeat the command to continue")
        file.flush()
        sync_descriptor(file.fileno())
    if await asyncio.to_thread(digest_of, path) == version.digest:
        return True
    path.unlink()
    # A power cut may have damaged the earlier part.
    return is_continued and await _download(link, name, version, path)


async def _save_log(link: ScriptLink, path: Path, found: CollectedFiles) -> None:
    with atomic_file(path, sync="folder", mode=PRIVATE) as file:
        try:
            async for piece in log_pieces(link):
                file.write(piece)
        except LogTooLong as error:
            found.omitted.append(str(error))


class _ProjectWriter:
    """Decides where each downloaded file goes, and keeps the ledger. Its methods raise `OSError`."""

    def __init__(self, record: ScriptRecord, ledger: Ledger, found: CollectedFiles) -> None:
        base = Path(record.project)
        if not base.is_dir():
            raise OperationError(
                f"the script's folder {base} is missing: move it back, or create it empty, and collect again"
            )
        self._record = record
        self._ledger = ledger
        self._found = found
        self._places = places_of(base)
        # The host keeps the files, so waiting for room would gain nothing.
        room = DiskRoom()
        room.abandon()
        self._writer = PlaceWriter(self._places, room)
        self._folders: set[Path] = set()
        found.backups = self._writer.backups.folder

    def close(self) -> None:
        """Let the new names survive a power cut."""
        self._writer.close()
        for folder in filter(Path.is_dir, self._folders):
            sync_folder(folder)

    def has(self, name: str, version: FileVersion) -> bool:
        """Return whether the project has a version already, as after an interrupted collection."""
        saved = self._saved_name(name)
        if not saved or digest_of(self._places.path(saved)) != version.digest:
            return False
        self._note(name, version.digest, self._places.base, saved)
        return True

    def put(self, name: str, version: FileVersion, source: Path) -> None:
        """Write a checked file in its place, beside the user's edit, or outside the project."""
        found = self._found
        saved = self._saved_name(name)
        if saved and self._is_edited(name, saved):
            # The suffix comes last, so that a pattern such as ``*.csv`` does not find both versions.
            other = f"{saved}.job-{self._record.job or self._record.name}"
            saved = self._saved_name(other)
            if saved:
                found.beside[name] = saved
        elif saved:
            found.written.append(saved)
            if not self._ledger.shared(name) and self._places.path(saved).exists():
                found.unsent.append(saved)
        if saved:
            data = Streamed(version.size, partial(_pieces, source))
            self._writer.write(
                self, self._present(saved), {saved: data}, FileReport(fresh=frozenset([saved]))
            )
            self._note(name, version.digest, self._places.base, saved)
        else:
            self._put_aside(name, source)
            self._note(name, version.digest, found.aside_folder, name)

    def remove(self, name: str) -> None:
        """Remove an unedited file that the script has removed. As for a call, only a success counts."""
        state = self._found.state
        # Code returns under another name, but goes under its own.
        saved = self._saved_name(name) if self._ledger.collected.get(name) else name
        if not saved or not (path := self._places.path(saved)).exists():
            # A database's stale log would damage the newer database beside it.
            if digest_of(aside := self._found.aside_folder / name) == self._ledger.shared(name):
                aside.unlink()
            self._ledger.collected[name] = ""
            return
        if state is None or state.phase != "ended":
            return
        if not has_failed(state) and digest_of(path) == self._ledger.shared(name):
            self._writer.repeat(self._present(saved), FolderChanges(removed=frozenset([saved])))
        if path.exists():
            self._found.stayed.append(saved)
        else:
            self._found.removed.append(saved)
            self._note(name, "", self._places.base, saved)

    def _is_edited(self, name: str, saved: str) -> bool:
        """Return whether the project has a version that the user has made since ``submit``."""
        path = self._places.path(saved)
        if not (digest := digest_of(path)):
            return False
        if saved == name and (shared := self._ledger.shared(name)):
            return digest != shared
        # The file was not sent. Unlike its other times, the time of its last change cannot be set back.
        return digest != self._ledger.shared(name) and path.lstat().st_ctime >= self._record.created

    def _saved_name(self, name: str) -> str:
        """Return the name under which a file may lie in the project; empty if it must stay outside."""
        places = self._places
        saved = places.saved([name]).get(name, "")
        if not _is_plain(saved) or places.link_in(saved):
            return ""
        *folders, path = (places.base / step for step in steps_of(saved))
        is_blocked = any(each.exists() and not each.is_dir() for each in folders)
        return "" if is_blocked or (path.exists() and not path.is_file()) else saved

    def _present(self, saved: str) -> Folder:
        """Describe the version that is about to give way, so that the writer notices a last-moment edit."""
        path = self._places.path(saved)
        with suppress(InvalidFolder, FileNotFoundError):
            size = path.stat().st_size
            return Folder([Entry(saved, size, chunks_of(path))], bytes_max=size)
        return EMPTY_FOLDER

    def _put_aside(self, name: str, source: Path) -> None:
        """Keep a file in a private folder, which holds nothing but the host's plain files."""
        target = self._found.aside_folder / name
        try:
            target.parent.mkdir(parents=True, exist_ok=True)
            source.replace(target)
        except (FileExistsError, NotADirectoryError, IsADirectoryError):
            # An earlier collection has left a file where there is a folder now, or the reverse.
            source.replace(self._found.aside_folder / source.name)
        self._found.aside.append(name)

    def _note(self, name: str, digest: str, root: Path, saved: str) -> None:
        self._folders.update(root / folder for folder in Path(saved).parents)
        self._ledger.collected[name] = digest


def _pieces(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        yield from iter(partial(file.read, CHUNK_BYTES), b"")
