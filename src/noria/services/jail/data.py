"""A service's ``/data`` on this machine: a version with a state above it, and back. All functions block."""

from __future__ import annotations

import ctypes
import os
import stat
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria._core import MachineFailure
from noria.hosting.state import STATE_BYTES_MAX, removal, state_of
from noria.hosting.version import CHUNK_BYTES, FILES, Read
from noria.native.jail.process import hand_over, remove_folder
from noria.primitives.disk.files import sync_folder
from noria.primitives.errors import Error
from noria.services.jail.walk import Found, walk
from noria.work.files.manifest import FILES_MAX, MANIFEST_BYTES_MAX, Entry, Folder, InvalidFolder
from noria.work.files.paths import PATH_BYTES_MAX, SHOWN_CHARACTERS_MAX
from noria.work.units.ids import BlobId, blob_id

NAMES_MAX: Final = 4 * FILES_MAX
"""As many files and folders as a version and a state hold together."""
ALL_PATHS_BYTES_MAX: Final = 8 * MANIFEST_BYTES_MAX
JOURNALS: Final = ("-wal", "-journal")
"""What SQLite appends to the name of a database. Such a file damages every other database."""
_DATABASE: Final = b"SQLite format 3\0"
_PROGRAMS: Final = (b"#!", b"\x7fELF")


class DataTooLarge(Error):
    """No state can hold ``/data``: it has too many bytes or files, or a name that no manifest takes."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason

    def __str__(self) -> str:
        return f"/data cannot be copied, because {self.reason}: remove or rename files with `noria app exec`"


@dataclass(frozen=True, slots=True)
class Scan:
    """A copy of ``/data``.

    Attributes
    ----------
    chunks
        Those of the state that neither the version nor the previous state has.
    skipped
        The printable paths of links, sockets and the like, which are not copied.
    """

    state: Folder
    chunks: dict[BlobId, bytes]
    skipped: list[str]


def lay_out(version: Folder, state: Folder, read: Read, data: Path) -> None:
    """Create `data`, at once or not at all, or raise `MachineFailure`. It survives a power loss.

    Manifests know no permissions, so scripts and programs are executable and nothing else is.
    """
    with _failing(f"create {data}"):
        if os.path.lexists(data):
            raise FileExistsError("it exists")
        partial = _partial(data)
        remove_folder(partial)
        partial.mkdir(0o700, parents=True)
        try:
            _write(_visible(version, state, read), read, partial)
            hand_over(partial)
            sync_data(partial)
            partial.rename(data)
        finally:
            remove_folder(partial)
        sync_folder(data.parent)


def scan(data: Path, version: Folder, previous: Folder) -> Scan:
    """Return the state of `data`, whose processes must be stopped. It keeps the salt of `previous`.

    Every file is read, because times miss writes through ``mmap``. A file of `previous` stays in the state
    even if it equals the version's, so that no later version replaces it.

    Raises
    ------
    DataTooLarge
        If no state can hold it.
    MachineFailure
        If it cannot be read.
    """
    shipped = {entry.path: entry for entry in version.entries if _is_in_data(entry)}
    with _failing(f"read {data}"):
        reader = _Reader(version, previous)
        reader.read(data)
    present = reader.entries
    owned = {entry.path for entry in previous.entries}
    copied = {path for path, entry in present.items() if path in owned or shipped.get(path) != entry}
    for path in present:
        if family := [path + ending for ending in JOURNALS if path + ending in present]:
            family.append(path)
            if not copied.isdisjoint(family):
                copied.update(family)
    existing = present.keys() | reader.folders
    entries = {entry.path: entry for entry in previous.entries if not entry.path.startswith(FILES)}
    for path in existing:
        entries.pop(removal(path), None)
    for mark in map(removal, shipped.keys() - existing):
        entries[mark] = Entry(mark, 0, ())
    try:
        state = state_of([*entries.values(), *(present[path] for path in copied)], previous.salt)
    except InvalidFolder as error:
        raise DataTooLarge(str(error)) from None
    chunks = {chunk: content for chunk, content in reader.chunks.items() if chunk in state.chunks}
    return Scan(state, chunks, sorted(reader.skipped))


def sync_data(data: Path) -> None:
    """Flush `data`, so that a power loss leaves nothing older than a scan before. Processes may run."""
    with _failing(f"flush {data}"), ExitStack() as stack:
        # The jail can take all permissions from its own folder.
        descriptor = os.open(data.parent, os.O_RDONLY | os.O_DIRECTORY)
        stack.callback(os.close, descriptor)
        if ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
            raise OSError(os.strerror(ctypes.get_errno()))


def remove_data(data: Path) -> None:
    """Remove `data` if it exists, or raise `MachineFailure`. Its jail must be closed."""
    with _failing(f"remove {data}"):
        partial = _partial(data)
        remove_folder(partial)
        if data.exists():
            # After a crash, a half-removed folder must not pass for the service's files.
            data.rename(partial)
            sync_folder(data.parent)
            remove_folder(partial)


class _Reader:
    """Hashes a folder. `entries` has its files and empty folders, and `chunks` those that are new."""

    def __init__(self, version: Folder, previous: Folder) -> None:
        self.entries: dict[str, Entry] = {}
        self.folders: set[str] = set()
        self.chunks: dict[BlobId, bytes] = {}
        self.skipped: list[str] = []
        self._known = version.chunks.keys() | previous.chunks.keys()
        self._bytes_left = STATE_BYTES_MAX + version.size
        self._new_bytes_left = STATE_BYTES_MAX

    def read(self, data: Path) -> None:
        path_bytes = 0
        with closing(walk(data, NAMES_MAX + 1)) as everything:
            for count, found in enumerate(everything, 1):
                path_bytes += len(found.path)
                if count > NAMES_MAX:
                    raise DataTooLarge(f"it has more than {NAMES_MAX:,} files and folders")
                if path_bytes > ALL_PATHS_BYTES_MAX:
                    raise DataTooLarge("its names are too long in all")
                self._add(found)

    def _add(self, found: Found) -> None:
        is_folder = stat.S_ISDIR(found.status.st_mode)
        if not (is_folder or stat.S_ISREG(found.status.st_mode)):
            self.skipped.append(_shown(found.path))
            return
        try:
            name = os.fsencode(FILES + found.path)
            path = name.decode()
        except UnicodeError:
            raise DataTooLarge(f"the name '{_shown(found.path)}' is not UTF-8") from None
        if len(name) > PATH_BYTES_MAX:
            raise DataTooLarge(f"the name '{_shown(found.path)}' has too many bytes")
        self.entries.pop(path.removesuffix("/").rpartition("/")[0] + "/", None)
        if is_folder:
            self.folders.add(path)
        self.entries[path] = Entry(path, 0, ()) if is_folder else self._hash(path, found)

    def _hash(self, path: str, found: Found) -> Entry:
        size = found.status.st_size
        self._bytes_left -= size
        too_large = f"it has more than {STATE_BYTES_MAX >> 20} MiB of changed files"
        if self._bytes_left < 0:
            raise DataTooLarge(too_large)
        chunks = []
        with found.open() as file:
            for at in range(0, size, CHUNK_BYTES):
                length = min(CHUNK_BYTES, size - at)
                content = file.read(length)
                if len(content) != length:
                    raise OSError(f"'{_shown(found.path)}' has shrunk meanwhile")
                chunk = blob_id(content)
                chunks.append(chunk)
                if chunk not in self._known and chunk not in self.chunks:
                    self.chunks[chunk] = content
                    self._new_bytes_left -= length
                    if self._new_bytes_left < 0:
                        raise DataTooLarge(too_large)
        return Entry(path, size, tuple(chunks))


def _visible(version: Folder, state: Folder, read: Read) -> list[Entry]:
    """Return the state's entries, and those of the version that it neither removes nor clashes with."""
    own = {entry.path: entry for entry in state.entries}
    entries = list(filter(_is_in_data, state.entries))
    files = {entry.path for entry in entries if not entry.path.endswith("/")}
    folders = {folder for entry in entries for folder in _folders(entry.path)}

    def is_foreign_journal(path: str) -> bool:
        databases = [own.get(path.removesuffix(ending)) for ending in JOURNALS if path.endswith(ending)]
        return any(one and one.chunks and read(one.chunks[0]).startswith(_DATABASE) for one in databases)

    for entry in filter(_is_in_data, version.entries):
        path = entry.path
        is_replaced = path in own or path in folders or not files.isdisjoint(_folders(path))
        if not (is_replaced or removal(path) in own or is_foreign_journal(path)):
            entries.append(entry)
    return entries


def _write(entries: list[Entry], read: Read, data: Path) -> None:
    with ExitStack() as stack:
        # Only a relative path is short enough for the longest name.
        root = os.open(data, os.O_RDONLY | os.O_DIRECTORY)
        stack.callback(os.close, root)
        made = set[str]()
        for entry in entries:
            path = entry.path.removeprefix(FILES)
            for folder in _folders(path):
                if folder not in made:
                    made.add(folder)
                    os.mkdir(folder.encode(), 0o755, dir_fd=root)
                    descriptor = os.open(folder.encode(), os.O_RDONLY, dir_fd=root)
                    try:
                        hand_over(descriptor)
                    finally:
                        os.close(descriptor)
            if not path.endswith("/"):
                flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
                _fill(os.open(path.encode(), flags, 0o644, dir_fd=root), entry, read)


def _fill(descriptor: int, entry: Entry, read: Read) -> None:
    with open(descriptor, "wb") as file:
        hand_over(descriptor)
        for index, content in enumerate(map(read, entry.chunks)):
            if index == 0 and content.startswith(_PROGRAMS):
                os.fchmod(descriptor, 0o755)
            file.write(content)
        if file.tell() != entry.size:
            raise OSError(f"the chunks of '{_shown(entry.path)}' do not have its size")


def _folders(path: str) -> Iterator[str]:
    """Yield the folders that lead to a path, the outermost first, without a last ``/``."""
    at = -1
    while (at := path.find("/", at + 1)) >= 0:
        yield path[:at]


def _is_in_data(entry: Entry) -> bool:
    return entry.path.startswith(FILES) and entry.path != FILES


def _partial(data: Path) -> Path:
    return data.with_name(f"{data.name}.partial")


def _shown(path: str) -> str:
    shown = "".join(one if one.isprintable() else ascii(one)[1:-1] for one in path[:SHOWN_CHARACTERS_MAX])
    return shown + "..." * (len(path) > SHOWN_CHARACTERS_MAX)


@contextmanager
def _failing(action: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise MachineFailure(f"this machine cannot {action} ({error}): check its disk") from error
