"""Complete NumPy's 64-bit default integer, whose C part the recipe patches.

Pointers have 32 bits here, and so do `intp` and C's `long`. Code that needs those types now receives 64-bit
arrays. It gets a narrowed copy, or an error if a value does not fit.
"""

from __future__ import annotations

import functools
import gc
import importlib
import sys
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, Final

np: Any = importlib.import_module("numpy")

INDEX_MIN: Final = -(2**31)
INDEX_MAX: Final = 2**31 - 1
MASK_TYPE_ADDRESS: Final = 27_642_976
"""NumPy's `_UIntp_dtype`, which only its import uses. The recipe makes `int_common_dtype` read it."""
DISCRETE: Final[dict[str, dict[int, str]]] = {
    "binomial": {1: "n"},
    "geometric": {},
    "hypergeometric": {1: "ngood", 2: "nbad", 3: "nsample"},
    "logseries": {},
    "multinomial": {},
    "negative_binomial": {},
    "poisson": {},
    "zipf": {},
}
"""The distributions of `RandomState` that return `long`, with their parameters of that type."""


def widen_numpy() -> None:
    """Patch NumPy. Call this before importing the packages that build on it."""
    widen_masks()
    types = np._core.numerictypes
    for name, wide in (("int", np.int64), ("int_", np.int64), ("uint", np.uint64)):
        types.sctypeDict[name] = wide
        for names in (types.allTypes, vars(types), vars(np._core.numeric), vars(np._core), vars(np)):
            if name in names:
                names[name] = wide
    for owner, name, parameters in (
        (np.ndarray, "repeat", {1: "repeats"}),
        (np.ndarray, "put", {1: "indices"}),
        (np.ndarray, "choose", {0: "self"}),
        (np.ndarray, "searchsorted", {3: "sorter"}),
        (np.generic, "repeat", {1: "repeats"}),
        (np.ufunc, "reduceat", {2: "indices"}),
    ):
        set_method(owner, name, narrowing(getattr(owner, name), parameters))
    np.bincount = widening(narrowing(np.bincount, {0: "x"}))
    np.count_nonzero = widening(np.count_nonzero)
    np._core.arrayprint._typelessdata[0] = np.int64
    converters = np.lib._iotools.StringConverter._mapper
    converters[:] = [row for row in converters if row[0] is not np.long]
    histogram = np.histogram

    @functools.wraps(histogram)
    def wide_histogram(*args: Any, **kwargs: Any) -> Any:
        counts, edges = histogram(*args, **kwargs)
        return widened(counts), edges

    np.histogram = wide_histogram
    widen_random()


def widen_masks() -> None:
    """Set the result type of a Boolean array combined with a Python integer."""
    word = {"data": (MASK_TYPE_ADDRESS, False), "shape": (1,), "typestr": "<u4", "version": 3}
    pointer = np.asarray(SimpleNamespace(__array_interface__=word))
    if pointer[0] != id(type(np.dtype(np.uintp))):
        raise RuntimeError("MASK_TYPE_ADDRESS belongs to another build of NumPy")
    pointer[0] = id(type(np.dtype(np.int64)))


def widen_random() -> None:
    """Patch `RandomState` and the functions of `numpy.random`, which use C's `long`."""
    state = np.random.RandomState
    original = state.randint

    @functools.wraps(original)
    def randint(self: Any, low: Any, high: Any = None, size: Any = None, dtype: Any = int) -> Any:
        if dtype is not int:
            return original(self, low, high, size, dtype)
        drawn = original(self, low, high, size, np.int64)
        return drawn if isinstance(drawn, np.ndarray) else int(drawn)

    methods = {name: widening(narrowing(getattr(state, name), counts)) for name, counts in DISCRETE.items()}
    methods |= {name: widening_ranges(getattr(state, name)) for name in ("choice", "permutation")}
    methods["randint"] = randint
    for name, method in methods.items():
        set_method(state, name, method)
        for module in (np.random, np.random.mtrand):
            setattr(module, name, getattr(np.random.mtrand._rand, name))


def widening(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a function, so that it widens its result."""

    @functools.wraps(function)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return widened(function(*args, **kwargs))

    return wrapper


def widening_ranges(method: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a sampling method, so that it widens its result if the population is given as a size."""

    @functools.wraps(method)
    def wrapper(self: Any, *args: Any, **kwargs: Any) -> Any:
        drawn = method(self, *args, **kwargs)
        population = args[0] if args else kwargs.get("a", kwargs.get("x"))
        return widened(drawn) if isinstance(population, int | np.integer) else drawn

    return wrapper


def widened(value: Any) -> Any:
    """Convert an array or scalar of type `intp` to 64 bits. Return other values unchanged."""
    is_narrow = isinstance(value, np.ndarray | np.generic) and value.dtype == np.intp
    return value.astype(np.int64) if is_narrow else value


def narrowing(function: Callable[..., Any], parameters: dict[int, str]) -> Callable[..., Any]:
    """Wrap a function, so that it narrows the arguments with these positions or names."""

    @functools.wraps(function)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        given = list(args)
        for position, name in parameters.items():
            if position < len(given):
                given[position] = narrowed(given[position])
            elif name in kwargs:
                kwargs[name] = narrowed(kwargs[name])
        return function(*given, **kwargs)

    return wrapper


def narrowed(value: Any) -> Any:
    """Convert integers that only a 64-bit `intp` could hold safely. Return other values unchanged.

    Raises
    ------
    IndexError
        If an element does not fit in 32 bits.
    """
    if not (isinstance(value, list | tuple | range) or hasattr(value, "__array__")):
        return value
    array = np.asanyarray(value)
    if (array.dtype.kind, array.itemsize) not in (("i", 8), ("u", 4)):
        return value
    if array.size:
        plain = np.asarray(array)
        for extreme in (int(plain.min()), int(plain.max())):
            if not INDEX_MIN <= extreme <= INDEX_MAX:
                raise IndexError(
                    f"{extreme} is out of bounds: indices and counts have 32 bits in the sandbox"
                )
    return array.astype(np.intp)


def set_method(owner: type, name: str, method: Callable[..., Any]) -> None:
    """Replace a method of a compiled class, which refuses `setattr`.

    Wrapping NumPy's functions would not be enough, because pandas and SciPy call the methods.
    """
    (attributes,) = gc.get_referents(vars(owner))
    method.__module__ = owner.__module__
    attributes[name] = method
    vars(sys)["_clear_internal_caches"]()
