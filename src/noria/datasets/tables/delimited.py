"""Read a text as a table: CSV with any separator, or plain lines.

New data is UTF-8 or has a byte-order mark. Releases up to 0.8.0 also published code pages and UTF-16 without
a mark, and did not record which. A data set never changes, so its encoding is still guessed as it was then.
"""

from __future__ import annotations

import codecs
import csv
import io
import re
from collections import Counter
from collections.abc import Iterator
from itertools import chain, islice
from typing import IO, Final

from noria._core import Cells
from noria.datasets.tables.forms import form_of, is_missing
from noria.datasets.tables.table import (
    HEAD_ROWS,
    FileLayout,
    RowBlock,
    StreamedTable,
    find_header,
    to_columns,
)

PIECE: Final = 1 << 17
"""The characters of one block. Its cells then stay in the processor's cache."""
LINE_MAX: Final = 1 << 20
"""A longer record is read in pieces."""
ASCII: Final = "ASCII"

_BYTE_ORDER_MARKS: Final = {
    codecs.BOM_UTF8: "utf-8-sig",
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
_CODE_PAGE: Final = "".join(bytes([byte]).decode("cp1252", "ignore") or chr(byte) for byte in range(256))
"""cp1252 without its five gaps, so that the bytes of any code page survive."""
SEPARATORS: Final = "\t;|,"
"""The comma loses a tie, because it may be a decimal mark."""
_TABLE: Final = re.compile(r"\.(csv|tsv|tab)(\.\w+)?$", re.IGNORECASE)


def guess_encoding(head: bytes) -> str:
    """Return the encoding as far as the first bytes show it; empty if they are no text."""
    if marked := next((name for mark, name in _BYTE_ORDER_MARKS.items() if head.startswith(mark)), None):
        return marked
    for name, zeros, letters in (("utf-16-le", 1, 0), ("utf-16-be", 0, 1)):
        if 0 not in head[letters:64:2] and head[zeros:64:2].count(0) > len(head[:64]) // 3:
            return name
    return "" if len(re.findall(rb"[\0-\x08\x0e-\x19]", head)) * 50 > len(head) else ASCII


def read_pieces(stream: IO[bytes], layout: FileLayout) -> Iterator[str]:
    """Yield a text in pieces of whole records with plain line feeds, and note its encoding and line end."""
    is_narrow = layout.encoding in (ASCII, "utf-8-sig")
    with io.TextIOWrapper(stream, "latin-1" if is_narrow else layout.encoding, "replace") as text:
        while piece := text.read(PIECE):
            parts = [piece, text.readline(LINE_MAX)]
            quotes = piece.count('"') + parts[1].count('"')
            size = len(parts[1])
            # An odd number of quotes means that the piece ends inside a quoted cell with line breaks.
            while quotes % 2 and size < LINE_MAX and parts[-1]:
                parts.append(text.readline(LINE_MAX))
                quotes += parts[-1].count('"')
                size += len(parts[-1])
            piece = "".join(parts)
            if isinstance(text.newlines, str):
                layout.line_end = text.newlines
            if is_narrow and not piece.isascii():
                piece = _decode(piece.encode("latin-1"), layout, is_cut=size >= LINE_MAX)
            yield piece


def _decode(data: bytes, layout: FileLayout, *, is_cut: bool) -> str:
    try:
        # The edge of a piece may lie inside a character.
        whole = data.lstrip(bytes(range(0x80, 0xC0))) if layout.encoding.startswith("utf-8") else data
        text = codecs.getincrementaldecoder("utf-8-sig")().decode(whole, final=not is_cut)
    except UnicodeDecodeError:
        layout.encoding = "cp1252"
        return codecs.charmap_decode(data, "strict", _CODE_PAGE)[0]
    if layout.encoding == ASCII:
        layout.encoding = "utf-8"
    return text


def read_delimited(name: str, pieces: Iterator[str], layout: FileLayout) -> StreamedTable:
    """Return the table in a text. `name` is the file's."""
    pieces = (piece.removesuffix("\n") + "\n" for piece in pieces)
    first = next(pieces)
    layout.separator = _separator(first)
    lines = io.StringIO(first)
    head = list(islice(_rows(lines, layout.separator), HEAD_ROWS))
    table = find_header("", head, layout, may_have_header=bool(layout.separator or _TABLE.search(name)))
    records = head[table.first_line - 1 :][:20]
    table.quoted = [_is_quoted(cells, first) for cells in to_columns(records, len(table.columns))]
    lines.seek(0)
    rows = _rows(lines, layout.separator)
    for _ in range(table.first_line - 1):
        next(rows)
    rest = filter(None, chain([lines.read()], pieces))
    table.blocks = (_block(piece, layout.separator, len(table.columns)) for piece in rest)
    return table


def _is_quoted(cells: list[str], text: str) -> bool:
    values = [cell for cell in cells if not is_missing(cell) and '"' not in cell]
    return bool(values) and all(f'"{value}"' in text for value in values)


def _rows(lines: io.StringIO, separator: str) -> Iterator[list[str]]:
    if not separator:
        return ([_unquoted(line[:-1])] for line in lines)
    csv.field_size_limit(max(csv.field_size_limit(), 4 * LINE_MAX))
    if separator == " ":
        return csv.reader(map(str.strip, lines), delimiter=" ", skipinitialspace=True)
    return csv.reader(lines, delimiter=separator)


def _unquoted(line: str) -> str:
    return line[1:-1] if len(line) > 1 and line[0] == line[-1] == '"' else line


def _separator(text: str) -> str:
    """Return the separator that gives most rows the same number of cells; empty for plain lines."""
    best = ""
    best_count = 0
    for separator in filter(text.__contains__, SEPARATORS + " "):
        rows = [row for row in islice(_rows(io.StringIO(text), separator), HEAD_ROWS) if any(row)]
        widths = Counter(len(row) for row in rows)
        count = max((count for width, count in widths.items() if width > 1), default=0)
        if separator == " " and (best or not _has_numbers(rows[1:])):
            continue
        is_usual = 2 * widths[1] <= len(rows)
        if count > best_count and is_usual and (separator != " " or count >= len(rows) - 1):
            best = separator
            best_count = count
    return best


def _has_numbers(rows: list[list[str]]) -> bool:
    """Return whether several columns of words are numeric. One may be part of a label, as in ``Ward 7``."""
    kinds = [form_of(cells).kind for cells in zip(*rows, strict=False)]
    return kinds.count("number") > 1


def _block(piece: str, separator: str, width: int) -> RowBlock:
    if separator.strip(" "):
        return RowBlock(Cells.parse(piece, separator, width))
    return RowBlock(Cells(to_columns(_rows(io.StringIO(piece), separator), width)))
