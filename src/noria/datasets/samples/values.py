"""Invent the cells of one column from what whole groups of its records share."""

from __future__ import annotations

import math
import random
import string
from collections import Counter
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Final

from noria.datasets.samples.people import GROUP
from noria.datasets.tables.forms import DateForm, Form, NumberForm, is_missing, shape_of

CATEGORIES_MAX: Final = 30
"""If a column has at most so many shared values, the sample has each of them."""
FREE_MIN: Final = 5
"""A column needs so many different values to be of use."""
STRAY: Final = "other text"
"""Stands for rare texts in a column of numbers or dates."""

_EPOCH: Final = datetime(1970, 1, 1)
_DAY: Final = 86_400
_ALPHABETS: Final = {"9": string.digits, "A": string.ascii_uppercase, "a": string.ascii_lowercase}


class ColumnInventor:
    """Invents `rows` cells like `cells`. It repeats only the `shared` values and the marks for missing ones.

    Attributes
    ----------
    offers
        Invented values. Count them in the data before you call `choose`.
    """

    def __init__(
        self, cells: list[str], form: Form, shared: dict[str, int], rows: int, chance: random.Random
    ) -> None:
        self._form = form
        self._rows = rows
        self._chance = chance
        counts = Counter(cells)
        blanks = {cell: number for cell, number in counts.items() if is_missing(cell)}
        self._known = shared | blanks or ({} if cells else {"": 1})
        self._musts = [*blanks, *(shared if len(shared) <= CATEGORIES_MAX else ())]
        # A frequent value that is not shared belongs to one person with many rows.
        rare = [
            cell
            for cell, number in counts.items()
            if cell not in self._known
            for _ in range(number if number < GROUP else 1)
        ]
        # An invented number among a few codes, such as 0 and 1, would mean nothing.
        has_codes = form.kind == "number" and len(counts) <= GROUP
        self._rare_count = len(rare) if 20 * len(rare) > len(cells) and not has_codes else 0
        if rare and not shared.keys() - blanks:
            self._rare_count = max(len(rare), len(cells) // 10)
        values = [form.parse(cell) for cell in cells if not is_missing(cell)]
        if form.kind in ("number", "date") and None in values and all(map(form.fits, shared.keys() - blanks)):
            self._musts.append(STRAY)
        # A shared value can be a code, such as -999, that lies far from the others.
        usual = map(form.parse, rare if len(rare) > 2 * GROUP else [*rare, *Counter(shared).elements()])
        draw = self._drawer([value for value in usual if value is not None], rare)
        self.offers = list(dict.fromkeys(draw() for _ in range(4 * rows))) if self._rare_count else []

    def _drawer(self, values: list[float | datetime], rare: list[str]) -> Callable[[], str]:
        form = self._form
        if isinstance(form, NumberForm):
            numbers = sorted(value for value in values if isinstance(value, float))
            digits = len(str(int(abs(numbers[len(numbers) // 2])))) if numbers else 1
            low, high = _bounds(numbers) or (10 ** (digits - 1) * (digits > 1), 10**digits - 1)
            decimals = 0 if all(number.is_integer() for number in numbers) else 300
            return lambda: form.write(round(self._chance.uniform(low, high), decimals))
        if isinstance(form, DateForm):
            days = sorted(
                (value - _EPOCH).total_seconds() / _DAY for value in values if isinstance(value, datetime)
            )
            first, last = _bounds(days) or (11_000, 18_000)
            margin = " " * all(cell.startswith(" ") for cell in rare)
            places = 0 if all(day.is_integer() for day in days) else 9
            return lambda: (
                margin + form.write(_EPOCH + timedelta(round(self._chance.uniform(first, last), places)))
            )
        alphabets = _alphabets(rare)
        return lambda: "".join(map(self._chance.choice, alphabets))

    def choose(self, counts: dict[str, int], *, is_key: bool) -> list[str]:
        """Return the column. `counts` says how often the data has each of the `offers`."""
        free = [offer for offer in self.offers if not 0 < counts[offer] < GROUP]
        if is_key or 5 * sum(counts[offer] == 1 for offer in self.offers) > 4 * len(self.offers):
            free = self._unused([offer for offer in self.offers if not counts[offer]])
        elif len(free) < min(len(self.offers), FREE_MIN) and self._form.kind != "text":
            # The range is so full, as of ages, that any value is somebody's. So none tells of a person.
            free = self.offers
        elif not free:
            free = self._unused([])
        weights = [self._rare_count, *self._known.values()]
        drawn = self._chance.choices([None, *self._known], weights, k=self._rows)
        cells = [free[row % len(free)] if cell is None else cell for row, cell in enumerate(drawn)]
        musts = list(dict.fromkeys(self._musts))[: self._rows // 2]
        for row, cell in zip(self._chance.sample(range(self._rows), len(musts)), musts, strict=True):
            cells[row] = cell
        return cells

    def taken(self, cells: list[str]) -> list[str]:
        """Return the values of the finished column that were not drawn, but come from the data."""
        values = {cell for cell in cells if cell in self._known and not is_missing(cell)}
        return sorted(
            values, key=lambda cell: (len(cell), cell) if self._form.kind == "number" else (0, cell)
        )

    def _unused(self, free: list[str]) -> list[str]:
        """Return a different value for each row. If the data's range has too few, take longer ones."""
        if len(free) >= self._rows or not self.offers or self._form.kind == "date":
            return free or self.offers
        if self._form.kind == "number":
            digits = max(sum(map(str.isdigit, offer)) for offer in self.offers)
            return [self._form.write(10 ** (digits + 1) + row) for row in range(self._rows)]
        return [f"{self.offers[row % len(self.offers)]}x{row}" for row in range(self._rows)]


def _bounds(values: list[float]) -> tuple[float, float] | None:
    """Return round numbers with at least `GROUP` of the sorted values beyond each."""
    if len(values) <= 2 * GROUP or values[GROUP - 1] == values[-GROUP]:
        return None
    low = values[GROUP - 1]
    high = values[-GROUP]
    step = 10.0 ** math.floor(math.log10((high - low) / 4))
    return math.ceil(low / step) * step, math.floor(high / step) * step


def _alphabets(texts: list[str]) -> list[str]:
    """Return the characters for each position of a text with the usual shape, such as ``P-9999``."""
    different = list(dict.fromkeys(texts))[:2_000]
    shapes = Counter(map(shape_of, different))
    shape = max(shapes, key=shapes.__getitem__, default="")
    if shapes[shape] < GROUP or len(shape) > 100:
        return [*"Text ", *[string.digits] * 4]
    alike = [text for text in different if shape_of(text) == shape]
    positions = zip(shape, map(set, zip(*alike, strict=True)), strict=True)
    return [min(seen) if len(seen) == 1 else _ALPHABETS.get(mark, mark) for mark, seen in positions]
