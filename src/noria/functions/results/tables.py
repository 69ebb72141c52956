"""Rebuild large tables in little memory, and the user's subclasses from a plain table and ``_metadata``."""

from __future__ import annotations

import math
import sys
import weakref
from collections.abc import Mapping
from copy import deepcopy
from functools import partial
from typing import Any, Final, Self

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
    table = _built(kind, plain, metadata)
    # Release 0.3.0 returned a `Remote`, so its programs call `load()`. The class's own name comes first.
    if not hasattr(kind, "load") and "load" not in kind._metadata:
        # A reference to the table itself would leave its memory to the garbage collector.
        vars(table)[_LoadUnlessLabel(table, base)] = partial(_load, kind, plain.copy(deep=False), metadata)
    return table


def _load(kind: Any, plain: Any, metadata: dict[str, Any]) -> Any:
    return _built(kind, plain.copy(), deepcopy(metadata))


def _built(kind: Any, plain: Any, metadata: dict[str, Any]) -> Any:
    table = object.__new__(kind)
    vars(table).update(vars(plain), **metadata)
    # The flags refer to the table that they belong to.
    vars(table)["_flags"] = type(plain.flags)(
        table, allows_duplicate_labels=plain.flags.allows_duplicate_labels
    )
    return table


class _LoadUnlessLabel(str):
    """The attribute name ``load`` of one table, which matches only while the table has no such label.

    pandas reads and assigns ``table.load`` as a column only if it finds no attribute. An ordinary name would
    therefore hide a column that the user adds later, and a method would change the user's class.
    """

    __slots__ = ("_base", "_table")
    _base: Any
    _table: weakref.ref[Any]

    def __new__(cls, table: Any, base: Any) -> Self:
        name = super().__new__(cls, "load")
        name._base = base
        name._table = weakref.ref(table)
        return name

    def __eq__(self, other: object) -> bool:
        if str.__eq__(self, other) is not True:
            return False
        table = self._table()
        return table is None or "load" not in self._base.keys(table)

    def __hash__(self) -> int:
        return hash("load")

    def __reduce__(self) -> tuple[Any, ...]:
        return str, ("load",)
