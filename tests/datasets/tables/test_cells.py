"""The fast splitting and searching of cells agree with Python's."""

import csv
import io
import random
from collections import Counter

import pytest

from noria._core import Cells, RowFinder


def test_any_text_is_split_as_the_csv_module_does():
    chance = random.Random(1)
    for _ in range(5_000):
        text = "".join(chance.choices('ab ,,;""\n\né𝄞\0', k=chance.randrange(25)))
        rows = list(csv.reader(io.StringIO(text)))
        width = max([2, *map(len, rows)])
        expected = [(*row, *[""] * (width - len(row))) for row in rows]
        cells = Cells.parse(text, ",", 2)
        assert list(map(cells.row, range(cells.height))) == expected, text
        assert list(zip(*map(cells.column, range(cells.width)), strict=True)) == expected, text


def test_a_finder_counts_rows_without_regard_to_capitals_and_blanks():
    chance = random.Random(1)
    words = ["a", " A", "b ", "", " ", "ab", "Straße", "STRASSE", "é", "É\u00a0"]
    columns = [chance.choices(words, k=2_000) for _ in range(3)]
    plain = [[cell.strip().casefold() for cell in cells] for cells in columns]
    rows = list(zip(plain[2], plain[0], strict=True))
    values = [*dict.fromkeys(rows), ("c", "a")]
    finder = RowFinder([2, 0], Cells(list(zip(*values, strict=True))), 1)
    assert finder.add(Cells(columns)) == [(rows.index(value), n) for n, value in enumerate(values[:-1])]
    assert finder.add(Cells(columns)) == []
    assert finder.counts() == [2 * Counter(rows)[value] for value in values]


def test_what_lies_beyond_the_cells_is_empty_or_an_error():
    cells = Cells([["a\ud800"], ["b"]])
    assert cells.column(2**64 - 1) == [""]
    assert RowFinder([7], Cells([[""]]), 1).add(cells) == [(0, 0)]
    with pytest.raises(IndexError):
        cells.row(1)
    with pytest.raises(ValueError, match="ASCII"):
        Cells.parse("é", "é", 1)
