"""The scalars and column types of pandas as plain data, independent of its version."""

from __future__ import annotations

import datetime
import re
from typing import Any, Final

from ..guest.kinds import UnencodableValue
from .arrays import is_array, is_within, with_objects
from .libraries import Form, Makers, expect, library

FREQUENCY: Final = re.compile(r"-?[0-9]{0,9}(D|h|min|[mun]?s)|-?[0-9]{0,3}(bh|[BMQSWY][A-Z]{0,3}(-\w{1,4})?)")
"""The frequencies that a name defines completely. Group 2 matches those that depend on the calendar."""

NULLABLE: Final = {"b": "BooleanArray", "i": "IntegerArray", "u": "IntegerArray", "f": "FloatingArray"}


def column_of(holder: Any) -> Any:
    """Return the values of a series or index as a part of a form."""
    is_numpy = isinstance(holder.dtype, library("numpy").dtype)
    return with_objects(holder.to_numpy()) if is_numpy else holder.array


def is_column(value: Any) -> bool:
    """Whether an untrusted value can be the values of a series or index."""
    return is_array(value, "biufcMmSO", 1) or isinstance(
        value, library("pandas").api.extensions.ExtensionArray
    )


def index_of(column: Any, name: Any = None) -> Any:
    """Return an index with exactly the type of an untrusted column."""
    expect(is_column(column), "a column")
    return library("pandas").Index(column, dtype=column.dtype, name=name, copy=False, tupleize_cols=False)


def form_of(value: Any) -> Form | None:
    """Return the form of a scalar, a dtype or an extension array."""
    pd, kind = library("pandas"), type(value)
    if value is pd.NA or value is pd.NaT:
        return ("NA" if value is pd.NA else "NaT",)
    if kind is pd.Timestamp:
        return "timestamp", value.to_datetime64(), _zone_part(value.tz)
    if kind is pd.Timedelta:
        return "timedelta", value.to_timedelta64()
    if kind is pd.Period:
        return "period", value.ordinal, value.freqstr
    if kind is pd.Interval:
        return "interval", value.left, value.right, value.closed
    if isinstance(value, pd.api.extensions.ExtensionDtype):
        is_open = kind is pd.CategoricalDtype and value.categories is None
        return None if is_open else ("column dtype", pd.array([], dtype=value))
    return _array_form(value) if isinstance(value, pd.api.extensions.ExtensionArray) else None


def _array_form(array: Any) -> Form:
    pd, np, dtype = library("pandas"), library("numpy"), array.dtype
    if isinstance(dtype, pd.StringDtype):
        items = array.to_numpy(object, na_value=None).tolist()
        lengths = np.array([-1 if item is None else len(item) for item in items], "i4")
        return "text", "".join(filter(None, items)), lengths, dtype.na_value is pd.NA
    if isinstance(dtype, pd.CategoricalDtype):
        return "categories", column_of(array.categories), array.codes, bool(array.ordered)
    if isinstance(dtype, pd.DatetimeTZDtype):
        return "zoned", array.tz_convert(None).to_numpy(), _zone_part(dtype.tz)
    if isinstance(dtype, pd.PeriodDtype):
        return "periods", array.asi8, array.freqstr
    if isinstance(dtype, pd.IntervalDtype):
        return "intervals", column_of(array.left), column_of(array.right), array.closed
    if isinstance(dtype, pd.SparseDtype):
        return "sparse column", np.asarray(array), array.fill_value
    if type(array).__name__ in NULLABLE.values():
        return "nullable", array.to_numpy(dtype.numpy_dtype, na_value=dtype.type(0)), array.isna()
    if type(array).__name__ in ("DatetimeArray", "TimedeltaArray", "NumpyExtensionArray"):
        return "column", with_objects(array.to_numpy())
    raise UnencodableValue(
        f"columns of type {dtype} cannot be sent", 'use convert_dtypes(dtype_backend="numpy_nullable")'
    )


def _zone_part(zone: Any) -> Any:
    """Return a zone of `zoneinfo`, pytz or dateutil as its name or its fixed offset."""
    if zone is None or type(zone) is datetime.timezone:
        return zone
    name: Any = getattr(zone, "key", None) or getattr(zone, "zone", None) or getattr(zone, "_filename", "")
    name = name.rpartition("zoneinfo/")[2]
    if name[:1].isalpha():
        return name
    if zone.utcoffset(None) is None:
        raise UnencodableValue("a time zone without a name", "use tz_convert() with a zone's name")
    return datetime.timezone(zone.utcoffset(None))


def _in_zone(utc: Any, zone: Any) -> Any:
    if type(zone) is not datetime.timezone:
        # Never give pandas the name: it opens any path that follows "dateutil/".
        expect(type(zone) is str and re.fullmatch(r"[\w+/-]{1,64}", zone), "a time zone")
        zone = library("zoneinfo").ZoneInfo(zone)
    return utc.tz_localize("UTC").tz_convert(zone)


def checked_frequency(name: Any) -> Any:
    """Return an untrusted frequency name if it is valid."""
    expect(type(name) is str and FREQUENCY.fullmatch(name) and name.lstrip("-")[0] != "0", "a frequency")
    return name


def _timestamp(utc: Any, zone: Any) -> Any:
    expect(type(utc) is library("numpy").datetime64, "a time")
    moment = library("pandas").Timestamp(utc)
    return moment if zone is None else _in_zone(moment, zone)


def _timedelta(duration: Any) -> Any:
    expect(type(duration) is library("numpy").timedelta64, "a duration")
    return library("pandas").Timedelta(duration)


def _period(ordinal: Any, frequency: Any) -> Any:
    expect(type(ordinal) is int, "a period's number")
    return library("pandas").Period(ordinal=ordinal, freq=checked_frequency(frequency))


def _text(joined: Any, lengths: Any, uses_na: Any) -> Any:
    pd, np = library("pandas"), library("numpy")
    expect(type(joined) is str and is_array(lengths, "i", 1) and lengths.itemsize == 4, "text and lengths")
    ends = lengths.clip(0).cumsum(dtype="i8")
    expect(ends[-1:].sum() == len(joined), "lengths that add up")
    pairs = zip(memoryview(ends), memoryview(lengths), strict=True)
    items = np.fromiter((np.nan if size < 0 else joined[end - size : end] for end, size in pairs), object)
    if uses_na is True:
        return pd.array(items, dtype="string")
    # Before version 3, pandas keeps text in object arrays.
    dtype = pd.api.types.pandas_dtype("str")
    return pd.array(items, dtype=dtype) if isinstance(dtype, pd.StringDtype) else items


def _categories(categories: Any, codes: Any, is_ordered: Any) -> Any:
    pd, index = library("pandas"), index_of(categories)
    expect(is_array(codes, "i", 1) and is_within(codes, -1, len(index)), "codes of the categories")
    # The public constructor fills a hash table, which takes quadratic time for values made to collide.
    dtype = pd.CategoricalDtype._from_fastpath(index, is_ordered is True)
    return pd.Categorical.from_codes(codes, dtype=dtype)


def _zoned(utc: Any, zone: Any) -> Any:
    expect(is_array(utc, "M", 1), "times")
    return _in_zone(index_of(utc), zone).array


def _periods(ordinals: Any, frequency: Any) -> Any:
    pd = library("pandas")
    expect(is_array(ordinals, "i", 1) and ordinals.itemsize == 8, "numbers of periods")
    return pd.arrays.PeriodArray(ordinals, dtype=pd.PeriodDtype(checked_frequency(frequency)))


def _intervals(left: Any, right: Any, closed: Any) -> Any:
    left, right = index_of(left), index_of(right)
    expect(left.dtype.kind in "iufMm" and left.dtype == right.dtype, "bounds of one type")
    expect(type(closed) is str, "a side")
    return library("pandas").arrays.IntervalArray.from_arrays(left, right, closed)


def _sparse(dense: Any, fill: Any) -> Any:
    pd = library("pandas")
    expect(is_array(dense, "biufcMm", 1) and pd.api.types.is_scalar(fill), "numbers and a fill value")
    return pd.arrays.SparseArray(dense, fill_value=fill)


def _nullable(data: Any, mask: Any) -> Any:
    expect(is_array(data, "biuf", 1) and is_array(mask, "b", 1), "numbers and a mask")
    return getattr(library("pandas").arrays, NULLABLE[data.dtype.kind])(data, mask)


MAKERS: Final[Makers] = {
    "NA": lambda: library("pandas").NA,
    "NaT": lambda: library("pandas").NaT,
    "timestamp": _timestamp,
    "timedelta": _timedelta,
    "period": _period,
    "interval": lambda left, right, closed: library("pandas").Interval(left, right, closed),
    "column": lambda column: index_of(column).array,
    "column dtype": lambda column: index_of(column).dtype,
    "text": _text,
    "categories": _categories,
    "zoned": _zoned,
    "periods": _periods,
    "intervals": _intervals,
    "sparse column": _sparse,
    "nullable": _nullable,
}
