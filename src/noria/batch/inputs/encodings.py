"""Encoding detection for input files. Byte-order marks are honoured; code pages are never guessed."""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from io import TextIOWrapper
from typing import BinaryIO, Final

from noria.batch.inputs.errors import LINE_BYTES_MAX, InputError
from noria.primitives.errors import BadArgument

UTF8: Final = "utf-8"
CHUNK_BYTES: Final = 1 << 20

_MARKS: Final = (
    (codecs.BOM_UTF8, UTF8),
    # Check UTF-32 first: its byte-order mark starts with UTF-16's.
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_BINARY: Final = (
    (b"PK\x03\x04", "a workbook or a zip archive: save the sheet as CSV UTF-8"),
    (b"\xd0\xcf\x11\xe0", "an Excel workbook: save the sheet as CSV UTF-8"),
    (b"\x1f\x8b", "compressed with gzip: unpack it, or pipe `gunzip -c FILE` into --map -"),
    (b"BZh", "compressed with bzip2: unpack it"),
    (b"\xfd7zXZ", "compressed with xz: unpack it"),
    (b"(\xb5/\xfd", "compressed with zstd: unpack it"),
)
_CODE_PAGES: Final = ("cp1252", "cp1250", "cp1251", "cp1253", "cp932", "gb18030", "cp949")
"""The most common legacy Windows code pages."""
_OTHER_CONTROLS: Final = re.compile(rb"[\x00-\x08\x0e-\x1a\x1c-\x1f]")


def find_encoding(head: bytes, given: str | None, name: str) -> tuple[str, int]:
    """Detect a file's encoding.

    Parameters
    ----------
    head
        The first bytes of the file.
    given
        The value of ``--encoding``, if any.
    name
        File name for error messages.

    Returns
    -------
    tuple of str and int
        The encoding, and the length of the byte-order mark in bytes.

    Raises
    ------
    BadArgument
        If Python does not know the encoding.
    InputError
        If the file is not text.
    """
    if given is not None:
        try:
            with suppress(UnicodeError):
                b" ".decode(given)
        except LookupError:
            raise BadArgument(
                f"--encoding {given} is unknown: use a name such as cp1252, latin-1 or utf-16"
            ) from None
    for mark, encoding in _MARKS:
        if head.startswith(mark):
            return encoding, len(mark)
    for beginning, advice in _BINARY:
        if head.startswith(beginning):
            raise InputError(f"{name} is {advice}")
    if given is not None:
        return codecs.lookup(given).name, 0
    for encoding, zeros, letters in (("utf-16-le", 1, 0), ("utf-16-be", 0, 1)):
        # Text in the Latin alphabet has a zero in every second byte.
        if len(head) > 3 and 0 not in head[letters:64:2] and head[zeros:64:2].count(0) > len(head[:64]) // 3:
            return encoding, 0
    if len(_OTHER_CONTROLS.findall(head)) * 10 > len(head):
        raise InputError(f"{name} is not a text file: save it as JSON Lines or CSV in UTF-8")
    return UTF8, 0


@contextmanager
def as_text(stream: BinaryIO, encoding: str) -> Iterator[TextIOWrapper]:
    """Read the rest of a stream as text with universal newlines, leaving the stream open."""
    # JSON may contain lone surrogates. Let them through here; encoding the call rejects them.
    errors = "surrogatepass" if encoding.startswith("utf-") else "strict"
    text = TextIOWrapper(stream, encoding, errors, newline=None)
    try:
        yield text
    finally:
        with suppress(ValueError):
            text.detach()


def check_utf8(stream: BinaryIO, name: str) -> Utf8Detector:
    """Check whether the rest of a file is UTF-8, then restore the stream's position."""
    start = stream.tell()
    detector = Utf8Detector(name)
    try:
        decoder = codecs.getincrementaldecoder(UTF8)("surrogatepass")
        while data := stream.read(CHUNK_BYTES):
            decoder.decode(data)
        decoder.decode(b"", final=True)
    except UnicodeDecodeError:
        stream.seek(start)
        for number, data in enumerate(iter(lambda: stream.readline(LINE_BYTES_MAX), b""), start=1):
            detector.feed(number, data)
    finally:
        stream.seek(start)
    return detector


class Utf8Detector:
    """Distinguishes a UTF-8 file with damaged lines from a file in another encoding.

    Parameters
    ----------
    name
        File name for error messages.

    Attributes
    ----------
    problem
        The error for the first line that is not UTF-8, if any.
    is_utf8
        Whether any line has valid non-ASCII UTF-8, which shows that the file as a whole is UTF-8.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self.problem: InputError | None = None
        self.is_utf8 = False

    def feed(self, number: int, data: bytes) -> None:
        """Check one line."""
        if data.isascii():
            return
        try:
            data.decode(UTF8, "surrogatepass")
            self.is_utf8 = True
        except UnicodeDecodeError as error:
            self.problem = self.problem or _not_utf8(self._name, number, data, error.start)


def _not_utf8(name: str, number: int, data: bytes, at: int) -> InputError:
    """Build the error for an unknown encoding, with possible readings of the first undecodable word."""
    start = max((data.rfind(mark, 0, at) + 1 for mark in (b" ", b",", b";", b"\t", b'"', b"\n")), default=0)
    word = re.split(rb'[ ,;\t"\r\n]', data[max(start, at - 20) : at + 20])[0]
    readings: dict[str, str] = {}
    for page in _CODE_PAGES:
        try:
            text = word.decode(page)
        except UnicodeDecodeError:
            continue
        if text.isprintable():
            readings.setdefault(text, page)
    shown = " or ".join(f"{text!r} in {page}" for text, page in list(readings.items())[:4]) or repr(word)
    return InputError(
        f"{name} is not UTF-8: line {number} has {shown}: set its encoding, for example with"
        f" --encoding {next(iter(readings.values()), 'cp1252')}, or save it as UTF-8"
    )


def wrong_encoding(name: str, encoding: str) -> InputError:
    """Build the error for a file that does not match its declared encoding."""
    return InputError(f"{name} is not {encoding}: set its encoding with --encoding, or save it as UTF-8")
