"""Collect a pickle in pieces, and stop it as soon as it is too large."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from itertools import groupby, pairwise
from pickle import PickleBuffer
from typing import Final, TypeAlias, TypeVar

from noria.functions.capture.large.stored import StoredValue
from noria.native.bootstrap.references import FILE_BYTES, SECTION
from noria.native.bootstrap.storages import is_tensor_memory
from noria.native.values.stored import store
from noria.primitives.errors import Error
from noria.primitives.hashes import blake3
from noria.work.science_guest.libraries import package_of

LARGE_BYTES: Final = 1 << 20
"""A value of this size counts in a fingerprint by its hash. Stored fingerprints depend on this number."""

PickleChunk: TypeAlias = bytes | StoredValue
C = TypeVar("C", bound=PickleChunk)


class PickleTooLarge(Error):
    """A pickle has exceeded the bytes that the payload has left. `sizes` has the bytes of each variable."""

    def __init__(self, sizes: Counter[Hashable]) -> None:
        super().__init__()
        self.sizes = sizes


class PickleInterrupted(Error):
    """A sink has seen enough of a pickle."""


class PickleSink:
    """The file to which a pickler writes. It keeps the chunks, and stops the pickler at a limit on the size.

    Attributes
    ----------
    owner
        What the next bytes belong to. Picklers write small values in batches, so only large sizes are exact.
    """

    def __init__(self, room: int, sizes: Counter[Hashable]) -> None:
        self.owner: Hashable = None
        self.size = 0
        self.chunks: list[PickleChunk] = []
        self._starts = [0]
        self._room = room
        self._sizes = sizes

    def write(self, data: bytes | bytearray | PickleBuffer) -> None:
        """Keep a copy of some bytes, or raise `PickleTooLarge`."""
        view = data.raw() if isinstance(data, PickleBuffer) else data
        self.size += len(view)
        self._sizes[self.owner] += len(view)
        if self.size > self._room:
            raise PickleTooLarge(self._sizes)
        if len(view) < FILE_BYTES:
            self.chunks.append(bytes(view))
        else:
            is_array = package_of(type(memoryview(data).obj)) == "numpy" or is_tensor_memory(data)
            self.chunks.append(store([view], is_array=is_array))

    def begin_pickle(self) -> None:
        """Give the next bytes a section of their own."""
        self._starts.append(len(self.chunks))

    def store_from(self, start: int) -> None:
        """Turn the chunks from this number on into files, which then hold nothing of their neighbours."""
        stored: list[PickleChunk] = []
        for kind, group in groupby(self.chunks[start:], type):
            run = list(group)
            stored += [store(list(map(bytes, run)))] if kind is bytes else run
        self.chunks[start:] = stored

    def section(self, kind: int) -> list[PickleChunk]:
        """Return the last pickle as a section of a payload."""
        return _as_section(kind, self.chunks[self._starts[-1] :])

    def earlier_sections(self, kind: int) -> list[list[PickleChunk]]:
        """Return a section for each pickle before the last."""
        return [_as_section(kind, self.chunks[start:end]) for start, end in pairwise(self._starts)]


def _as_section(kind: int, chunks: list[PickleChunk]) -> list[PickleChunk]:
    return [SECTION.pack(kind, sum(map(len, chunks))), *chunks]


def section(kind: int, data: bytes) -> list[bytes]:
    """Return a section of a payload."""
    return [SECTION.pack(kind, len(data)), data]


def sections_in(chunks: Sequence[PickleChunk]) -> list[tuple[int, list[PickleChunk]]]:
    """Return the kind and the chunks of each pickle in some results of `PickleSink.section`."""
    sections: list[tuple[int, list[PickleChunk]]] = []
    size = 0
    for chunk in chunks:
        if size:
            sections[-1][1].append(chunk)
            size -= len(chunk)
        else:
            kind, size = SECTION.unpack(bytes(chunk))
            sections.append((kind, []))
    return sections


def hash_of(chunk: PickleChunk) -> bytes:
    """Return the hash of a chunk's bytes."""
    return blake3(chunk) if isinstance(chunk, bytes) else chunk.digest


def pieces_of(chunks: Sequence[C], large_bytes: int = LARGE_BYTES) -> list[C | bytes]:
    """Join all neighbours that are not large. The result has at least one piece."""
    pieces: list[C | bytes] = []
    small: list[bytes] = []
    for chunk in chunks:
        if len(chunk) < large_bytes:
            small.append(bytes(chunk))
        else:
            pieces += [b"".join(small), chunk]
            small = []
    return [*pieces, b"".join(small)]
