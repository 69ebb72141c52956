"""Type inference for table columns: numbers, booleans or text.

A column's type depends on all its cells. For example, postal codes are text in every row if one of them
starts with a zero. An ambiguous table is rejected.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from noria.cli.inputs.errors import InputError

SHOWN_CHARACTERS: Final = 40
NUMBER_MAX: Final = 4000
"""Maximum length of a number. Python does not parse integers of more than 4,300 digits."""

_FORMS: Final = re.compile(
    r"""
      (?P<plain> -?(0|[1-9][0-9]*) ([eE][-+]?[0-9]+)? )
    | (?P<code> [-+]?0[0-9]+ | \+[0-9]+ )
    | (?P<point_group> -?[1-9][0-9]{0,2}\.[0-9]{3} )
    | (?P<comma_group> -?[1-9][0-9]{0,2},[0-9]{3} )
    | (?P<point> -?(0|[1-9][0-9]*)?\.[0-9]+ ([eE][-+]?[0-9]+)? )
    | (?P<comma> -?(0|[1-9][0-9]*)?,[0-9]+ ([eE][-+]?[0-9]+)? )
    | (?P<grouped> -?[1-9][0-9]{0,2} ( (,[0-9]{3})+ (\.[0-9]+)? | (\.[0-9]{3})+,[0-9]+ ) )
    | (?P<truth> [tT][rR][uU][eE] | [fF][aA][lL][sS][eE] )
    """,
    re.VERBOSE,
)
_OF_MARK: Final = {".": ("point", "point_group"), ",": ("comma", "comma_group")}
_NUMBERS: Final = ("plain", "point", "point_group", "comma", "comma_group", "grouped")


@dataclass(slots=True)
class Column:
    """A column and statistics about its cells.

    Attributes
    ----------
    name
        The name in the header, or an empty string.
    argument
        The keyword argument that receives the cells, or an empty string if the column is unused.
    seen
        For each cell format: the count, and the row and text of the first occurrence.
    """

    name: str
    argument: str
    seen: dict[str, tuple[int, int, str]] = field(default_factory=dict)

    def record(self, row: int, cell: str) -> None:
        """Record a non-empty cell."""
        form = form_of(cell)
        count, first, example = self.seen.get(form) or (0, row, cell[:SHOWN_CHARACTERS])
        self.seen[form] = count + 1, first, example

    def count(self, forms: Iterable[str]) -> int:
        """Return how many cells have one of these forms."""
        return sum(self.seen[form][0] for form in forms if form in self.seen)

    def example(self, forms: Iterable[str]) -> str:
        """Quote the first cell that has one of these forms, with its row."""
        row, cell = min(self.seen[form][1:] for form in forms if form in self.seen)
        return f"{cell!r} in row {row}"

    @property
    def is_numeric(self) -> bool:
        """Whether every cell could be a number."""
        return bool(self.seen) and self.count(_NUMBERS) == self.count(self.seen)


def form_of(cell: str) -> str:
    """Classify a cell: return a group name of `_FORMS`, or ``text``."""
    found = _FORMS.fullmatch(cell) if len(cell) <= NUMBER_MAX else None
    if found is None or found.lastgroup is None:
        return "text"
    if found.lastgroup in ("plain", "point", "comma") and not math.isfinite(_number(cell)):
        return "text"
    return found.lastgroup


def decimal_mark(columns: Sequence[Column], separator: str) -> str:
    """Detect whether a table writes 2.5 or 2,5.

    Raises
    ------
    InputError
        If the mark is ambiguous and affects a number's value.
    """
    if separator == ",":
        return "."
    numbers = [column for column in columns if column.is_numeric]
    clear = [(mark, column) for column in numbers for mark in _OF_MARK if _OF_MARK[mark][0] in column.seen]
    marks = {mark for mark, _ in clear}
    if len(marks) == 1:
        return marks.pop()
    unclear = next((c for c in numbers if "point_group" in c.seen or "comma_group" in c.seen), None)
    if not marks and unclear is None:
        return "."
    if marks:
        shown = " and ".join(
            next(column.example([_OF_MARK[mark][0]]) for each, column in clear if each == mark)
            for mark in sorted(marks)
        )
        raise InputError(f"the table has {shown}: set the decimal mark with --decimal . or --decimal ,")
    assert unclear is not None
    raise InputError(
        f"column {unclear.name!r}: {unclear.example(['point_group', 'comma_group'])} may have a decimal mark"
        " or a thousands separator: pass --decimal . or --decimal ,"
    )


def choose_parser(column: Column, mark: str) -> tuple[str, Callable[[str], Any]]:
    """Infer a column's type and choose a parser for its cells.

    Parameters
    ----------
    column
        The column, with all its cells recorded.
    mark
        The decimal mark, ``.`` or ``,``.

    Returns
    -------
    tuple
        The type (``numbers``, ``true or false`` or ``text``) and a parser for non-empty cells.

    Raises
    ------
    InputError
        If most but not all cells are numbers, or the numbers use a different format.
    """
    total = column.count(column.seen)
    if column.count(["truth"]) == total:
        return "true or false", lambda cell: cell.lower() == "true"
    if "code" in column.seen:
        return "text", str
    own = ["plain", *_OF_MARK[mark]]
    if column.count(own) == total:
        return "numbers", _number
    others = [form for form in column.seen if form in _NUMBERS and form not in own]
    if column.is_numeric:
        raise InputError(
            f"column {column.name!r}: {column.example(others)} has a different decimal mark or a thousands"
            " separator: set the decimal mark with --decimal, save the numbers without thousands separators,"
            f" or read the column as text with --text {column.name!r}"
        )
    typed = [form for form in column.seen if form != "text"]
    if column.count(typed) * 2 <= total:
        return "text", str
    rest = ["text"] if "text" in column.seen else ["truth"]
    values = [form for form in typed if form not in rest]
    raise InputError(
        f"column {column.name!r} has {column.example(values)} and {column.example(rest)}: read it as text"
        f" with --text {column.name!r}, or correct the cells (an empty cell is a missing value)"
    )


def _number(cell: str) -> int | float:
    try:
        return int(cell)
    except ValueError:
        return _float(cell)


def _float(cell: str) -> float:
    return float(cell.replace(",", "."))
