"""Send the entries of a function's `lru_cache`, unless the sandbox would compute the same."""

from __future__ import annotations

import gc
from enum import Enum
from functools import partial
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, Final

from noria.functions.capture.source import SourceMissing, function_source
from noria.functions.capture.state.survey import GUEST, CaptureSummary, attempt, is_new
from noria.work.carried import state_guest
from noria.work.guest.encoder import SCALARS

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture

BYTES_MAX: Final = 1 << 20
ENTRIES_MAX: Final = 1 << 16
PURE_MODULES: Final = frozenset({"math", "cmath", "operator", "itertools", "functools", "fractions", "re"})
IMPURE_BUILTINS: Final = frozenset({"open", "input", "id", "eval", "exec", "globals", "__import__"})

Entry = tuple[tuple[Any, ...], dict[str, Any], object]
"""The positional and named arguments of a call, and its result."""


def send_caches(summary: CaptureSummary) -> None:
    """Fill the caches that the walk has met."""
    graph = summary.graph
    is_counted = "cache_info" in summary.names
    for cached in list(graph.caches):
        is_first = is_new(graph, "cache", id(cached))
        size = cached.cache_info().currsize
        function = cached.__wrapped__
        if not size or (not is_first and ("keyed by objects", id(cached)) not in graph.carried):
            continue
        entries = _entries(cached)
        is_plain = entries is not None and all(
            _is_immutable((key, tuple(named.values()), value)) for key, named, value in entries
        )
        # The sandbox computes the same values again, and no code can tell that the cache was empty.
        if is_plain and not is_counted and _is_pure(function, cached):
            continue
        if entries is None or size > ENTRIES_MAX or type(function) is not FunctionType:
            reason = "it is too large" if size > ENTRIES_MAX else "its entries cannot be read"
        else:
            hits = min(cached.cache_info().hits, ENTRIES_MAX) if is_counted and is_first else 0
            reason = _fill(graph, cached, entries, hits)
        if why := reason.partition("; ")[0]:
            graph.notices[
                f"the cache of {getattr(function, '__qualname__', 'a function')} stays behind ({why}), so "
                "a call computes its values again, from today's state: if that is right, call cache_clear() "
                "before you submit"
            ] = None


def _fill(graph: FunctionCapture, cached: Any, entries: list[Entry], hits: int) -> str:
    """Add the entries that a call can hit, and return the refusal, if any.

    An entry whose key is an object is left out until that object is sent.
    """
    chosen = []
    for number, entry in enumerate(entries):
        if not all(_can_be_hit(graph, value) for value in (*entry[0], *entry[1].values())):
            is_new(graph, "keyed by objects", id(cached))
        elif is_new(graph, "entry", id(cached), number):
            chosen.append(entry)
    fill = partial(graph.add_call, "its entries", "", GUEST(state_guest.fill_cache), cached, chosen, hits)
    return attempt(graph, fill, BYTES_MAX) if chosen else ""


def _can_be_hit(graph: FunctionCapture, key: object) -> bool:
    """Whether the sandbox can have an equal key: it compares by value, or that very object is sent."""
    is_compared_by_value = type(key).__eq__ is not object.__eq__ or key is None
    is_sent = id(key) in graph.numbers or id(key) in graph.seen.met
    return is_compared_by_value or is_sent or isinstance(key, Enum | type)


def _is_immutable(value: Any) -> bool:
    return all(map(_is_immutable, value)) if type(value) in (tuple, frozenset) else type(value) in SCALARS


def _is_pure(function: object, cached: object) -> bool:
    """Whether a function's result depends only on its arguments."""
    if not isinstance(function, FunctionType):
        return getattr(function, "__module__", None) in PURE_MODULES
    try:
        uses = function_source(function).uses
        values = [cell.cell_contents for cell in function.__closure__ or ()]
    except (SourceMissing, ValueError):
        return False
    names = function.__globals__
    values += [names[name] for name in uses.names if name in names]
    defaults = (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values())
    return (
        IMPURE_BUILTINS.isdisjoint(uses.names)
        and all(one.module in PURE_MODULES for one in uses.imports)
        and _is_immutable(defaults)
        and all(value is cached or _is_pure_library(value) for value in values)
    )


def _is_pure_library(value: object) -> bool:
    if isinstance(value, ModuleType):
        return value.__name__ in PURE_MODULES
    return isinstance(value, type | BuiltinFunctionType) and str(value.__module__).lstrip("_") in PURE_MODULES


def _entries(cached: Any) -> list[Entry] | None:
    """Read a cache, oldest first, through the garbage collector. Return None if its layout is unknown."""
    parts = gc.get_referents(cached)
    options = cached.cache_parameters()
    size = cached.cache_info().currsize
    pairs: list[tuple[object, object]] = []
    if options["maxsize"] is not None:
        # Each link of a bounded cache shows its key, its result and its type.
        ends = [
            at for at, part in enumerate(parts) if type(part) is type and part.__name__ == "_lru_list_elem"
        ]
        pairs = [(parts[at - 2], parts[at - 1]) for at in ends[:size]]
        parts = parts[ends[size - 1] :] if len(ends) >= size else []
    tables = [part for part in parts if type(part) is dict and part is not vars(cached)]
    marks = [part for part in parts if type(part) is object]
    if len(tables) != 1 or len(marks) != 1 or not all(key in tables[0] for key, _ in pairs):
        return None
    pairs = pairs or list(tables[0].items())
    return [(*_arguments(key, marks[0], is_typed=options["typed"]), value) for key, value in pairs]


def _arguments(key: Any, mark: object, *, is_typed: bool) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Take a key apart: the positional arguments, the mark, names and values in turn, and then the types."""
    if type(key) is not tuple:
        return (key,), {}
    count = next((at for at, part in enumerate(key) if part is mark), None)
    if count is None:
        return key[: len(key) // 2 if is_typed else None], {}
    named = key[count + 1 :]
    if is_typed:
        named = named[: (len(named) - count) // 3 * 2]
    return key[:count], dict(zip(named[::2], named[1::2], strict=True))
