"""Count in one pass over the data how many records have each value that a result repeats."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from datetime import datetime
from itertools import compress
from pathlib import Path
from typing import Final

from noria.datasets.disclosure.groups import Groups, Matches
from noria.datasets.disclosure.phrases import number_key, text_key
from noria.datasets.sample import list_files
from noria.datasets.tables.forms import Form, form_of
from noria.datasets.tables.reading import read_tables
from noria.datasets.tables.table import Table

SEEN_CELLS_MAX: Final = 300_000
"""The different cells of a table that stay in memory, so that they are parsed only once."""

_TIME: Final = re.compile(r"[T ]\d\d?:\d\d[^\0]*")


@dataclass(slots=True)
class Search:
    """What to count.

    Attributes
    ----------
    phrases
        The keys of the texts to look for in every column.
    words, numbers, dates
        What to look for only in the columns that the question uses. A date is a day, a month or a year.
    needs_ends
        Whether to find the smallest and largest numbers of these columns.
    """

    smallest_group: int
    uses: Callable[[str], bool]
    phrases: set[str] = field(default_factory=set)
    words: set[str] = field(default_factory=set)
    numbers: set[float] = field(default_factory=set)
    dates: set[str] = field(default_factory=set)
    needs_ends: bool = False
    groups: Groups = field(default_factory=Groups)


@dataclass(slots=True)
class Column:
    """What the columns of one name hold.

    Attributes
    ----------
    counts
        The records with each key that was searched, and with each of the `ends`.
    ends
        The `smallest_group` lowest and highest different numbers, in order.
    """

    name: str
    is_used: bool = False
    counts: Counter[str] = field(default_factory=Counter)
    ends: list[float] = field(default_factory=list)

    def count_ends(self, low: float, high: float) -> int:
        """Count the records from `low` to `high`. With one open end, a small answer is exact."""
        return sum(self.counts[number_key(value)] for value in self.ends if low <= value <= high)


@dataclass(slots=True)
class Census:
    """The columns by name, and the number of rows of each table."""

    columns: dict[str, Column] = field(default_factory=dict)
    rows: list[int] = field(default_factory=list)


def take_census(data: Path, search: Search) -> Census:
    """Read all files of the data, and fill the search's groups. Raises `DataError` or `OSError`."""
    census = Census()
    for name, path in list_files(data).items():
        for table in read_tables(name, path):
            _count_table(census, table, search)
    return census


def _count_table(census: Census, table: Table, search: Search) -> None:
    used = set(filter(search.uses, table.columns))
    names = set(table.columns)
    room = SEEN_CELLS_MAX // (len(used or names) or 1)
    has_caseless = not all(map(str.islower, search.phrases))
    readers: list[_Reader] = []
    rows = 0
    for name in table.columns:
        census.columns.setdefault(name, Column(name))
    for block in table.blocks:
        for index in range(len(readers), len(block)):
            name = table.columns[index] if index < len(table.columns) else f"column {index + 1}"
            column = census.columns.setdefault(name, Column(name))
            # A script that names no column takes them by position, or takes all.
            column.is_used |= name in used or not used
            readers.append(_Reader(column, search, room, has_caseless))
        matches = [
            match for reader, cells in zip(readers, block, strict=False) for match in reader.read(cells)
        ]
        search.groups.add_block(matches, names)
        rows += len(block[0]) if block else 0
    census.rows.append(rows)


@dataclass(slots=True)
class _Reader:
    """Counts one column of one table. `watched` has the keys of those `seen` cells that matter."""

    column: Column
    search: Search
    room: int
    has_caseless: bool
    form: Form = field(default_factory=lambda: Form("empty"))
    seen: set[str] = field(default_factory=set)
    watched: dict[str, tuple[str, ...]] = field(default_factory=dict)

    def read(self, cells: list[str]) -> list[Matches]:
        """Count a block's cells, and return those that can be the labels of groups."""
        joined = "\0".join(cells)
        matches = [self._read_texts(cells, joined)]
        if not self.column.is_used:
            return []
        if self.form.kind == "empty":
            self.form = form_of(cells)
        if self.form.kind == "date":
            if self.search.dates:
                self._read_dates(cells, joined)
        elif self.search.needs_ends and self.form.kind == "number":
            matches.append(self._read_numbers(cells))
        return [match for match in matches if match.keys]

    def _read_texts(self, cells: list[str], joined: str) -> Matches:
        search = self.search
        folded = joined.casefold()
        if not (self.has_caseless or folded.islower()) or not search.phrases:
            return Matches(self.column.name, cells, {})
        if folded != joined and len(parts := folded.split("\0")) == len(cells):
            cells = parts
        elif folded != joined:
            cells = list(map(text_key, cells))
        has_spaces = " " in folded
        if has_spaces and (" \0" in folded or "\0 " in folded or folded != folded.strip()):
            cells = list(map(str.strip, cells))
        found = search.phrases.intersection(cells)
        self._count(found, cells)
        if has_spaces and search.words and self.column.is_used:
            words = " ".join(cell for cell in cells if " " in cell).replace(",", " ").split()
            self._count(search.words.intersection(words), words)
        return Matches(self.column.name, cells, {key: key for key in found})

    def _count(self, keys: set[str], cells: list[str]) -> None:
        counts = self.column.counts
        if rare := {key for key in keys if counts[key] < self.search.smallest_group}:
            counts.update(filter(rare.__contains__, cells))

    def _find_new(self, cells: Iterable[str]) -> list[str]:
        if len(self.seen) > self.room:
            self.seen.clear()
            self.watched.clear()
        new = set(cells) - self.seen
        self.seen |= new
        return list(new)

    def _count_watched(self, tally: Counter[str]) -> set[str]:
        found = tally.keys() & self.watched.keys()
        for cell in found:
            for key in self.watched[cell]:
                self.column.counts[key] += tally[cell]
        return found

    def _read_numbers(self, cells: list[str]) -> Matches:
        tally = Counter(cells)
        if new := self._find_new(tally):
            values = self._parse_numbers(new)
            ends = self._move_ends(values)
            wanted = ends | self.search.numbers.intersection(values)
            for cell, value in compress(zip(new, values, strict=True), map(wanted.__contains__, values)):
                self.watched[cell] = (number_key(value),)
        return Matches(
            self.column.name, cells, {cell: self.watched[cell][0] for cell in self._count_watched(tally)}
        )

    def _parse_numbers(self, cells: list[str]) -> list[float]:
        """Return NaN for each cell that is no number."""
        if self.form.parse("1.234") == 1.234:
            try:
                return list(map(float, cells))
            except ValueError:
                pass
        return [value if isinstance(value, float) else math.nan for value in map(self.form.parse, cells)]

    def _move_ends(self, values: list[float]) -> set[float]:
        """Take new values into the column's ends, and forget the counts of those that they push out."""
        column = self.column
        size = self.search.smallest_group
        ordered = sorted({*column.ends, *filter(math.isfinite, values)})
        ends = {*ordered[:size], *ordered[-size:]}
        if lost := set(map(number_key, set(column.ends) - ends - self.search.numbers)):
            self.watched = {cell: keys for cell, keys in self.watched.items() if keys[0] not in lost}
            for key in lost:
                del column.counts[key]
        column.ends = sorted(ends)
        return ends

    def _read_dates(self, cells: list[str], joined: str) -> None:
        tally = Counter(_TIME.sub("", joined).split("\0") if ":" in joined else cells)
        for cell in self._find_new(tally):
            if isinstance(day := self.form.parse(cell.rstrip(",")), datetime):
                text = day.date().isoformat()
                if keys := self.search.dates.intersection((text, text[:7], number_key(day.year))):
                    self.watched[cell] = tuple(keys)
        self._count_watched(tally)
