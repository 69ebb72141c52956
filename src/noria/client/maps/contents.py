"""Hash the data that a function can read, to notice a change inside an array or a large container."""

from __future__ import annotations

import pickle
import random
import sys
import zlib
from contextlib import suppress
from itertools import filterfalse
from types import BuiltinMethodType, FunctionType, MethodType, ModuleType
from typing import Any, Final

from noria.client.survey import CONTAINERS, attributes, is_own, slots, uses, variables_of
from noria.primitives.errors import Error
from noria.work.guest.container import MAX_ARCHIVE_BYTES
from noria.work.science_forms import shared_form

BYTES_MAX: Final = 2 * MAX_ARCHIVE_BYTES
"""No call gets more data. The factor leaves room for a pickle that is longer than a call's own encoding."""
OBJECTS_MAX: Final = 10_000
"""The instances that are read of a value which no call may ever need. They take some tens of milliseconds."""
DATA_PACKAGES: Final = frozenset(
    {"builtins", "array", "collections", "datetime", "decimal", "fractions", "pathlib", "types", "argparse"}
    | {"functools", "numpy", "pandas"}
)
"""Their pickles hold an object's data and no caches, so reading an object leaves its pickle as it is."""
GENERATED: Final = frozenset(f"__{name}__" for name in ("init", "repr", "eq", "hash", "lt", "le", "gt", "ge"))
"""These methods name all attributes of a dataclass, also those that a call never reads."""


class _HashLimitReached(Error):
    """More than `BYTES_MAX` or `OBJECTS_MAX` have been read."""


class _Checksum:
    """A file for a pickler, which keeps only a checksum of what is written."""

    def __init__(self) -> None:
        self.value = 0
        self._size = 0

    def write(self, data: bytes | pickle.PickleBuffer) -> None:
        view = data.raw() if isinstance(data, pickle.PickleBuffer) else data
        self._size += len(view)
        if self._size > BYTES_MAX:
            raise _HashLimitReached
        self.value = zlib.crc32(view, self.value)


class _DataPickler(pickle.Pickler):
    """A pickler that only serves to hash data; nobody loads its output.

    Of the user's objects, it writes only the attributes with the given `names`. It lists their `functions`.
    """

    def __init__(self, checksum: _Checksum, names: set[str]) -> None:
        super().__init__(checksum, 5)
        self._names = names
        self.functions: list[FunctionType] = []

    def reducer_override(self, value: Any) -> Any:
        if value is str:
            return NotImplemented
        # As a state, the parts may lead back to the object.
        return str, (type(value).__name__,), self._parts(value)

    def _parts(self, value: Any) -> object:
        kind = type(value)
        if issubclass(kind, type):
            owners = filter(is_own, value.__mro__)
            return [self._named(vars(owner)) for owner in owners]
        if kind is MethodType or kind is BuiltinMethodType:
            return value.__self__
        if kind is FunctionType and is_own(value):
            self.functions.append(value)
        if issubclass(kind, FunctionType | ModuleType) or _is_generator(kind) or _is_closed(value):
            return None
        if is_own(kind):
            return kind, self._named(attributes(value) | slots(value)), _content(value)
        if str(kind.__module__).partition(".")[0] in DATA_PACKAGES:
            return _reduced(value)
        # Another library's object may fill a cache when it is read, so only its public arrays count.
        public = (one for name, one in attributes(value).items() if not name.startswith("_"))
        return [one for one in public if _is_array(one)], _content(value)

    def _named(self, variables: Any) -> list[object]:
        return [one for name, one in variables.items() if name in self._names and not name.startswith("__")]


class _WholeValuePickler(_DataPickler):
    """A `_DataPickler` for all attributes of the user's instances.

    It leaves out their classes, whose attributes may count instances.
    """

    def __init__(self, checksum: _Checksum) -> None:
        super().__init__(checksum, set())
        self._objects = 0

    def _parts(self, value: Any) -> object:
        self._objects += 1
        if self._objects > OBJECTS_MAX:
            raise _HashLimitReached
        # A forked worker sees the changes in shared memory too.
        if _is_closed(value) or shared_form(value) or _is_shared_ctype(value):
            return None
        is_instance = not issubclass(type(value), type) and is_own(type(value))
        return (attributes(value) | slots(value), _content(value)) if is_instance else super()._parts(value)


def digest_of_value(value: object) -> int:
    """Return a checksum of one value, before any function that reads it is known."""
    checksum = _Checksum()
    with suppress(_HashLimitReached, RecursionError):
        _WholeValuePickler(checksum).dump(value)
    return checksum.value


def digest_of_data(function: object, helpers: list[FunctionType]) -> int:
    """Return a checksum of the data of a function, of its helpers, and of the functions in that data."""
    names = {name for one in helpers if one.__name__ not in GENERATED for name in uses(one.__code__)[0]}
    checksum = _Checksum()
    pickler = _DataPickler(checksum, names)
    with suppress(_HashLimitReached, RecursionError):
        # A library's decorator holds the user's data too.
        pickler.functions += filterfalse(is_own, helpers)
        pickler.dump((function, helpers))
        for one in pickler.functions:
            used = uses(one.__code__)[0]
            names.update(() if one.__name__ in GENERATED else used)
            pickler.dump(list(variables_of(one, used)))
    return checksum.value


def _is_generator(kind: type) -> bool:
    """Whether a class draws random numbers. Items are often drawn, and another warning covers that."""
    return issubclass(kind, random.Random) or str(kind.__module__).startswith("numpy.random")


def _is_closed(value: object) -> bool:
    """Whether a value is an array in shared memory that has been closed. Reading it would crash Python."""
    try:
        shared_form(value)
    except ValueError:
        return True
    return False


def _is_shared_ctype(value: object) -> bool:
    # `attributes` would give other objects a dictionary, and so change their pickles.
    is_ctype = any(base.__module__ == "_ctypes" for base in type(value).__mro__)
    return is_ctype and "_wrapper" in attributes(value)


def _is_array(value: object) -> bool:
    return issubclass(type(value), getattr(sys.modules.get("numpy"), "ndarray", ()))


def _content(value: Any) -> object:
    """Return the items or the memory that an object has through a compiled base class."""
    kind = type(value)
    if issubclass(kind, dict):
        return list(dict.items(value))
    if base := next((one for one in CONTAINERS if issubclass(kind, one)), None):
        return list(base.__iter__(value))
    with suppress(TypeError, ValueError, BufferError), memoryview(value) as view:
        return view.tobytes() if view.nbytes <= BYTES_MAX else None
    return None


def _reduced(value: Any) -> object:
    """Return what an object's own pickle would hold; None if it has none."""
    # The pickle of a `memmap` or of a view would first copy all of it.
    if _is_array(value) and value.nbytes > BYTES_MAX:
        return None
    with suppress(Exception):
        _, arguments, *rest = value.__reduce_ex__(5)
        return arguments, rest[:1], [list(items or ()) for items in rest[1:3]]
    return None
