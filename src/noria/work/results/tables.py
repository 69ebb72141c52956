"""Rebuild the user's subclasses of pandas' tables from a checked plain table and its ``_metadata``."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import Any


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
