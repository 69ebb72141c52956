"""Show an invented sample to its owner, with all that it takes from the data."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from noria.datasets.readable import visible
from noria.datasets.samples.invention import InventedSample
from noria.datasets.samples.people import GROUP
from noria.datasets.samples.writing import Invented

ROWS: Final = 5


def preview(sample: InventedSample) -> list[str]:
    """Return lines with each table's header, its first rows, and the values that come from the data."""
    return [
        visible(line)
        for name, tables in sample.tables.items()
        for table in tables
        for line in _describe(f"{name} {table.table.name}".strip(), table)
    ]


def _describe(name: str, invented: Invented) -> Iterator[str]:
    table = invented.table
    yield f"{name}: {len(invented.rows)} invented records"
    rows = [table.columns] * table.has_header + invented.rows[:ROWS]
    widths = [max(map(len, cells)) for cells in zip(*rows, strict=True)]
    for row in rows:
        yield "  " + "  ".join(map(str.ljust, row, widths)).rstrip()
    if any(invented.taken):
        yield f"from the data, each shared by at least {GROUP} records:"
    for column, values in zip(table.columns, invented.taken, strict=False):
        if values:
            yield f"  {column}: {' | '.join(values)}"
