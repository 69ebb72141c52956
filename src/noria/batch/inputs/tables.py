"""Arguments from a table: CSV or TSV with a header that names them."""

from __future__ import annotations

import csv
import io
import math
import re
from collections.abc import Callable, Iterator, Sequence
from typing import Any, BinaryIO, Final

from noria.batch.inputs.columns import (
    SHOWN_CHARACTERS,
    Column,
    choose_parser,
    decimal_mark,
    doubt_about,
    form_of,
)
from noria.batch.inputs.encodings import as_text
from noria.batch.inputs.errors import InputError, SummaryRow
from noria.batch.inputs.json_values import Arguments
from noria.batch.inputs.parameters import FunctionParameters
from noria.batch.inputs.table_layout import (
    SAMPLE_CHARACTERS,
    TableLayout,
    find_layout,
    is_comment,
    read_rows,
)
from noria.primitives.differences import NOTHING_ALLOWED, Allowed
from noria.primitives.errors import BadArgument

BLOCK_ROWS: Final = 16
"""Excel omits empty trailing columns in blocks of this many rows."""
SUM_TOLERANCE: Final = 1e-3
"""A spreadsheet adds the exact numbers, but exports the rounded ones that it shows."""
_TOTAL: Final = re.compile(
    r"((grand|sub)[ -]?)?totals?( .*)?|.* total|(gesamt)?summe|gesamt|totaal|totale|合計|合计"
)
_LAST_TOTAL: Final = re.compile(r"sum|all|overall|mean|average")
"""Labels that mark a summary only in the last row."""


class Table:
    """A table that has been fully scanned and validated.

    Parameters
    ----------
    stream
        A seekable file in UTF-8, positioned at its first character.
    name
        The file's name, for error messages.
    parameters
        The function's parameters, if known.
    texts
        Columns to read as text, regardless of their contents.
    decimal
        The decimal mark, or None to detect it.
    layout
        The layout, or None to detect it.
    allowed
        The differences of ``--allow``.

    Attributes
    ----------
    rows
        Number of non-empty data rows.
    summary
        A description of the inferred column types.
    warnings
        What the table may mean instead of what was read.

    Raises
    ------
    InputError
        If the table is malformed or ambiguous.
    """

    def __init__(
        self,
        stream: BinaryIO,
        name: str,
        parameters: FunctionParameters | None,
        texts: Sequence[str] = (),
        decimal: str | None = None,
        layout: TableLayout | None = None,
        allowed: Allowed = NOTHING_ALLOWED,
    ) -> None:
        self._stream = stream
        self._name = name
        self._start = stream.tell()
        with as_text(stream) as text:
            sample = text.read(SAMPLE_CHARACTERS)
        self._layout = layout or find_layout(sample, parameters)
        self.warnings: list[str] = []
        if self._layout.is_shifted:
            self.warnings.append(
                "each row has one cell more than the header, so its first cell is ignored as a row label:"
                " if that is wrong, name every column"
            )
        self._columns = self._name_columns(parameters)
        for text_name in texts:
            if not any(text_name in (each.name, each.argument) for each in self._columns):
                known = ", ".join(self._layout.names)
                raise BadArgument(f"--text {text_name}: {name} has no such column; choose from {known}")
        self._labelled: dict[int, str] = {}
        """The labels of the rows that may be summaries, by their numbers."""
        self.rows = self._scan()
        self._check_summaries(allowed)
        self._values: list[Callable[[str], Any]] = []
        kinds: dict[str, list[str]] = {}
        inferred = [c for c in self._columns if c.argument and not {c.name, c.argument}.intersection(texts)]
        try:
            mark = decimal or decimal_mark(inferred, self._layout.separator)
            for column in self._columns:
                kind, value = choose_parser(column, mark) if column in inferred else ("text", str)
                self._values.append(value)
                if column in inferred and (doubt := doubt_about(column, kind)):
                    self.warnings.append(doubt)
                if not column.name and column.seen:
                    kinds["not used"] = ["row labels"]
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
            if number <= self._layout.header or not any(cells) or self._is_note(cells):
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

    def _is_note(self, cells: Sequence[str]) -> bool:
        """Whether a row is a comment that cannot be data."""
        if self._layout.separator == " ":
            return is_comment(cells)
        return is_comment(cells) and len(cells) < len(self._columns)

    def _name_columns(self, parameters: FunctionParameters | None) -> list[Column]:
        """Match each column to a parameter."""
        names = self._layout.names
        where = f"{self._name}, row {self._layout.header}"
        missing = parameters.missing(names) if parameters else []
        unknown = [name for name in names if name and missing and parameters and not parameters.find(name)]
        numbers = [name for name in names if re.fullmatch(r"[-+\d.,]+([eE][-+]?\d+)?|nan|-?inf", name)]
        if numbers and (unknown or len(numbers) == sum(map(bool, names))):
            takes = f" of {parameters}" if parameters else ""
            raise InputError(f"{where} is not a header: add a row that names the arguments{takes}")
        if unknown:
            raise InputError(
                f"{where}: column {unknown[0]!r} is not an argument of {parameters}, and {missing[0]!r} has "
                "no"
                " column: rename or remove the column"
            )
        columns = [Column(n, (parameters.find(n) if parameters and n else n) or "") for n in names]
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
        labels = next((index for index, column in enumerate(self._columns) if column.name), 0)
        odd: dict[str, str] = {}
        label = ""
        for number, cells in self._rows():
            # Rows must be equally long only within each of Excel's blocks. See `BLOCK_ROWS`.
            if number % BLOCK_ROWS == 1:
                lengths = set()
            if number <= self._layout.header:
                lengths.add(width)
                continue
            if not any(cells):
                continue
            if self._is_note(cells):
                odd.setdefault("note", f"row {number} is skipped as a comment, like any other of its kind")
                continue
            found += 1
            label = next(filter(None, cells))[:SHOWN_CHARACTERS]
            if cells[0].startswith("#") and form_of(cells[0]) != "missing":
                odd.setdefault("#", f"row {number} starts with # but is a call: delete it if it is a comment")
            if _TOTAL.fullmatch(label.lower().rstrip(":")):
                self._labelled[number] = label
            lengths.add(min(len(cells), width))
            if any(cells[width:]) or len(lengths) > 1:
                raise InputError(
                    f"{self._name}, row {number}: expected {width} cells, found {len(cells)}: include empty "
                    "cells, and quote cells that contain separators or line breaks"
                )
            for index, (column, cell) in enumerate(zip(self._columns, cells, strict=False)):
                if cell:
                    if not column.name and index >= labels:
                        raise InputError(
                            f"{self._name}, row {number}: {cell[:SHOWN_CHARACTERS]!r} is in a column without"
                            f" a name: name it in row {self._layout.header}"
                        )
                    column.record(number, cell)
            last = number, len(cells)
        # A short last row without a line end suggests that the file was cut off.
        if last[1] < width and not self._ends_a_line():
            raise InputError(
                f"{self._name} is truncated in row {last[0]}: copy the file again, or complete the row"
            )
        if _LAST_TOTAL.fullmatch(label.lower().rstrip(":")):
            self._labelled[last[0]] = label
        self.warnings += odd.values()
        return found

    def _check_summaries(self, allowed: Allowed) -> None:
        """Refuse a row with a summary's label that is one. A company or a method may have such a name too."""
        if not self._labelled or SummaryRow.__name__ in allowed:
            return
        # For each column: the sum and count of all its numbers, and of those since the last label.
        whole = [[0.0, 0] for _ in self._columns]
        part = [[0.0, 0] for _ in self._columns]
        last = 0
        label = ""
        for number, cells in self._rows():
            if number <= self._layout.header or not any(cells) or self._is_note(cells):
                continue
            values = [(at, value) for at, value in enumerate(map(_number, cells[: len(whole)])) if value]
            if label := self._labelled.get(number, ""):
                last = number
                if any(_sums_up(value, *sums[at]) for at, value in values for sums in (whole, part)):
                    allowed.check(SummaryRow, f"{self._name}: {_total_warning(number, label)}")
                part = [[0.0, 0] for _ in self._columns]
                continue
            for at, value in values:
                for sums in (whole, part):
                    sums[at] = [sums[at][0] + value, sums[at][1] + 1]
        # Its numbers may be rounded, or have units.
        if label.lower().rstrip(":") in ("total", "totals", "grand total"):
            allowed.check(SummaryRow, f"{self._name}: {_total_warning(last, label)}")
        self.warnings.append(_total_warning(*min(self._labelled.items())))

    def _ends_a_line(self) -> bool:
        size = self._stream.seek(0, io.SEEK_END)
        self._stream.seek(max(self._start, size - 1))
        return self._stream.read().endswith((b"\r", b"\n"))

    def _rows(self) -> Iterator[tuple[int, list[str]]]:
        self._stream.seek(self._start)
        with as_text(self._stream) as text:
            if self._layout.has_hint:
                text.readline()
            rows = read_rows(text, self._layout.separator)
            number = 0
            while True:
                number += 1
                try:
                    cells = next(rows, None)
                except csv.Error as error:
                    raise InputError(
                        f"{self._name}, row {number} cannot be read ({error}): close each quotation mark, and"
                        " double those within a cell"
                    ) from None
                if cells is None:
                    return
                yield number, cells


def _number(cell: str) -> float:
    """Return a cell's number with either decimal mark, or 0."""
    try:
        return float(cell.replace(",", "."))
    except ValueError:
        return 0.0


def _sums_up(value: float, total: float, count: float) -> bool:
    """Whether a value is the sum of several numbers. A mean would prove nothing in a constant column."""
    return count > 1 and math.isclose(value, total, rel_tol=SUM_TOLERANCE)


def _total_warning(number: int, label: str) -> str:
    return f"row {number} starts with {label!r} but is a call: delete it if it sums up other rows"
