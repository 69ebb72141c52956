"""Turns a user's bytes into text.

A byte-order mark names the encoding. Without one, the bytes are UTF-8, unless the user has named another
encoding. Nothing is guessed, because a wrong guess silently gives other text.
"""

from __future__ import annotations

import codecs
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Final

from noria.primitives.errors import Error

UTF8: Final = "utf-8"
_MARKS: Final = {
    codecs.BOM_UTF8: UTF8,
    # UTF-32 comes first, because one of its marks begins with one of UTF-16's.
    codecs.BOM_UTF32_LE: "utf-32-le",
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
}


class UndecodableText(Error, ValueError):
    """Bytes are not text in their encoding. The message gives the line and the remedy, and quotes nothing."""


def encoding_of(head: bytes, given: str | None = None) -> tuple[str, int]:
    """Return the encoding of a text that begins with `head`, and the length of its byte-order mark."""
    marked = ((encoding, len(mark)) for mark, encoding in _MARKS.items() if head.startswith(mark))
    return next(marked, (given or UTF8, 0))


def decode_text(data: bytes, *, is_lossy: bool = False) -> str:
    """Return the text of a whole file, as `decode_pieces` does.

    With `is_lossy`, invalid bytes become U+FFFD and nothing is refused. That suits only a format whose parser
    accepts such a character nowhere but in a comment.
    """
    if is_lossy:
        encoding, mark_bytes = encoding_of(data)
        return data[mark_bytes:].decode(encoding, "replace")
    return "".join(decode_pieces([data]))


def decode_pieces(
    pieces: Iterable[bytes], given: str | None = None, *, has_option: bool = False
) -> Iterator[str]:
    """Yield the text of a stream as its pieces arrive, without the byte-order mark.

    Parameters
    ----------
    pieces
        The bytes, cut anywhere.
    given
        The encoding of a stream without a mark, if the user has named one.
    has_option
        Whether the command has the option ``--encoding``, which the error then recommends.

    Raises
    ------
    UndecodableText
        After the text before the first invalid byte or null character. UTF-16 without a mark is often valid
        UTF-8, and only its nulls reveal it.
    """
    pieces = iter(pieces)
    head = b""
    while any(mark.startswith(head) for mark in _MARKS) and (piece := next(pieces, None)) is not None:
        head += piece
    encoding, mark_bytes = encoding_of(head, given)
    decoder = codecs.getincrementaldecoder(encoding)()
    feeds = returns = 0
    for piece in chain([head[mark_bytes:]], pieces, [None]):
        problem = ""
        try:
            text = decoder.decode(piece or b"", final=piece is None)
        except UnicodeError as error:
            valid = error.object[: error.start] if isinstance(error, UnicodeDecodeError) else b""
            text = valid.decode(encoding, "replace")
            problem = f"is not {encoding.upper()}: save the text as UTF-8"
            example = "cp1252 for Western European Windows"
        if "\0" in text:
            text = text.partition("\0")[0]
            problem = "has a null character: save the text as UTF-8, with line breaks in place of nulls"
            example = "utf-16-le for Windows, or utf-16-be for big-endian text"
        yield text
        feeds += text.count("\n")
        returns += text.count("\r")
        if problem:
            option = f", or name its encoding, as in --encoding {example}" if has_option else ""
            # A line ends with a line feed, a carriage return, or both.
            raise UndecodableText(f"line {max(feeds, returns) + 1} {problem}{option}")
