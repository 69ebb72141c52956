"""Count the records into the exact integers of a table. Only `noise` may pass them on.

One person changes the integers by at most the question's sensitivity, for three reasons. `rows` reads each
row by itself. How a number is read follows from the public sample and rules. And `RowHistogram` adds a row
to at most one cell, with a term that it clips as an integer.
"""

from __future__ import annotations

from pathlib import Path

from noria._core import Cells, RowHistogram
from noria.datasets.tables.forms import NumberForm
from noria.datasets.tabulation.columns import SampleColumns
from noria.datasets.tabulation.numbers import NumberReader
from noria.datasets.tabulation.question import WEIGHT, TableQuestion
from noria.datasets.tabulation.rows import open_rows, plain


def exact_integers(question: TableQuestion, path: Path, sample: SampleColumns) -> list[int]:
    """Return the answer without noise, for a question that `sample.check` has accepted.

    Raises
    ------
    UnfitRecords
        Never for a file that `check_records` has accepted, unless its disk fails.
    """
    with open_rows(path, list(sample.texts)) as rows:
        width = max(rows.positions.values()) + 1
        translated: list[tuple[int, NumberReader]] = []

        def reading(column: str, *, as_number: bool) -> tuple[int, NumberForm]:
            reader = sample.readers.get(column)
            if reader and as_number and not reader.is_plain:
                translated.append((rows.positions[column], reader))
                return width + len(translated) - 1, NumberForm("number")
            return rows.positions[column], reader.form if reader else NumberForm("number")

        axes = [
            (*reading(by.column, as_number=bool(by.edges)), by.edges, list(map(plain, by.texts)))
            for by in question.by
        ]
        mean = question.mean
        summand = (*reading(mean.column, as_number=True), mean.low, mean.high, WEIGHT) if mean else None
        histogram = RowHistogram(axes, summand)
        for cells in rows.blocks:
            histogram.add(_with_numbers(cells, width, translated) if translated else cells)
    if mean is None:
        return [count for count, _ in histogram.bins()]
    return [integer for count, total in histogram.bins() for integer in (WEIGHT * count, total)]


def _with_numbers(cells: Cells, width: int, translated: list[tuple[int, NumberReader]]) -> Cells:
    """Return the first `width` columns, and then each reader's values as plain numbers."""
    columns = [cells.column(position) for position in range(width)]
    filled = set(cells.filled_rows())
    for position, reader in translated:
        # A blank row must stay blank, as it is no person. A person's missing value becomes the word None.
        values = enumerate(reader.read(cells, position))
        columns.append([repr(value) if row in filled else "" for row, value in values])
    return Cells(columns)
