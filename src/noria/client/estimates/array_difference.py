"""Compare arrays, tables and sparse matrices, using only libraries that the user has imported."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from typing import Any, TypeAlias

from noria.client.estimates.mismatch import ROUNDING, TOLERANCES, TYPE, Mismatch, unequal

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
        return _attributes(first.tocoo(), second.tocoo(), f"{place}.tocoo()", compare, names)
    return None


def _attributes(first: Any, second: Any, place: str, compare: Compare, names: tuple[str, ...]) -> Findings:
    for name in names:
        if hasattr(type(first), name) or name in vars(first):
            yield compare(getattr(first, name), getattr(second, name), f"{place}.{name}")


def _types(first: Any, second: Any, place: str) -> Findings:
    if first.dtype != second.dtype:
        yield Mismatch(f"{place}.dtype", str(first.dtype), str(second.dtype), TYPE)


def _tables(first: Any, second: Any, place: str, compare: Compare) -> Findings:
    yield from _attributes(first, second, place, compare, ("shape", "columns", "index"))
    for (name, one), (_, two) in zip(first.items(), second.items(), strict=False):
        yield from _values(one, two, f"{place}[{name!r:.40}]", compare)


def _columns(first: Any, second: Any, place: str, compare: Compare) -> Findings:
    yield from _values(first, second, place, compare)
    yield from _attributes(first, second, place, compare, ("name", "names", "index"))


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
