"""What a call has observed of the project, in a form that outlasts a ``touch``, a copy and a move.

A `ProjectReport` has versions, which change with a file's times. A `SeenPath` has a *shape* instead, such as
"a file of 12 bytes", and the hashes of the chunks that were read. Names are relative to the project.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from noria.client.files.inputs.hashing import COARSE_TICK_NS
from noria.client.files.outside import script_name
from noria.jail.folder import ESCAPED
from noria.jail.protocol.project import CHUNK_BYTES, PathFact, ProjectReport
from noria.native.commands.shell_scripts import adapted
from noria.native.project.disk import OPEN_FLAGS, ProjectDisk, is_normal
from noria.primitives.hashes import blake3
from noria.primitives.system.descriptors import borrowed_descriptor, borrowed_file
from noria.work.files.manifest import Entry, Folder
from noria.work.units.ids import blob_id

ABSENT: Final = b""
WITHHELD: Final = b"withheld"
REFUSED: Final = b"refused"
"""The shape of a withheld name that the call has tried to use."""
UNKNOWN: Final = b"unknown"
"""The shape of a file that has changed since the call saw it. Nothing on the disk has this shape."""
HASHED_MAX: Final = 1 << 16
"""The number of files whose hashes are remembered."""


class SeenPath(msgspec.Struct, frozen=True, array_like=True):
    """A name's shape, and the hashes of the chunks that a call has read, by their indexes."""

    shape: bytes
    chunks: dict[int, bytes] = {}


class PresentFiles:
    """Describes the project's files as they are now, by their relative names. It is not thread-safe."""

    def __init__(self, disk: ProjectDisk) -> None:
        self._disk = disk
        self._root = os.fsencode(next(iter(disk.roots)))
        self._hashes: dict[bytes, tuple[bytes, dict[int, bytes]]] = {}

    def name(self, path: bytes | Path) -> bytes:
        """Return the relative name of an absolute path."""
        return os.path.relpath(os.fsencode(path), self._root)

    def is_served(self, name: bytes) -> bool:
        """Return whether the view would serve a name, which need not exist."""
        return self._disk.standing(self._path(name)) == "served"

    def sent_entries(self, folder: Folder, base: Path) -> dict[bytes, Entry]:
        """Return the entries of a unit's folder by their names, given the folder in which it works."""
        return {self.name(base / script_name(ESCAPED.sub("", one.path))): one for one in folder.entries}

    def observe(self, report: ProjectReport, sent: Mapping[bytes, Entry]) -> dict[bytes, SeenPath]:
        """Return what a call has seen. The key of a call covers those `sent` files that are not served."""
        indexes: dict[bytes, list[int]] = {}
        versions: dict[bytes, set[bytes | None]] = {}
        for path, version in report.looked:
            versions.setdefault(path, set()).add(version)
        for chunk in report.read:
            versions.setdefault(chunk.path, set()).add(chunk.version)
            indexes.setdefault(chunk.path, []).append(chunk.index)
        seen = {}
        for path, found in versions.items():
            if not is_normal(os.fsdecode(path)):
                continue
            name = self.name(path)
            entry = sent.get(name)
            if found == {None}:
                seen[name] = SeenPath(ABSENT)
            elif found == {b""} and self._is_withheld(name):
                seen[name] = SeenPath(WITHHELD)
            elif original := self._original_of(name, found, entry):
                seen[name] = self._as_present(name, {original}, [0])
            elif entry is not None and found == {version_of_entry(entry)} and self.is_served(name):
                read = (index for index in indexes.get(path, ()) if index < len(entry.chunks))
                shape = _shape_of(PathFact(stat.S_IFREG, entry.size, 0, b""))
                seen[name] = SeenPath(shape, {index: bytes(entry.chunks[index]) for index in read})
            elif self.is_served(name):
                seen[name] = self._as_present(name, found, indexes.get(path, ()))
        refused = (self.name(path) for path in report.refused if is_normal(os.fsdecode(path)))
        return seen | {name: SeenPath(REFUSED if self._is_withheld(name) else UNKNOWN) for name in refused}

    def misses(self, seen: Mapping[bytes, SeenPath], listed: Iterable[bytes]) -> ProjectReport:
        """Return the part of a call's report that shows what it has missed."""
        shapes = {os.fsencode(self._path(name)): one.shape for name, one in seen.items()}
        return ProjectReport(
            looked=[(path, None) for path, shape in shapes.items() if shape == ABSENT],
            listed=[os.fsencode(self._path(name)) for name in listed],
            refused=[path for path, shape in shapes.items() if shape == REFUSED],
        )

    def matches(self, name: bytes, seen: SeenPath) -> bool:
        """Return whether a call would see the same again."""
        if seen.shape in (WITHHELD, REFUSED):
            return self._is_withheld(name)
        fact = self._fact(name)
        return _shape_of(fact) == seen.shape and self._hashed(name, fact, seen.chunks) == seen.chunks

    def state(self, name: bytes) -> bytes:
        """Return a name's shape, followed by the hash of a file's whole content."""
        fact = self._fact(name)
        hashes = self._hashed(name, fact, range(-(-fact.size // CHUNK_BYTES)) if fact else ())
        return _shape_of(fact) + (blake3(b"".join(hashes.values())) if hashes else b"")

    def note_append(self, name: bytes) -> None:
        """Keep the hashes of a file's earlier chunks, so that a table is not read again for each row."""
        if name in self._hashes and (fact := self._fact(name)):
            self._hashes[name] = fact.version, self._hashes[name][1]

    def listing(self, name: bytes) -> set[bytes]:
        """Return the names that the view would list in a folder."""
        with suppress(OSError):
            return {os.fsencode(entry) for entry, _ in self._disk.entries(self._path(name))}
        return set()

    def lines(self, name: bytes) -> Iterable[bytes]:
        """Yield the lines of a served file."""
        if _is_readable(self._fact(name)):
            with suppress(OSError), borrowed_file(self.real(name), OPEN_FLAGS) as file:
                yield from iter(lambda: file.readline(CHUNK_BYTES), b"")

    def sign(self, name: bytes) -> object:
        """Return a quick sign of a name's state. It equals no other if a further change could keep it."""
        try:
            status = os.lstat(self.real(name))
        except OSError as error:
            return error.errno
        is_settled = abs(time.time_ns() - status.st_ctime_ns) > COARSE_TICK_NS
        return (status.st_ino, status.st_ctime_ns) if is_settled else object()

    def _path(self, name: bytes) -> str:
        return os.fsdecode(os.path.normpath(self._root + b"/" + name))

    def real(self, name: bytes) -> str:
        """Return a name's path on this disk."""
        return self._disk.real(self._path(name))

    def _fact(self, name: bytes) -> PathFact | None:
        return self._disk.fact(self._path(name))

    def _is_withheld(self, name: bytes) -> bool:
        if (fact := self._fact(name)) is None or not _is_readable(fact):
            return fact is not None and fact.is_withheld
        return self._disk.chunk(self._path(name), fact.version, 0) == errno.EACCES

    def _original_of(self, name: bytes, versions: set[bytes | None], entry: Entry | None) -> bytes | None:
        """Return a script's version if the call has seen its `adapted` copy, whose result depends on it."""
        # Only the version of a sent file is as long as a hash.
        if {len(version or b"") for version in versions} != {32} or (fact := self._fact(name)) is None:
            return None
        if fact.size > CHUNK_BYTES or (entry is not None and entry.size == fact.size):
            return None
        content = b"".join(self.lines(name))
        copy = adapted(content)
        return fact.version if copy != content and versions == {blob_id(blob_id(copy))} else None

    def _as_present(self, name: bytes, versions: set[bytes | None], indexes: Iterable[int]) -> SeenPath:
        if (fact := self._fact(name)) is None:
            return SeenPath(UNKNOWN)
        # A frozen copy knows a link by its target.
        is_link = bool(fact.target) and versions == {blob_id(fact.target)}
        if is_link or (stat.S_ISDIR(fact.mode) and None not in versions):
            return SeenPath(_shape_of(fact))
        if not fact.is_withheld and _is_readable(fact) and len(versions) == 1 and versions != {fact.version}:
            # An earlier run may have sent the file, and then its version is that of its content.
            whole = range(-(-fact.size // CHUNK_BYTES)) if len(next(iter(versions)) or b"") == 32 else None
            if whole is not None and versions == {
                blob_id(b"".join(self._hashed(name, fact, whole).values()))
            }:
                versions = {fact.version}
        if versions != {fact.version}:
            return SeenPath(UNKNOWN)
        chunks = self._hashed(name, fact, indexes)
        return SeenPath(_shape_of(fact) if not chunks or self._fact(name) == fact else UNKNOWN, chunks)

    def _hashed(self, name: bytes, fact: PathFact | None, indexes: Iterable[int]) -> dict[int, bytes]:
        """Hash some chunks of a served file. If it cannot be read, they get hashes that never recur."""
        if fact is None or not _is_readable(fact):
            return {}
        if len(self._hashes) >= HASHED_MAX:
            self._hashes.clear()
        if self._hashes.get(name, (None,))[0] != fact.version:
            self._hashes[name] = fact.version, {}
        known = self._hashes[name][1]
        found = {index: known.get(index, b"") for index in indexes if index * CHUNK_BYTES < fact.size}
        if missing := [index for index, digest in found.items() if not digest]:
            try:
                with borrowed_descriptor(self.real(name), OPEN_FLAGS) as descriptor:
                    for index in missing:
                        data = os.pread(descriptor, CHUNK_BYTES, index * CHUNK_BYTES)
                        found[index] = bytes(blob_id(data))
                        # A small file can be written twice within one tick, and then keeps its version.
                        if len(data) == CHUNK_BYTES:
                            known[index] = found[index]
            except OSError:
                return {index: os.urandom(8) for index in found}
        return found


def state_at(path: Path) -> bytes:
    """Return the `PresentFiles.state` of any path, also outside the project."""
    if not os.path.lexists(path):
        return ABSENT
    status = path.lstat()
    target = os.fsencode(path.readlink()) if path.is_symlink() else b""
    shape = _shape_of(PathFact(status.st_mode, status.st_size, 0, b"", target=target))
    if not (stat.S_ISREG(status.st_mode) and status.st_size):
        return shape
    with borrowed_file(path) as file:
        return shape + blake3(b"".join(map(blob_id, iter(lambda: file.read(CHUNK_BYTES), b""))))


def version_of_entry(entry: Entry) -> bytes:
    """Return the version under which a call sees a file of its unit's folder."""
    return blob_id(b"".join(entry.chunks))


def _is_readable(fact: PathFact | None) -> bool:
    return fact is not None and not fact.is_withheld and stat.S_ISREG(fact.mode)


def _shape_of(fact: PathFact | None) -> bytes:
    if fact is None:
        return ABSENT
    if fact.is_withheld:
        return WITHHELD
    if stat.S_ISLNK(fact.mode):
        return b"link " + fact.target
    return b"folder" if stat.S_ISDIR(fact.mode) else b"file %d " % fact.size
