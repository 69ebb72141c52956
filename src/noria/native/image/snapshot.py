"""Tell cheaply that the state behind an image has not changed, so that the next call can use it again."""

from __future__ import annotations

import abc
import io
import operator
import os
import pickle
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from importlib.machinery import ModuleSpec
from types import CodeType, FunctionType, GetSetDescriptorType, MemberDescriptorType, ModuleType
from typing import Any, Final

from noria.native.bootstrap.torch_state import with_gradient
from noria.native.image import instances, reducers
from noria.native.image.origins import SCRIPT, TransferMode, module_of
from noria.native.image.plan import ImageContents, ImagePlan
from noria.native.image.reducers import CACHED, PickleDependencies
from noria.native.image.sink import PickleChunk, PickleSink
from noria.native.image.walk import is_light
from noria.native.pickling import CODE

DATA_BYTES_MAX: Final = 1 << 20
"""With more data, comparing it takes about as long as a new image."""
ABSENT: Final = object()
FIXED: Final = (
    object,
    CodeType,
    ModuleSpec,
    GetSetDescriptorType,
    MemberDescriptorType,
    type(vars(abc.ABC)["_abc_impl"]),
)
"""Objects whose identity says all."""
_OF_A_FUNCTION: Final = operator.attrgetter(
    "__code__", "__defaults__", "__kwdefaults__", "__name__", "__qualname__", "__module__", "__doc__"
)
_OF_A_CLASS: Final = operator.attrgetter("__bases__", "__class__")


class ImageStateSnapshot:
    """A record of the program's state behind an image, which tells cheaply whether that has changed.

    It holds every value that the walk has read: code and constants by identity, and data as a pickle.

    Raises
    ------
    Exception
        If some data has no pickle, or is too large.
    """

    def __init__(
        self, plan: ImagePlan, reach: ImageContents, files: list[str], settings: dict[str, Any]
    ) -> None:
        self._plan = plan
        self._reach = reach
        self._files = files
        self._functions = [one for one in reach.code if type(one) is FunctionType]
        self._classes = [one for one in reach.code if issubclass(type(one), type)]
        self._caches = [one for one in reach.code if type(one) is CACHED]
        self._parts = self._read()
        # A library's data is not sent, so a change in it does not matter.
        foreign = {
            id(variables.get(name))
            for variables, names in reach.looked_up.values()
            for name in names
            if (id(variables), name) not in reach.sent
        }
        foreign -= set(map(id, reach.values))
        data = (part for part in self._parts if id(part) not in foreign and type(part) not in FIXED)
        self._data = [part for part in data if not is_light(part)]
        self._facts = self._read_facts(settings)

    def is_current(self, settings: dict[str, Any]) -> bool:
        """Return whether a new image would be equal."""
        with suppress(Exception):
            parts = self._read()
            is_same = len(parts) == len(self._parts) and all(map(operator.is_, parts, self._parts))
            return is_same and self._read_facts(settings) == self._facts
        return False

    def _read(self) -> list[object]:
        """Return the objects that must keep their identity."""
        parts: list[object] = []
        for variables, names in self._reach.looked_up.values():
            parts.append(variables.get("__spec__"))
            parts += [variables.get(name, ABSENT) for name in names]
        for name in self._reach.copies:
            parts.append(module := sys.modules[name])
            if name != SCRIPT:
                parts += vars(module)
        for function in self._functions:
            parts += _OF_A_FUNCTION(function)
            parts += vars(function)
            parts += vars(function).values()
            parts += _cell_contents(function) if function.__closure__ else ()
        for kind in self._classes:
            parts += _OF_A_CLASS(kind)
            parts += vars(kind)
            parts += vars(kind).values()
            parts += type.__subclasses__(kind)
        for cached in self._caches:
            parts += vars(cached).values()
        return parts

    def _read_facts(self, settings: dict[str, Any]) -> object:
        """Return what must stay equal."""
        entries = [reducers.cache_entries(one) for one in self._caches if one.cache_info().currsize]
        registered = [vars(abc)["_get_dump"](one)[0] for one in self._classes if "_abc_impl" in vars(one)]
        annotations = [reducers.annotations_of(function) for function in self._functions]
        data = [self._data, entries, settings]
        fingerprint = _StatePickler(self._plan).of(data) if any(data) else []
        stamps = [(status.st_mtime_ns, status.st_size) for status in map(os.stat, self._files)]
        return len(sys.modules), stamps, registered, [dict(one) for one in annotations], fingerprint


class _StatePickler(pickle.Pickler):
    """Pickles data for a comparison, with ids in place of code. The image keeps that code alive."""

    def __init__(self, plan: ImagePlan) -> None:
        self._sink = PickleSink(DATA_BYTES_MAX, Counter())
        super().__init__(self._sink, 5)
        self._plan = plan

    def of(self, data: object) -> list[PickleChunk]:
        self.dump(data)
        return self._sink.chunks

    def reducer_override(self, value: Any) -> Any:
        kind = type(value)
        # The reductions below call `int`, which must therefore be pickled in the ordinary way.
        if value is int:
            return NotImplemented
        if kind is object or issubclass(kind, (*CODE, ModuleType)) or reducers.is_type_variable(value):
            return int, (id(value),)
        way = self._plan.way(module_of(kind) or SCRIPT)
        if way is TransferMode.NORIA or (kind is io.TextIOWrapper and value not in (sys.stdout, sys.stderr)):
            raise TypeError("its state is elsewhere")
        direct = (
            instances.reduce_directly(value, instances.traits_of(kind)) if way is TransferMode.COPY else None
        )
        reduced = direct or reducers.reduce_state(value)
        reduced = reduced or reducers.reduce_object(value, PickleDependencies(), self._plan.origins)
        return with_gradient(value, reduced) if reduced else (int, (id(value),))


def _cell_contents(function: FunctionType) -> Iterator[object]:
    for cell in function.__closure__ or ():
        try:
            yield cell.cell_contents
        except ValueError:
            yield ABSENT
