"""Read a pickle whose large values have come as files of the call.

Such a pickle is a sequence of *segments*, which have the form of sections. No kind of segment equals the
first byte of a plain pickle.
"""

from __future__ import annotations

import io
import mmap
import pickle
from collections.abc import Iterator
from typing import Any, Final

from noria.native.bootstrap.references import each_section

FOLDER: Final = ".noria/values"
"""The place of the values among the call's files. No jail shows it in the working folder."""
INLINE, COPIED, MAPPED, MAPPED_READ_ONLY = range(4)
"""A segment has bytes of the pickle, or names a file with such bytes or with an out-of-band buffer."""


def open_pickles(*pickles: bytes) -> pickle.Unpickler:
    """Return one unpickler for some pickles, each of which is plain or in segments."""
    segments: list[tuple[int, bytes]] = []
    for data in pickles:
        segments += each_section(data) if data[0] <= MAPPED_READ_ONLY else [(INLINE, data)]
    if all(kind == INLINE for kind, _ in segments):
        return pickle.Unpickler(io.BytesIO(b"".join(data for _, data in segments)))
    buffers = (_mapped(kind, name) for kind, name in segments if kind in (MAPPED, MAPPED_READ_ONLY))
    return pickle.Unpickler(io.BufferedReader(_JoinedStreams(_streams(segments))), buffers=buffers)


def _open(name: bytes) -> io.FileIO:
    return io.FileIO(f"/noria/files/{FOLDER}/{name.decode()}")


def _mapped(kind: int, name: bytes) -> memoryview:
    """Return a private copy of a file, which takes time and memory only for the pages that change."""
    access = mmap.ACCESS_COPY if kind == MAPPED else mmap.ACCESS_READ
    with _open(name) as file:
        return memoryview(mmap.mmap(file.fileno(), 0, access=access))


def _streams(segments: list[tuple[int, bytes]]) -> Iterator[io.BytesIO | io.FileIO]:
    for kind, data in segments:
        if kind == INLINE:
            yield io.BytesIO(data)
        elif kind == COPIED:
            with _open(data) as file:
                yield file


class _JoinedStreams(io.RawIOBase):
    """A stream that reads others in turn."""

    def __init__(self, streams: Iterator[io.BytesIO | io.FileIO]) -> None:
        self._streams = streams
        self._current = next(streams, None)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while self._current is not None:
            if count := self._current.readinto(buffer):
                return count
            self._current = next(self._streams, None)
        return 0
