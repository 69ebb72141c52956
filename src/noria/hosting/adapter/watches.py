"""A copy of one object's content, and the rules for which differences are lost data."""

import asyncio
import datetime
import io
import operator
import re
import sqlite3
from array import array
from collections import defaultdict, deque
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal
from itertools import islice
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from typing import Any, Final
from uuid import UUID

from . import databases
from .own_code import file_of

MISSING: Final = object()
SCALARS: Final = (str, bytes, int, float, complex, type(None), Decimal, UUID)
SCALARS_AND_TIMES: Final = (*SCALARS, datetime.date, datetime.time, datetime.timedelta)
CONTAINERS: Final = (dict, list, set, deque, bytearray, array)
COLLECTIONS: Final = (*CONTAINERS, tuple, frozenset)
TOOLS: Final = (ModuleType, type, FunctionType, BuiltinFunctionType, MethodType, asyncio.Future, io.IOBase)
TOOL_NAMES: Final = re.compile(r"(Connection|Engine|Environment|Executor|[lL]ock|Logger|Pattern|Template)$")
SAMPLE: Final = 20

Probe = tuple[Any, ...]
"""A function and its arguments. Its result stays equal while an object is unchanged."""


@dataclass(slots=True, eq=False)
class Watch:
    """One object of the start-up.

    Attributes
    ----------
    name
        What the log calls it.
    copy
        Returns its present content: a dictionary or a sequence.
    probes
        A fast test for any change.
    is_own
        Whether the application fills it. In a library's objects only plain data counts.
    separator
        Joins `name` and the name of an attribute. It is None if the content has no attributes.
    """

    name: str
    thing: Any
    copy: Callable[[], Any]
    saved: Any
    probes: list[Probe]
    is_own: bool
    separator: str | None = None

    def label(self, key: object, public: Collection[str]) -> str:
        """Name one part. A key may be a secret, so it shows only if it is `public`."""
        if self.separator is not None:
            return f"{self.name}{self.separator}{key}"
        return f"{self.name}[{key!r}]" if type(key) is str and key in public else self.name

    def differences(self) -> list[tuple[Any, Any, Any]]:
        """Return the key, the old value and the new value of some parts that hold other data now."""
        old = parts(self.saved)
        new = parts(self.copy())
        keys = [*new, *old.keys() - new.keys()]
        triples = ((key, old.get(key, MISSING), new.get(key, MISSING)) for key in keys)
        found = (each for each in triples if each[1] is not each[2] and self._counts(*each))
        return list(islice(found, SAMPLE))

    def _counts(self, key: Any, old: Any, new: Any) -> bool:
        with suppress(Exception):
            if type(old) is type(new) and old == new:
                return False
        if old is MISSING and self._appears_by_reading(key, new):
            return False
        if self.is_own:
            return not (_is_tool(old) and _is_tool(new))
        return _is_data(old if new is MISSING else new)

    def _appears_by_reading(self, key: Any, new: Any) -> bool:
        if self.separator is None:
            return issubclass(type(self.thing), defaultdict) and type(new) in (int, *CONTAINERS) and not new
        kinds = (type(vars(base).get(key)) for base in type(self.thing).__mro__)
        return str(key).startswith("__") or any(hasattr(kind, "__get__") for kind in kinds if _is_lazy(kind))


def _is_lazy(descriptor: type) -> bool:
    """Return whether a descriptor stores its value in the object, as `functools.cached_property` does."""
    return descriptor.__name__ not in ("function", "member_descriptor")


def parts(content: Any) -> dict[Any, Any]:
    """Return the content of a container by its keys or positions."""
    if isinstance(content, dict):
        return content
    if isinstance(content, set):
        return dict(zip(content, content, strict=True))
    return {0: bytes(content)} if isinstance(content, bytearray | array) else dict(enumerate(content))


def of_container(name: str, thing: Any, *, is_own: bool) -> Watch:
    """Watch one of `CONTAINERS`. No method of a subclass runs."""
    base: Any = next(base for base in CONTAINERS if issubclass(type(thing), base))

    def copy() -> Any:
        if base is dict:
            return dict(dict.items(thing))
        return array(thing.typecode, thing) if base is array else base(base.__iter__(thing))

    saved = copy()
    return Watch(name, thing, copy, saved, [(base.__eq__, thing, saved)], is_own)


def of_value(name: str, thing: Any, read: Callable[[Any], object]) -> Watch:
    """Watch a compiled object, whose state `read` returns."""

    def copy() -> list[object]:
        with suppress(ValueError, sqlite3.ProgrammingError):
            return [read(thing)]
        # Closing it loses nothing.
        return saved

    saved: list[object] = []
    saved = copy()
    return Watch(name, thing, copy, saved, [(copy,)], is_own=True)


def of_attributes(
    name: str, thing: Any, attributes: dict[str, Any], names: Collection[str] | None, *, is_own: bool
) -> Watch:
    """Watch the attributes with these `names`, which need not exist yet, or else all."""

    def copy() -> dict[str, Any]:
        return {key: value for key, value in attributes.items() if names is None or key in names}

    saved = copy()
    probes: list[Probe] = [(operator.eq, attributes, saved)]
    if names is not None:
        probes = [(len, attributes), *((dict.get, attributes, key) for key in saved)]
    return Watch(name, thing, copy, saved, probes, is_own, ".")


def _members(value: Any) -> list[Any]:
    base: Any = next(base for base in COLLECTIONS if issubclass(type(value), base))
    return list(islice(dict.values(value) if base is dict else base.__iter__(value), SAMPLE))


def _is_tool(value: Any, depth: int = 3) -> bool:
    """Return whether a value holds no data, so that each request may make it again."""
    kind = type(value)
    if value is MISSING or value is None:
        return True
    if issubclass(kind, COLLECTIONS):
        members = [member for member in _members(value) if member is not None] if depth else []
        return bool(members) and all(_is_tool(member, depth - 1) for member in members)
    if issubclass(kind, sqlite3.Connection):
        with suppress(sqlite3.ProgrammingError):
            return bool(databases.paths(value))
    if issubclass(kind, io.StringIO | io.BytesIO):
        return False
    return issubclass(kind, TOOLS) or bool(TOOL_NAMES.search(kind.__name__) and not file_of(kind.__module__))


def _is_data(value: Any, depth: int = 3) -> bool:
    """Return whether a value consists of numbers, texts, times and the application's objects."""
    kind = type(value)
    if issubclass(kind, COLLECTIONS):
        return not depth or all(_is_data(member, depth - 1) for member in _members(value))
    return issubclass(kind, SCALARS_AND_TIMES) or bool(file_of(kind.__module__))
