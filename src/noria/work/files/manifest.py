"""A folder: the sorted list of a unit's paths, their sizes and the blob ids of their chunks.

The manifest is canonical and little-endian::

    "noria/manifest/1" ‖ chunk size u32 ‖ salt length u8 ‖ salt ‖ entries, strictly sorted by path bytes
    entry = path length u16 ‖ path ‖ size u64 ‖ one blob id for each chunk

The sandbox's parser accepts exactly the same manifests.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from operator import itemgetter
from typing import Final, TypeAlias

from noria.primitives.errors import Error
from noria.primitives.hashes import blake3
from noria.primitives.types import HASH_BYTES, Hash32
from noria.work.files.paths import InvalidPath, check_paths
from noria.work.units.ids import BlobId, ProgramId, blob_id

FolderId: TypeAlias = BlobId
"""The blob id of a manifest."""

CHUNK_BYTES: Final = 1 << 20
CHUNK_SIZES: Final = frozenset(1 << bits for bits in range(12, 21))
FOLDER_BYTES_MAX: Final = 900 << 20
FILES_MAX: Final = 16_384
MANIFEST_BYTES_MAX: Final = 8 << 20
SALT_BYTES_MAX: Final = 255

MANIFEST_TAG: Final = b"noria/manifest/1"
FOLDER_TAG: Final = b"noria/folder/1"

_HEAD: Final = struct.Struct("<16sIB")


class InvalidFolder(Error, ValueError):
    """A manifest or a list of entries breaks the format or one of its limits."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A file with the blob ids of its chunks, or an empty directory if the relative path ends with ``/``."""

    path: str
    size: int
    chunks: tuple[BlobId, ...]


@dataclass(frozen=True, slots=True, init=False, repr=False)
class Folder:
    """The files that a unit sees, without their content. The entries may come in any order.

    ``bytes_max`` bounds the size. Its default is the sandbox's limit.

    Attributes
    ----------
    manifest, id
        The canonical bytes and their blob id.
    size
        The sum of the files' sizes.
    chunks
        The size of each distinct chunk, in the order of first use.

    Raises
    ------
    InvalidFolder
        If the sandbox would refuse the manifest.
    """

    id: FolderId
    entries: tuple[Entry, ...] = field(compare=False)
    chunk_bytes: int = field(compare=False)
    salt: bytes = field(compare=False)
    manifest: bytes = field(compare=False)
    size: int = field(compare=False)
    chunks: Mapping[BlobId, int] = field(compare=False)

    def __init__(
        self,
        entries: Iterable[Entry],
        chunk_bytes: int = CHUNK_BYTES,
        salt: bytes = b"",
        *,
        bytes_max: int = FOLDER_BYTES_MAX,
    ) -> None:
        _check_chunk_size(chunk_bytes)
        if len(salt) > SALT_BYTES_MAX:
            raise InvalidFolder(f"a salt has at most {SALT_BYTES_MAX} bytes, not {len(salt)}")
        # Surrogates stand for file names that are not UTF-8. `check_paths` refuses them.
        rows = sorted(((e.path.encode(errors="surrogatepass"), e) for e in entries), key=itemgetter(0))
        if len(rows) > FILES_MAX:
            raise InvalidFolder(f"a folder has at most {FILES_MAX:,} files, not {len(rows):,}")
        try:
            check_paths((path for path, _ in rows), 2 * FILES_MAX)
        except InvalidPath as error:
            raise InvalidFolder(str(error)) from None
        ordered = tuple(entry for _, entry in rows)
        size = sum(entry.size for entry in ordered)
        if size > bytes_max:
            raise InvalidFolder(f"a folder has at most {bytes_max:,} bytes, not {size:,}")
        chunks = _chunk_sizes(ordered, chunk_bytes)
        parts = [_HEAD.pack(MANIFEST_TAG, chunk_bytes, len(salt)), salt]
        for path, entry in rows:
            parts += len(path).to_bytes(2, "little"), path, entry.size.to_bytes(8, "little"), *entry.chunks
        manifest = b"".join(parts)
        _check_length(manifest)
        values = (blob_id(manifest), ordered, chunk_bytes, salt, manifest, size, chunks)
        for name, value in zip(self.__dataclass_fields__, values, strict=True):
            object.__setattr__(self, name, value)

    @classmethod
    def parse(cls, manifest: bytes, *, bytes_max: int = FOLDER_BYTES_MAX) -> Folder:
        """Return the folder that untrusted bytes describe, or raise `InvalidFolder`."""
        _check_length(manifest)
        at = 0

        def take(length: int) -> bytes:
            nonlocal at
            at += length
            if at > len(manifest):
                raise InvalidFolder("the manifest is truncated")
            return manifest[at - length : at]

        tag, chunk_bytes, salt_bytes = _HEAD.unpack(take(_HEAD.size))
        if tag != MANIFEST_TAG:
            raise InvalidFolder(f"a manifest starts with {MANIFEST_TAG.decode()!r}")
        _check_chunk_size(chunk_bytes)
        salt = take(salt_bytes)
        entries: list[Entry] = []
        while at < len(manifest):
            if len(entries) == FILES_MAX:
                raise InvalidFolder(f"a folder has at most {FILES_MAX:,} files")
            path = take(int.from_bytes(take(2), "little")).decode(errors="surrogateescape")
            size = int.from_bytes(take(8), "little")
            ids = take(-(-size // chunk_bytes) * HASH_BYTES)
            chunks = (BlobId(Hash32(ids[i : i + HASH_BYTES])) for i in range(0, len(ids), HASH_BYTES))
            entries.append(Entry(path, size, tuple(chunks)))
        folder = cls(entries, chunk_bytes, salt, bytes_max=bytes_max)
        if folder.manifest != manifest:
            raise InvalidFolder("the manifest's paths are out of order")
        return folder

    def __repr__(self) -> str:
        return f"<Folder {self.id.hex()[:16]}, {len(self.entries):,} entries, {self.size:,} bytes>"


def folder_program(program: ProgramId, folder_id: FolderId) -> ProgramId:
    """Return ``H("noria/folder/1" ‖ program id ‖ folder id)``, which replaces the program in a unit id."""
    return ProgramId(blake3(FOLDER_TAG + program + folder_id))


def _check_chunk_size(chunk_bytes: int) -> None:
    if chunk_bytes not in CHUNK_SIZES:
        raise InvalidFolder(f"a chunk size is a power of two from 4 KiB to 1 MiB, not {chunk_bytes}")


def _check_length(manifest: bytes) -> None:
    if len(manifest) > MANIFEST_BYTES_MAX:
        raise InvalidFolder(
            f"a manifest has at most {MANIFEST_BYTES_MAX:,} bytes, not {len(manifest):,}; use shorter paths"
        )


def _chunk_sizes(entries: Iterable[Entry], chunk_bytes: int) -> dict[BlobId, int]:
    sizes: dict[BlobId, int] = {}
    for entry in entries:
        if entry.size < 0 or (entry.size and entry.path.endswith("/")):
            raise InvalidFolder(f"{entry.path!r} cannot have {entry.size} bytes")
        if len(entry.chunks) != -(-entry.size // chunk_bytes):
            raise InvalidFolder(f"{entry.path!r} has {entry.size:,} bytes but {len(entry.chunks)} chunks")
        for index, chunk in enumerate(entry.chunks):
            size = min(chunk_bytes, entry.size - index * chunk_bytes)
            if len(chunk) != HASH_BYTES:
                raise InvalidFolder(f"a chunk id of {entry.path!r} has {len(chunk)} bytes, not {HASH_BYTES}")
            if sizes.setdefault(chunk, size) != size:
                raise InvalidFolder(f"chunk {chunk.hex()} of {entry.path!r} has two different sizes")
    return sizes


EMPTY_FOLDER: Final = Folder(())
"""Gives a unit only its scratch space."""
