"""Copy the data of an executor's items at ``map``, so that the program may change it while the map runs.

Only plain data is copied: containers, NumPy's arrays, and records that compare by value. Any other object may
have an identity, or share parts with the rest. A map with such items, or with too much data, reads each item
when its turn comes, as a process pool always does.
"""

from __future__ import annotations

import io
import pickle
import sys
from collections.abc import Callable, Iterable
from datetime import date, timedelta
from decimal import Decimal
from enum import Enum
from itertools import chain
from pathlib import PurePath
from types import FunctionType, SimpleNamespace
from typing import Any, Final

from noria.client.graph.values import has_only_attributes
from noria.client.survey import is_own
from noria.work.guest.encoder import SCALARS
from noria.work.science_forms import shared_form

BYTES_MAX: Final = 32 << 20
"""A copy of this size takes well under a second, and adds little to the memory of a map's window."""
CONSTANTS: Final = (type, Enum, PurePath, date, timedelta, Decimal, range, complex)


class _NotCopied(Exception):
    """The items are not plain, or too large."""


def copied_items(items: list[tuple[Any, ...]], held: Callable[[], Iterable[object]]) -> list[tuple[Any, ...]]:
    """Return a copy of the items, or else the list itself. `held` lists the objects of the map's function."""
    if SCALARS.issuperset(map(type, chain.from_iterable(items))):
        return items
    writer = _Writer()
    try:
        writer.dump(items)
        if _has_identity(writer.memo.copy(), held()):
            return items
        copies: list[tuple[Any, ...]] = _Reader(writer).load()
    except Exception:
        # Whatever has no copy either stays as it is, or is refused by its own unit.
        return items
    return copies


def _has_identity(memo: dict[int, tuple[int, Any]], held: Iterable[object]) -> bool:
    """Return whether the items hold a set, whose copy may have another order, or a part of the function."""
    if any(type(one) in (set, frozenset) for _, one in memo.values()):
        return True
    return any(id(one) in memo and type(one) is not tuple and not _is_constant(one) for one in held)


def _is_constant(value: Any) -> bool:
    kind = type(value)
    if kind is FunctionType:
        return not value.__closure__
    number = getattr(sys.modules.get("numpy"), "number", ())
    return kind in SCALARS or kind is object or issubclass(kind, (CONSTANTS, number))


class _Writer(pickle.Pickler):
    """Pickles the containers, and lists the other objects. No code of the user runs."""

    def __init__(self) -> None:
        self.chunks: list[bytes] = []
        self.listed: list[Any] = []
        self._bytes = 0
        super().__init__(self, 5)

    def write(self, data: bytes) -> None:
        self._count(len(data))
        self.chunks.append(data)

    def reducer_override(self, value: Any) -> Any:
        if value is _listed or value is _set_attributes:
            return NotImplemented
        kind: Any = type(value)
        state = None
        if kind is getattr(sys.modules.get("numpy"), "ndarray", None):
            if value.dtype.hasobject or not value.flags.writeable or shared_form(value):
                raise _NotCopied
            self._count(value.nbytes)
        elif not _is_constant(value):
            is_record = (kind is SimpleNamespace or is_own(kind)) and has_only_attributes(kind)
            if not is_record or kind.__eq__ is vars(object)["__eq__"] or hasattr(kind, "__del__"):
                raise _NotCopied
            state = vars(value)
        self.listed.append(value)
        return _listed, (len(self.listed) - 1,), state, None, None, _set_attributes

    def _count(self, size: int) -> None:
        self._bytes += size
        if self._bytes > BYTES_MAX:
            raise _NotCopied


class _Reader(pickle.Unpickler):
    def __init__(self, writer: _Writer) -> None:
        super().__init__(io.BytesIO(b"".join(writer.chunks)))
        self._listed = writer.listed

    def find_class(self, module: str, name: str) -> Any:
        return self._copy if name == _listed.__name__ else _set_attributes

    def _copy(self, number: int) -> Any:
        value = self._listed[number]
        if _is_constant(value):
            return value
        kind = type(value)
        if kind is getattr(sys.modules.get("numpy"), "ndarray", None):
            return value.copy("K")
        return (SimpleNamespace if issubclass(kind, SimpleNamespace) else object).__new__(kind)


def _listed(number: int) -> None:
    """Stand for `_Reader._copy` in a pickle."""


def _set_attributes(record: object, attributes: dict[str, Any]) -> None:
    vars(record).update(attributes)
