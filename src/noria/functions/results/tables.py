"""Rebuild large tables in little memory, and the user's subclasses from a plain table and ``_metadata``."""

from __future__ import annotations

import math
import sys
from collections.abc import Mapping
from typing import Any, Final

from noria.work.science_guest import tables as plain_tables
from noria.work.science_guest.libraries import expect, library

BATCHES: Final = 8
"""Columns are joined in so many batches. Each has a block per type, and pandas warns of over 100 blocks."""


def large_frame(content: Any, index: Any, names: Any, attributes: Any) -> Any:
    """Act like the pinned codec's maker of a frame, which holds all columns twice while it joins them."""
    pandas = library("pandas")
    if type(content) is not list or not content:
        return plain_tables._frame(content, index, names, attributes)
    expect(isinstance(index, pandas.Index) and isinstance(names, pandas.Index), "two indexes")
    rows = pandas.RangeIndex(len(index))
    width = math.ceil(len(content) / BATCHES)
    batches = []
    for _ in range(0, len(content), width):
        series = [plain_tables._series(column, rows, None, {}) for column in content[:width]]
        # This frees the columns as soon as their batch has copied them.
        del content[:width]
        batches.append(pandas.DataFrame(dict(enumerate(series)), index=rows, copy=width > 1))
    frame = pandas.concat(batches, axis=1, ignore_index=True)
    frame.index = index
    frame.columns = names
    return plain_tables._with_attributes(frame, attributes)


def own_tables(classes: Mapping[str, type]) -> dict[str, type]:
    """Return the user's subclasses of `DataFrame` and `Series` among the classes of a call."""
    return {name: kind for name, kind in classes.items() if _base_of(kind) is not None}


def _base_of(kind: type) -> Any:
    pandas = sys.modules.get("pandas")
    for base in () if pandas is None else (pandas.DataFrame, pandas.Series):
        if issubclass(kind, base) and kind.__module__.partition(".")[0] != "pandas":
            return base
    return None


def own_table(tables: Mapping[str, type], name: object, plain: Any, metadata: Any) -> object:
    """Build a table from untrusted parts without the user's constructor, or raise `ValueError`."""
    kind: Any = tables.get(name) if type(name) is str else None
    if kind is None or type(plain) is not (base := _base_of(kind)):
        raise ValueError("a table of a class that was sent expected")
    if type(metadata) is not dict or not metadata.keys() <= {*kind._metadata} - base._internal_names_set:
        raise ValueError("attributes that the class lists in _metadata expected")
    table = object.__new__(kind)
    vars(table).update(vars(plain), **metadata)
    # The flags refer to the table that they belong to.
    vars(table)["_flags"] = type(plain.flags)(
        table, allows_duplicate_labels=plain.flags.allows_duplicate_labels
    )
    return table
