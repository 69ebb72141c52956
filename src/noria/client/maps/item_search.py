"""Find the code and the strings among a map's items, without encoding the items."""

from __future__ import annotations

import gc
import sys
from collections.abc import Hashable, Iterator, Sequence
from itertools import chain, count
from types import FunctionType, ModuleType
from typing import Any, Final

from noria.client.survey import is_own_module
from noria.work.guest.encoder import SCALARS

DEPTH_MAX: Final = 8
"""Below this level, the search leaves out libraries' objects, which may lead to all of the process."""
NAME_LENGTH_MAX: Final = 127
BATCH_ITEMS: Final = 256
"""Searching so many items together costs little more than searching one."""
CODE: Final = (type, FunctionType)
OPAQUE: Final = (*CODE, ModuleType)


def strings_in(items: Sequence[object]) -> list[str]:
    """Return the distinct strings among the items and their parts that may be names."""
    found: set[str] = set()
    for level in _levels(items):
        # The garbage collector does not list a dictionary's keys if all of them are strings.
        dictionaries = {id(one): one for one in level if issubclass(type(one), dict)}
        keys = map(list, map(dict.keys, dictionaries.values()))
        found.update(one for one in chain(level, *keys) if type(one) is str)
    return sorted(text for text in found if len(text) <= NAME_LENGTH_MAX and text.isascii())


def with_new_code(items: Sequence[tuple[Any, ...]]) -> Iterator[tuple[Any, ...]]:
    """Yield the items that hold some of the user's code which no earlier item holds."""
    missing = set(map(definition_of, code_in(items)))
    for first in range(0, len(items) if missing else 0, BATCH_ITEMS):
        batch = items[first : first + BATCH_ITEMS]
        for item in () if missing.isdisjoint(map(definition_of, code_in(batch))) else batch:
            if new := missing.intersection(map(definition_of, code_in([item]))):
                missing -= new
                yield item
            if not missing:
                return


def code_in(items: Sequence[object]) -> list[object]:
    """Return the user's modules and classes among the items' parts, and one function for each definition."""
    found: dict[Hashable, object] = {}
    for level in _levels(items):
        if opaque := _opaque_types(level):
            for one in level:
                if type(one) in opaque:
                    found.setdefault(definition_of(one), one)
    return list(filter(is_users_code, found.values()))


def definition_of(code: object) -> Hashable:
    """Identify a definition. All functions with one decorator have its code, but wrap different ones."""
    if type(code) is not FunctionType:
        return id(code)
    enclosed = gc.get_referents(*code.__closure__ or ())
    return code.__qualname__, *(id(one.__code__) for one in (code, *enclosed) if type(one) is FunctionType)


def is_users_code(value: object) -> bool:
    """Return whether a value is one of the user's functions, classes or modules."""
    module = value.__module__ if isinstance(value, CODE) else type(value) is ModuleType and value.__name__
    # Before Python 3.12, `make_dataclass` puts its classes in the module `types`.
    return isinstance(module, str) and (is_own_module(module) or (module == "types" and type(value) is type))


def _levels(items: Sequence[object]) -> Iterator[list[Any]]:
    """Yield the items' parts, level by level, but not the parts of code or modules."""
    array = getattr(sys.modules.get("numpy"), "ndarray", None)
    seen: dict[int, Any] = {}
    level: list[Any] = gc.get_referents(*items)
    for depth in count(1):
        yield level
        kinds = set(map(type, level)) - SCALARS - _opaque_types(level)
        if depth >= DEPTH_MAX:
            kinds = {one for one in kinds if one in (list, tuple, dict, set) or is_users_code(one)}
        new = {id(one): one for one in level if type(one) in kinds and id(one) not in seen} if kinds else {}
        if not new:
            return
        seen |= new
        level = gc.get_referents(*new.values())
        # The garbage collector does not look into arrays.
        arrays = (one for one in new.values() if type(one) is array and one.dtype == object)
        level += chain.from_iterable(one.flat for one in arrays)


def _opaque_types(level: list[Any]) -> set[type]:
    return {kind for kind in set(map(type, level)) if issubclass(kind, OPAQUE)}
