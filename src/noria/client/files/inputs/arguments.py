"""Find the `Path` objects among a call's arguments, and give them their names in the sandbox."""

from __future__ import annotations

import copy
from collections.abc import Iterable, Mapping
from itertools import chain, compress
from pathlib import Path
from typing import Any, Final

PATH: Final = type(Path())
"""Only this type is uploaded. A miner can return instances of the user's subclasses, but never of this."""
CONTAINERS: Final = (list, tuple, dict)
SHALLOW: Final = 3
SMALL: Final = 8


def paths_in(values: Iterable[object]) -> list[Path]:
    """Return the distinct paths among the values and in their lists, tuples and dictionaries."""
    found: dict[Path, None] = {}
    seen: set[int] = set()
    level: list[Any] = list(values)
    depth = 0
    # Going level by level leaves the work on large plain data to compiled loops.
    while level:
        kinds = set(map(type, level))
        if PATH in kinds:
            found |= dict.fromkeys(value for value in level if type(value) is PATH)
        nested = {kind for kind in kinds if issubclass(kind, CONTAINERS)}
        if not nested:
            break
        if nested != kinds:
            level = list(compress(level, map(nested.__contains__, map(type, level))))
        # Visiting a few small containers twice is cheaper than remembering them all.
        if depth > SHALLOW or sum(map(len, level)) > SMALL * len(level):
            new = dict(zip(map(id, level), level, strict=True))
            for key in seen.intersection(new):
                del new[key]
            seen.update(new)
            level = list(new.values())
        if any(issubclass(kind, dict) for kind in nested):
            level += [value.values() for value in level if isinstance(value, dict)]
        level = list(chain.from_iterable(level))
        depth = depth + 1
    return list(found)


def renamed(value: Any, names: Mapping[Path, Path], done: dict[int, Any]) -> Any:
    """Return a value with other paths. Only containers that hold one are copied; `done` keeps them shared."""
    if type(value) is PATH:
        return names.get(value, value)
    if not isinstance(value, CONTAINERS):
        return value
    if id(value) not in done:
        done[id(value)] = value
        old = list(chain.from_iterable(value.items()) if isinstance(value, dict) else value)
        new = [renamed(item, names, done) for item in old]
        if any(before is not after for before, after in zip(old, new, strict=True)):
            done[id(value)] = _refilled(value, new)
    return done[id(value)]


def _refilled(value: Any, items: list[Any]) -> Any:
    if isinstance(value, tuple):
        return tuple.__new__(type(value), items)
    other = copy.copy(value)
    other.clear()
    if isinstance(value, list):
        other.extend(items)
    else:
        other.update(dict(zip(items[::2], items[1::2], strict=True)))
    return other
