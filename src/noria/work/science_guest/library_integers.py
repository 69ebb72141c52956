"""Patch the code of SciPy, pandas and scikit-learn that assumes that the default integer is `intp`."""

from __future__ import annotations

import functools
from collections.abc import Callable
from types import ModuleType
from typing import Any, Final

from .integers import narrowed, narrowing, np, widening
from .libraries import library

NEEDS_INTP: Final = {
    "pandas._libs.lib:maybe_indices_to_slice": {0: "indices"},
    "pandas._libs.lib:get_reverse_indexer": {0: "indexer"},
    "pandas._libs.lib:generate_slices": {0: "labels"},
    "pandas._libs.algos:groupsort_indexer": {0: "index"},
    "pandas._libs.internals:get_blkno_placements": {0: "blknos"},
    "scipy.signal._max_len_seq:_max_len_seq_inner": {0: "taps"},
    "scipy.signal._peak_finding:_arg_peaks_as_expected": {0: "value"},
    "scipy.signal._peak_finding:_peak_widths": {4: "left_bases", 5: "right_bases"},
}
"""Functions, with the positions and names of the `intp` arrays that they only read."""


def patch_libraries() -> None:
    """Import and patch the packages."""
    library("sklearn.utils._random").np = numpy_with(empty=with_intp(np.empty), zeros=with_intp(np.zeros))
    library("scipy.spatial._voronoi").np = numpy_with(asarray=narrowing(np.asarray, {0: "a"}))
    for path, parameters in NEEDS_INTP.items():
        wrap(path, functools.partial(narrowing, parameters=parameters))
    wrap("scipy.special._basic:_factorialx_array_exact", widening)
    wrap("pandas.core.internals.managers:BlockManager._insert_update_blklocs_and_blknos", with_intp_blocks)


def numpy_with(**functions: Callable[..., Any]) -> ModuleType:
    """Copy the `numpy` module with some functions replaced, for one compiled module's use."""
    module = ModuleType("numpy")
    vars(module).update(vars(np), **functions)
    return module


def wrap(path: str, decorate: Callable[[Any], Any]) -> None:
    """Decorate the function at ``module:qualified.name`` in place."""
    module, _, qualified = path.partition(":")
    *classes, name = qualified.split(".")
    owner = functools.reduce(getattr, classes, library(module))
    setattr(owner, name, decorate(getattr(owner, name)))


def with_intp(create: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap an array constructor, so that ``dtype=int`` means `intp`."""

    def wrapper(*args: Any, **kwargs: Any) -> Any:
        if kwargs.get("dtype") is int:
            kwargs["dtype"] = np.intp
        return create(*args, **kwargs)

    return wrapper


def with_intp_blocks(insert: Callable[[Any, int], None]) -> Callable[[Any, int], None]:
    """Keep a table's column map at `intp` when pandas appends Python integers to it."""

    def wrapper(manager: Any, position: int) -> None:
        insert(manager, position)
        manager._blklocs, manager._blknos = narrowed(manager._blklocs), narrowed(manager._blknos)

    return wrapper
