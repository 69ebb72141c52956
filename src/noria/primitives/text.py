"""Text from outside: files as editors save them, and another party's words on a terminal or in a log."""

import codecs
import json
from contextlib import suppress


def as_utf8(data: bytes) -> bytes:
    """Return a text file as UTF-8 without a byte-order mark, which Windows editors and shells add.

    Data without a mark, or with a mark that it does not obey, is left for the caller's parser to judge.
    """
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE, codecs.BOM_UTF32_BE)):
        is_utf32 = data.startswith((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE))
        with suppress(UnicodeDecodeError):
            return data.decode("utf-32" if is_utf32 else "utf-16").encode()
    return data.removeprefix(codecs.BOM_UTF8)


def printable(text: str) -> str:
    r"""Escape control characters (``\x1b``), except tab and newline, so that text is safe to print."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() or c in "\n\t" else repr(c)[1:-1] for c in text)


def mask_unprintable(text: str) -> str:
    """Replace each character that cannot be printed, including line breaks, with a question mark."""
    if text.isprintable():
        return text
    return "".join(character if character.isprintable() else "?" for character in text)


def printable_json(text: str) -> str:
    """Return valid JSON with the same value and digits, and only characters that can be printed."""
    return "".join(c if c.isprintable() else " " if c in "\t\r\n" else json.dumps(c)[1:-1] for c in text)


def one_line(text: str) -> str:
    """Collapse a message to one line and replace control characters that could affect the terminal."""
    joined = " ".join(text.split())
    return mask_unprintable(joined)
