"""The data frames, series and indexes of pandas as plain data, independent of its version."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

from . import columns
from .arrays import ELEMENTS_MAX, is_array, is_within
from .columns import FREQUENCY, checked_frequency, column_of, index_of, is_column
from .libraries import Form, Makers, expect, library


def form_of(value: Any) -> Form | None:
    """Return the form of one of pandas' objects."""
    pd, kind = library("pandas"), type(value)
    if kind is pd.DataFrame:
        return "frame", _content(value), value.index, value.columns, dict(value.attrs)
    if kind is pd.Series:
        return "series", column_of(value), value.index, value.name, dict(value.attrs)
    if kind is pd.RangeIndex:
        return "range index", range(value.start, value.stop, value.step), value.name
    if kind is pd.MultiIndex:
        return "multi-index", [*map(column_of, value.levels)], list(value.codes), list(value.names)
    if kind in (pd.DatetimeIndex, pd.TimedeltaIndex) and _has_named_frequency(value):
        return "regular index", column_of(value), value.name, value.freqstr
    if isinstance(value, pd.Index):
        return "index", column_of(value), value.name
    return columns.form_of(value)


def _content(frame: Any) -> Any:
    """Return one matrix if all columns have the same numeric type, otherwise a list of columns."""
    dtypes = set(frame.dtypes)
    if (
        len(dtypes) == 1
        and isinstance(dtype := dtypes.pop(), library("numpy").dtype)
        and dtype.kind in "biufc"
    ):
        return frame.to_numpy()
    return [column_of(series) for _, series in frame.items()]


def _has_named_frequency(index: Any) -> bool:
    to_offset = library("pandas.tseries.frequencies").to_offset
    return bool(FREQUENCY.fullmatch(index.freqstr or "")) and to_offset(index.freqstr) == index.freq


def _frame(content: Any, index: Any, names: Any, attributes: Any) -> Any:
    pd = library("pandas")
    expect(isinstance(index, pd.Index) and isinstance(names, pd.Index), "two indexes")
    if type(content) is list:
        rows = pd.RangeIndex(len(index))
        series = {number: _series(column, rows, None, {}) for number, column in enumerate(content)}
        frame = pd.DataFrame(series, index=rows)
    else:
        expect(is_array(content, "biufc", 2), "a matrix of numbers")
        frame = pd.DataFrame(content, copy=False)
    frame.index, frame.columns = index, names
    return _with_attributes(frame, attributes)


def _series(column: Any, index: Any, name: Any, attributes: Any) -> Any:
    pd = library("pandas")
    expect(is_column(column) and isinstance(index, pd.Index), "a column and an index")
    expect(len(column) == len(index), "a value for each row")
    return _with_attributes(pd.Series(column, index, column.dtype, name, copy=False), attributes)


def _with_attributes(table: Any, attributes: Any) -> Any:
    expect(type(attributes) is dict, "attributes")
    table.attrs = attributes
    return table


def _range_index(rows: Any, name: Any) -> Any:
    expect(type(rows) is range and max(map(abs, (rows.start, rows.stop, rows.step))) < 1 << 63, "a range")
    expect(len(rows) <= ELEMENTS_MAX, "a bounded range")
    return library("pandas").RangeIndex(rows, name=name)


def _multi_index(levels: Any, codes: Any, names: Any) -> Any:
    expect(type(levels) is type(codes) is type(names) is list, "levels, codes and names")
    levels = [index_of(level) for level in levels]
    for level, own, _ in zip(levels, codes, names, strict=True):
        expect(is_array(own, "i", 1) and is_within(own, -1, len(level)), "codes of the level")
        expect(len(own) == len(codes[0]), "a code for each row")
    # pandas' own check fills hash tables, which takes quadratic time for values made to collide.
    return library("pandas").MultiIndex(levels, codes, names=names, verify_integrity=False)


def _regular_index(column: Any, name: Any, frequency: Any) -> Any:
    index = index_of(column, name)
    expect(index.dtype.kind in "Mm", "times")
    checked_frequency(frequency)
    # Versions of pandas disagree on some frequencies. The times themselves are exact in any case.
    with suppress(ValueError):
        index.freq = frequency
    return index


def cost_of(form: Form) -> int:
    """Return how many containers a form counts as for the work that grows with its parts."""
    name = form[0]
    if name in ("frame", "multi-index"):
        return int(form[1].shape[1]) // 16 if is_array(form[1], dimensions=2) else 4 * len(form[1])
    if name == "regular index" and (match := FREQUENCY.fullmatch(form[3])) and match[2]:
        # pandas checks these frequencies row by row.
        return 8 * len(form[1])
    return 0


MAKERS: Final[Makers] = {
    "frame": _frame,
    "series": _series,
    "index": index_of,
    "range index": _range_index,
    "multi-index": _multi_index,
    "regular index": _regular_index,
}
