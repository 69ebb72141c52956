"""Find the first difference between two values, including types, dictionary order and float bits."""

from __future__ import annotations

import math
import struct
import sys
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import cached_property
from typing import Any, Final, TypeAlias

from noria.client.estimates.mismatch import CLOSED, ROUNDING, TOLERANCES, TYPE, Mismatch, unequal
from noria.functions.capture.pickled import Pickled

PLAIN: Final = (type(None), bool, int, str, bytes, bytearray, range, slice, type(...))


def first_mismatch(first: object, second: object, place: str = "result") -> Mismatch | None:
    """Find where two values first differ.

    Floats are equal if their bits are, and NaN equals NaN. Instances are compared by their attributes,
    exceptions by arguments, attributes and notes, all by type. A wrong value takes precedence over a
    different array type, and that over rounding.

    Parameters
    ----------
    first, second
        Data, instances of any class, or exceptions.
    place
        Name of the root in the reported expression.

    Returns
    -------
    Mismatch or None
        None if the values are equal.
    """
    found = _Comparer(()).compare(first, second, place)
    # A harmless difference must not hide a serious one further on, so search again without it.
    for ignored in ((ROUNDING,), (ROUNDING, TYPE)):
        if found is not None and found.cause in ignored:
            found = _Comparer(ignored).compare(first, second, place) or found
    return found


class _Comparer:
    """One pass over two values, which finds their first difference whose cause is not `ignored`."""

    def __init__(self, ignored: tuple[str, ...]) -> None:
        self.ignored = ignored
        """The causes of differences that do not count."""
        self.equal: set[tuple[int, int]] = set()
        """Ids of the object pairs assumed or known to be equal."""
        self.kept: list[object] = []
        """Keeps the objects in `equal` alive, so that their ids are not reused."""

    def compare(self, first: Any, second: Any, place: str) -> Mismatch | None:
        if first is second:
            return None
        mismatch = Mismatch(place, first, second)
        kind = type(first)
        if isinstance(first, Pickled) != isinstance(second, Pickled):
            return Mismatch(place, first, second, CLOSED)
        if kind not in PLAIN and (findings := array_findings(first, second, place, self.compare)):
            return next((each for each in findings if each and each.cause not in self.ignored), None)
        if kind is not type(second):
            return mismatch
        if kind is float:
            cause = ROUNDING if first and math.isclose(first, second, rel_tol=TOLERANCES[8]) else ""
            same = _same_float(first, second) or cause in self.ignored
            return None if same else Mismatch(place, first, second, cause)
        if kind is complex:
            same = _same_float(first.real, second.real) and _same_float(first.imag, second.imag)
            return None if same else mismatch
        if kind in PLAIN:
            return None if first == second else unequal(place, first, second)
        pair = id(first), id(second)
        if pair in self.equal:
            return None
        # Assume equality during the comparison, so that cycles terminate.
        self.equal.add(pair)
        self.kept += (first, second)
        found = self.parts(first, second, mismatch)
        if found is not None:
            self.equal.discard(pair)
        return found

    def parts(self, first: Any, second: Any, whole: Mismatch) -> Mismatch | None:
        """Compare two objects of one class that have parts."""
        found: Mismatch | None = None
        if isinstance(first, dict):
            found = self.table(first, second, whole.place)
        elif isinstance(first, list | tuple | deque):
            found = self.items(first, second, whole.place)
        elif isinstance(first, set | frozenset):
            found = self.elements(first, second, whole)
        if found is not None or type(first) in (dict, list, tuple, set, frozenset):
            return found
        return self.instance(first, second, whole)

    def items(self, first: Collection[Any], second: Collection[Any], place: str) -> Mismatch | None:
        """Compare two sequences."""
        for index, (one, two) in enumerate(zip(first, second, strict=False)):
            if found := self.compare(one, two, f"{place}[{index}]"):
                return found
        if len(first) != len(second):
            return Mismatch(f"len({place})", len(first), len(second))
        return None

    def table(self, first: dict[Any, Any], second: dict[Any, Any], place: str) -> Mismatch | None:
        """Compare two dictionaries: keys in their order, then values."""
        if found := self.items(list(first), list(second), f"list({place})"):
            return found
        for (key, one), two in zip(first.items(), second.values(), strict=True):
            if found := self.compare(one, two, f"{place}[{key!r:.40}]"):
                return found
        return None

    def elements(self, first: Iterable[Any], second: Iterable[Any], whole: Mismatch) -> Mismatch | None:
        """Compare two sets: each element needs an equal one in the other."""
        left = {one: one for one in second}
        unmatched = []
        for one in first:
            if one not in left or self.compare(one, left[one], ""):
                unmatched.append(one)
            else:
                del left[one]
        for one in unmatched:
            # NaN and instances without `__eq__` are found only by comparing their parts.
            matches = [two for two in left if not self.compare(one, two, "")][:1]
            if not matches:
                return whole
            del left[matches[0]]
        return whole if left else None

    def instance(self, first: Any, second: Any, whole: Mismatch) -> Mismatch | None:
        """Compare the pickled state of two objects of one class."""
        if isinstance(first, BaseException) and (
            found := self.compare(first.args, second.args, f"{whole.place}.args")
        ):
            return found
        try:
            one = first.__reduce_ex__(4)
            two = second.__reduce_ex__(4)
        except Exception:
            # Locks, functions and the like have no parts.
            return whole if _differ(first, second) else None
        if isinstance(one, str) or isinstance(two, str):
            return whole if one != two else None
        if self.compare(one[:2], two[:2], ""):
            return whole
        state, other = (_attributes(value, made[2:3]) for value, made in ((first, one), (second, two)))
        if not isinstance(state, dict) or not isinstance(other, dict):
            return whole if self.compare(state, other, "") else None
        for name in {**state, **other}:
            if name not in state or name not in other:
                return Mismatch(f"{whole.place}.{name}", state.get(name, MISSING), other.get(name, MISSING))
            if found := self.compare(state[name], other[name], f"{whole.place}.{name}"):
                return found
        return None


class _MissingAttribute:
    """The type of `MISSING`, which gives it a readable name in a report."""

    def __repr__(self) -> str:
        return "missing"


MISSING: Final = _MissingAttribute()
"""Stands for an attribute that one of the values does not have."""


def _attributes(value: object, made: tuple[Any, ...]) -> object:
    """Return an object's attributes, including slots but not cached properties."""
    state = made[0] if made else None
    if isinstance(state, tuple) and len(state) == 2 and isinstance(state[1], dict):
        state = {**(state[0] or {}), **state[1]}
    if state is None:
        return {}
    if not isinstance(state, dict):
        return state
    kept = {name for name in state if isinstance(getattr(type(value), str(name), None), cached_property)}
    return {name: item for name, item in state.items() if name not in kept}


def _same_float(first: float, second: float) -> bool:
    return struct.pack("<d", first) == struct.pack("<d", second) or (math.isnan(first) and math.isnan(second))


def _differ(first: object, second: object) -> bool:
    try:
        return bool(first != second)
    except Exception:
        return True


# Compare arrays, tables and sparse matrices, using only libraries that the user has imported.


Compare: TypeAlias = Callable[[Any, Any, str], Mismatch | None]
Findings: TypeAlias = Iterator[Mismatch | None]


def array_findings(first: Any, second: Any, place: str, compare: Compare) -> Findings | None:
    """Return the outcomes of all checks on two arrays or tables, or None for other values."""
    numpy, pandas, sparse = (sys.modules.get(name) for name in ("numpy", "pandas", "scipy.sparse"))
    if numpy is None:
        return None
    if isinstance(first, numpy.generic) and isinstance(second, numpy.generic):
        return _arrays(numpy.asarray(first), numpy.asarray(second), place, compare)
    if type(first) is not type(second):
        return None
    if isinstance(first, numpy.ndarray):
        return _arrays(first, second, place, compare)
    if pandas is not None and isinstance(first, pandas.DataFrame):
        return _tables(first, second, place, compare)
    if pandas is not None and isinstance(first, pandas.Series | pandas.Index):
        return _columns(first, second, place, compare)
    if sparse is not None and sparse.issparse(first):
        names = ("shape", "coords", "data")
        return _properties(first.tocoo(), second.tocoo(), f"{place}.tocoo()", compare, names)
    return None


def _properties(first: Any, second: Any, place: str, compare: Compare, names: tuple[str, ...]) -> Findings:
    for name in names:
        if hasattr(type(first), name) or name in vars(first):
            yield compare(getattr(first, name), getattr(second, name), f"{place}.{name}")


def _types(first: Any, second: Any, place: str) -> Findings:
    if first.dtype != second.dtype:
        yield Mismatch(f"{place}.dtype", str(first.dtype), str(second.dtype), TYPE)


def _tables(first: Any, second: Any, place: str, compare: Compare) -> Findings:
    yield from _properties(first, second, place, compare, ("shape", "columns", "index"))
    for (name, one), (_, two) in zip(first.items(), second.items(), strict=False):
        yield from _values(one, two, f"{place}[{name!r:.40}]", compare)


def _columns(first: Any, second: Any, place: str, compare: Compare) -> Findings:
    yield from _values(first, second, place, compare)
    yield from _properties(first, second, place, compare, ("name", "names", "index"))


def _values(first: Any, second: Any, place: str, compare: Compare) -> Findings:
    yield from _types(first, second, place)
    # pandas would convert nullable integers to floats, which hides small differences.
    kind = None if isinstance(first.dtype, sys.modules["numpy"].dtype) else object
    yield from _arrays(first.to_numpy(kind), second.to_numpy(kind), f"{place}.values", compare)


def _arrays(first: Any, second: Any, place: str, compare: Compare) -> Findings:
    numpy = sys.modules["numpy"]
    if first.shape != second.shape:
        yield Mismatch(f"{place}.shape", first.shape, second.shape)
        return
    yield from _types(first, second, place)
    if isinstance(first, numpy.ma.MaskedArray):
        yield compare(numpy.ma.getmaskarray(first), numpy.ma.getmaskarray(second), f"{place}.mask")
        first, second = first.filled(0), second.filled(0)
    if first.dtype.names and first.dtype.names == second.dtype.names:
        for name in first.dtype.names:
            yield from _arrays(first[name], second[name], f"{place}[{name!r:.40}]", compare)
        return
    one = numpy.asarray(first).ravel()
    two = numpy.asarray(second).ravel()
    if one.dtype == two.dtype and one.tobytes() == two.tobytes():
        return

    def at(index: int) -> str:
        return f"{place}{[int(each) for each in numpy.unravel_index(index, first.shape)] or ''}"

    if not {one.dtype.kind, two.dtype.kind} <= set("biufc"):
        for index, (left, right) in enumerate(zip(one.tolist(), two.tolist(), strict=True)):
            yield compare(left, right, at(index))
        return
    differs, is_close = _numbers(one, two)
    for index in numpy.flatnonzero(differs & ~is_close)[:1]:
        yield unequal(at(index), one.item(index), two.item(index))
    for index in numpy.flatnonzero(differs & is_close)[:1]:
        yield Mismatch(at(index), one.item(index), two.item(index), ROUNDING)


def _numbers(one: Any, two: Any) -> tuple[Any, Any]:
    """Return which elements differ, and which are equal except for rounding."""
    numpy = sys.modules["numpy"]
    differs = one != two
    if one.dtype.kind not in "fc":
        return differs, ~differs
    with numpy.errstate(all="ignore"):
        for part in (numpy.real, numpy.imag):
            differs |= numpy.signbit(part(one)) != numpy.signbit(part(two))
        # Terms that cancel leave an error relative to the terms, not to their sum.
        noise = 16 * numpy.finfo(one.dtype).eps * abs(one[numpy.isfinite(one)]).max(initial=0)
        is_close = numpy.isclose(one, two, TOLERANCES.get(one.real.itemsize, 0.0), noise)
    return differs & ~(numpy.isnan(one) & numpy.isnan(two)), is_close
