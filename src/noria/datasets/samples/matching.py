"""Find, in one pass over the data, the values and the rows that it shares with a sample.

To compare all pairs of rows would take too long. Two rows are compared only if they agree on a **key**: a few
columns that seldom agree by chance. A copy is found as long as one key is unchanged.
"""

from __future__ import annotations

import random
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import compress, count
from operator import eq
from typing import Any, Final, TypeAlias

from noria.datasets.samples.excerpt import Place
from noria.datasets.tables.table import Block

PROBES_MAX: Final = 1_000
COUNT_MAX: Final = 50
"""A value is counted only this far. The excerpt gives the frequency of a commoner one."""
LOOKUPS: Final = 4_000_000
COMPARISONS: Final = 50_000
"""Beyond the fewest keys, a pass looks up this many rows, and compares this many pairs."""
KEYS: Final = (4, 48)

Agreement: TypeAlias = tuple[bool, ...]
"""For each column, whether two rows are equal there."""


class Column:
    """Counts a column's values in the data: the sample's, and two kinds of control.

    Attributes
    ----------
    probes
        Values of the data. How often they recur shows how often an honest value is in the data.
    decoys
        The sample's values with another last digit. They are in the data if its numbers lie close together.
    """

    def __init__(self, cells: list[str], head: list[str]) -> None:
        self.cells = cells
        self.probes = head[:PROBES_MAX]
        different = set(cells)
        self.decoys = {decoy for cell in list(dict.fromkeys(cells))[:PROBES_MAX] for decoy in _decoys(cell)}
        self.counts: Counter[str] = Counter()
        self._wanted = different | self.decoys | set(self.probes)

    def add(self, cells: list[str]) -> None:
        """Count more cells of the data."""
        if self._wanted:
            found = list(filter(self._wanted.__contains__, cells))
            self.counts.update(found)
            self._wanted -= {cell for cell in set(found) if self.counts[cell] >= COUNT_MAX}

    def hit_rate(self, prior: float) -> float:
        """Return the chance that an invented value is in the data. `prior` counts as that many more hits."""
        recurring = sum(self.counts[probe] > 1 for probe in self.probes)
        present = sum(self.counts[decoy] > 0 for decoy in self.decoys)
        return min(1.0, max((recurring + prior) / len(self.probes), present / (len(self.decoys) or 1)))


def _decoys(cell: str) -> Iterator[str]:
    if found := re.search(r"[0-9](?=[^0-9]*$)", cell[-40:]):
        at = len(cell) - len(cell[-40:]) + found.start()
        for step in (3, 7):
            yield f"{cell[:at]}{(int(found[0]) + step) % 10}{cell[at + 1 :]}"


class Matching:
    """Compares the columns of a sample with those of about `size` rows, which begin with `head`.

    Attributes
    ----------
    matches
        For a row of the sample and each way to agree with it: how many records do, and the first.
    """

    def __init__(self, sample: Block, head: Block, size: int) -> None:
        self.columns = [Column(cells, first) for cells, first in zip(sample, head, strict=True)]
        self.rows = list(zip(*sample, strict=True))
        self.count = 0
        self.matches: dict[int, dict[Agreement, tuple[int, Place]]] = {}
        fewest, most = KEYS
        number = max(fewest, min(most, LOOKUPS // (size + 50 * len(self.rows))))
        self._hits_max = max(20, COMPARISONS // (number * len(self.rows)))
        chances = [_collision_rate(cells + first) for cells, first in zip(sample, head, strict=True)]
        keys = _choose_keys(chances, self._hits_max / 8 / size, number)
        self._indexes = {key: _index(sample, key) for key in keys}
        self._hits: Counter[tuple[tuple[int, ...], Any]] = Counter()

    def add(self, block: Block, places: Sequence[Place] | Place) -> None:
        """Compare more rows of the data. `places` has each row's place, or the first one's."""
        self.count += len(block[0])
        for column, cells in zip(self.columns, block, strict=True):
            column.add(cells)
        for theirs, ours in sorted(self._candidates(block)):
            agreement = tuple(map(eq, self.rows[ours], [cells[theirs] for cells in block]))
            known = self.matches.setdefault(ours, {})
            number, place = known.get(agreement) or (0, _place(places, theirs))
            known[agreement] = number + 1, place

    def _candidates(self, block: Block) -> set[tuple[int, int]]:
        pairs: set[tuple[int, int]] = set()
        for key, index in self._indexes.items():
            if not index:
                continue
            for theirs in compress(count(), map(index.__contains__, _values(block, key))):
                value = next(iter(_values([[block[each][theirs]] for each in key], range(len(key)))))
                pairs.update((theirs, ours) for ours in index.get(value, ()))
                self._hits[key, value] += 1
                if self._hits[key, value] >= self._hits_max:
                    index.pop(value, None)
        return pairs


def _place(places: Sequence[Place] | Place, row: int) -> Place:
    if isinstance(places, tuple):
        return places[0], places[1] + row
    return places[row]


def _values(block: Block, key: Sequence[int]) -> Any:
    return block[key[0]] if len(key) == 1 else zip(*(block[each] for each in key), strict=True)


def _index(sample: Block, key: tuple[int, ...]) -> dict[Any, list[int]]:
    index: dict[Any, list[int]] = {}
    for row, value in enumerate(_values(sample, key)):
        if len(rows := index.setdefault(value, [])) < 20:
            rows.append(row)
    return index


def equal_pairs(values: Any) -> int:
    """Return how many pairs of these values are equal."""
    return sum(number * (number - 1) for number in Counter(values).values()) // 2


def _collision_rate(cells: list[str]) -> float:
    return (2 * equal_pairs(cells) + 1) / len(cells) ** 2


def _choose_keys(chances: list[float], enough: float, number: int) -> list[tuple[int, ...]]:
    """Cut orders of the columns into keys. The first order begins with those that people leave unchanged."""
    order = sorted(range(len(chances)), key=chances.__getitem__, reverse=True)
    keys: dict[tuple[int, ...], None] = {}
    shuffler = random.Random(0)
    for _ in range(number):
        key = []
        chance = 1.0
        for column in order:
            key.append(column)
            chance *= chances[column]
            if chance <= enough:
                keys[tuple(sorted(key))] = None
                key = []
                chance = 1.0
        shuffler.shuffle(order)
    return list(keys)[:number] or [tuple(range(len(chances)))]
