"""Recognise a file's format by its content, and yield its tables."""

from __future__ import annotations

import bz2
import gzip
import lzma
import zipfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import chain
from pathlib import Path, PurePosixPath
from typing import IO, Any, Final

from noria.datasets.tables import typed
from noria.datasets.tables.delimited import PIECE, guess_encoding, read_delimited, read_pieces
from noria.datasets.tables.records import format_of, read_records
from noria.datasets.tables.table import FileLayout, RowBlock, StreamedTable, UnknownFormat, UnreadableTable
from noria.primitives.decoding import UndecodableText, decode_pieces

TEXT: Final = "text"
PACKINGS: Final[dict[str, tuple[bytes, Callable[..., Any]]]] = {
    "gzip": (b"\x1f\x8b", gzip.open),
    "bzip2": (b"BZh", bz2.open),
    "xz": (b"\xfd7zXZ", lzma.open),
}
ZIP: Final = b"PK\x03\x04"
COMPOUND: Final = b"\xd0\xcf\x11\xe0"
"""The container of old and of encrypted Office files."""
HEAD_BYTES: Final = 4096


def read_tables(name: str, path: Path, *, is_new: bool = False) -> Iterator[StreamedTable]:
    """Yield the tables of a file that a script opens as `name`. Finish each before you take the next.

    A text that `is_new`, and so not yet published, must be UTF-8 or have a byte-order mark.

    Raises
    ------
    UnreadableTable
        If the file is damaged or a new text has another encoding, or `UnknownFormat` if it holds no table
        that Noria can read.
    """
    with naming(path), unpacked(path) as (stream, packing):
        for table in _read(name, stream, packing, path, is_new):
            table.blocks = _guarded(table.blocks, path)
            yield table


@contextmanager
def unpacked(path: Path) -> Iterator[tuple[IO[bytes], str]]:
    """Open a file, and give its content and the name of any compression."""
    with path.open("rb") as file:
        head = file.peek(8)
        for packing, (magic, open_packed) in PACKINGS.items():
            if head.startswith(magic):
                with open_packed(file) as stream:
                    yield stream, packing
                return
        yield file, ""


def _read(name: str, stream: IO[bytes], packing: str, path: Path, is_new: bool) -> Iterator[StreamedTable]:
    head = stream.read(HEAD_BYTES)
    stream.seek(0)
    suffixes = PurePosixPath(name.lower()).suffixes
    if head.startswith(ZIP):
        yield from _read_zip(stream, packing, path, is_new)
    elif head.startswith(COMPOUND):
        yield from typed.read_xls(stream, FileLayout(typed.XLS, packing))
    elif head.startswith(b"SQLite format 3") and not packing:
        yield from typed.read_sqlite(path, FileLayout(typed.SQLITE))
    elif kind := next(filter(None, map(typed.STATISTICS.get, suffixes)), None):
        yield from typed.read_statistics(stream, FileLayout(kind, packing))
    elif not head.startswith(b"%PDF") and head[257:262] != b"ustar" and (encoding := guess_encoding(head)):
        if is_new:
            for _ in decode_pieces(iter(partial(stream.read, PIECE), b"")):
                pass
            stream.seek(0)
        yield from _read_text(name, stream, FileLayout(TEXT, packing, encoding))
    else:
        raise UnknownFormat("binary")


def _read_zip(stream: IO[bytes], packing: str, path: Path, is_new: bool) -> Iterator[StreamedTable]:
    archive = zipfile.ZipFile(stream)
    if "xl/workbook.xml" in archive.namelist():
        yield from typed.read_xlsx(stream, FileLayout(typed.XLSX, packing))
        return
    if packing == "zip":
        raise UnknownFormat("an archive in an archive")
    members = [each for each in archive.infolist() if each.file_size]
    for member in members:
        with archive.open(member) as inner:
            for table in _read(member.filename, inner, "zip", path, is_new):
                table.layout.member = member.filename
                if len(members) > 1:
                    table.name = f"{member.filename} {table.name}".strip()
                yield table


def _read_text(name: str, stream: IO[bytes], layout: FileLayout) -> Iterator[StreamedTable]:
    rest = read_pieces(stream, layout)
    first = next(rest, "")
    pieces = chain([first], rest)
    if kind := format_of(first):
        layout.format = kind
        yield from read_records(pieces, layout)
    else:
        yield read_delimited(name, pieces, layout)


def _guarded(blocks: Iterator[RowBlock], path: Path) -> Iterator[RowBlock]:
    with naming(path):
        yield from filter(None, blocks)


@contextmanager
def naming(path: Path) -> Iterator[None]:
    """Replace the parsers' errors by one that names the file. They can quote a record, so none is chained."""
    try:
        yield
    except UnknownFormat as error:
        raise UnknownFormat(f"Noria cannot read the records of {path} ({error})") from None
    except UndecodableText as error:
        raise UnreadableTable(f"{path}, {error}") from None
    except Exception:
        raise UnreadableTable(f"{path} is damaged or unreadable: save it again") from None
