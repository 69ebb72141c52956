"""How tables read the numbers of one column.

A `NumberReader` is made from the public sample and the public rules, and reads each cell by itself. If a
record could change it, that one person would move everybody's values, which the noise does not hide.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final
from unicodedata import normalize

from noria._core import Cells
from noria.datasets.listing import ABOVE, BELOW, OTHER_TEXT, CellMeaning
from noria.datasets.tables.forms import NumberForm, form_of, is_missing, other_mark
from noria.datasets.tabulation.rows import plain

KINDS: Final = {
    BELOW: "values below a limit, such as <5",
    ABOVE: "values above a limit, such as >200 or 90+",
    OTHER_TEXT: "texts that are no numbers",
}
_BOOLEANS: Final = {"true": 1.0, "false": 0.0}
_NUMBER_LIKE: Final = re.compile(r"[-+−(\s€$£¥'.,]*\d[\d.,'’\s]*(?:[eE][-+]?\d\d?)?[-)%‰€$£¥\s]*")
"""A number with any marks, also as accountants write negative ones. No rule for a whole kind may take it."""
_LIMIT: Final = re.compile(r"(?P<sign>[<>]=?|[≤≥])(?P<after>.+)|(?P<before>.+)\+")
_BELOW: Final = re.compile(r"=?[<≤≦⩽][^>]+")
_ABOVE: Final = re.compile(r"=?[>≥≧⩾].+|\d.*\+")
"""The sign alone gives the kind, so that the rule for texts never takes a limit that cannot be read."""


@dataclass(frozen=True, slots=True)
class NumberReader:
    """The form of a column's numbers, and the `meanings` that the owner has declared for other cells."""

    form: NumberForm
    meanings: Mapping[str, CellMeaning]
    is_boolean: bool = False

    @property
    def is_plain(self) -> bool:
        """Whether the form alone reads the column."""
        return not self.meanings and not self.is_boolean

    def read(self, cells: Cells, position: int) -> list[float | None]:
        """Return the number of each cell in a column, or None."""
        numbers = cells.numbers(position, self.form)
        if self.is_plain:
            return numbers
        texts = cells.column(position)
        # Programs save a code such as -99 also as -99.0.
        codes = {self._number(key): key for key in self.meanings}
        values = {}
        for text, number in dict(zip(texts, numbers, strict=True)).items():
            key = text.strip()
            if number is not None and key not in self.meanings:
                key = codes.get(number, key)
            values[text] = self._value(key, number)
        return [values[text] for text in texts]

    def with_other_mark(self) -> NumberReader:
        """Return the reader that takes the point for the comma, and the reverse."""
        return replace(self, form=self.form.with_other_mark())

    def has_usual_mark(self, separator: str) -> bool:
        """Return whether the file's format vouches for the decimal mark. Typed formats have no separator."""
        # Programs that write 1.234 for a thousand put no commas between cells.
        return separator in ("", ",") and self.form.decimal == "." and not self.form.thousands

    def kind_of(self, text: str) -> str:
        """Return the key of `KINDS` for a cell that is no number."""
        narrow = normalize("NFKC", text)
        if _BELOW.fullmatch(narrow):
            return BELOW
        return ABOVE if _ABOVE.fullmatch(narrow) or self._limit(text) is not None else OTHER_TEXT

    def meaning_of(self, text: str) -> CellMeaning | None:
        """Return what the rules declare for a cell that is no number, or else for its kind."""
        return self.meanings.get(text, self.meanings.get(self.kind_of(text)))

    def has_other_form(self, text: str) -> bool:
        """Return whether a cell that the form does not read is a number with other marks or another unit."""
        narrow = normalize("NFKC", text)  # Full-width digits become plain ones.
        if OTHER_TEXT in self.meanings:
            # Word processors turn a minus into a dash. Without this rule, the cell is reported as a text.
            narrow = narrow.replace("–", "-")
        is_number = bool(_NUMBER_LIKE.fullmatch(narrow)) or self.form.parse(narrow) is not None
        return is_number and not self.is_boolean

    def is_left_out_on_purpose(self, text: str) -> bool:
        """Return whether a cell without a value is a usual mark for that, or one that the rules list."""
        return is_missing(text) or self.meanings.get(text) == "missing" or self._number(text) is not None

    def _value(self, text: str, number: float | None) -> float | None:
        if text in self.meanings:
            meaning = self.meanings[text]
        elif number is not None or is_missing(text) or self.has_other_form(text):
            return number
        elif self.is_boolean and text.lower() in _BOOLEANS:
            return _BOOLEANS[text.lower()]
        else:
            meaning = self.meanings.get(self.kind_of(text), "missing")
        if isinstance(meaning, str):
            return self._limit(text) if meaning == "limit" else None
        return meaning

    def _limit(self, text: str) -> float | None:
        found = _LIMIT.fullmatch(text)
        if found is None or (limit := self._number(found["after"] or found["before"])) is None:
            return None
        # An interval includes its lower edge, and <5 belongs to the interval that ends at 5.
        return math.nextafter(limit, -math.inf) if found["sign"] == "<" else limit

    def _number(self, text: str) -> float | None:
        return Cells([[text]]).numbers(0, self.form)[0]


def choose_reader(
    texts: Sequence[str], meanings: Mapping[str, CellMeaning], declared: str, shown: str
) -> NumberReader | None:
    """Return the reader for a column with these different texts in the sample, if it holds numbers.

    `declared` is the decimal mark of the rules, and `shown` is that of the sample. Each may be empty.
    """
    # The listing's hash ignores the order of keys, so the order must not matter here either.
    meanings = {plain(key): meanings[key] for key in sorted(meanings)}
    words = {text.strip().lower() for text in texts if not is_missing(text)}
    is_boolean = bool(words) and 2 * len(words & _BOOLEANS.keys()) >= len(words)
    if meanings:
        # The declaration makes the column numeric, however few of the sample's cells are numbers.
        texts = [text for text in texts if form_of([text]).kind == "number"]
    form = form_of(texts, declared or shown)
    if not isinstance(form, NumberForm):
        if not meanings and not is_boolean:
            return None
        form = NumberForm("number", declared or shown or ".")
    if form.decimal == declared:
        # The sample may lack the few values that are large enough for a thousands mark.
        form = replace(form, thousands=form.thousands or other_mark(declared))
    elif not meanings and not form.most and not form.thousands:
        # Data sets of release 0.5.0 rely on this to read a record's 12.0 among the sample's whole numbers.
        form = replace(form, decimal=".")
    return NumberReader(form, meanings, is_boolean)
