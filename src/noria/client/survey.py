"""List the names, strings and values that the code of a call uses, for the warnings about it."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property, lru_cache, partial
from gc import get_referents
from itertools import chain, islice
from pathlib import PurePath
from types import CodeType, FunctionType, MemberDescriptorType, MethodType, ModuleType
from typing import Any, Final, TypeAlias

from noria.functions.capture.origins import is_project_module

CodeCheck: TypeAlias = Callable[[Iterable[object]], None]
"""Gets the functions and classes that a sender has just copied for a call, and may warn of them."""
CodeWatch: TypeAlias = Callable[[Callable[..., Any]], CodeCheck]
"""Returns the check for the calls of one function."""

FUNCTIONS_MAX: Final = 1 << 12
"""The size of the caches of bytecode. A native image holds up to about 3,000 functions."""
VALUES_MAX: Final = 512
ITEMS_MAX: Final = 16
"""Number of a container's items that are examined."""
CONTAINERS: Final = (list, tuple, set, frozenset)
WRAPPERS: Final = (partial, MethodType, staticmethod, classmethod, property)


@dataclass(slots=True)
class ReachableCode:
    """The user's functions that a call may run, in the order of their discovery, and what they use.

    `names` and `texts` are the names and the string constants in their code. `strings` are the strings and
    paths among the arguments and the variables, also in containers and objects. `values` is everything that
    `survey` has reached.
    """

    functions: list[FunctionType] = field(default_factory=list)
    names: set[str] = field(default_factory=set)
    texts: list[str] = field(default_factory=list)
    strings: list[str] = field(default_factory=list)
    values: list[object] = field(default_factory=list)


def survey(function: object, arguments: Iterable[object], sent: Iterable[object] = ()) -> ReachableCode:
    """Survey a call with the code that its sender has `sent`. Without a function, only data counts.

    The functions among the values count too, because a sender lists none of a module that a call imports.
    """
    values = [function, *arguments]
    found = ReachableCode(values=values)
    seen: dict[int, object] = {}
    code = (one for one in sent if issubclass(type(one), (FunctionType, type)))
    for value in chain([function], code, values):
        kind = type(value)
        is_code = issubclass(kind, (FunctionType, type))
        if kind is int or kind is float or id(value) in seen or (is_code and function is None):
            continue
        if not is_code and len(seen) > VALUES_MAX + len(found.functions):
            continue
        seen[id(value)] = value
        if issubclass(kind, str | PurePath):
            found.strings.append(str(value))
        elif type(value) is not FunctionType:
            values += _parts(value, found.names)
        elif value is function or is_own(value):
            names, texts = uses(value.__code__)
            found.functions.append(value)
            found.names.update(names)
            found.texts += texts
            values += variables_of(value, names)
        else:
            values.append(vars(value).get("__wrapped__"))
    return found


def is_own(value: Any) -> bool:
    """Return whether a function, a class or a module belongs to the user's project."""
    if type(value) is FunctionType:
        name = value.__globals__.get("__name__")
    else:
        name = vars(value).get("__name__" if issubclass(type(value), ModuleType) else "__module__")
    return type(name) is str and is_own_module(name)


def attributes(value: object) -> dict[str, Any]:
    """Return an object's variables without running any of its code."""
    with suppress(Exception):
        return dict(object.__getattribute__(value, "__dict__"))
    return {}


def slots(value: object) -> dict[str, Any]:
    """Return the slots of an object that have a value."""
    found = {}
    for owner in type(value).__mro__:
        for name, slot in vars(owner).items():
            if type(slot) is MemberDescriptorType:
                with suppress(AttributeError):
                    found[name] = slot.__get__(value)
    return found


def closure(function: FunctionType) -> dict[str, Any]:
    """Return the variables of enclosing functions that have a value."""
    found = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):
            found[name] = cell.cell_contents
    return found


@lru_cache(FUNCTIONS_MAX)
def uses(code: CodeType) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the names and the string constants in a function and in those that it defines."""
    names = code.co_names
    texts = tuple(value for value in code.co_consts if type(value) is str)
    for inner in map(uses, (value for value in code.co_consts if isinstance(value, CodeType))):
        names += inner[0]
        texts += inner[1]
    return names, texts


@lru_cache(1024)
def is_own_module(name: str) -> bool:
    """Return whether the module with this name belongs to the user's project."""
    return not name.startswith("noria_") and is_project_module(name)


def variables_of(function: FunctionType, names: tuple[str, ...]) -> Iterator[object]:
    """Yield the values that a function uses, also those in the user's modules."""
    # `__file__` and its like have other values in a call.
    plain = [name for name in names if not name.startswith("__")]
    used = [function.__globals__.get(name, sys.modules.get(name)) for name in plain]
    used += closure(function).values()
    for value in islice(used, VALUES_MAX):
        if issubclass(type(value), ModuleType) and is_own(value):
            used += [vars(value)[name] for name in plain if name in vars(value)]
        elif value is not None:
            yield value
    yield from function.__defaults__ or ()
    yield from (function.__kwdefaults__ or {}).values()


def _parts(value: Any, names: set[str]) -> Iterable[object]:
    """Return what a value holds. Of a class, only the methods and the data with these names count."""
    kind = type(value)
    if issubclass(kind, dict):
        return list(islice(dict.values(value), ITEMS_MAX))
    if base := next((one for one in CONTAINERS if issubclass(kind, one)), None):
        return list(islice(base.__iter__(value), ITEMS_MAX))
    if issubclass(kind, Future):
        has_value = value.done() and not value.cancelled() and value.exception() is None
        return [value.result()] if has_value else ()
    if issubclass(kind, type):
        members = (pair for one in value.__mro__ if is_own(one) for pair in vars(one).items())
        return [one for name, one in members if name in names or hasattr(type(one), "__get__")]
    if kind is cached_property:
        return [value.func]
    if issubclass(kind, ModuleType):
        return ()
    if issubclass(kind, WRAPPERS) or str(kind.__module__).startswith("dask."):
        return get_referents(value)[:ITEMS_MAX]
    is_settings = hasattr(kind, "__dataclass_fields__") or kind.__name__.endswith("Namespace")
    if is_settings or callable(value) or is_own(kind):
        return [kind, *attributes(value).values()]
    return ()
