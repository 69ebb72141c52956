"""Finds the time that a page gives to a value: in a named field, a row of a series, or a column beside it."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from fractions import Fraction
from itertools import accumulate, pairwise
from typing import Any, Final

from noria.oracle.extract import select
from noria.oracle.sources.paths import Steps
from noria.oracle.sources.values import number_or_none
from noria.primitives.times import DAY_SECONDS

TIME_WORDS: Final = frozenset(
    {
        "time",
        "timestamp",
        "ts",
        "date",
        "datetime",
        "updated",
        "refreshed",
        "asof",
        "times",
        "timestamps",
        "dates",
    }
)
AHEAD_SECONDS_MAX: Final = 32 * DAY_SECONDS
"""A monthly candle closes within this time. A later number is no time of the value."""
NEIGHBOURS: Final = 3
CANDLE_FIELDS_MIN: Final = 5
ROW_FIELDS_MAX: Final = 32

_OTHER_TIMES: Final = frozenset({"open", "start", "created", "added", "next", "ath", "atl", "expiry"})
_ROW_WORDS: Final = TIME_WORDS | {"t", "x", "day", "open", "start", "period", "created", "at"}
"""In a series, keys of these words name the row's time."""

Stamp = tuple[float, Steps]
"""The latest Unix time that a value can have, and the place that says so."""


def value_time(tree: Any, steps: Steps, now: int) -> Stamp | None:
    """Return the latest of the times that stand nearest to the value at `steps`, which must exist."""
    nested = list(accumulate(steps, lambda around, step: select(around, (step,)), initial=tree))
    for depth in reversed(range(len(nested))):
        for find in (_in_field, _in_row, _in_column, _in_key):
            found = [stamp for stamp in find(nested, steps, depth, now) if stamp[0] < now + AHEAD_SECONDS_MAX]
            if found:
                return max(found, key=lambda stamp: stamp[0])
    return None


def _in_field(nested: Sequence[Any], steps: Steps, depth: int, now: int) -> Iterator[Stamp]:
    """Read ``{"updated": TIME, "price": 5}``."""
    for key, value in nested[depth].items() if isinstance(nested[depth], dict) else ():
        if _names_time(key) and (moment := _moment(value)):
            yield moment, (*steps[:depth], key)


def _in_row(nested: Sequence[Any], steps: Steps, depth: int, now: int) -> Iterator[Stamp]:
    """Read ``[TIME, 5]`` and ``{"t": TIME, "c": 5}``. The series tells a time from a volume."""
    row = nested[depth]
    if depth == len(steps) or len(row) > ROW_FIELDS_MAX:
        return
    if isinstance(row, dict):
        columns: list[Any] = [key for key in row if words(key) and words(key) <= _ROW_WORDS]
    elif all(map(_moment, row)) and len(row) > 2:
        return
    else:
        columns = [index for index in range(len(row)) if index != int(steps[depth]) % len(row)]
    series = [row]
    place = 0
    if depth and isinstance(nested[depth - 1], list):
        series, place = _around(nested[depth - 1], int(steps[depth - 1]))
    found = []
    for column in columns:
        if (moment := _moment(row[column])) is None:
            continue
        times = [_moment(one[column]) or 0 for one in series if _has(one, column)]
        if len(times) == len(series) > 1:
            is_time = all(times) and times in (sorted(times), sorted(times, reverse=True))
        elif isinstance(row, dict):
            is_time = column.lower() in ("t", "x")
        else:
            is_time = column == 0 or number_or_none(row[column]) is None or moment > now - 365 * DAY_SECONDS
        if is_time and moment < now + AHEAD_SECONDS_MAX:
            found.append((moment, column, times))
    for moment, column, times in found:
        # A candle names its start, and the newest one is still open.
        is_open = len(found) == 1 and len(row) >= CANDLE_FIELDS_MIN and len(times) > place
        yield moment + (_period(times, place) if is_open else 0), (*steps[:depth], column)


def _in_column(nested: Sequence[Any], steps: Steps, depth: int, now: int) -> Iterator[Stamp]:
    """Read ``{"time": [TIME, …], "close": [5, …]}``, also if the list of times is further out."""
    if depth == len(steps) or not isinstance(values := nested[depth], list):
        return
    index = int(steps[depth])
    for outer in reversed(range(depth)):
        for key, column in nested[outer].items() if isinstance(nested[outer], dict) else ():
            is_beside = isinstance(column, list) and len(column) == len(values)
            if is_beside and (_names_time(key) or key in ("t", "x", "labels")):
                cells, place = _around(column, index)
                if all(times := [_moment(cell) or 0 for cell in cells]):
                    has_candles = isinstance(nested[depth - 1], dict) and any(
                        name.lower() in ("o", "open") for name in nested[depth - 1]
                    )
                    moment = times[place] + (_period(times, place) if has_candles else 0)
                    yield moment, (*steps[:outer], key, index)


def _in_key(nested: Sequence[Any], steps: Steps, depth: int, now: int) -> Iterator[Stamp]:
    """Read ``{"2027-01-15": 5}``. A key that is a number is more often an id."""
    if depth < len(steps) and number_or_none(steps[depth]) is None and (moment := _moment(steps[depth])):
        yield moment, steps[: depth + 1]


def _around(items: list[Any], index: int) -> tuple[list[Any], int]:
    """Return an item with its neighbours, and its index among them."""
    index %= len(items)
    return items[max(0, index - NEIGHBOURS) : index + NEIGHBOURS + 1], min(index, NEIGHBOURS)


def _has(row: object, column: str | int) -> bool:
    if isinstance(row, dict):
        return isinstance(column, str) and column in row
    return isinstance(row, list) and isinstance(column, int) and column < len(row)


def _period(times: Sequence[float], place: int) -> float:
    """Return the interval of a series if the time at `place` is its newest, or else 0."""
    intervals = (abs(one - other) for one, other in pairwise(times))
    return min(intervals, default=0) if times[place] == max(times) else 0


def _names_time(key: str) -> bool:
    return bool(words(key) & TIME_WORDS) and not words(key) & _OTHER_TIMES


def _moment(value: Any) -> float | None:
    """Return the latest Unix time that a JSON value can mean."""
    if (number := number_or_none(value)) is not None:
        return unix_seconds(number)
    if not isinstance(value, str):
        return None
    iso = value.replace("/", "-").replace(" UTC", "Z")
    for parse, text in ((datetime.fromisoformat, iso), (parsedate_to_datetime, value)):
        try:
            moment = parse(text)
        except (ValueError, OverflowError):
            continue
        if moment.tzinfo is not None:
            return moment.timestamp()
        # Its zone may be twelve hours behind, and a date lasts all day.
        return moment.replace(tzinfo=UTC).timestamp() + DAY_SECONDS * (0.5 if ":" in value else 1.5)
    return None


def unix_seconds(number: Fraction) -> float | None:
    """Read a number as a time in this century, in seconds, milliseconds, microseconds or nanoseconds."""
    candidates = (number / 1000**power for power in range(4))
    return next((float(seconds) for seconds in candidates if 10**9 <= seconds < 4 * 10**9), None)


def words(text: str) -> set[str]:
    """Split a title or a key such as ``lastUpdated`` into lower-case words."""
    return {word.lower() for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", text)}
