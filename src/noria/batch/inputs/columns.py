"""Type inference for table columns: numbers, booleans or text.

A column's type depends on all its cells. For example, postal codes are text in every row if one of them
starts with a zero. An ambiguous table is rejected.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from noria.batch.inputs.errors import InputError

SHOWN_CHARACTERS: Final = 40
NUMBER_MAX: Final = 4000
"""Maximum length of a number. Python does not parse integers of more than 4,300 digits."""

_FORMS: Final = re.compile(
    r"""
      (?P<plain> (0|[1-9][0-9]*) | [-+]?(0|[1-9][0-9]*) [eE][-+]?[0-9]+ )
    | (?P<negative> -(0|[1-9][0-9]*) )
    | (?P<code> [-+]?0[0-9]+ )
    | (?P<plus> \+[0-9]+ )
    | (?P<point_group> [-+]?[1-9][0-9]{0,2}\.[0-9]{3} )
    | (?P<comma_group> [-+]?[1-9][0-9]{0,2},[0-9]{3} )
    | (?P<point> [-+]? ( (0|[1-9][0-9]*)?\.[0-9]+ | (0|[1-9][0-9]*)\.(?=[eE]) ) ([eE][-+]?[0-9]+)? )
    | (?P<comma> [-+]?(0|[1-9][0-9]*)?,[0-9]+ ([eE][-+]?[0-9]+)? )
    | (?P<grouped> [-+]?[1-9][0-9]{0,2} ( (,[0-9]{3})+ (\.[0-9]+)? | (\.[0-9]{3})+,[0-9]+ ) )
    | (?P<not_finite> [-+]?(?ai: nan | inf | infinity ) )
    | (?P<missing> NA | N/A | n/a | \#N/A | <NA> | NULL | null | None | \\N )
    | (?P<truth> (?ai: true | false ) )
    | (?P<foreign_truth> T | F | WAHR | FALSCH | VRAI | FAUX | VERDADERO | VERO | FALSO | WAAR | ONWAAR )
    """,
    re.VERBOSE,
)
_QUANTITY: Final = re.compile(
    r"""
    ( [-+\u2013(<>=~≤≥≈±'$£¥\u20a0-\u20bf\s] | [A-Z]{3}\s | [A-Z]{1,2}\$ ){0,5}
    ( \d+ (,\d\d)* ([.,'\u2019_\s]\d{3})* ([.,/]\d*)? | [.,]\d+ )
    ( [eEdD][-+]?\d+ | \s?[x\u00d7*]\s?10\S{1,5} )?
    \s? ( [-%‰°)$£¥\u20a0-\u20bf/] | [^\W\d_] ){0,5}
    | 0[xX][0-9a-fA-F]+
    """,
    re.VERBOSE,
)
"""A number as people write it: with a currency, a unit, a percent sign, a bound or groups of digits."""
_MINUS: Final = "\u2212"
_OF_MARK: Final = {".": ("point", "point_group"), ",": ("comma", "comma_group")}
_WITHOUT_MARK: Final = ("plain", "negative", "plus", "not_finite")
_NUMBERS: Final = (*_WITHOUT_MARK, *_OF_MARK["."], *_OF_MARK[","], "grouped")
_TEXTS: Final = ("text", "quantity", "foreign_truth")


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
    def values(self) -> int:
        """The number of cells that are neither empty nor marked as missing."""
        return self.count(self.seen) - self.count(["missing"])

    @property
    def is_numeric(self) -> bool:
        """Whether every value could be a number."""
        return 0 < self.values == self.count(_NUMBERS)


def form_of(cell: str) -> str:
    """Classify a cell: return a group name of `_FORMS`, ``quantity`` or ``text``."""
    found = _FORMS.fullmatch(cell.replace(_MINUS, "-")) if len(cell) <= NUMBER_MAX else None
    if found is None or found.lastgroup is None:
        is_quantity = len(cell) <= SHOWN_CHARACTERS and _QUANTITY.fullmatch(cell.replace(_MINUS, "-"))
        return "quantity" if is_quantity else "text"
    if found.lastgroup in ("plain", "point", "comma") and _number(cell) in (math.inf, -math.inf):
        return "quantity"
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
        The type (``numbers``, ``true or false``, ``text`` or ``empty``) and a parser for non-empty cells.

    Raises
    ------
    InputError
        If most but not all cells are numbers, or the numbers use a different format.
    """
    if column.seen and not column.values:
        return "empty", lambda _: None
    if column.count(["truth"]) == column.values:
        return "true or false", lambda cell: {"true": True, "false": False}.get(cell.lower())
    if _has_codes(column):
        return "text", str
    own = [*_WITHOUT_MARK, *_OF_MARK[mark]]
    if column.count(own) == column.values:
        return "numbers", _number
    others = [form for form in column.seen if form in _NUMBERS and form not in own]
    if column.is_numeric:
        raise InputError(
            f"column {column.name!r}: {column.example(others)} has a different decimal mark or a thousands"
            " separator: set the decimal mark with --decimal, save the numbers without thousands separators,"
            f" or read the column as text with --text {column.name!r}"
        )
    if column.count([*_NUMBERS, "truth"]) * 2 <= column.values:
        return "text", str
    rest = _TEXTS if column.count(_TEXTS) else ("truth",)
    values = [form for form in (*_NUMBERS, "truth") if form not in rest]
    raise InputError(
        f"column {column.name!r} has {column.example(values)} and {column.example(rest)}: read it as text"
        f" with --text {column.name!r}, or correct the cells (an empty cell is a missing value)"
    )


def doubt_about(column: Column, kind: str) -> str | None:
    """Return a warning if the cells of a column may mean something other than its inferred type."""
    confirm = f"--text {column.name!r}"
    if kind == "empty":
        found = column.example(["missing"])
        return (
            f"column {column.name!r} has only missing values, such as {found}: if it is text, pass {confirm}"
        )
    if kind != "text":
        return None
    numbers = [form for form in _NUMBERS if form != "not_finite"]
    if _has_codes(column):
        forms = ["code", "plus"]
        remedy = "write numbers without a leading zero or plus sign"
    elif column.count(numbers) or column.count(["quantity"]) * 2 >= column.values:
        forms = [*numbers, "quantity"]
        remedy = "write only plain numbers such as -1234.5 in the column"
    elif "truth" in column.seen or column.count(["foreign_truth"]) == column.values:
        forms = ["truth", "foreign_truth"]
        remedy = "write only TRUE and FALSE in the column"
    elif "missing" in column.seen:
        forms = ["missing"]
        remedy = "leave the cell empty if its value is missing"
    else:
        return None
    return (
        f"column {column.name!r} arrives as text, even {column.example(forms)}: {remedy}, or confirm the text"
        f" with {confirm}"
    )


def _has_codes(column: Column) -> bool:
    """Whether a column has postal codes or phone numbers. Beside other numbers, a plus is only a sign."""
    has_amounts = column.count(["negative", *_OF_MARK["."], *_OF_MARK[","]])
    return "code" in column.seen or ("plus" in column.seen and not has_amounts)


def _number(cell: str) -> int | float | None:
    """Read a cell of a column of numbers, in which any other cell marks a missing value."""
    cell = cell.replace(_MINUS, "-").replace(",", ".")
    for kind in (int, float):
        with suppress(ValueError):
            return kind(cell)
    return None
