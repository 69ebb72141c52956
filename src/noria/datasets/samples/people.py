"""Tell the columns that identify people, and the values that a whole group shares."""

from __future__ import annotations

import re
from collections import Counter
from typing import Final

from noria.datasets.samples.excerpt import Excerpt

GROUP: Final = 10
"""A value that this many people share describes none of them."""
COLUMNS_MAX: Final = 30
"""Only the first columns are searched for a person's number that no header reveals."""

_PEOPLE: Final = "patient|subject|person|participant|respondent|customer|client|user|member|employee|student"
_KEY: Final = re.compile(
    rf"({_PEOPLE}|case)?(id|key|no|nr|number)|{_PEOPLE}|mrn|ssn|nhs(no|number)?|[ep]id|usubjid"
)
_NAME: Final = re.compile(
    rf"({_PEOPLE}|first|last|full|given|family|sur|fore|maiden|vor|nach)?name|nom|e?mail(address)?|"
    r"(tele)?phone(number)?|mobile|address|street|dob|born|birth(day|date)?|dateofbirth"
)


def is_key(column: str) -> bool:
    """Return whether a header names a person's number."""
    return bool(_KEY.fullmatch(re.sub(r"[\W_]", "", column.lower())))


def is_personal(column: str) -> bool:
    """Return whether a header names something that identifies a person."""
    return is_key(column) or bool(_NAME.fullmatch(re.sub(r"[\W_]", "", column.lower())))


class People:
    """The people in an excerpt. A person may have many rows, as in a table of visits."""

    def __init__(self, excerpt: Excerpt) -> None:
        self._excerpt = excerpt
        self.column = self._find_column()
        """The column whose value is the same in all rows of a person; None if each has one row."""

    def _find_column(self) -> int | None:
        """Take a column that repeats, and either has a person's header or decides several other columns."""
        names = self._excerpt.table.columns[:COLUMNS_MAX]
        columns = self._excerpt.columns[: len(names)]
        sizes = [len(set(cells)) for cells in columns]
        for index in sorted(range(len(names)), key=lambda each: not is_key(names[each])):
            if not 1 < sizes[index] <= 0.7 * len(columns[index]):
                continue
            if is_key(names[index]) or (sizes[index] >= GROUP and self._decides_others(index, sizes)):
                return index
        return None

    def _decides_others(self, index: int, sizes: list[int]) -> bool:
        columns = self._excerpt.columns
        decided = [
            other
            for other, size in enumerate(sizes)
            if other != index
            and 1 < size <= sizes[index]
            and len(set(zip(columns[index], columns[other], strict=True))) == sizes[index]
        ]
        is_named = is_personal(self._excerpt.table.columns[index])
        has_date = any(self._excerpt.forms[other].kind == "date" for other in decided)
        is_date = self._excerpt.forms[index].kind == "date"
        return not is_date and (len(decided) >= 3 or has_date or (is_named and bool(decided)))

    def cells(self, column: int) -> list[str]:
        """Return a column with each person's value only once."""
        cells = self._excerpt.columns[column]
        if self.column is None:
            return cells
        return [
            cell for _, cell in dict.fromkeys(zip(self._excerpt.columns[self.column], cells, strict=True))
        ]

    def shared(self, column: int) -> dict[str, int]:
        """Return the values that at least `GROUP` people share, with their numbers."""
        if column == self.column or is_personal(self._excerpt.table.columns[column]):
            return {}
        return {cell: number for cell, number in Counter(self.cells(column)).items() if number >= GROUP}
