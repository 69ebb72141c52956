"""Where the chunks of a folder lie on this machine."""

from __future__ import annotations

import marshal
import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

from noria._core import MachineFailure
from noria.primitives.hashes import blake3
from noria.work.files.chunks import UnreadableChunk, read_chunk
from noria.work.files.manifest import Entry, Folder
from noria.work.units.ids import BlobId, blob_id


class ChunkUnavailable(MachineFailure):
    """A chunk of a unit's folder cannot be read on this machine. This is never a unit's result.

    Attributes
    ----------
    chunk
        The chunk's id.
    path
        The file that should hold it, or None if the source names no file.
    """

    def __init__(self, chunk: BlobId, path: Path | None, reason: str = "it is missing") -> None:
        super().__init__(chunk, path, reason)
        self.chunk = chunk
        self.path = path
        self.reason = reason

    def __str__(self) -> str:
        where = "" if self.path is None else f" from {self.path}"
        return f"cannot read chunk {self.chunk.hex()[:16]}{where}: {self.reason}"


@dataclass(frozen=True)
class FolderSource:
    """A folder, with the file and offset of each chunk: the user's files, or a miner's blobs.

    The places must not change. Share one source between the units of a folder, so that it is packed once.
    """

    folder: Folder
    places: Mapping[BlobId, tuple[Path, int]] = field(repr=False, hash=False)
    owners: tuple[object, ...] = field(default=(), repr=False, compare=False)
    """References that keep the temporary files in `places` from being deleted."""
    in_memory: Mapping[BlobId, bytes] = field(default_factory=dict, repr=False, compare=False)
    """Checked chunks that have no place."""
    kept: Path | None = field(default=None, repr=False, compare=False)
    """The folder in which a file that a call's result has replaced lies under its `version_digest`."""

    def read(self, chunk: BlobId) -> bytes:
        """Return a chunk after checking its hash, or raise `ChunkUnavailable`."""
        if chunk in self.in_memory:
            return self.in_memory[chunk]
        if chunk not in self.places or chunk not in self.folder.chunks:
            raise ChunkUnavailable(chunk, None)
        path, offset = self.places[chunk]
        try:
            return read_chunk(
                chunk, os.fsencode(path), offset, self.folder.chunks[chunk], *self._spares.get(chunk, ())
            )
        except UnreadableChunk as error:
            raise ChunkUnavailable(chunk, path, error.args[1]) from error

    def with_contents(self, files: Mapping[str, bytes], bytes_max: int) -> FolderSource:
        """Return the folder with these files added or replaced, or raise `InvalidFolder`."""
        entries = {entry.path: entry for entry in self.folder.entries}
        chunks = dict(self.in_memory)
        size = self.folder.chunk_bytes
        for path, data in files.items():
            pieces = [data[at : at + size] for at in range(0, len(data), size)]
            entries[path] = entry = Entry(path, len(data), tuple(map(blob_id, pieces)))
            chunks.update(zip(entry.chunks, pieces, strict=True))
        return replace(self, folder=Folder(entries.values(), size, bytes_max=bytes_max), in_memory=chunks)

    @cached_property
    def packed_places(self) -> bytes:
        """Each chunk's bytes or arguments of `read_chunk`, marshalled for a worker of this interpreter."""
        paths: dict[Path, bytes] = {}
        table: dict[bytes, Any] = {bytes(chunk): data for chunk, data in self.in_memory.items()}
        for chunk, size in self.folder.chunks.items():
            if (place := self.places.get(chunk)) is not None:
                path, offset = place
                if path not in paths:
                    paths[path] = os.fsencode(path.absolute())
                table[bytes(chunk)] = paths[path], offset, size, *self._spares.get(chunk, ())
        return marshal.dumps(table)

    @cached_property
    def _spares(self) -> dict[BlobId, list[tuple[bytes, int]]]:
        spares: dict[BlobId, list[tuple[bytes, int]]] = {}
        for chunks in {entry.chunks for entry in self.folder.entries} if self.kept else ():
            path = os.fsencode(f"{self.kept}/{version_digest(chunks)}")
            for index, chunk in enumerate(chunks):
                spares.setdefault(chunk, []).append((path, index * self.folder.chunk_bytes))
        return spares


def version_digest(chunks: Iterable[BlobId]) -> str:
    """Return the name of a file's content, which a manifest gives without reading the file."""
    return blake3(b"".join(chunks))[:20].hex()
