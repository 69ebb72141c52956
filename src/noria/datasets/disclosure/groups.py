"""Count the records that have several labels at once, such as F, North and I10."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from itertools import compress, count

Label = tuple[str, str]
"""The name of a field, which may be a column's, and the key of a value."""


@dataclass(frozen=True, slots=True)
class Matches:
    """The cells of one column in one block, and the keys of those that the result repeats."""

    column: str
    cells: list[str]
    keys: Mapping[str, str]


@dataclass(slots=True, eq=False)
class Group:
    """The records with all `found` labels, which are those that are cells. Counting stops at `enough`."""

    enough: float
    found: frozenset[Label] = frozenset()
    size: int = 0


@dataclass(slots=True)
class Groups:
    """The groups that a result may describe."""

    groups: dict[frozenset[Label], Group] = field(default_factory=dict)
    _fields: dict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    _unseen: dict[Label, list[Group]] = field(default_factory=lambda: defaultdict(list))
    _open: set[Group] = field(default_factory=set)

    def watch(self, labels: frozenset[Label], enough: float) -> Group:
        """Return the group of these labels, whose size will be exact below `enough`."""
        if labels not in self.groups:
            self.groups[labels] = Group(enough)
            for name, key in labels:
                self._fields[key].add(name)
                self._unseen[name, key].append(self.groups[labels])
        group = self.groups[labels]
        group.enough = max(group.enough, enough)
        return group

    def add_block(self, block: list[Matches], columns: Collection[str]) -> None:
        """Count the rows of a block of a table with these columns."""
        present: dict[Label, list[tuple[int, str]]] = defaultdict(list)
        for index, matches in enumerate(block):
            for cell, key in matches.keys.items():
                for name in self._fields.get(key, ()):
                    if name == matches.column or name not in columns:
                        present[name, key].append((index, cell))
        for label in present.keys() & self._unseen.keys():
            for group in self._unseen.pop(label):
                # No earlier row had this label.
                group.size = 0
                group.found |= {label}
                self._open.add(group)
        groups = [group for group in self._open if present.keys() >= group.found]
        rows = _find_rows(block, {label: present[label] for group in groups for label in group.found})
        for group in groups:
            group.size += len(set.intersection(*sorted((rows[label] for label in group.found), key=len)))
            if group.size >= group.enough:
                self._open.remove(group)


def _find_rows(block: list[Matches], spellings: dict[Label, list[tuple[int, str]]]) -> dict[Label, set[int]]:
    """Return the rows that have each label, given the columns and cells that spell it."""
    wanted: dict[int, dict[str, list[int]]] = defaultdict(dict)
    for places in spellings.values():
        for index, cell in places:
            wanted[index][cell] = []
    for index, rows in wanted.items():
        cells = block[index].cells
        for row in compress(count(), map(rows.__contains__, cells)):
            rows[cells[row]].append(row)
    return {
        label: set().union(*(wanted[index][cell] for index, cell in places))
        for label, places in spellings.items()
    }
