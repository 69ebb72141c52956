"""Read a file of records so that no person's row can change how another is read.

`noria.datasets.tables` guesses a file's separator and header from its content, so one row can
change all others. This reader guesses nothing from a record. The first bytes give the format and the
encoding. The header is the first row that names the public sample's columns, and gives the separator.
Each later line, row or JSON object is one record, and is read by itself.

Whatever does not fit is refused, whichever question is asked. `publish` reads the whole file, and a data
set never changes, so no such refusal can meet a researcher.
"""

from __future__ import annotations

import io
import json
import re
import zipfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import IO, Final
from unicodedata import normalize
from xml.etree import ElementTree

from noria._core import Cells
from noria.datasets.errors import DataError
from noria.datasets.tables import typed
from noria.datasets.tables.delimited import LINE_MAX, PIECE, SEPARATORS
from noria.datasets.tables.reading import COMPOUND, HEAD_BYTES, ZIP, unpacked
from noria.datasets.tables.records import flatten
from noria.datasets.tables.table import BLOCK_CELLS, HEAD_ROWS, MEMORY_BYTES_MAX, text_of, to_columns
from noria.primitives.decoding import encoding_of

_SAVE: Final = 'save the data and the sample as "CSV UTF-8"'


class UnfitRecords(DataError):
    """A file of records cannot be counted safely. Only the owner may see the message."""


@dataclass(frozen=True, slots=True)
class RecordRows:
    """An open file of records: a stream of its rows, and the positions of the sample's columns in them.

    Attributes
    ----------
    positions
        The index of each of the sample's columns in the blocks.
    blocks
        The rows in Unicode's normal form C, a few thousand at a time. Blank rows are included.
    first_row
        The number of the first row in the file, for messages.
    separator
        Empty for a format with typed values.
    gaps
        The rows of a workbook with cells that only seem to have a value, each with the problem. Read them
        after the blocks.
    """

    positions: dict[str, int]
    blocks: Iterator[Cells]
    first_row: int = 1
    separator: str = ""
    gaps: Iterable[tuple[int, str]] = ()


def plain(text: str) -> str:
    """Return a text without outer blanks, in Unicode's normal form C."""
    return normalize("NFC", text).strip()


@contextmanager
def open_rows(path: Path, columns: Sequence[str], name: str = "") -> Iterator[RecordRows]:
    """Open the one table of a file, whose sample has `columns`. Reading raises only `UnfitRecords`.

    Messages call the file by `name`, or else by its path.
    """
    name = name or str(path)
    try:
        with ExitStack() as stack:
            stream, packing = stack.enter_context(unpacked(path))
            yield _open(stream, None if packing else path, columns, stack)
    except DataError as error:
        raise UnfitRecords(f"{name} is not fit for tables: {error}") from error
    except Exception as error:
        if isinstance(error, OSError) and error.strerror:
            raise UnfitRecords(f"{name} cannot be read ({error.strerror}): check its disk") from error
        # The parsers' errors can quote a record, so they are not chained.
        raise UnfitRecords(f"{name} is damaged, or has a format that tables cannot use: {_SAVE}") from None


def _open(stream: IO[bytes], path: Path | None, columns: Sequence[str], stack: ExitStack) -> RecordRows:
    """Choose the reader. `path` is None for a packed file."""
    head = stream.read(HEAD_BYTES)
    stream.seek(0)
    if head.startswith(COMPOUND):
        book = typed.open_xls(stream)
        rows = _sheet([typed.xls_rows(sheet, book.datemode) for sheet in book.sheets()], columns)
        return replace(rows, gaps=xls_gaps(stream))
    if head.startswith(b"SQLite format 3") and path:
        return _database(path, columns, stack)
    if not head.startswith(ZIP):
        return _text(stream, head, columns, stack)
    archive = zipfile.ZipFile(stream)
    if "xl/workbook.xml" in archive.namelist():
        sheets = stack.enter_context(typed.xlsx_sheets(stream))
        rows = _sheet([sheet.iter_rows(values_only=True) for sheet in sheets], columns)
        return replace(rows, gaps=xlsx_gaps(archive))
    members = [each for each in archive.infolist() if each.file_size]
    if len(members) != 1 or path is None:
        raise UnfitRecords("it is an archive with several files or layers: pack only the table, and once")
    return _open(stack.enter_context(archive.open(members[0])), None, columns, stack)


def _positions(row: Iterable[str], columns: Sequence[str]) -> dict[str, int] | None:
    """Return the index of each column if this row is the header."""
    names = [plain(cell) for cell in row]
    if not columns or any(names.count(plain(column)) != 1 for column in columns):
        return None
    return {column: names.index(plain(column)) for column in columns}


def _no_header() -> UnfitRecords:
    return UnfitRecords(
        f"none of its first {HEAD_ROWS} rows names each of the sample's columns once: give both the same "
        f"header, and {_SAVE}"
    )


def _text(stream: IO[bytes], head: bytes, columns: Sequence[str], stack: ExitStack) -> RecordRows:
    encoding, mark_bytes = encoding_of(head)
    stream.seek(mark_bytes)
    text = stack.enter_context(io.TextIOWrapper(stream, encoding, "replace"))
    opening = "".join(head[mark_bytes:].decode(encoding, "replace").split())
    if opening.startswith("[{"):
        return _objects(_array(text), columns)
    if opening.startswith("{"):
        lines = chain.from_iterable(piece[:-1].split("\n") for piece in _pieces(text, 1))
        return _objects((json.loads(line.strip() or "{}") for line in lines), columns)
    for number in range(1, HEAD_ROWS + 1):
        line = text.readline(LINE_MAX)
        _refuse_undecoded(line, number)
        # Only a single column fits several separators. The comma comes first, since it is the usual one.
        for separator in reversed(SEPARATORS):
            header = Cells.parse(line or "\n", separator, 0).row(0)
            if positions := _positions(header, columns):
                blocks = _lines(_pieces(text, number + 1), separator, len(header), number + 1)
                return RecordRows(positions, blocks, number + 1, separator)
    raise _no_header()


def _pieces(text: IO[str], number: int) -> Iterator[str]:
    """Yield whole lines, each with its line feed. The first has the number `number`."""
    while piece := text.read(PIECE):
        piece = (piece + text.readline(LINE_MAX)).removesuffix("\n") + "\n"
        # A piece is shorter than this limit but for its last line.
        if len(piece) - piece.rfind("\n", 0, -1) > LINE_MAX:
            raise UnfitRecords(f"a line has about {LINE_MAX:,} characters or more: shorten it")
        _refuse_undecoded(piece, number)
        number += piece.count("\n")
        yield piece


def _refuse_undecoded(piece: str, number: int) -> None:
    """Refuse code pages. Bytes do not show which one a file has, and a wrong guess would empty a level."""
    if (at := max(piece.find("\ufffd"), piece.find("\0"))) >= 0:
        number += piece.count("\n", 0, at)
        raise UnfitRecords(f"line {number:,} is not UTF-8, or has lost a character: {_SAVE}")


def _lines(pieces: Iterator[str], separator: str, width: int, number: int) -> Iterator[Cells]:
    parse = partial(Cells.parse, separator=separator, width=width)
    for piece in pieces:
        # The parser would skip a byte order mark only in the line that happens to begin a piece.
        lines = normalize("NFC", piece.replace("\ufeff", ""))
        cells = parse(lines)
        # An open quote takes the following lines. In the last line it has none to take, so one is added.
        last = lines[lines.rfind("\n", 0, -1) + 1 :]
        # Without a quote, the parser makes one row of each line, so the first test only saves time.
        if '"' in lines and (cells.height != lines.count("\n") or _has_open_quote(last, parse)):
            row = next(n for n, line in enumerate(lines.split("\n")) if _has_open_quote(line + "\n", parse))
            raise UnfitRecords(
                f"line {number + row:,} opens a quote that it does not close, and so could hide other "
                "people's rows: remove the quote or the cell's line breaks, or save the table as .xlsx"
            )
        if (ragged := cells.first_ragged(width)) is not None:
            raise UnfitRecords(
                f"line {number + ragged:,} does not have the header's {width} cells: correct or remove it"
            )
        number += cells.height
        yield cells


def _has_open_quote(line: str, parse: Callable[[str], Cells]) -> bool:
    return parse(line + "\n").height == 1


def _array(text: IO[str]) -> list[object]:
    whole = text.read(MEMORY_BYTES_MAX + 1)
    if len(whole) > MEMORY_BYTES_MAX:
        raise UnfitRecords(f"it is a JSON array of more than {MEMORY_BYTES_MAX >> 20} MiB: use JSON Lines")
    _refuse_undecoded(whole, 1)
    return list(json.loads(whole))


def _objects(records: Iterable[object], columns: Sequence[str]) -> RecordRows:
    names = [plain(column) for column in columns]
    folded = {name.casefold() for name in names}

    def values(record: object) -> list[object]:
        found = {plain(key): value for key, value in flatten("", record)}
        if not isinstance(record, dict) or (found and found.keys().isdisjoint(names)):
            raise UnfitRecords(f"its JSON is not one object for each person, as in the sample: {_SAVE}")
        if any(key.casefold() in folded for key in found.keys() - names):
            raise UnfitRecords("a key of its JSON has other capitals than in the sample: write them alike")
        return list(map(found.get, names))

    positions = {column: index for index, column in enumerate(columns)}
    return RecordRows(positions, _typed_blocks(map(values, records), len(columns)))


def _sheet(sheets: Iterable[Iterator[Sequence[object]]], columns: Sequence[str]) -> RecordRows:
    filled = []
    for rows in sheets:
        head = list(islice(rows, HEAD_ROWS))
        if any(text_of(value) for row in chain(head, rows) for value in row):
            filled.append((head, rows))
    if len(filled) > 1:
        raise UnfitRecords("it has several sheets with content: keep only the table")
    for head, rest in filled:
        for number, row in enumerate(head, 1):
            if positions := _positions(map(text_of, row), columns):
                return RecordRows(positions, _typed_blocks(chain(head[number:], rest), len(row)), number + 1)
    raise _no_header()


def _database(path: Path, columns: Sequence[str], stack: ExitStack) -> RecordRows:
    database = stack.enter_context(closing(typed.open_sqlite(path)))
    tables = list(typed.sqlite_tables(database))
    if len(tables) != 1:
        raise UnfitRecords(f"it holds {len(tables)} tables: keep one")
    ((_, header, rows),) = tables
    if (positions := _positions(header, columns)) is None:
        raise _no_header()
    return RecordRows(positions, _typed_blocks(rows, len(header)))


def _typed_blocks(rows: Iterator[Sequence[object]], width: int) -> Iterator[Cells]:
    while some := list(islice(rows, 1 + BLOCK_CELLS // max(width, 1))):
        yield Cells(to_columns(([plain(text_of(value)) for value in row] for row in some), width))


# Find the cells of a workbook that show a value on the screen, but give none to a program.


_MERGED: Final = "has merged cells, of which only the first holds the value: unmerge them, and fill each"
_UNSAVED: Final = (
    "has a formula without a saved value: open the workbook in a spreadsheet program, and save it"
)
_SHEET: Final = re.compile(r"xl/worksheets/[^/]+\.xml")
_RECALCULATE: Final = re.compile(rb"""fullCalcOnLoad\s*=\s*["'](?:1|true)""")
"""Libraries that cannot calculate set this flag, and some save 0 as the value of each formula."""


def xls_gaps(stream: IO[bytes]) -> Iterator[tuple[int, str]]:
    """Yield the last row of each merged range, with the problem."""
    stream.seek(0)
    for sheet in typed.open_xls(stream, with_formats=True).sheets():
        for _, last_row, _, _ in sheet.merged_cells:
            yield last_row, _MERGED


def xlsx_gaps(archive: zipfile.ZipFile) -> Iterator[tuple[int, str]]:
    """Yield the last row of each merged range and the row of each formula without a value, with the problem.

    openpyxl shows neither while it streams the saved values.
    """
    with archive.open("xl/workbook.xml") as workbook:
        is_stale = bool(_RECALCULATE.search(workbook.read(MEMORY_BYTES_MAX)))
    for name in filter(_SHEET.fullmatch, archive.namelist()):
        number = 0
        with archive.open(name) as sheet:
            for _, element in ElementTree.iterparse(sheet):
                tag = element.tag.rpartition("}")[2]
                if tag == "mergeCell":
                    yield int(re.findall(r"\d+", element.attrib["ref"])[-1]), _MERGED
                elif tag == "row":
                    number = int(float(element.get("r", number + 1)))
                    if any(is_stale or not _has_value(cell) for cell in element.iterfind("*/{*}f/..")):
                        yield number, _UNSAVED
                    element.clear()


def _has_value(cell: ElementTree.Element) -> bool:
    """Return whether a formula has a saved result, which may be the empty text."""
    value = cell.findtext("{*}v")
    return bool(value) or (value is not None and cell.get("t") == "str")
