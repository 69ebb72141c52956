"""Tell the columns that identify people, and the values that a whole group shares."""

from __future__ import annotations

import random
import re
from collections import Counter
from collections.abc import Collection
from typing import Final

from noria.datasets.samples.excerpt import Excerpt
from noria.datasets.tables.forms import is_missing

GROUP: Final = 10
"""A value that this many people share describes none of them."""
COLUMNS_MAX: Final = 30
"""Only the first columns are searched for a person's number that no header reveals."""

_PEOPLE: Final = "patient|subject|person|participant|respondent|customer|client|user|member|employee|student"
_KEY: Final = re.compile(
    rf"({_PEOPLE}|case)?(id|key|no|nr|number)|{_PEOPLE}|mrn|ssn|nhs(no|number)?|[ep]id|usubjid|"
    r"(pat|patienten|fall|vers|versicherten|kunden|personal)(id|nr|nummer)|pseudonym"
)
_NAME: Final = re.compile(
    rf"({_PEOPLE}|first|last|full|given|family|sur|fore|maiden|vor|nach)?name|nom|e?mail(address)?|"
    r"(tele)?phone(number)?|mobile|address|street|dob|born|birth(day|date)?|dateofbirth"
)
_FULL_NAME: Final = re.compile(r"\s*[^\W\d_]+(?:[ ,.'-]+[^\W\d_]+){1,3}\.?\s*")
_FLAGS: Final = frozenset(("0", "1", "y", "n", "yes", "no", "true", "false", "ja", "nein"))
_ROWS: Final = 40
"""So many of a value's rows show whether they are those of a few people."""


def is_key(column: str) -> bool:
    """Return whether a header names a person's number."""
    return bool(_KEY.fullmatch(re.sub(r"[\W_]", "", column.lower())))


def is_personal(column: str) -> bool:
    """Return whether a header names something that identifies a person."""
    return is_key(column) or bool(_NAME.fullmatch(re.sub(r"[\W_]", "", column.lower())))


def _is_flag(cells: Collection[str]) -> bool:
    """Return whether a column says only yes or no, as one called ``student`` or ``email`` may."""
    return all(is_missing(cell) or cell.strip().lower() in _FLAGS for cell in set(cells))


def are_names(texts: Collection[str]) -> bool:
    """Return whether different texts are mostly a few words with capitals, like people's names."""
    named = sum(text.istitle() and bool(_FULL_NAME.fullmatch(text)) for text in texts)
    return len(texts) >= GROUP and named > 0.7 * len(texts)


def doubt_headers(excerpt: Excerpt) -> list[str]:
    """Return warnings of headers that may tell of a person. Every sample shows them."""
    names = excerpt.table.columns
    measured = [name for name, form in zip(names, excerpt.forms, strict=False) if form.kind == "number"]
    if len(measured) >= len(names) - 2 and are_names(measured):
        return ["the sample shows the headers, which look like names: rename any column that names a person"]
    stems = [name.rpartition("_")[0] for name in names]
    counts = Counter(filter(None, stems))
    for name, stem, cells in zip(names, stems, excerpt.columns, strict=False):
        ones = cells.count("1") + cells.count("True")
        if counts[stem] > 2 and 0 < ones < GROUP * excerpt.share and len(set(cells)) == 2:
            return [
                f"the sample shows the header {name!r:.40}, which fits fewer than {GROUP} records: drop it"
            ]
    return []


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
            if not 1 < sizes[index] <= 0.7 * len(columns[index]) or _is_flag(columns[index]):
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
        counts = Counter(self.cells(column))
        common = {cell: number for cell, number in counts.items() if number >= GROUP}
        is_named = is_personal(self._excerpt.table.columns[column]) and not _is_flag(counts)
        if column == self.column or are_names(counts) or is_named:
            return {}
        if self.column is None:
            for cell in self._held_by_few(column, common):
                del common[cell]
        return common

    def _held_by_few(self, column: int, common: dict[str, int]) -> set[str]:
        """Return the values whose rows are much alike in another column, as one person's rows are in age."""
        cells = self._excerpt.columns[column]
        rows: dict[str, list[int]] = {cell: [] for cell, number in common.items() if 4 * number < len(cells)}
        order = random.Random(0).sample(range(len(cells)), len(cells))
        for row in order:
            if cells[row] in rows and len(rows[cells[row]]) < _ROWS:
                rows[cells[row]].append(row)
        found = set()
        for others in self._excerpt.columns[:COLUMNS_MAX] if rows else ():
            if len(set(cells)) == len(set(others)) == len(set(zip(cells, others, strict=True))):
                continue  # The column itself, or its translation.
            usual = [len({others[row] for row in order[:size]}) for size in range(_ROWS + 1)]
            counts = Counter(others)
            for cell, some in rows.items():
                seen = {others[row] for row in some}
                are_alike = usual[len(some)] >= max(6, 3 * len(seen))
                is_pair = len(seen) == 1 and counts[min(seen)] < 2 * common[cell]
                if (are_alike or is_pair) and not all(map(is_missing, seen)):
                    found.add(cell)
        return found
