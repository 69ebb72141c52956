"""Finds the objects in which a request could leave data.

Everything that the application's own code holds is watched. Libraries fill caches as they run, so less of
their memory is: known stores, what the application's functions name, and plain data under other names than
those of caches.
"""

import gc
import io
import itertools
import os
import random
import re
import sqlite3
import sys
from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from enum import Enum, auto
from functools import cache, partial
from queue import SimpleQueue
from types import (
    AsyncGeneratorType,
    CoroutineType,
    FunctionType,
    GeneratorType,
    GetSetDescriptorType,
    MappingProxyType,
    MemberDescriptorType,
    MethodType,
    ModuleType,
)
from typing import Any, Final

from . import databases, own_code, seeds, watches
from .own_code import Names, file_of
from .watches import CONTAINERS, Watch

PACKAGES: Final = "/packages/"
FRAMEWORKS: Final = frozenset(
    (
        *("flask", "werkzeug", "jinja2", "markupsafe", "click", "blinker", "bottle", "django", "asgiref"),
        *("starlette", "fastapi", "pydantic", "anyio", "sqlalchemy", "sqlparse", "typing_extensions"),
    )
)
HOLDERS: Final = re.compile(
    r"(collections|queue|types|os|configparser|weakref|asyncio\.queues)\.\w+|argparse\.Namespace"
    r"|(threading|asyncio\.locks)\.(Event|\w*Semaphore)|starlette\.datastructures\.State"
)
"""Classes that only hold what others put in."""
STORES: Final = re.compile(r"(?!.*(Error|Stream|Handler|File)$).*(Memory|LocMem|SimpleCache).*")
APPLICATIONS: Final = ("Flask", "Starlette", "Bottle")
CACHES: Final = re.compile(
    r"cache|memo(?!ry)|lazy|registr|loaded|local|pool|lock|instances|creation", re.IGNORECASE
)
FRAMES: Final = {GeneratorType: "gi_frame", CoroutineType: "cr_frame", AsyncGeneratorType: "ag_frame"}
WRAPPERS: Final = (tuple, frozenset, partial, MappingProxyType, MethodType, staticmethod, classmethod)
PLAIN: Final = frozenset(watches.SCALARS_AND_TIMES) | {bool}
XML: Final = "xml.etree.ElementTree"
NAME_CHARACTERS_MAX: Final = 100
LruCache: Final[type] = type(cache(print))


class Role(Enum):
    """Who changes the objects of a class."""

    OWN = auto()
    DERIVED = auto()
    """The application's subclass of a library's class."""
    HOLDER = auto()
    STORE = auto()
    LIBRARY = auto()
    FRAMEWORK = auto()


class Walk:
    """Collects `watches`, the nearest first. It is `thorough` if time does not matter."""

    def __init__(self, names: Names, *, thorough: bool) -> None:
        self.names = names
        self.thorough = thorough
        self.watches: list[Watch] = []
        self.stores: dict[str, type] = {}
        self.generators: set[str] = set()
        """The names of the random generators."""
        self.skipped = ""
        """The name of the first object that was beyond the last limit."""
        self._seen: dict[int, object] = {}
        self._waiting: deque[tuple[str, Any, bool]] = deque()

    def follow(self, roots: Iterable[tuple[str, Any]], limit: int, *, is_own: bool = True) -> list[Watch]:
        """Add the watches for all that these named objects hold, and return them. Stop at `limit` objects."""
        first = len(self.watches)
        self._waiting.extend((name, thing, is_own) for name, thing in roots)
        while self._waiting and limit:
            name, thing, is_own = self._waiting.popleft()
            if id(thing) not in self._seen:
                self._seen[id(thing)] = thing
                limit -= 1
                # A watch is only advice, so no odd object may stop the application.
                with suppress(Exception):
                    self._visit(name, thing, is_own)
        self.skipped = next((name for name, thing, _ in self._waiting if id(thing) not in self._seen), "")
        self._waiting.clear()
        return self.watches[first:]

    def has_seen(self, thing: object) -> bool:
        """Return whether the walk has passed an object."""
        return id(thing) in self._seen

    def _push(self, name: str, things: Iterable[Any], is_own: bool) -> None:
        name = name[:NAME_CHARACTERS_MAX]
        things = list(things)
        others = map(PLAIN.__contains__, map(type, things))
        self._waiting += [
            (name, thing, is_own) for thing, is_plain in zip(things, others, strict=True) if not is_plain
        ]

    def _visit(self, name: str, thing: Any, is_own: bool) -> None:
        kind: Any = type(thing)
        if not is_own and CACHES.search(kind.__name__) and role_of(kind) is Role.LIBRARY:
            return
        if issubclass(kind, CONTAINERS):
            self._container(name, thing, is_own)
        elif issubclass(kind, WRAPPERS):
            self._push(name, gc.get_referents(thing), is_own)
        elif kind is FunctionType:
            self._function(thing)
        elif kind in FRAMES:
            self._frame(name, thing)
        elif kind is LruCache:
            self._push(name, [thing.__wrapped__], is_own)
            if thing.cache_info().currsize and is_remembered(thing):
                self._push(f"{name}()", [thing()], is_own)
        elif kind.__name__ == "Element" and kind.__module__ == XML:
            self._push(name, thing, is_own)
        # Unlike a cache, a generator counts even if a library holds it.
        if is_generator := issubclass(kind, random.Random):
            self.generators.add(name)
        if (is_own or is_generator) and (read := reader(thing)):
            self.watches.append(watches.of_value(name, thing, read))
        if kind.__module__ in ("builtins", "itertools") and hasattr(kind, "__next__") and kind not in FRAMES:
            self._push(name, gc.get_referents(thing), is_own)
        if issubclass(kind, ModuleType):
            self._module(thing)
        elif issubclass(kind, type):
            self._class(thing)
        elif kind.__module__ != "builtins":
            self._instance(name, thing, is_own)

    def _container(self, name: str, thing: Any, is_own: bool) -> None:
        watch = watches.of_container(name, thing, is_own=is_own)
        self.watches.append(watch)
        inner = name if name.endswith("[…]") or name in self.stores else f"{name}[…]"
        if isinstance(watch.saved, dict):
            for key in sorted(self.names.used & watch.saved.keys()):
                self._push(watch.label(key, self.names.used), [watch.saved[key]], is_own)
            self._push(inner, watch.saved.values(), is_own)
        elif isinstance(watch.saved, list | set | deque):
            self._push(inner, watch.saved, is_own)

    def _function(self, function: FunctionType) -> None:
        code = function.__code__
        is_own = own_code.is_own(code)
        if not is_own and not (
            self.thorough and package_role(function.__globals__["__name__"]) is Role.LIBRARY
        ):
            return
        name = f"{code.co_filename.split('/', 2)[2]}:{code.co_qualname}"
        if not is_own and CACHES.search(name):
            return
        outer = name.rpartition(".<locals>")[0] or name
        for variable, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
            if is_own or not CACHES.search(variable):
                self._push(f"{outer}.{variable}", gc.get_referents(cell), is_own)
                if own_code.does(code, "STORE_DEREF"):
                    content = partial(gc.get_referents, cell)
                    self.watches.append(
                        Watch(f"{outer}.{variable}", cell, content, content(), [(content,)], is_own)
                    )
        if is_own:
            parameters = reversed(code.co_varnames[: code.co_argcount])
            defaults = dict(zip(parameters, reversed(function.__defaults__ or ()), strict=False))
            for parameter, value in (defaults | (function.__kwdefaults__ or {})).items():
                self._push(f"{name}.{parameter}", [value], is_own)
            if vars(function) or code.co_name in code.co_names + code.co_freevars:
                self._attributes(name, function, vars(function), Role.DERIVED)

    def _frame(self, name: str, generator: Any) -> None:
        def copy() -> dict[str, Any]:
            frame = getattr(generator, FRAMES[type(generator)])
            variables = dict(frame.f_locals) if frame else {}
            if type(generator) is GeneratorType:
                variables["position"] = frame and frame.f_lasti
            return variables

        frame = getattr(generator, FRAMES[type(generator)])
        if frame and own_code.is_own(frame.f_code):
            self.watches.append(Watch(name, generator, copy, copy(), [(copy,)], is_own=True, separator="."))
            for variable, value in copy().items():
                self._push(f"{name}.{variable}", [value], is_own=True)
            self._push(name, gc.get_referents(generator), is_own=True)

    def _module(self, module: ModuleType) -> None:
        variables = object.__getattribute__(module, "__dict__")
        name = variables["__name__"]
        if file := file_of(name):
            self._attributes(file, module, variables, Role.OWN, separator=":")
        elif module is os:
            self._push("os.environ", [os.environ] * ("environ" in self.names.used), is_own=True)
        elif package_role(name) is Role.LIBRARY:
            self._attributes(name, module, variables, Role.LIBRARY if self.thorough else Role.FRAMEWORK)

    def _class(self, kind: type) -> None:
        (attributes,) = gc.get_referents(vars(kind))
        if file := file_of(kind.__module__):
            self._attributes(f"{file}:{kind.__qualname__}", kind, attributes, role_of(kind))
        elif self.thorough and role_of(kind) in (Role.LIBRARY, Role.STORE):
            self._attributes(f"{kind.__module__}.{kind.__qualname__}", kind, attributes, Role.LIBRARY)

    def _instance(self, name: str, thing: Any, is_own: bool) -> None:
        kind: Any = type(thing)
        role = role_of(kind)
        if role is Role.LIBRARY and is_own and hasattr(kind, "__setitem__"):
            role = Role.STORE
        elif role is Role.HOLDER and not is_own and kind.__name__ != "State":
            role = Role.LIBRARY
        if role is Role.STORE:
            self.stores[name] = kind
        dictionary, slots = layout(kind)
        if dictionary is not None:
            self._attributes(name, thing, dictionary.__get__(thing), role)
        if slots and role is not Role.FRAMEWORK:
            copy = partial(_slot_values, thing, slots)
            is_open = role in (Role.OWN, Role.DERIVED, Role.HOLDER)
            if is_open:
                probes: list[watches.Probe] = [(gc.get_referents, thing)]
                self.watches.append(Watch(name, thing, copy, copy(), probes, is_own=True, separator="."))
            self._descend(name, ".", copy(), role)
        self._push(name, [kind], is_own)

    def _attributes(
        self, name: str, thing: Any, attributes: dict[str, Any], role: Role, separator: str = "."
    ) -> None:
        names = self._assignable(attributes, role)
        if names is None or names:
            is_own = role in (Role.OWN, Role.DERIVED, Role.HOLDER)
            watch = watches.of_attributes(name, thing, attributes, names, is_own=is_own)
            watch.separator = separator
            self.watches.append(watch)
        self._descend(name, separator, attributes, role)

    def _assignable(self, attributes: dict[str, Any], role: Role) -> Collection[str] | None:
        """Return the attributes whose new values count, or None for all."""
        match role:
            case Role.HOLDER:
                return None
            case Role.OWN if self.thorough or not own_code.REFLECTION.isdisjoint(self.names.used):
                return None
            case Role.OWN | Role.DERIVED:
                return self.names.assigned
            case Role.FRAMEWORK:
                return self.names.attached
        # A library's flags and empty attributes mostly say what it has not prepared yet.
        counters = {key for key, value in attributes.items() if type(value) in (int, float)}
        return self.names.attached | {key for key in counters if not CACHES.search(key)}

    def _descend(self, name: str, separator: str, attributes: dict[str, Any], role: Role) -> None:
        for key, value in list(attributes.items()):
            if type(value) in PLAIN or key.startswith("__"):
                continue
            if role in (Role.HOLDER, Role.STORE) and issubclass(type(value), CONTAINERS):
                is_inner = role is Role.STORE or key[0] == "_" or key in ("data", "queue")
                self._push(name if is_inner else f"{name}.{key}", [value], is_own=True)
            elif role in (Role.OWN, Role.HOLDER) or (role is Role.DERIVED and key in self.names.used):
                self._push(f"{name}{separator}{key}", [value], is_own=True)
            elif key in self.names.used or (role is Role.LIBRARY and not CACHES.search(key)):
                self._push(f"{name}{separator}{key}", [value], is_own=False)


def is_remembered(cached: Any) -> bool:
    """Return whether an `lru_cache` holds the single result of one of the application's functions."""
    code = getattr(cached.__wrapped__, "__code__", None)
    return code is not None and own_code.is_own(code) and not code.co_argcount + code.co_kwonlyargcount


def package_role(module: str) -> Role:
    """Return the role of a library's objects. Those of Python's own library are no data."""
    top = module.partition(".")[0]
    is_library = top not in FRAMEWORKS and top not in sys.stdlib_module_names and file_of(module, PACKAGES)
    return Role.LIBRARY if is_library else Role.FRAMEWORK


@cache
def role_of(kind: type) -> Role:
    """Return the role of a class."""
    bases = [base for base in kind.__mro__ if base.__module__ not in ("builtins", "abc", "typing")]
    if file_of(kind.__module__):
        is_pure = all(file_of(base.__module__) or role_of(base) is Role.HOLDER for base in bases)
        return Role.OWN if is_pure else Role.DERIVED
    if HOLDERS.fullmatch(f"{kind.__module__}.{kind.__name__}"):
        return Role.HOLDER
    if any(STORES.fullmatch(base.__name__) for base in bases):
        return Role.STORE
    return package_role(str(kind.__module__))


def strays(*, libraries: bool) -> list[tuple[str, Any]]:
    """Return the objects that a walk from the modules may miss, because only a framework holds them."""
    everything = gc.get_objects()
    roles = (Role.LIBRARY,) if libraries else (Role.OWN, Role.DERIVED, Role.STORE)
    present = set(map(type, everything))
    kinds = {kind for kind in present if role_of(kind) in roles}
    if not libraries:
        kinds |= {databases.Connection, *FRAMES}
        kinds |= {kind for kind in present if issubclass(kind, random.Random)}
    chosen = itertools.compress(everything, map(kinds.__contains__, map(type, everything)))
    return [(_describe(thing), thing) for thing in chosen]


def _describe(thing: Any) -> str:
    kind = type(thing)
    if kind in FRAMES:
        return f"{thing.__qualname__}()"
    if kind is databases.Connection:
        return "a database in memory"
    file = file_of(kind.__module__)
    return f"{file}:{kind.__qualname__}()" if file else f"{kind.__module__}.{kind.__qualname__}()"


def reader(thing: Any) -> Callable[[Any], object] | None:
    """Return a function that reads the state of a compiled object, if it has any."""
    kind: Any = type(thing)
    if issubclass(kind, io.StringIO | io.BytesIO):
        return kind.getvalue  # type: ignore[no-any-return]
    if issubclass(kind, sqlite3.Connection):
        return None if databases.paths(thing) else lambda connection: connection.total_changes
    if issubclass(kind, random.Random):
        return random.Random.getstate if seeds.is_seeded(thing) else None
    if kind is itertools.count:
        return repr
    if kind is SimpleQueue:
        return SimpleQueue.qsize
    if kind is OrderedDict:
        return list
    if kind.__name__ == "Element" and kind.__module__ == XML:
        return lambda element: (element.tag, element.text, element.tail, element.items(), list(element))
    if issubclass(kind, (*CONTAINERS, *WRAPPERS)):
        return None
    return getattr(kind, "__length_hint__", None) if kind.__module__ in ("builtins", "itertools") else None


@cache
def layout(kind: type) -> tuple[Any, dict[str, Any]]:
    """Return the descriptors of an object's dictionary and slots. A proxy's own would run its code."""
    dictionaries = (vars(base).get("__dict__") for base in kind.__mro__)
    compiled = (each for each in dictionaries if type(each) in (GetSetDescriptorType, MemberDescriptorType))
    members = (item for base in kind.__mro__ if "__slots__" in vars(base) for item in vars(base).items())
    return next(compiled, None), {key: each for key, each in members if type(each) is MemberDescriptorType}


def _slot_values(thing: Any, slots: dict[str, Any]) -> dict[str, Any]:
    values = {}
    for key, slot in slots.items():
        with suppress(AttributeError):
            values[key] = slot.__get__(thing)
    return values
