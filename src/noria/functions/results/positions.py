"""Give the positions in a result their native 64 bits, so that the user's own arithmetic does not overflow.

Libraries also return positions that the code never names, so all 32-bit integers count as positions unless
the call may make `int32`. If it makes both, the user gets a warning instead. The host searches with the
patterns of `science_patches.intent`, because the search would cost a unit much fuel.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Collection
from enum import Enum
from functools import lru_cache
from types import SimpleNamespace
from typing import Any, Final

from noria.functions.captured import SCIENCE, Call
from noria.functions.preludes.patch_code import packed_modules
from noria.functions.results.notices import SandboxWarning
from noria.primitives.voice import warn
from noria.work.science_patches.intent import ARRAY, marks

AMBIGUOUS: Final = (
    "the result has 32-bit integers from a call that may make both positions and int32; if they are "
    "positions, which have 64 bits on your machine, arithmetic on them may overflow: return them with "
    "astype(np.int64)"
)


def positions_finisher(name: str, call: Call) -> Callable[[Any, bytes], Any]:
    """Return a function that takes a call's result and its encoding, and widens or warns of its positions."""
    passes = call.passes_positions
    classes = {SimpleNamespace, *call.classes.values()}
    widens = widens_positions(call)

    def finish(value: Any, output: bytes) -> Any:
        if not ((widens or passes) and ARRAY in output and "numpy" in sys.modules):
            return value
        found = []

        def change(narrow: Any) -> Any:
            found.append(True)
            return narrow.astype("int64") if widens else narrow

        value = _changed(value, change, classes)
        if found and not widens:
            warn(f"{AMBIGUOUS} [returned by {name}]", SandboxWarning)
        return value

    return finish


def widens_positions(call: Call) -> bool:
    """Return whether all 32-bit integers in a call's result count as positions."""
    if call.widens_positions is not None:
        return call.widens_positions
    # Columns were searched when they were made. Their packed numbers could match a pattern by chance.
    arguments = b"" if call.has_columns else call.pieces[-1]
    return call.runtime == SCIENCE.runtime and not (
        any(_marks_of_function(call.pieces[0])[:2]) or any(marks(arguments, call.pieces[1:-1])[:2])
    )


@lru_cache(maxsize=4)
def _marks_of_function(head: bytes) -> tuple[bool, ...]:
    return marks(head.replace(packed_modules(), b""), ())


def _changed(result: Any, change: Callable[[Any], Any], classes: Collection[type]) -> Any:
    """Apply `change` to the 32-bit arrays, scalars, columns and indexes of a result, in place if possible."""
    np = sys.modules["numpy"]
    pd = sys.modules.get("pandas")

    seen: dict[int, object] = {}
    replaced: dict[int, tuple[object, object]] = {}

    def replace_once(value: Any, make: Callable[[Any], Any]) -> Any:
        """Keep an object that occurs twice in a pool's result as one."""
        if id(value) not in replaced:
            replaced[id(value)] = value, make(value)
        return replaced[id(value)][1]

    def visit(value: Any) -> Any:
        kind = type(value)
        # The objects of `trust_results` may contain themselves.
        if kind in classes or kind in (list, deque) or isinstance(value, dict):
            if id(value) in seen and not isinstance(value, tuple):
                return value
            seen[id(value)] = value
        if pd and kind in (pd.Series, pd.DataFrame) and value.index.dtype == np.int32:
            value.index = change(value.index)
        if kind in (np.ndarray, np.ma.MaskedArray, np.int32) or (pd and kind in (pd.Series, pd.Index)):
            return replace_once(value, change) if value.dtype == np.int32 else value
        if pd and kind is pd.DataFrame:
            for position in np.flatnonzero(value.dtypes == np.int32):
                value.isetitem(position, change(value.iloc[:, position]))
        elif kind in (list, deque):
            items = [*map(visit, value)]
            value.clear()
            value.extend(items)
        elif kind is set:
            return replace_once(value, lambda items: set(map(visit, items)))
        elif kind in (tuple, frozenset):
            return kind(map(visit, value))
        elif isinstance(value, tuple) and hasattr(kind, "_make") and not hasattr(value, "__dict__"):
            return kind._make(map(visit, value))
        elif isinstance(value, dict):
            pairs = list(value.items())
            if kind.__module__ in ("builtins", "collections") and np.int32 in map(type, value):
                value.clear()
                for key, item in pairs:
                    value[visit(key)] = item
            for key, item in pairs:
                dict.__setitem__(value, key, visit(item))
        # The members of an enumeration are the user's own objects, and not copies.
        elif kind in classes and hasattr(value, "__dict__") and not isinstance(value, Enum):
            visit(vars(value))
        return value

    return visit(result)
