"""Remember the user's globals at the start of a map, before it is known which of them its items need.

Encoding all of them would be slow, and would run the user's code. This module only lists the objects that
each one consists of, and later compares their identities. It does so for the types in which that shows every
change. Any other value, such as an array or a library's model, is unknown.
"""

from __future__ import annotations

import dataclasses
import enum
import logging
import operator
import re
import sys
import types
from abc import ABC
from argparse import Namespace
from collections import Counter, namedtuple
from contextlib import suppress
from datetime import date, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from functools import cache, cached_property, partial
from itertools import chain
from pathlib import PurePath
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any, Final, Generic, TypeAlias

from noria.client.maps.item_search import CODE
from noria.client.survey import attributes, closure, is_own, slots
from noria.work.guest.encoder import SCALARS

PARTS_MAX: Final = 1000
"""A value with more parts is unknown, so that large data does not delay the start of a map."""
CONTAINERS: Final = (list, tuple, set, frozenset, dict)
ENUMS: Final = (enum.Enum, enum.Flag, enum.IntEnum, enum.IntFlag, enum.ReprEnum, enum.StrEnum)
OPEN_BASES: Final = frozenset(
    {ABC, Counter, Generic, SimpleNamespace, *Namespace.__mro__, *CONTAINERS, *ENUMS, *SCALARS}
)
"""These classes give an instance no other changeable state than its items and attributes."""
CONSTANTS: Final = (
    *(range, date, timedelta, timezone, Decimal, enum.Enum, Fraction, PurePath, re.Pattern, types.CodeType),
    *(types.GetSetDescriptorType, types.MemberDescriptorType),
    *(types.MethodDescriptorType, types.WrapperDescriptorType),
    type(vars(namedtuple("Pair", "field"))["field"]),
    type(vars(dataclasses).get("_HAS_DEFAULT_FACTORY")),
)
"""Instances of these cannot change."""
WRAPPERS: Final[dict[type, tuple[str, ...]]] = {
    types.MethodType: ("__func__", "__self__"),
    types.BuiltinMethodType: ("__self__",),
    classmethod: ("__func__",),
    staticmethod: ("__func__",),
    property: ("fget", "fset", "fdel"),
    cached_property: ("func",),
    partial: ("func", "args", "keywords"),
    type(cache(len)): ("__dict__",),
    logging.Logger: ("level",),
    logging.RootLogger: ("level",),
}
"""The attributes that hold all the state that is sent of these types."""
RECORDS: Final = frozenset(
    {
        *("__annotate_func__", "__annotations__", "__annotations_cache__", "__dataclass_fields__"),
        *("__dataclass_params__", "__orig_bases__", "__parameters__", "__slotnames__", "__type_params__"),
        *("__doc__", "_abc_impl"),
    }
)
"""The attributes in which Python describes a class. It creates some of them only when they are first read."""
END: Final = object()
"""It follows the parts of each container, so that moving a part to another container is a change."""

Parts: TypeAlias = list[object] | None


class StartingGlobals:
    """The globals of all the user's modules, and the attributes of the classes among them."""

    def __init__(self) -> None:
        modules = [one for one in list(sys.modules.values()) if type(one) is ModuleType and is_own(one)]
        # `multiprocessing` lists the script under a second name.
        self._namespaces = {id(vars(one)): vars(one) for one in modules}
        # A module may import what another defines, and each value is read only once.
        values = {id(one): one for names in self._namespaces.values() for one in list(names.values())}
        parts = {key: _parts_of(value) for key, value in values.items()}
        self._globals = {
            key: {name: parts.get(id(value)) for name, value in list(names.items())}
            for key, names in self._namespaces.items()
        }
        self._code = {
            key: _class_parts(value) if issubclass(type(value), type) else parts[key]
            for key, value in values.items()
            if issubclass(type(value), CODE) and (type(value) is FunctionType or is_own(value))
        }

    def has_same_global(self, namespace: dict[str, Any], name: str) -> bool | None:
        """Return whether a global is as it was at the start, or None if that is unknown."""
        before = self._globals.get(id(namespace))
        if before is None:
            return None
        return name in before and _are_same(before[name], _parts_of(namespace.get(name)))

    def has_same_code(self, code: Any) -> bool | None:
        """Return whether a class or function is as it was at the start, or None if that is unknown."""
        if type(code) is not FunctionType:
            return _are_same(self._code.get(id(code)), _class_parts(code))
        # Another function's closure is its item's own data, or a part of the global or class that holds it.
        return id(code) not in self._code or _are_same(self._code[id(code)], _parts_of(code))

    def deleted(self) -> dict[str, bool]:
        """Return the globals that no longer exist, and whether each may have been a function or class."""
        return {
            name: (parts := before[name]) is None or issubclass(type(parts[0]), CODE)
            for key, before in self._globals.items()
            for name in before.keys() - self._namespaces[key].keys()
            if type(name) is str
        }


def _are_same(before: Parts, now: Parts) -> bool | None:
    if before is None:
        return None
    return now is not None and len(before) == len(now) and all(map(operator.is_, before, now))


def _class_parts(kind: type) -> Parts:
    members = {name: value for name, value in vars(kind).copy().items() if name not in RECORDS}
    return _parts_of(kind, *_flat(members))


def _parts_of(*values: object) -> Parts:
    """Return all objects that the values consist of, or None if they could change without showing it."""
    parts = list(values)
    opened = set()
    # A global that the map never uses must not end it, even if its class cannot be hashed or read.
    with suppress(Exception):
        for part in parts:
            if type(part) in SCALARS or id(part) in opened or _is_constant(part):
                continue
            opened.add(id(part))
            contents = _contents(part)
            if contents is None or len(parts) + len(contents) > PARTS_MAX:
                return None
            parts += *contents, END
        return parts
    return None


def _is_constant(value: Any) -> bool:
    kind = type(value)
    if kind is FunctionType:
        return _is_in_library(value)
    # A unit lists the classes and the modules' globals that it sends, so these get their own check.
    if kind is object or issubclass(kind, (type, ModuleType)):
        return True
    numpy = sys.modules.get("numpy")
    of_numpy = (numpy.number, numpy.bool_, numpy.ufunc, type(numpy.mean)) if numpy else ()
    return issubclass(kind, (CONSTANTS, of_numpy)) and not is_own(kind)


def _is_in_library(function: FunctionType) -> bool:
    """Return False also for a function that a library has made for the user, as a decorator does."""
    if is_own(function):
        return False
    home = sys.modules.get(str(function.__module__))
    is_importable = home is not None and not is_own(home) and vars(home).get(function.__name__) is function
    return is_importable or not function.__closure__


def _contents(value: Any) -> Parts:
    """Return what an object holds directly, without calling its methods."""
    kind = type(value)
    if kind is FunctionType:
        variables = closure(value), value.__kwdefaults__ or {}, vars(value)
        return [value.__code__, value.__defaults__, *chain.from_iterable(map(_flat, variables))]
    if kind in WRAPPERS:
        return [getattr(value, name) for name in WRAPPERS[kind]]
    if not all(base in OPEN_BASES or is_own(base) for base in kind.__mro__):
        return None
    base: Any = next((one for one in CONTAINERS if issubclass(kind, one)), None)
    if base is None:
        items: list[object] = []
    elif base.__len__(value) > PARTS_MAX:
        return None
    else:
        items = _flat(value) if base is dict else list(base.__iter__(value))
    return items if kind is base else [kind, *items, *_flat(attributes(value) | slots(value))]


def _flat(variables: dict[Any, Any]) -> list[object]:
    return list(chain.from_iterable(list(dict.items(variables))))
