"""Short labels that tell a user which call a unit ran. The journal keeps them for `noria web`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from itertools import islice
from types import FunctionType
from typing import Any, Final

ITEMS_MAX: Final = 5
DEPTH_MAX: Final = 2
TEXT_MAX: Final = 40
TASKS_MODULE: Final = "noria_tasks"
"""The module of the function that runs joblib's tasks. A batch's arguments would tell the user nothing."""
_BRACKETS: Final[dict[type, str]] = {list: "[]", tuple: "()", set: "{}", dict: "{}"}


def function_name(fn: object) -> str:
    """Return the name of a function, also inside a `functools.partial`, or of a callable's class."""
    while isinstance(fn, partial):
        fn = fn.func
    return str(getattr(fn, "__qualname__", type(fn).__qualname__))


def call_label(name: str, positional: Sequence[object], named: Mapping[str, object] | None = None) -> str:
    """Write a call with its arguments shortened. No ``__repr__`` of the user's runs.

    >>> call_label("fit", [0.5, list(range(99)), object()], {"mode": "fast"})
    "fit(0.5, [0, 1, 2, 3, 4, …], <object>, mode='fast')"
    """
    if positional and type(positional[0]) is FunctionType and positional[0].__module__ == TASKS_MODULE:
        return f"{name}(…)"
    named = named or {}
    shown = [_brief(value) for value in positional[:ITEMS_MAX]]
    shown += [f"{key[:TEXT_MAX]}={_brief(value)}" for key, value in islice(named.items(), ITEMS_MAX)]
    return f"{name}({_joined(shown, len(positional) + len(named))})"


def chunk_label(name: str, calls: Sequence[Sequence[object]], first: int) -> str:
    """Name the items of a map, counted from 0, and write the first call."""
    items = f"item {first}:" if len(calls) == 1 else f"items {first} to {first + len(calls) - 1}, first"
    return f"{items} {call_label(name, calls[0])}"


def _brief(value: Any, depth: int = 0) -> str:
    kind = type(value)
    if kind in (str, bytes):
        return repr(value[:TEXT_MAX]) + ("…" if len(value) > TEXT_MAX else "")
    if value is None or kind in (bool, float, complex) or (kind is int and value.bit_length() <= 256):
        return repr(value)
    if kind.__module__ == "numpy" and kind.__name__.startswith(("int", "uint", "float", "bool")):
        return str(value)
    if kind not in _BRACKETS:
        return f"<{kind.__name__}>"
    items = islice(value.items() if kind is dict else zip(value), ITEMS_MAX if depth < DEPTH_MAX else 0)
    shown = [": ".join(_brief(part, depth + 1) for part in item) for item in items]
    return _joined(shown, len(value)).join(_BRACKETS[kind])


def _joined(shown: list[str], total: int) -> str:
    return ", ".join([*shown, "…"] if total > len(shown) else shown)
