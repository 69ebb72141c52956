"""Read the untrusted appendix of a result, which `noria.native.bootstrap.appendix` has written."""

from __future__ import annotations

import io
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from noria.jail.protocol.outputs import spooled
from noria.native.bootstrap.appendix import NAME, SMALL_BYTES
from noria.native.bootstrap.references import VALUE_BYTES_MAX
from noria.primitives.disk.files import atomic_file, sync_folder
from noria.work.files.manifest import EMPTY_FOLDER, Entry, Folder
from noria.work.files.source import ChunkUnavailable, FolderSource
from noria.work.guest.decoder import MalformedValue
from noria.work.science_guest import arrays
from noria.work.science_guest.libraries import library
from noria.work.units.ids import BlobId


def appendix_of(files: Folder) -> Folder:
    """Return a folder with only the appendix among a call's new files. It omits an oversized one."""
    entries = [entry for entry in files.entries if entry.path == NAME and entry.size <= VALUE_BYTES_MAX]
    return Folder(entries, files.chunk_bytes, bytes_max=VALUE_BYTES_MAX) if entries else EMPTY_FOLDER


def save_appendix(files: FolderSource | None, private: Path) -> None:
    """Copy a result's appendix, if it has one, into a resume folder's `private` part, or raise `OSError`."""
    if files is None or not (appendix := appendix_of(files.folder)).entries:
        return
    path = _saved_path(appendix, private)
    path.parent.mkdir(0o700, exist_ok=True)
    sync_folder(private)
    with atomic_file(path, sync="folder", mode=0o600, shared=True) as file:
        file.writelines(map(files.read, appendix.chunks))


def saved_appendix(files: Folder, private: Path) -> FolderSource:
    """Return what `save_appendix` has stored of these files."""
    appendix = appendix_of(files)
    return spooled(appendix, _saved_path(appendix, private))


def _saved_path(appendix: Folder, private: Path) -> Path:
    return private / "values" / appendix.id.hex()


class AppendixReader:
    """Builds the values that one result has in its appendix. Together they are no larger than that file.

    The methods raise `MalformedValue`, or `ChunkUnavailable` if this machine's copy is damaged.
    """

    def __init__(self, files: FolderSource | None) -> None:
        self._files = files or FolderSource(EMPTY_FOLDER, {})
        self._entry = next(iter(appendix_of(self._files.folder).entries), Entry(NAME, 0, ()))
        self._bytes_left = self._entry.size
        self._checked: set[BlobId] = set()

    def end(self, size: int) -> bytes:
        """Return the last bytes."""
        return bytes(self.value("bytes", self._entry.size - size, size))

    def value(self, *parts: Any) -> Any:
        """Return the value with a kind, an offset and a size. An array's type, order and shape follow."""
        if tuple(map(type, parts)) not in ((str, int, int), (str, int, int, str, bool, tuple)):
            raise MalformedValue("malformed result: a kind, an offset and a size expected")
        kind, offset, size, *layout = parts
        if not (SMALL_BYTES <= size <= self._bytes_left and 0 <= offset <= self._entry.size - size):
            raise MalformedValue("malformed result: it refers to data that the call has not returned")
        self._bytes_left -= size
        if kind == "array" and layout:
            name, is_fortran, shape = layout
            # Unlike a byte array, NumPy's memory is not cleared first, and comes in huge pages.
            data = self._filled(library("numpy").empty(size, "u1"), offset)
            return arrays.from_bytes(name, is_fortran, shape, data)
        if kind == "bytearray":
            return self._filled(bytearray(size), offset)
        if kind == "str":
            return self._filled(bytearray(size), offset).decode("utf-8", "surrogatepass")
        if kind != "bytes":
            raise MalformedValue("malformed result: its data is of an unknown kind")
        # Unlike a join, this never holds the bytes twice.
        stream = io.BytesIO()
        stream.writelines(self._blocks(offset, size))
        return stream.getvalue()

    def _filled(self, data: Any, offset: int) -> Any:
        rest = memoryview(data)
        for block in self._blocks(offset, len(data)):
            rest[: len(block)] = block
            rest = rest[len(block) :]
        return data

    def _blocks(self, offset: int, size: int) -> Iterator[bytes]:
        chunk_bytes = self._files.folder.chunk_bytes
        end = offset + size
        while offset < end:
            number, start = divmod(offset, chunk_bytes)
            length = min(chunk_bytes - start, end - offset)
            yield self._read(self._entry.chunks[number], start, length)
            offset += length

    def _read(self, chunk: BlobId, start: int, length: int) -> bytes:
        """Check a chunk only at its first use. Otherwise each small value would cost a whole chunk's hash."""
        if chunk not in self._checked:
            self._checked.add(chunk)
            return self._files.read(chunk)[start : start + length]
        path, offset = self._files.places[chunk]
        with path.open("rb") as file:
            file.seek(offset + start)
            data = file.read(length)
        if len(data) != length:
            raise ChunkUnavailable(chunk, path, "the file has become shorter")
        return data
