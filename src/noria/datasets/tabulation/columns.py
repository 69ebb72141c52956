"""The columns of the public sample, against which both sides check a question before any record is read."""

from __future__ import annotations

import tempfile
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Final

from noria.datasets.errors import DataError
from noria.datasets.listing import CellMeaning, TableOffer
from noria.datasets.tables.forms import form_of, shown_mark
from noria.datasets.tables.reading import read_tables
from noria.datasets.tabulation.numbers import NumberReader, choose_reader
from noria.datasets.tabulation.question import BadQuestion, TableQuestion
from noria.datasets.tabulation.rows import plain

TEXT_BYTES_MAX: Final = 64 << 20
"""The most text of an unpacked sample, with eight bytes for each cell, as `publish` allows it."""


@dataclass(frozen=True)
class SampleColumns:
    """The columns of the public sample, each with its different strings in their order and as written.

    A column whose name occurs twice has no entry, and is among the `repeated`. `decimal` and `values` are
    those of the `TableOffer`.
    """

    texts: Mapping[str, tuple[str, ...]]
    decimal: str = ""
    values: Mapping[str, Mapping[str, CellMeaning]] = field(default_factory=dict)
    repeated: tuple[str, ...] = ()

    @cached_property
    def readers(self) -> dict[str, NumberReader]:
        """The reader of each column that can have edges or a mean."""
        shown = shown_mark((texts, form_of(texts)) for texts in self.texts.values())
        return {
            column: reader
            for column, texts in self.texts.items()
            if (reader := choose_reader(texts, self.values.get(column, {}), self.decimal, shown))
        }

    def check(self, question: TableQuestion, result_bytes: int) -> dict[str, NumberReader]:
        """Return the reader of each column with edges or a mean, or raise `BadQuestion`."""
        question.check_size(result_bytes)
        for grouping in question.by:
            self._texts_of(grouping.column)
        numeric = [grouping.column for grouping in question.by if grouping.edges]
        if question.mean:
            numeric.append(question.mean.column)
        return {column: self._reader(column) for column in numeric}

    def _texts_of(self, column: str) -> tuple[str, ...]:
        if column not in self.texts:
            names = ", ".join(f"{name!a:.40}" for name in list(self.texts)[:30])
            raise BadQuestion(f"the sample has no column {column!a:.40}, or has it twice: use one of {names}")
        return self.texts[column]

    def _reader(self, column: str) -> NumberReader:
        if column not in self.readers:
            form = form_of(self._texts_of(column))
            raise BadQuestion(
                f"the sample's column {column!a:.40} holds {form.describe()}, and edges and means need "
                "numbers: group by its texts, or use another column"
            )
        return self.readers[column]


def offered_columns(offer: TableOffer, content: bytes) -> SampleColumns:
    """Read the sample's file for tables, with the owner's declarations, or raise `DataError`."""
    columns = read_columns(offer.file, content)
    values = {plain(column): offer.values[column] for column in sorted(offer.values)}
    if unknown := values.keys() - columns.texts.keys():
        raise DataError(f"the sample has no column {min(unknown)!a:.40}: correct it in [tables.values]")
    return replace(columns, decimal=offer.decimal, values=values)


def read_columns(name: str, content: bytes) -> SampleColumns:
    """Read the sample's file `name`. Raise `DataError` unless it holds one table of a sample's size."""
    header: list[str] = []
    texts: dict[int, dict[str, None]] = {}
    size = 0
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "sample")
        path.write_bytes(content)
        for table in read_tables(name, path):
            if header and table.columns:
                raise DataError(f"the sample's file {name!a:.80} holds several tables: keep only one")
            for block in table.blocks:
                for index, cells in enumerate(block):
                    size += sum(map(len, cells)) + 8 * len(cells)
                    if size > TEXT_BYTES_MAX:
                        raise DataError(f"the sample's file {name!a:.80} has too many lines for a sample")
                    texts.setdefault(index, {}).update(dict.fromkeys(cells))
            # JSON has no header: its keys become columns while the blocks are read, so take them afterwards.
            header = header or table.columns
    header = list(map(plain, header))
    counts = Counter(header)
    return SampleColumns(
        {column: tuple(texts.get(index, ())) for index, column in enumerate(header) if counts[column] == 1},
        # Spreadsheets often add empty columns without a name, which nobody would ask about.
        repeated=tuple(column for column, count in counts.items() if column and count > 1),
    )
