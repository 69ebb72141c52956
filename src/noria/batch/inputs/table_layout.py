"""How a table is laid out: its separator, its header and its row labels."""

from __future__ import annotations

import csv
import io
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, TextIO

from noria.batch.inputs.columns import form_of
from noria.batch.inputs.errors import LINE_BYTES_MAX
from noria.batch.inputs.parameters import FunctionParameters

SAMPLE_CHARACTERS: Final = 1 << 16
HEADER_ROWS_MAX: Final = 50
"""Number of rows searched for the header."""
SPACES: Final = " \t\u00a0"
"""Characters stripped from both ends of a cell."""
ONE_COLUMN: Final = "\x1f"
"""Placeholder separator for single-column tables. It does not occur in text."""
LINES: Final = "\n"
"""Placeholder separator for a plain list, in which quotation marks are text."""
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
        Row number of the header, counted from 1, or 0 for a plain list.
    names
        Column names, with an empty string for an unnamed column.
    is_shifted
        Whether the header is assumed to lack a cell above the row labels, although it is not quoted as R's.
    """

    separator: str
    has_hint: bool
    header: int
    names: tuple[str, ...]
    is_shifted: bool = False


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
    for separator in hint[1] if hint else [*_SEPARATORS, ONE_COLUMN, " "]:
        rows = _sample_rows(sample[hint.end() if hint else 0 :], separator)
        header = _find_header(rows, parameters, separator)
        names = _names(rows[header], separator) if header < len(rows) else []
        body = [row for row in rows[header + 1 :] if any(row) and not is_comment(row)]
        is_quoted = bool(names) and sample.startswith(f'"{names[0]}"')
        # With commas, an extra cell in each row is more likely half of a decimal number.
        has_labels = (is_quoted or separator != ",") and _has_labels(names, body)
        names = ["", *names] if has_labels else names
        if separator == " " and not _is_spaced_table(names, body, is_quoted=is_quoted):
            continue
        widths = Counter(len(row) for row in rows if any(row))
        width, count = max(widths.items(), key=lambda item: (item[1], item[0]), default=(0, 0))
        is_fit = parameters is not None and parameters.fit(names)
        share = count / widths.total() if width > 1 else 0.0
        layout = TableLayout(
            separator, hint is not None, header + 1, tuple(names), has_labels and not is_quoted
        )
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

    for row in (
        ([line.removesuffix("\n")] for line in lines())
        if separator == LINES
        else csv.reader(lines(), delimiter=separator, skipinitialspace=True, strict=True)
    ):
        row_length = 0
        yield [cell.strip(SPACES) for cell in row]


def is_comment(row: Sequence[str]) -> bool:
    """Whether a row starts with ``#`` and a space."""
    return bool(row) and row[0].partition(" ")[0] == "#"


def _names(row: Sequence[str], separator: str) -> list[str]:
    """Read a row as a header. NumPy starts it with ``#``, and pandas calls old row labels ``Unnamed: 0``."""
    names = list(row)
    if separator == " " and names[:1] == ["#"]:
        del names[0]
    elif names:
        names[0] = re.sub(r"^# (?!of )|^Unnamed: 0$", "", names[0])
    return names


def _has_labels(names: Sequence[str], body: Sequence[Sequence[str]]) -> bool:
    """Whether each row starts with a label of its own that the header omits, as in R's ``write.table``."""
    is_longer = all(len(row) == len(names) + 1 and row[-1] for row in body)
    return bool(body) and is_longer and len({row[0] for row in body}) == len(body)


def _is_spaced_table(names: Sequence[str], body: Sequence[Sequence[str]], *, is_quoted: bool) -> bool:
    """Whether spaces separate cells and not words: the rows are equally long, and quoted or with numbers."""
    if len(names) < 2 or not body or any(len(row) != len(names) for row in body):
        return False
    numbers = [sum(form_of(cell) != "text" for cell in row) for row in body]
    return is_quoted or min(numbers) > (0 if all(names) else 1)


def _sample_rows(sample: str, separator: str) -> list[list[str]]:
    rows: list[list[str]] = []
    try:
        for row in read_rows(io.StringIO(sample), separator):
            rows.append(row)
    except csv.Error:
        # The sample ends inside a row, or the separator is wrong.
        return rows
    return rows[:-1] if len(sample) >= SAMPLE_CHARACTERS and len(rows) > 1 else rows


def _find_header(rows: Sequence[Sequence[str]], parameters: FunctionParameters | None, separator: str) -> int:
    """Return the index of the header row, skipping any titles and notes above it."""
    if parameters is not None:
        for index, row in enumerate(rows[:HEADER_ROWS_MAX]):
            if parameters.fit(_names(row, separator)):
                return index
    width = max((sum(map(bool, row)) for row in rows), default=0)
    for index, row in enumerate(rows[:HEADER_ROWS_MAX]):
        filled = sum(map(bool, row))
        is_beside_labels = len(row) == width == 2 and not row[0]
        if filled and not row[0].startswith("#") and (filled > 1 or width == 1 or is_beside_labels):
            # NumPy's header is the comment above the first row of numbers.
            is_data = all(form_of(cell) != "text" for cell in row)
            has_header = index and is_comment(rows[index - 1]) and is_data
            return index - 1 if has_header and len(_names(rows[index - 1], separator)) == len(row) else index
    return 0
