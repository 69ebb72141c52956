"""Reads a map's input in the user's encoding, so that the parsers see only UTF-8."""

from __future__ import annotations

import io
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import chain
from typing import BinaryIO, Final

from noria.batch.inputs.errors import InputError
from noria.primitives.decoding import UTF8, UndecodableText, decode_pieces, encoding_of
from noria.primitives.errors import BadArgument

_PIECE_BYTES: Final = 1 << 16
_BINARY: Final = (
    (b"PK\x03\x04", "a workbook or a zip archive: save the sheet as CSV UTF-8"),
    (b"\xd0\xcf\x11\xe0", "an Excel workbook: save the sheet as CSV UTF-8"),
    (b"\x1f\x8b", "compressed with gzip: unpack it, or pipe `gunzip -c FILE` into --map -"),
    (b"BZh", "compressed with bzip2: unpack it"),
    (b"\xfd7zXZ", "compressed with xz: unpack it"),
    (b"(\xb5/\xfd", "compressed with zstd: unpack it"),
)


def read_text(stream: BinaryIO, name: str, given: str | None) -> Iterator[str]:
    """Yield an input's text as it arrives. `given` is the value of ``--encoding``.

    Raises
    ------
    BadArgument
        If Python does not know the encoding.
    InputError
        If the input is not text in its encoding.
    """
    try:
        with suppress(UnicodeError):
            b" ".decode(given or UTF8)
    except LookupError:
        raise BadArgument(
            f"--encoding {given} is unknown: use a name such as cp1252, latin-1 or utf-16-le"
        ) from None
    pieces = pieces_of(stream)
    head = next(pieces, b"")
    for beginning, advice in _BINARY:
        if head.startswith(beginning):
            raise InputError(f"{name} is {advice}")
    try:
        yield from decode_pieces(chain([head], pieces), given, has_option=True)
    except UndecodableText as error:
        raise InputError(f"{name}, {error}") from None


def in_utf8(stack: ExitStack, stream: BinaryIO, name: str, given: str | None) -> BinaryIO:
    """Return an input in UTF-8 without a byte-order mark. It raises the errors of `read_text`.

    A file is checked whole before its first call, but a pipe only as it arrives.
    """
    pieces = (text.encode(UTF8, "surrogatepass") for text in read_text(stream, name, given))
    if not stream.seekable():
        return pipe_of(pieces)
    start = stream.tell()
    encoding, mark_bytes = encoding_of(stream.read(_PIECE_BYTES), given)
    stream.seek(start)
    if encoding != UTF8:
        return spooled(stack, pieces)
    for _ in pieces:
        pass
    stream.seek(start + mark_bytes)
    return stream


def spooled(stack: ExitStack, pieces: Iterable[bytes]) -> BinaryIO:
    """Return a temporary file with these bytes."""
    file = stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
    file.writelines(pieces)
    file.seek(0)
    return file


def pieces_of(stream: BinaryIO) -> Iterator[bytes]:
    """Yield the bytes that are available, so that a line of a pipe never waits for the next one."""
    return iter(lambda: stream.read1(_PIECE_BYTES), b"")  # type: ignore[attr-defined]


def pipe_of(pieces: Iterable[bytes]) -> BinaryIO:
    """Return a stream that takes each piece only when its reader needs it."""
    return io.BufferedReader(_PieceStream(pieces), _PIECE_BYTES)


class _PieceStream(io.RawIOBase):
    """A raw stream of the bytes that an iterator yields."""

    def __init__(self, pieces: Iterable[bytes]) -> None:
        self._pieces = filter(None, pieces)
        self._rest = b""

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]
        piece = self._rest or next(self._pieces, b"")
        data, self._rest = piece[: len(buffer)], piece[len(buffer) :]
        buffer[: len(data)] = data
        return len(data)


@contextmanager
def as_text(stream: BinaryIO) -> Iterator[io.TextIOWrapper]:
    """Read the rest of a stream from `in_utf8` with universal newlines, leaving the stream open."""
    # If a file changes after its check, a bad byte becomes a lone surrogate, which no call can carry.
    text = io.TextIOWrapper(stream, UTF8, "surrogateescape", newline=None)
    try:
        yield text
    finally:
        with suppress(ValueError):
            text.detach()
