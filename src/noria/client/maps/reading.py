"""Read a map's items, and warn if producing them changes the state of the map's function."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from noria.client.maps.contents import digest_of_data
from noria.client.survey import survey
from noria.functions.results.notices import SandboxWarning
from noria.primitives.voice import warn

PLAIN_ITERABLES: Final = (list, tuple, range, dict, set, str, bytes)
"""Iterating over these, or over a plain NumPy array, runs no code of the user."""
SCALARS: Final = (int, float, str, bytes)


def read_all(function: Callable[..., Any], iterables: Sequence[Iterable[Any]]) -> list[tuple[Any, ...]]:
    """Return the arguments of each call.

    All calls share one copy of the function's state, so none can see it as it was for its own item. The check
    covers the identity of the values that `survey` reaches, and the contents of the function's data. It reads
    them only before the first item and after the last, so its cost does not grow with the number of items.
    It cannot ask a sender for the code, because that copies the function only after the last item.
    """
    items = zip(*iterables, strict=False)
    array = getattr(sys.modules.get("numpy"), "ndarray", None)
    if all(type(each) in (*PLAIN_ITERABLES, array) for each in iterables):
        return list(items)
    # These references keep the ids from being reused.
    found = survey(function, ())
    before = _marks(found.values), digest_of_data(function, found.functions)
    arguments = list(items)
    if (_marks(survey(function, ()).values), digest_of_data(function, found.functions)) != before:
        name = getattr(function, "__qualname__", type(function).__name__)
        warn(
            f"producing the items of a map of {name} has changed a variable that it can read, but all "
            "calls see one value: pass that value as an argument, or build a list of the items first",
            SandboxWarning,
        )
    return arguments


def _marks(values: Iterable[Any]) -> list[object]:
    return [value if type(value) in SCALARS else (id(value), _length(value)) for value in values]


def _length(value: Any) -> int:
    for kind in dict, list, set:
        if issubclass(type(value), kind):
            return kind.__len__(value)
    return 0
