"""Divide pickles into pieces and files, so that what calls have in common travels once."""

from __future__ import annotations

import pickle
import re
from collections.abc import Sequence
from itertools import groupby
from typing import Final

from noria.functions.capture.large.stored import StoredValue
from noria.native.bootstrap.references import FILE_BYTES, SECTION
from noria.native.bootstrap.segments import COPIED, INLINE, MAPPED, MAPPED_READ_ONLY
from noria.native.image.sink import PickleChunk, pieces_of, section, sections_in
from noria.native.values.stored import store

PIECE_BYTES: Final = 64 << 10
"""A pickler writes a value of this size on its own, and smaller ones in frames of at least this size."""
PIECES_MAX: Final = 3
"""Further such chunks become files. Each takes two of a unit's 16 parts, and a unit has two packers."""
FILES_MAX: Final = 32
"""Beyond so many files, neighbouring values are joined, because a miner writes small files for each call."""
FRAME_HEAD: Final = re.compile(rb"(\x80\x05)?\x95...\0{5}", re.DOTALL)
INLINE_BYTES: Final = 16 << 20
"""After this many bytes in pieces, data above `SCRAP_BYTES` goes into files, so that the payload fits."""
SCRAP_BYTES: Final = 1024
MAPS_MAX: Final = 64
"""The most arrays that a jail maps, for a function and for its arguments. Each takes a file descriptor."""


class PicklePacker:
    """Turns sections with pickles into the pieces of a payload. `bootstrap/segments.py` reads them.

    Attributes
    ----------
    values
        The files that the pieces refer to.
    """

    def __init__(self) -> None:
        self.values: list[StoredValue] = []
        self._inline_bytes = 0
        self._pieces = 0
        self._maps = 0

    def pieces(self, sections: Sequence[PickleChunk]) -> list[bytes]:
        """Return the pieces for some results of `PickleSink.section`. None is empty."""
        size = sum(map(len, sections))
        if (
            size < PIECE_BYTES
            and self._inline_bytes <= INLINE_BYTES
            and StoredValue not in map(type, sections)
        ):
            # Most calls are small, and the search below would add a tenth to their `submit`.
            self._inline_bytes += size
            return [b"".join(map(bytes, sections))] if size else []
        packed: list[bytes] = []
        for kind, chunks in sections_in(sections):
            body = self._segments(self._regrouped(chunks))
            packed += SECTION.pack(kind, sum(map(len, body))), *body
        return list(filter(None, pieces_of(packed, PIECE_BYTES)))

    def _regrouped(self, chunks: list[PickleChunk]) -> list[PickleChunk]:
        is_crowded = len(self.values) + sum(not is_framed(chunk) for chunk in chunks) > FILES_MAX

        def may_join(chunk: PickleChunk) -> bool:
            return isinstance(chunk, bytes) and (is_crowded or is_framed(chunk))

        regrouped: list[PickleChunk] = []
        for is_run, group in groupby(chunks, may_join):
            run = list(group)
            regrouped += self._joined(list(map(bytes, run))) if is_run else map(self._placed, run)
        return regrouped

    def _joined(self, run: list[bytes]) -> list[PickleChunk]:
        """Join the chunks of a long list or the like. Its ends stay apart, since they may hold neighbours."""
        if self._inline_bytes > INLINE_BYTES and sum(map(len, run)) > SCRAP_BYTES:
            return [store(run)]
        joined: list[PickleChunk] = [*run]
        large = [number for number, chunk in enumerate(run) if len(chunk) >= PIECE_BYTES]
        if len(large) > 2:
            middle = slice(large[0] + 1, large[-1])
            is_file = sum(map(len, run[middle])) >= FILE_BYTES
            joined[middle] = [store(run[middle]) if is_file else b"".join(run[middle])]
        return list(map(self._placed, joined))

    def _placed(self, chunk: PickleChunk) -> PickleChunk:
        """Return a chunk for the payload, or its file if it needs a piece and none is left."""
        if not isinstance(chunk, bytes):
            return chunk
        if len(chunk) >= PIECE_BYTES:
            if self._pieces == PIECES_MAX:
                return store([chunk])
            self._pieces += 1
        self._inline_bytes += len(chunk)
        return chunk

    def _segments(self, chunks: list[PickleChunk]) -> list[bytes]:
        segments: list[bytes] = []
        run: list[bytes] = []
        for chunk in chunks:
            if isinstance(chunk, bytes):
                run.append(chunk)
            else:
                kind = self._take_out_of_band(run, chunk)
                segments += *_inline(run), *section(kind, chunk.name.encode())
                self.values.append(chunk)
                run = []
        return segments + _inline(run) if segments else run

    def _take_out_of_band(self, before: list[bytes], value: StoredValue) -> int:
        """Return the kind of a value's segment. If the jail can map it, replace its opcode in `before`."""
        if not (value.is_array and before and self._maps < MAPS_MAX):
            return COPIED
        for kind, opcode, width in (MAPPED, pickle.BYTEARRAY8, 8), (MAPPED_READ_ONLY, pickle.BINBYTES, 4):
            # The opcode of a large value lies outside the frames, so no frame's length changes.
            head = opcode + len(value).to_bytes(width, "little")
            if before[-1].endswith(head):
                before[-1] = before[-1].removesuffix(head) + pickle.NEXT_BUFFER
                self._maps += 1
                return kind
        return COPIED


def is_framed(chunk: PickleChunk) -> bool:
    """Return whether a chunk has opcodes and small values. A wrong answer only costs bytes."""
    return isinstance(chunk, bytes) and (len(chunk) < PIECE_BYTES or bool(FRAME_HEAD.match(chunk)))


def _inline(run: list[bytes]) -> list[bytes]:
    return [SECTION.pack(INLINE, sum(map(len, run))), *run]
