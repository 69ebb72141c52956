"""Arguments from a table: CSV or TSV with a header that names them."""

from __future__ import annotations

import csv
import io
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, BinaryIO, Final, TextIO

from noria.cli.errors import BadArgument
from noria.cli.inputs.columns import SHOWN_CHARACTERS, Column, choose_parser, decimal_mark
from noria.cli.inputs.encodings import as_text, wrong_encoding
from noria.cli.inputs.errors import LINE_BYTES_MAX, InputError
from noria.cli.inputs.json_values import Arguments
from noria.cli.inputs.parameters import FunctionParameters

SAMPLE_CHARACTERS: Final = 1 << 16
HEADER_ROWS_MAX: Final = 50
"""Number of rows searched for the header."""
BLOCK_ROWS: Final = 16
"""Excel omits empty trailing columns in blocks of this many rows."""
SPACES: Final = " \t\u00a0"
"""Characters stripped from both ends of a cell."""
ONE_COLUMN: Final = "\x1f"
"""Placeholder separator for single-column tables. It does not occur in text."""
_SEPARATORS: Final = ",;\t|"
_HINT: Final = re.compile(r'"?sep=([^\w\s"]|\t)"?\s*\n', re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class TableLayout:
    """A table's separator and header.

    Attributes
    ----------
    separator
        The character between cells.
    has_hint
        Whether the first line is Excel's ``sep=`` hint.
    header
        Row number of the header, counted from 1.
    names
        Column names, with an empty string for an unnamed column.
    """

    separator: str
    has_hint: bool
    header: int
    names: tuple[str, ...]


class Table:
    """A table that has been fully scanned and validated.

    Parameters
    ----------
    stream
        A seekable file, positioned at its first character.
    name, encoding
        The file's name, for error messages, and its encoding.
    parameters
        The function's parameters, if known.
    texts
        Columns to read as text, regardless of their contents.
    decimal
        The decimal mark, or None to detect it.

    Attributes
    ----------
    rows
        Number of non-empty data rows.
    summary
        A description of the inferred column types.

    Raises
    ------
    InputError
        If the table is malformed or ambiguous.
    """

    def __init__(
        self,
        stream: BinaryIO,
        name: str,
        encoding: str,
        parameters: FunctionParameters | None,
        texts: Sequence[str] = (),
        decimal: str | None = None,
    ) -> None:
        self._stream, self._name, self._encoding = stream, name, encoding
        self._start = stream.tell()
        with as_text(stream, encoding) as text:
            sample = self._decoded(lambda: text.read(SAMPLE_CHARACTERS))
        self._layout = find_layout(sample, parameters)
        self._columns = self._name_columns(parameters)
        for text_name in texts:
            if not any(text_name in (each.name, each.argument) for each in self._columns):
                known = ", ".join(self._layout.names)
                raise BadArgument(f"--text {text_name}: {name} has no such column; choose from {known}")
        self.rows = self._scan()
        self._values: list[Callable[[str], Any]] = []
        kinds: dict[str, list[str]] = {}
        inferred = [c for c in self._columns if c.argument and not {c.name, c.argument}.intersection(texts)]
        try:
            mark = decimal or decimal_mark(inferred, self._layout.separator)
            for column in self._columns:
                kind, value = choose_parser(column, mark) if column in inferred else ("text", str)
                self._values.append(value)
                if column.name:
                    kind = "not used" if not column.argument else kind if column.seen else "empty"
                    kinds.setdefault(kind, []).append(column.argument or column.name)
        except InputError as problem:
            raise InputError(f"{name}: {problem}") from None
        self._empty = [None if value is not str else "" for value in self._values]
        self.summary = "; ".join(f"{kind}: {', '.join(names)}" for kind, names in sorted(kinds.items()))

    def calls(self) -> Iterator[tuple[int, Arguments]]:
        """Yield the number of each row as a spreadsheet shows it, and its arguments."""
        for number, cells in self._rows():
            if number <= self._layout.header or not any(cells):
                continue
            cells += [""] * (len(self._columns) - len(cells))
            named = {
                column.argument: value(cell) if cell else empty
                for column, value, empty, cell in zip(
                    self._columns, self._values, self._empty, cells, strict=False
                )
                if column.argument
            }
            yield number, ([], named)

    def _name_columns(self, parameters: FunctionParameters | None) -> list[Column]:
        """Match each column to a parameter."""
        names = self._layout.names
        where = f"{self._name}, row {self._layout.header}"
        missing = parameters.missing(names) if parameters else []
        unknown = [name for name in names if name and missing and parameters and not parameters.find(name)]
        numbers = [name for name in names if re.fullmatch(r"[-+\d.,]+", name)]
        if numbers and (unknown or len(numbers) == sum(map(bool, names))):
            takes = f" of {parameters}" if parameters else ""
            raise InputError(f"{where} is not a header: add a row that names the arguments{takes}")
        if unknown:
            raise InputError(
                f"{where}: column {unknown[0]!r} is not an argument of {parameters}, and {missing[0]!r} has "
                "no"
                " column: rename or remove the column"
            )
        columns = [Column(n, (parameters.find(n) if parameters else n) or "") for n in names]
        arguments = [column.argument for column in columns if column.argument]
        twice = next((name for name in arguments if arguments.count(name) > 1), None)
        if twice is not None:
            raise InputError(f"{where} names {twice!r} twice: rename or remove one of the columns")
        needed = [name for name in missing if parameters and name in parameters.required]
        if needed:
            raise InputError(f"{where} has no column {needed[0]!r}, which {parameters} needs")
        return columns

    def _scan(self) -> int:
        """Validate and count all rows, so that a bad table fails before its first call."""
        width = len(self._columns)
        found = 0
        last = 0, width
        lengths: set[int] = set()
        for number, cells in self._rows():
            if number % BLOCK_ROWS == 1:
                lengths = set()
            if number <= self._layout.header:
                lengths.add(width)
                continue
            if not any(cells):
                continue
            found += 1
            lengths.add(min(len(cells), width))
            if any(cells[width:]) or len(lengths) > 1:
                raise InputError(
                    f"{self._name}, row {number}: expected {width} cells, found {len(cells)}: include empty "
                    "cells, and quote cells that contain separators or line breaks"
                )
            for column, cell in zip(self._columns, cells, strict=False):
                if cell:
                    if not column.name:
                        raise InputError(
                            f"{self._name}, row {number}: {cell[:SHOWN_CHARACTERS]!r} is in a column without"
                            f" a name: name it in row {self._layout.header}"
                        )
                    column.record(number, cell)
            last = number, len(cells)
        if last[1] < width and not self._ends_a_line():
            raise InputError(
                f"{self._name} is truncated in row {last[0]}: copy the file again, or complete the row"
            )
        return found

    def _ends_a_line(self) -> bool:
        size = self._stream.seek(0, io.SEEK_END)
        self._stream.seek(max(self._start, size - 4))
        return self._stream.read().rstrip(b"\0").endswith((b"\r", b"\n"))

    def _rows(self) -> Iterator[tuple[int, list[str]]]:
        self._stream.seek(self._start)
        with as_text(self._stream, self._encoding) as text:
            if self._layout.has_hint:
                text.readline()
            rows = read_rows(text, self._layout.separator)
            number = 0
            while True:
                number += 1
                try:
                    cells = self._decoded(lambda: next(rows, None))
                except csv.Error as error:
                    raise InputError(
                        f"{self._name}, row {number} cannot be read ({error}): close each quotation mark, and"
                        " double those within a cell"
                    ) from None
                if cells is None:
                    return
                yield number, cells

    def _decoded(self, read: Callable[[], Any]) -> Any:
        try:
            return read()
        except UnicodeDecodeError:
            raise wrong_encoding(self._name, self._encoding) from None


def find_layout(sample: str, parameters: FunctionParameters | None) -> TableLayout:
    """Detect a table's separator and header.

    Parameters
    ----------
    sample
        The first characters of the table.
    parameters
        The function's parameters, if known. A row that matches them is the header.
    """
    hint = _HINT.match(sample)
    best: tuple[tuple[bool, float, int], TableLayout] | None = None
    for separator in hint[1] if hint else [*_SEPARATORS, ONE_COLUMN]:
        rows = _sample_rows(sample[hint.end() if hint else 0 :], separator)
        header = _find_header(rows, parameters)
        widths = Counter(len(row) for row in rows if any(row))
        width, count = max(widths.items(), key=lambda item: (item[1], item[0]), default=(0, 0))
        names = rows[header] if header < len(rows) else []
        is_fit = parameters is not None and parameters.fit(names)
        share = count / widths.total() if width > 1 else 0.0
        layout = TableLayout(separator, hint is not None, header + 1, tuple(names))
        if best is None or (is_fit, share, width) > best[0]:
            best = (is_fit, share, width), layout
    assert best is not None
    return best[1]


def read_rows(text: TextIO, separator: str) -> Iterator[list[str]]:
    """Yield the cells of each row without the spaces around them.

    Raises
    ------
    csv.Error
        If quotation marks do not match, or a row is too long.
    """
    csv.field_size_limit(LINE_BYTES_MAX)
    row_length = 0

    def lines() -> Iterator[str]:
        nonlocal row_length
        while line := text.readline(LINE_BYTES_MAX + 1):
            row_length += len(line)
            if row_length > LINE_BYTES_MAX:
                raise csv.Error(f"it is longer than {LINE_BYTES_MAX} characters")
            yield line

    for row in csv.reader(lines(), delimiter=separator, skipinitialspace=True, strict=True):
        row_length = 0
        yield [cell.strip(SPACES) for cell in row]


def _sample_rows(sample: str, separator: str) -> list[list[str]]:
    rows: list[list[str]] = []
    try:
        for row in read_rows(io.StringIO(sample), separator):
            rows.append(row)
    except csv.Error:
        # The sample ends inside a row, or the separator is wrong.
        return rows
    return rows[:-1] if len(sample) >= SAMPLE_CHARACTERS and len(rows) > 1 else rows


def _find_header(rows: Sequence[Sequence[str]], parameters: FunctionParameters | None) -> int:
    """Return the index of the header row, skipping any titles and notes above it."""
    if parameters is not None:
        for index, row in enumerate(rows[:HEADER_ROWS_MAX]):
            if parameters.fit(row):
                return index
    width = max((sum(map(bool, row)) for row in rows), default=0)
    for index, row in enumerate(rows[:HEADER_ROWS_MAX]):
        filled = sum(map(bool, row))
        if filled and not row[0].startswith("#") and (filled > 1 or width == 1):
            return index
    return 0
