"""Compare how tables would read a file's numbers with what all its records show.

The findings go only to the owner, and quote no record. They never change how a cell is read: only the owner's
declarations in the rules do.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from noria._core import Cells
from noria.datasets.listing import OTHER_TEXT
from noria.datasets.samples.people import GROUP
from noria.datasets.tabulation.columns import SampleColumns
from noria.datasets.tabulation.numbers import KINDS, NumberReader
from noria.datasets.tabulation.rows import UnfitRecords
from noria.primitives.formatting import count_of

_PROOFS_MIN: Final = 10
"""The cells that settle a file's decimal mark. Fewer can be typing errors."""
_TERMS_MIN: Final = 3
"""With fewer terms, a value too often equals the sum of the others by chance."""
_ZERO_MARKS: Final = frozenset(("none", "-", "--", "–"))
"""The marks for a missing value that people also write for zero."""


_CODES_MAX: Final = 4
"""The most codes beyond a gap, as in 96 to 99. More values are rather a second group of measurements."""
_NEGATIVE_CODES_MAX: Final = 9
"""Some surveys number their reasons for a missing answer from -1 to -9."""
_GAP_MIN: Final = 4
"""The distance of the code 9 from a scale of 1 to 5. Small counts and fractions often have smaller gaps."""
_SCALE_MIN: Final = 5
"""Fewer different values say too little about how wide a column's range is."""
_KEPT: Final = _NEGATIVE_CODES_MAX + 1


# Find the numbers at the ends of a column that may be codes for a missing answer.
#
# Each survey has its own codes, so no list can know them. They are chosen to lie apart from all real answers,
# and this module looks for that gap. It cannot tell a code from an outlier, and misses a code next to real
# values, such as 99 among ages. In the 39 CSV tables of scikit-learn and statsmodels, it reports outliers in
# about 5 % of the numeric columns.


class EndValues:
    """The lowest and highest different numbers of a column. Its memory does not grow with the records."""

    def __init__(self) -> None:
        self._first_rows: dict[float, int] = {}

    def add(self, values: list[float | None], first_row: int) -> None:
        """Look at a block, in which None is a cell without a number."""
        known = self._first_rows
        ordered = sorted(value for value in {*values, *known} if value is not None)
        self._first_rows = {
            value: known[value] if value in known else first_row + values.index(value)
            for value in ordered[:_KEPT] + ordered[-_KEPT:]
        }

    def separated(self) -> dict[float, int]:
        """Return each number that lies apart from the others, with its first row."""
        ordered = sorted(self._first_rows)
        low = _count_negative_codes(ordered) or _count_beyond_gap([-value for value in reversed(ordered)])
        high = _count_beyond_gap(ordered[low:])
        return {value: self._first_rows[value] for value in ordered[:low] + ordered[len(ordered) - high :]}


def _count_negative_codes(ordered: list[float]) -> int:
    """Count the negative numbers if they are few and whole. Their sign alone sets them apart."""
    negative = [value for value in ordered if value < 0]
    # A scale such as -2 to 2 is symmetric. So are -1, 0 and 1, but they often mean unknown, no and yes.
    is_scale = len(ordered) != 3 and ordered == [-value for value in reversed(ordered)]
    are_few = len(negative) <= min(_NEGATIVE_CODES_MAX, len(ordered) - 1)
    return len(negative) if are_few and not is_scale and all(map(float.is_integer, negative)) else 0


def _count_beyond_gap(ordered: list[float]) -> int:
    """Count the highest numbers from the innermost wide gap on, so that no code hides another."""
    for count in range(min(_CODES_MAX, len(ordered) - 1), 0, -1):
        if _is_wide_gap(ordered[:-count], ordered[-count:]):
            return count
    return 0


def _is_wide_gap(below: list[float], above: list[float]) -> bool:
    gap = above[0] - below[-1]
    if gap < _GAP_MIN:
        return False
    if len(below) >= _SCALE_MIN and gap >= below[-1] - below[0]:
        return True
    # Every number is more than twice zero, but even steps such as 0, 10 and 20 have no gap.
    step = below[-1] - below[-2] if len(below) > 1 else above[-1] - above[0]
    return above[0] > 2 * abs(below[-1]) and gap > step


@dataclass(frozen=True, slots=True)
class Misreading:
    """A column whose cells tables may drop or misread. The `message` names the rule that settles it."""

    column: str
    message: str


@dataclass(slots=True)
class NumberColumnCheck:
    """The running totals that check one numeric column of the records.

    Attributes
    ----------
    terms
        How many of its numbers are not zero.
    unreadable, first_rows
        For each of `KINDS` that the rules leave open, the number of cells and the row of the first.
    proofs, ambiguous_row
        How many cells are numbers only with the reader's decimal mark, and the first row that has another
        number with the other mark.
    marks
        The number of cells with each of `_ZERO_MARKS` that the rules leave open. `first_rows` has them too.
    bare_row
        In a column of percentages, the first row whose number lacks the sign and may be a plain fraction.
    """

    name: str
    position: int
    reader: NumberReader
    numbers: int = 0
    total: float = 0.0
    terms: int = 0
    lowest: float = math.inf
    highest: float = 0.0
    highest_row: int = 0
    last: float | None = None
    unreadable: Counter[str] = field(default_factory=Counter)
    first_rows: dict[str, int] = field(default_factory=dict)
    proofs: int = 0
    ambiguous_row: int = 0
    bare_row: int = 0
    has_fractions: bool = False
    marks: Counter[str] = field(default_factory=Counter)
    ends: EndValues = field(default_factory=EndValues)

    def add(self, cells: Cells, filled: list[int], first_row: int) -> None:
        """Look at a block. Refuse a number in another form, since tables would take it as missing."""
        values = self.reader.read(cells, self.position)
        numbers = [value for value in values if value is not None]
        if len(numbers) < len(filled):
            texts = cells.column(self.position)
            gaps = [row for row in filled if values[row] is None]
            first_rows = {texts[row]: first_row + row for row in reversed(gaps)}
            for text, count in Counter(texts[row] for row in gaps).items():
                if text.strip().lower() in _ZERO_MARKS:
                    self._note_mark(text.strip(), count, first_rows[text])
                elif not self.reader.is_left_out_on_purpose(text.strip()):
                    self._note_unreadable(text.strip(), count, first_rows[text])
        self._compare_marks(cells, values, first_row)
        self.bare_row = self.bare_row or self._find_bare(cells, values, first_row)
        different = set(numbers)
        self.ends.add(self._without_limits(cells, values), first_row)
        self.has_fractions = self.has_fractions or not all(map(float.is_integer, different))
        self.numbers += len(numbers)
        self.total += sum(numbers)
        self.terms += len(numbers) - numbers.count(0.0)
        self.lowest = min(self.lowest, min(different, default=math.inf))
        if (highest := max(different, default=0.0)) > self.highest:
            self.highest = highest
            self.highest_row = first_row + values.index(highest)
        self.last = values[filled[-1]] if filled else self.last

    def _without_limits(self, cells: Cells, values: list[float | None]) -> list[float | None]:
        """Drop the values of cells such as >200. They may lie apart, but the rules have explained them."""
        if "limit" not in self.reader.meanings.values():
            return values
        written = cells.numbers(self.position, self.reader.form)
        return [None if number is None else value for number, value in zip(written, values, strict=True)]

    def _note_mark(self, mark: str, count: int, row: int) -> None:
        # A number for all other texts does not apply to these marks, so it does not settle them.
        if self.reader.meaning_of(mark) != "missing":
            self.marks[mark] += count
            self.first_rows.setdefault(mark, row)

    def _note_unreadable(self, text: str, count: int, row: int) -> None:
        form = self.reader.form
        if self.reader.has_other_form(text):
            raise UnfitRecords(
                f"row {row:,} writes {self.name!a:.40} with other marks or another unit than the sample, "
                f"which has {form.describe()}: write the column's numbers in one way in both, or declare "
                "decimal in [tables], or the cell in [tables.values]"
            )
        meaning = self.reader.meaning_of(text)
        if meaning == "limit":
            raise UnfitRecords(
                f"row {row:,} of {self.name!a:.40} should count as its limit, but has none among "
                f"{form.describe()}: correct the cell, declare decimal in [tables], or give the cell a "
                "number in [tables.values]"
            )
        if meaning is None:
            kind = self.reader.kind_of(text)
            self.unreadable[kind] += count
            self.first_rows.setdefault(kind, row)

    def _find_bare(self, cells: Cells, values: list[float | None], first_row: int) -> int:
        sign = self.reader.form.suffix.strip()
        if sign not in ("%", "‰"):
            return 0
        for row, (text, value) in enumerate(zip(cells.column(self.position), values, strict=True), first_row):
            # Zero is the same in both readings.
            if not value or sign in text or text.strip() in self.reader.meanings:
                continue
            if self.reader.form.parse(text) == value:
                return row
        return 0

    def _compare_marks(self, cells: Cells, values: list[float | None], first_row: int) -> None:
        if self.proofs >= _PROOFS_MIN and self.ambiguous_row:
            return
        others = self.reader.with_other_mark().read(cells, self.position)
        if others == values:
            return
        for row, (ours, theirs) in enumerate(zip(values, others, strict=True), first_row):
            if ours is None or ours == theirs:
                continue
            if theirs is None:
                self.proofs += 1
            elif not self.ambiguous_row:
                self.ambiguous_row = row

    def finish(self, last_row: int) -> list[str]:
        """Refuse a column that is mostly text, or whose sum is its last row. Return lesser doubts."""
        if self.reader.is_boolean:
            return []  # Questions can still group by its texts.
        if self.unreadable.total() > self.numbers:
            raise UnfitRecords(
                f"most values of {self.name!a:.40} are no numbers, but the sample has "
                f"{self.reader.form.describe()}. {'; '.join(self._describe_unreadable())}"
            )
        holds_sum = f"holds the sum of {self.name!a:.40}: remove it"
        if self.last and self._is_sum(self.last):
            raise UnfitRecords(f"row {last_row:,} {holds_sum}, or move it up if it is a person's row")
        if not self.numbers:
            return [f"no record has a value of {self.name!a:.40}, but the sample has: check the column"]
        if self._is_sum(self.highest):
            return [f"row {self.highest_row:,} {holds_sum} unless it is a person's row"]
        return []

    def _is_sum(self, value: float) -> bool:
        # With negative terms, a sum can be as small as any one value.
        is_telling = self.terms > _TERMS_MIN and self.lowest >= 0
        # A value that is the sum of all others makes up half of the column's total.
        return is_telling and math.isclose(2 * value, self.total, rel_tol=1e-6)

    def misreadings(self) -> list[Misreading]:
        """Return each kind of cell that the rules should explain."""
        texts = (
            *self._describe_unreadable(),
            *self._describe_marks(),
            *self._describe_codes(),
            *self._describe_bare(),
        )
        return [Misreading(self.name, text) for text in texts]

    def _describe_bare(self) -> Iterator[str]:
        if self.bare_row:
            sign = self.reader.form.suffix.strip()
            yield (
                f"{self.name!a:.40} has numbers without {sign}, first in row {self.bare_row:,}, and tables "
                f"take a cell such as 0.5 for 0.5{sign}, not for a half: write these cells with {sign}, or "
                "give each a number in [tables.values]"
            )

    def _describe_unreadable(self) -> Iterator[str]:
        for kind, count in self.unreadable.items():
            meaning = "missing" if kind == OTHER_TEXT else "limit"
            yield (
                f"{self.name!a:.40} has {KINDS[kind]}, in {count_of(count, 'row')} from row "
                f"{self.first_rows[kind]:,} on, and tables count them as missing: say what they mean, for "
                f"example with {self._rule(kind, meaning)}"
            )

    def _describe_marks(self) -> Iterator[str]:
        for mark, count in self.marks.items():
            # The rules are public, so a rule for a rare mark would show what the sample hides.
            if count < GROUP:
                remedy = "empty these cells in the data, or write 0 there if it means zero"
            else:
                rule = self._rule(mark, "missing")
                remedy = f'confirm that with {rule}, or write 0 in place of "missing" if it means zero'
            yield (
                f'{self.name!a:.40} has "{mark}" in {count_of(count, "row")} from row '
                f"{self.first_rows[mark]:,} on, which tables count as missing: {remedy}"
            )

    def _describe_codes(self) -> Iterator[str]:
        explained = set(self.reader.meanings.values())
        if self._is_sum(self.highest):
            explained.add(self.highest)  # `finish` reports it.
        rows = sorted(row for value, row in self.ends.separated().items() if value not in explained)
        if rows:
            places = " and ".join(f"row {row:,}" for row in rows)
            # The rules are public, so an outlier in them would show that its person is included.
            yield (
                f"{places} may have a code for a missing {self.name!a:.40}, which lies apart from the other "
                "values, and which a mean takes for a number: only if your codebook lists it, put each in "
                f"place of CODE in {self._rule('CODE', 'missing')}"
            )

    def _rule(self, key: str, meaning: str) -> str:
        return f'the line {self.name!r:.80}."{key}" = "{meaning}" below [tables.values]'


def check_decimal_mark(
    columns: Sequence[NumberColumnCheck], sample: SampleColumns, separator: str
) -> Iterator[Misreading]:
    """Find the columns in which tables may read a cell such as 1.234 against the file's one decimal mark."""
    for column in columns:
        if not column.ambiguous_row:
            continue
        form = column.reader.form
        if not separator and form.thousands == ".":
            raise UnfitRecords(f"it stores numbers of {column.name!a:.40} as text: store them as numbers")
        # Typed numbers always come with a point, which says nothing about the texts in another column.
        witnesses = columns if separator else [column]
        marks = {each.reader.form.decimal for each in witnesses if each.proofs}
        is_settled = sum(each.proofs for each in witnesses) >= _PROOFS_MIN
        if sample.decimal and (separator or form.thousands or form.decimal == ","):
            marks = {sample.decimal}
            is_settled = True
        elif marks <= {"."} and column.reader.has_usual_mark(separator):
            marks = {"."}
            is_settled = True
        agrees = marks == {form.decimal}
        if agrees and is_settled:
            continue
        if sample.decimal:
            raise UnfitRecords(
                f"the sample writes {column.name!a:.40} with another decimal mark than the rule decimal: "
                "correct the rule, or use one mark in all of the data and the sample"
            )
        problem = f"{column.name!a:.40} in row {column.ambiguous_row:,} may be a thousand or a fraction"
        remedy = 'write decimal = "," or decimal = "." below [tables]'
        # Where the sample suggests a mark, or all numbers are whole, release 0.5.0 published such a file.
        is_whole = not (form.most or form.thousands or column.has_fractions)
        if not (agrees or is_whole or any(map(form.proves_mark, sample.texts[column.name]))):
            raise UnfitRecords(f"{problem}: {remedy}")
        yield Misreading(
            column.name, f'{problem}, and tables take "{form.decimal}" for the decimal mark: {remedy}'
        )
