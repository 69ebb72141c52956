"""The table that a researcher gets: its forms for people and programs, and the pooling of several."""

from __future__ import annotations

import csv
import io
import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import asdict, dataclass
from decimal import ROUND_CEILING, ROUND_FLOOR, ROUND_HALF_EVEN, Decimal
from functools import cached_property
from typing import Any, Final

from noria.datasets.errors import DataError
from noria.datasets.tabulation.estimates import (
    COVERAGE,
    NoiseMargins,
    TableCell,
    estimate_cells,
    noise_margins,
)
from noria.datasets.tabulation.labels import REST, column_label, level_label, program_heading, program_label
from noria.datasets.tabulation.question import WEIGHT, TableQuestion

POOLED: Final = "(pooled)"
"""The label of a pooled table. No data set can have this name."""
_COUNTS: Final = ("count", "count_low", "count_high")
_MEANS: Final = ("mean", "mean_low", "mean_high")
_DATA_SET: Final = "data_set"
_TAKEN: Final = (_DATA_SET, *_COUNTS, *_MEANS)


@dataclass(frozen=True, repr=False)
class NoisyTable:
    """Counts and means with their uncertainty. `ask_table`, `try_table` and `pool_tables` return these.

    Print it, read its `cells`, or pass `rows` to ``pandas.DataFrame``.

    Attributes
    ----------
    integers
        The owner's answer, or the sums of several answers.
    epsilons
        The epsilon of each answer, by the id of its data set.
    is_sample
        Whether it counts a public sample exactly. The intervals then show what the noise would do.
    """

    question: TableQuestion
    integers: tuple[int, ...]
    epsilons: Mapping[str, float]
    is_sample: bool = False

    @cached_property
    def _margins(self) -> NoiseMargins:
        return noise_margins(self.question, list(self.epsilons.values()))

    @cached_property
    def cells(self) -> tuple[TableCell, ...]:
        """Every combination of levels. The columns are sorted by name, and the last varies fastest."""
        return estimate_cells(self.question, self.integers, self._margins, is_exact=self.is_sample)

    def rows(self) -> list[dict[str, Any]]:
        """Return each cell's labels and numbers by their headings. Unlike in `to_csv`, strings are bare."""
        return _rows(self, _program_labels)

    def to_csv(self) -> str:
        """Return the table as CSV."""
        return _csv(_rows(self, _labels))

    def to_dict(self) -> dict[str, Any]:
        """Return the table as JSON values."""
        return {
            "question": self.question.arguments,
            "is_sample": self.is_sample,
            "epsilons": dict(self.epsilons),
            "coverage": COVERAGE,
            "cells": [asdict(cell) for cell in self.cells],
        }

    def describe_noise(self) -> list[str]:
        """Return sentences that give the size of the noise, and say what the intervals cover."""
        margins = self._margins
        mean = self.question.mean
        people = math.ceil(margins.count / (WEIGHT if mean else 1))
        lines = ["These are the sample's exact numbers, not the records'."] if self.is_sample else []
        lines.append(f"Noise moves a count by up to {people:,} in {COVERAGE:.0%} of cases.")
        if mean:
            error = (margins.ratio / (100 * WEIGHT) + 0.5 / WEIGHT) * (mean.high - mean.low) / 2
            lines += [
                f"It moves a mean of 100 people by up to {error:.3g}, and that of more people by less.",
                f"An answer has a mean only from a count of about {margins.presence / WEIGHT:,.0f}.",
                f"Up to about {margins.informative / WEIGHT:,.0f}, its interval is the whole range.",
                f"Values are clipped to [{mean.low}, {mean.high}]. People without one are not counted.",
            ]
        if mean or any(grouping.edges for grouping in self.question.by):
            lines.append("A value such as <5 counts as missing, unless the owner's rules give it a number.")
        lines.append("The intervals cover the noise only, and no sampling error.")
        if self.question.by:
            lines.append(f"{REST} holds all unlisted and missing values.")
        return lines

    def describe_cells(self) -> str:
        """Return the cells as aligned text."""
        interval = f"{COVERAGE:.0%} interval"
        rows = [[*_labels(self.cells[0]), "count", interval]]
        if mean := self.question.mean:
            rows[0] += [f"mean {column_label(mean.column, ())}", interval]
        for cell in self.cells:
            counts = [f"{cell.count:,}", f"{cell.count_low:,} to {cell.count_high:,}"]
            rows.append([*_labels(cell).values(), *counts, *(_mean_texts(cell) if mean else ())])
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        aligners = [str.ljust if n < len(self.question.by) else str.rjust for n in range(len(widths))]
        return "\n".join(
            "  ".join(align(text, width) for align, text, width in zip(aligners, row, widths, strict=True))
            for row in rows
        )

    def __repr__(self) -> str:
        return "\n".join([self.describe_cells(), *self.describe_noise()])


def pool_tables(tables: Mapping[str, NoisyTable] | Iterable[NoisyTable]) -> NoisyTable:
    """Return the table of all the owners' people together. The owners' epsilons may differ.

    It adds the owners' integers, so a cell that is too small for a mean at each owner still contributes.
    Somebody who is in two data sets counts twice.

    Raises
    ------
    DataError
        If there is no table, the questions differ, a data set occurs twice, or only some are of samples.
    """
    parts = list(tables.values() if isinstance(tables, Mapping) else tables)
    if not parts or not all(isinstance(part, NoisyTable) for part in parts):
        raise DataError("pool_tables needs at least one table, and only tables: pass the result of ask_table")
    first = parts[0]
    if any(part.question != first.question for part in parts):
        raise DataError("the tables answer different questions: ask every owner the same one")
    if any(part.is_sample != first.is_sample for part in parts):
        raise DataError("some of the tables count invented samples: pool only the results of ask_table")
    epsilons = {data_set: epsilon for part in parts for data_set, epsilon in part.epsilons.items()}
    if len(epsilons) < sum(len(part.epsilons) for part in parts):
        raise DataError("a data set occurs twice, and its people would count twice: pool each once")
    sums = tuple(map(sum, zip(*(part.integers for part in parts), strict=True)))
    return NoisyTable(first.question, sums, epsilons, first.is_sample)


def with_pooled(tables: Mapping[str, NoisyTable]) -> dict[str, NoisyTable]:
    """Return the tables by label. If there are several, their pooled table follows."""
    return {**tables, POOLED: pool_tables(tables)} if len(tables) > 1 else dict(tables)


def labelled_csv(tables: Mapping[str, NoisyTable]) -> str:
    """Return tables for one question as one CSV. If there are several, a first column tells them apart."""
    if len(tables) == 1:
        return next(iter(tables.values())).to_csv()
    return _csv(
        [
            {_DATA_SET: label if label == POOLED else level_label(label)} | row
            for label, table in tables.items()
            for row in _rows(table, _labels)
        ]
    )


def _rows(table: NoisyTable, labels: Callable[[TableCell], dict[str, str]]) -> list[dict[str, Any]]:
    numbers = _COUNTS + _MEANS if table.question.mean else _COUNTS
    return [labels(cell) | {name: getattr(cell, name) for name in numbers} for cell in table.cells]


def _labels(cell: TableCell) -> dict[str, str]:
    return {column_label(column, _TAKEN): level_label(level) for column, level in cell.levels.items()}


def _program_labels(cell: TableCell) -> dict[str, str]:
    return {program_heading(column, _TAKEN): program_label(level) for column, level in cell.levels.items()}


def _csv(rows: list[dict[str, Any]]) -> str:
    text = io.StringIO()
    writer = csv.DictWriter(text, list(rows[0]), lineterminator="\n")
    writer.writeheader()
    writer.writerows(rows)
    return text.getvalue()


def _mean_texts(cell: TableCell) -> list[str]:
    """Show two digits of the interval's width. The bounds are rounded outwards, so they still cover."""
    if cell.mean is None or cell.mean_low is None or cell.mean_high is None:
        return ["-", "-"]
    width = max(cell.mean_high - cell.mean_low, math.ulp(cell.mean))
    step = Decimal(1).scaleb(min(0, Decimal(width).adjusted() - 1))
    mean = Decimal(repr(cell.mean)).quantize(step, ROUND_HALF_EVEN)
    low = Decimal(repr(cell.mean_low)).quantize(step, ROUND_FLOOR)
    high = Decimal(repr(cell.mean_high)).quantize(step, ROUND_CEILING)
    return [f"{mean:z,f}", f"{low:z,f} to {high:z,f}"]
