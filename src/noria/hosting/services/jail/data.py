"""A service's ``/data`` on this machine: a version with a state above it, and back. All functions block."""

from __future__ import annotations

import ctypes
import os
import posixpath
import stat
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final

from msgspec.structs import replace

from noria._core import MachineFailure
from noria.hosting.services.attributes import (
    NAMES_MAX,
    ROOT,
    ROOT_MODE,
    SET_ID,
    InvalidAttributes,
    PathAttributes,
    attribute_files,
    digest_of,
    file_mode,
    folder_mode,
    links_of,
    listings,
    plain_entries,
    read_attributes,
)
from noria.hosting.services.jail.hashes import FileHashes, HashedFile
from noria.hosting.services.jail.walk import WalkedPath, printable, walk
from noria.hosting.services.jail.writer import TreeWriter
from noria.hosting.state import STATE_BYTES_MAX, removal, state_of
from noria.hosting.version import CHUNK_BYTES, FILES, Read
from noria.jail.process import hand_over, remove_folder
from noria.primitives.disk.files import sync_folder
from noria.primitives.errors import Error
from noria.work.files.manifest import MANIFEST_BYTES_MAX, Entry, Folder, InvalidFolder
from noria.work.files.paths import PATH_BYTES_MAX
from noria.work.units.ids import BlobId, blob_id

ALL_PATHS_BYTES_MAX: Final = 8 * MANIFEST_BYTES_MAX
JOURNALS: Final = ("-wal", "-journal")
"""The endings of SQLite's journal files. A journal damages any database other than the one that wrote it."""
_DATABASE: Final = b"SQLite format 3\0"
_OWN_EXTENDED: Final = ("user.", "system.posix_acl")
"""The extended attributes that a server can set. Others, such as SELinux's, belong to the machine."""


class ServiceDataTooLarge(Error):
    """No state can hold ``/data``: it has too many bytes or files, or a name that no manifest takes."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason

    def __str__(self) -> str:
        return f"/data cannot be copied, because {self.reason}: remove or rename files with `noria app exec`"


@dataclass(frozen=True, slots=True)
class DataScan:
    """The result of scanning ``/data``: a new state, and the chunks that a store needs for it.

    Attributes
    ----------
    chunks
        Those of the state that neither the version nor the previous state has.
    skipped
        What is not copied, such as sockets, in printable words.
    """

    state: Folder
    chunks: dict[BlobId, bytes]
    skipped: list[str]


def lay_out(version: Folder, state: Folder, read: Read, data: Path) -> list[str]:
    """Create `data`, at once or not at all, or raise `MachineFailure`. It survives a power loss.

    Return what it has left out, in printable words. A path without attributes gets the present time, and
    of such files only scripts and programs are executable.
    """
    left_out = []
    try:
        attributes = read_attributes(state, read)
    except InvalidAttributes as error:
        attributes = {}
        left_out.append(f"all links, times and modes, because {error}")
    with _failing(f"create {data}"):
        if os.path.lexists(data):
            raise FileExistsError("it exists")
        partial = _partial(data)
        remove_folder(partial)
        partial.mkdir(ROOT_MODE, parents=True)
        try:
            hand_over(partial)
            with closing(TreeWriter(partial, attributes, read)) as writer:
                left_out += writer.write(_visible(version, state, links_of(attributes), read))
            sync_data(partial)
            partial.rename(data)
        finally:
            remove_folder(partial)
        sync_folder(data.parent)
    return left_out


def scan(data: Path, version: Folder, previous: Folder) -> DataScan:
    """Read every file of `data`, whose processes must be stopped, and return its state.

    Raises
    ------
    ServiceDataTooLarge
        If no state can hold it.
    MachineFailure
        If it cannot be read.
    """
    reader = DataScanner(version, previous, FileHashes())
    reader.read(data)
    return finish_scan(reader)


def finish_scan(reader: DataScanner) -> DataScan:
    """Return the state that was read, or raise `ServiceDataTooLarge`. The processes may run again.

    It keeps the salt of the previous state. A file of that state stays even if it equals the version's, so
    that no later version replaces it.
    """
    previous = reader.previous
    shipped = {entry.path: entry for entry in reader.version.entries if _is_in_data(entry)}
    present = reader.entries
    owned = {entry.path for entry in previous.entries}
    copied = {path for path, entry in present.items() if path in owned or shipped.get(path) != entry}
    for path in present:
        # A database and its journals enter the state together, so that no later version replaces just one.
        if family := [path + ending for ending in JOURNALS if path + ending in present]:
            family.append(path)
            if not copied.isdisjoint(family):
                copied.update(family)
    existing = present.keys() | reader.folders
    entries = {entry.path: entry for entry in plain_entries(previous) if not entry.path.startswith(FILES)}
    for path in existing:
        entries.pop(removal(path), None)
    for mark in map(removal, shipped.keys() - existing):
        entries[mark] = Entry(mark, 0, ())
    plain = [*entries.values(), *(present[path] for path in copied)]
    skipped = sorted(reader.skipped)
    try:
        files = attribute_files(reader.attributes(), plain)
        state = state_of([*plain, *map(reader.add_file, files, files.values())], previous.salt)
    except (InvalidAttributes, InvalidFolder):
        # The contents matter most, and release 0.4.0 let them fill a state.
        skipped.insert(0, "all links, times and modes (the state has no room for them)")
        try:
            state = state_of(plain, previous.salt)
        except InvalidFolder as error:
            raise ServiceDataTooLarge(str(error)) from error
    chunks = {chunk: content for chunk, content in reader.chunks.items() if chunk in state.chunks}
    return DataScan(state, chunks, skipped)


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


class DataScanner:
    """Walks through ``/data`` once, and hashes its changed files within the limits of a state.

    `entries` has the files and the empty folders, and `chunks` the contents that no known folder has.
    """

    def __init__(self, version: Folder, previous: Folder, hashes: FileHashes) -> None:
        self.version = version
        self.previous = previous
        self.entries: dict[str, Entry] = {}
        self.folders: set[str] = set()
        self.chunks: dict[BlobId, bytes] = {}
        self.skipped: list[str] = []
        self._hashes = hashes
        self._attributes: dict[str, PathAttributes] = {}
        self._hard_links = defaultdict[tuple[int, int], list[str]](list)
        self._known = version.chunks.keys() | previous.chunks.keys()
        self._bytes_left = STATE_BYTES_MAX + version.size
        self._new_bytes_left = STATE_BYTES_MAX
        self._path_bytes = 0

    def read(self, data: Path) -> None:
        """Visit `data`, whose processes must be stopped. It raises the errors of `scan`."""
        self._hashes.begin(data)
        with _failing(f"read {data}"), closing(walk(data, NAMES_MAX + 1)) as everything:
            self._add_folder(ROOT, data.lstat())
            for count, found in enumerate(everything, 1):
                self._path_bytes += len(found.path)
                if count > NAMES_MAX:
                    raise ServiceDataTooLarge(f"it has more than {NAMES_MAX:,} files and folders")
                if self._path_bytes > ALL_PATHS_BYTES_MAX:
                    raise ServiceDataTooLarge("its names are too long in all")
                self._add(found)

    def attributes(self) -> dict[str, PathAttributes]:
        """Return those of all paths, after `read`."""
        attributes = dict(self._attributes)
        for folder, content in listings(attributes).items():
            attributes[folder] = replace(attributes[folder], content=content)
        for first, *others in map(sorted, self._hard_links.values()):
            if others:
                attributes |= {path: replace(attributes[path], target=first) for path in (first, *others)}
        return attributes

    def add_file(self, path: str, content: bytes) -> Entry:
        """Return the entry of a file that is not in the folder."""
        pieces = [content[at : at + CHUNK_BYTES] for at in range(0, len(content), CHUNK_BYTES)]
        chunks = tuple(map(blob_id, pieces))
        self.chunks |= {
            chunk: piece for chunk, piece in zip(chunks, pieces, strict=True) if chunk not in self._known
        }
        return Entry(path, len(content), chunks)

    def _add(self, found: WalkedPath) -> None:
        mode = found.status.st_mode
        name = os.fsencode(FILES + found.path)
        if stat.S_ISLNK(mode):
            self._add_link(name, found)
            return
        if not (stat.S_ISDIR(mode) or stat.S_ISREG(mode)):
            kind = "a socket" if stat.S_ISSOCK(mode) else "a pipe" if stat.S_ISFIFO(mode) else "a device"
            self._skip(found, kind)
            return
        try:
            path = name.decode()
        except UnicodeError as error:
            raise ServiceDataTooLarge(f"the name '{printable(found.path)}' is not UTF-8") from error
        if len(name) > PATH_BYTES_MAX:
            raise ServiceDataTooLarge(f"the name '{printable(found.path)}' has too many bytes")
        # A manifest lists a folder only while it is empty.
        self.entries.pop(path.removesuffix("/").rpartition("/")[0] + "/", None)
        if stat.S_ISDIR(mode):
            if _has_extended_attributes(found):
                self._skip(found, "its extended attributes")
            self.folders.add(path)
            self.entries[path] = Entry(path, 0, ())
            self._add_folder(_relative(path), found.status)
        else:
            self._add_regular(path, found)

    def _add_folder(self, path: str, status: os.stat_result) -> None:
        mode = folder_mode(path, stat.S_IMODE(status.st_mode))
        is_usual = mode == folder_mode(path, None)
        self._attributes[path] = PathAttributes("folder", None if is_usual else mode, status.st_mtime_ns)

    def _add_link(self, name: bytes, found: WalkedPath) -> None:
        if len(name) > PATH_BYTES_MAX:
            self._skip(found, "a link whose path is too long")
            return
        target = found.target()
        self._path_bytes += len(target)
        path, text = (each.decode(errors="surrogateescape") for each in (name, target))
        self._attributes[_relative(path)] = PathAttributes(
            "link", None, found.status.st_mtime_ns, target=text
        )

    def _add_regular(self, path: str, found: WalkedPath) -> None:
        status = found.status
        self._bytes_left -= status.st_size
        if self._bytes_left < 0:
            raise _too_many_bytes()
        hashed = self._recall_or_read(found)
        self.entries[path] = Entry(path, status.st_size, hashed.chunks)
        if hashed.has_extended_attributes:
            self._skip(found, "its extended attributes")
        if status.st_mode & SET_ID:
            self._skip(found, "its setuid or setgid bit")
        if status.st_nlink > 1:
            self._hard_links[status.st_dev, status.st_ino].append(_relative(path))
        mode = stat.S_IMODE(status.st_mode) & ~SET_ID
        unusual = None if mode == hashed.usual_mode else mode
        self._attributes[_relative(path)] = PathAttributes("file", unusual, status.st_mtime_ns, hashed.digest)

    def _skip(self, found: WalkedPath, what: str) -> None:
        self.skipped.append(f"{printable(found.path)} ({what})")

    def _recall_or_read(self, found: WalkedPath) -> HashedFile:
        hashed = self._hashes.recall(found.status)
        # After a copy that has failed, the store may lack the chunks of an unchanged file.
        if hashed is not None and self._known.issuperset(hashed.chunks):
            return hashed
        with found.open() as file:
            can_remember = self._hashes.can_remember(found.status, file.fileno())
            hashed = self._hash(found, file)
        if can_remember:
            self._hashes.remember(found.status, hashed)
        return hashed

    def _hash(self, found: WalkedPath, file: BinaryIO) -> HashedFile:
        size = found.status.st_size
        chunks = []
        start = b""
        for at in range(0, size, CHUNK_BYTES):
            length = min(CHUNK_BYTES, size - at)
            content = file.read(length)
            while len(content) < length and (more := file.read(length - len(content))):
                content += more
            if len(content) != length:
                raise OSError(f"'{printable(found.path)}' has shrunk meanwhile")
            start = start or content
            chunk = blob_id(content)
            chunks.append(chunk)
            if chunk not in self._known and chunk not in self.chunks:
                self.chunks[chunk] = content
                self._new_bytes_left -= length
                if self._new_bytes_left < 0:
                    raise _too_many_bytes()
        return HashedFile(tuple(chunks), digest_of(chunks), file_mode(start), _has_extended_attributes(found))


def _too_many_bytes() -> ServiceDataTooLarge:
    return ServiceDataTooLarge(f"it has more than {STATE_BYTES_MAX >> 20} MiB of changed files")


def _has_extended_attributes(found: WalkedPath) -> bool:
    with suppress(OSError):  # Not every file system has them.
        return any(each.startswith(_OWN_EXTENDED) for each in found.extended_attributes())
    return False


def _visible(version: Folder, state: Folder, links: Iterable[str], read: Read) -> list[Entry]:
    """Return the state's entries, and those of the version that it neither removes nor clashes with."""
    own = {entry.path: entry for entry in state.entries}
    entries = list(filter(_is_in_data, state.entries))
    taken = [*(entry.path for entry in entries), *(FILES + path for path in links)]
    files = {path for path in taken if not path.endswith("/")}
    folders = {folder for parent in set(map(posixpath.dirname, taken)) for folder in _folders(parent + "/")}

    def is_foreign_journal(path: str) -> bool:
        databases = [own.get(path.removesuffix(ending)) for ending in JOURNALS if path.endswith(ending)]
        return any(one and one.chunks and read(one.chunks[0]).startswith(_DATABASE) for one in databases)

    for entry in filter(_is_in_data, version.entries):
        path = entry.path
        is_replaced = path in own or path in files or path in folders or not files.isdisjoint(_folders(path))
        if not (is_replaced or removal(path) in own or is_foreign_journal(path)):
            entries.append(entry)
    return entries


def _relative(path: str) -> str:
    return path.removeprefix(FILES).removesuffix("/")


def _folders(path: str) -> Iterator[str]:
    """Yield the folders that lead to a path, the outermost first, without a last ``/``."""
    at = -1
    while (at := path.find("/", at + 1)) >= 0:
        yield path[:at]


def _is_in_data(entry: Entry) -> bool:
    return entry.path.startswith(FILES) and entry.path != FILES


def _partial(data: Path) -> Path:
    return data.with_name(f"{data.name}.partial")


@contextmanager
def _failing(action: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise MachineFailure(f"this machine cannot {action} ({error}): check its disk") from error
