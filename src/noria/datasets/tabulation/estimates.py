"""Counts and means with their intervals, from the noisy integers of one owner or the sums of several.

A cell's noisy count is C + X, and its noisy sum is S + Y. X and Y have the same known distribution, so the
count's interval is its margin. The true scaled mean u = S / C lies within ±1, and

    (S + Y) / (C + X) - u = (Y - uX) / (C + X).

Y is symmetric with one peak, so |Y - uX| ≤ t + 1 is at least as likely as |Y - X| ≤ t. The 1 is for a uX
between two integers. The mean's margin is therefore that of twice as many draws, divided by the noisy count.
This is Fieller's construction for a ratio. It holds for cells of any size.

But a mean is shown only above a threshold, which a smaller cell passes only with a large X. Among the shown
means of such a cell, that margin would miss too often. X is log-concave, so at most 5 % of these counts pass
the threshold by more than the count's margin. Up to there, the interval is therefore the whole range.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise, product
from typing import Final, TypeAlias

from noria.datasets.tabulation.margins import margin
from noria.datasets.tabulation.question import (
    WEIGHT,
    BadTableAnswer,
    Grouping,
    MeanRange,
    TableQuestion,
    decode_answer,
)

COVERAGE: Final = 0.95
PRESENCE: Final = 0.999
"""A cell gets a mean only if its count exceeds the noise's margin at this coverage.

Tables have many empty cells. At 95 %, one in 40 of them would get a mean of pure noise.
"""
_SCALES_MAX: Final = 40
"""One draw exceeds this multiple of its scale with a probability below 1e-17."""

Level: TypeAlias = str | tuple[float, float] | None


@dataclass(frozen=True, slots=True)
class TableCell:
    """One group of people. Each interval covers the noise with at least 95 %, and not the sampling error.

    Attributes
    ----------
    levels
        For each column, a text, the lower and upper edge of an interval, or None for the rest.
    count
        The noisy number of people. It can be negative, so that sums of cells stay unbiased. Its interval
        always contains it, and reaches below 0 only for that purpose.
    mean
        The noisy mean of the clipped values. It and its bounds are None if the cell could be empty.
    """

    levels: dict[str, Level]
    count: int
    count_low: int
    count_high: int
    mean: float | None = None
    mean_low: float | None = None
    mean_high: float | None = None


@dataclass(frozen=True, slots=True)
class NoiseMargins:
    """Bounds on a table's noise, in the units of its integers.

    Attributes
    ----------
    count, ratio
        The margins of X and of Y - uX at `COVERAGE`.
    presence
        The margin of X at `PRESENCE`.
    """

    count: int
    ratio: int
    presence: int

    @property
    def informative(self) -> int:
        """The count above which a mean's interval is narrower than its range."""
        return self.presence + self.count


def noise_margins(question: TableQuestion, epsilons: Sequence[float]) -> NoiseMargins:
    """Return the margins for the sum of one answer at each epsilon."""
    scales = [question.sensitivity / epsilon for epsilon in epsilons]
    return NoiseMargins(margin(scales, COVERAGE), margin(2 * scales, COVERAGE) + 1, margin(scales, PRESENCE))


def read_answer(question: TableQuestion, epsilon: float, text: str) -> list[int]:
    """Return an owner's integers. Raise `BadTableAnswer` unless records and noise can give them."""
    integers = decode_answer(question, text)
    noise_max = _SCALES_MAX * question.sensitivity / epsilon
    for count, total in _pairs(question, integers):
        # A true count is not negative, and a true sum is within ±count. Each of the two integers has its own
        # noise.
        if count < -noise_max or abs(total) > count + 2 * noise_max:
            raise BadTableAnswer("the owner's table has a cell that no records can give: tell the owner")
    return integers


def estimate_cells(
    question: TableQuestion, integers: Sequence[int], margins: NoiseMargins, *, is_exact: bool = False
) -> tuple[TableCell, ...]:
    """Return the cells in their order. If the integers are exact, every cell with a person has a mean."""
    weight = WEIGHT if question.mean else 1
    columns = [grouping.column for grouping in question.by]
    combinations = product(*map(_levels, question.by))
    cells = []
    for levels, (count, total) in zip(combinations, _pairs(question, integers), strict=True):
        # Moving an interval's centre to the nearest possible value loses no possible value.
        centre = max(count, 0)
        shown = round(count / weight)
        # An interval without its own count looks like an error, and a wider one still covers the truth.
        low = min(shown, max(0, -((margins.count - centre) // weight)))
        high = max(shown, (centre + margins.count) // weight)
        mean: tuple[float, ...] = ()
        if question.mean and count > (0 if is_exact else margins.presence):
            error = margins.ratio / count if count > margins.informative else math.inf
            mean = _mean(question.mean, total / count, error)
        named = dict(zip(columns, levels, strict=True))
        cells.append(TableCell(named, shown, low, high, *mean))
    return tuple(cells)


def _pairs(question: TableQuestion, integers: Sequence[int]) -> list[tuple[int, int]]:
    if question.mean is None:
        return [(count, 0) for count in integers]
    return list(zip(integers[::2], integers[1::2], strict=True))


def _levels(grouping: Grouping) -> list[Level]:
    return [*grouping.texts, *pairwise(grouping.edges), None]


def _mean(ends: MeanRange, ratio: float, error: float) -> tuple[float, ...]:
    """Return the mean and its bounds in the column's unit, from a scaled mean and its margin."""
    centre = max(-1.0, min(1.0, ratio))
    error += 0.5 / WEIGHT  # The owner has rounded each person's scaled value.
    values = (
        ends.low + (scaled + 1) / 2 * (ends.high - ends.low)
        for scaled in (centre, centre - error, centre + error)
    )
    return tuple(float(max(ends.low, min(ends.high, value))) for value in values)
