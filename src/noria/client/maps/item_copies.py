"""Copy a map's items when the map begins, so that the program may change them while it runs.

The units cannot be encoded at that moment, because the size of a chunk follows from earlier units. A copy
must arrive just as its original would, so it runs no code of the user, and shares all that cannot change.
An item stays as it is if it holds an object that only its own class can copy, such as a tensor.
"""

from __future__ import annotations

import copy
import gc
import sys
import tempfile
from array import array
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Container, Iterable
from contextlib import closing, suppress
from datetime import tzinfo
from enum import Enum
from fractions import Fraction
from functools import WRAPPER_ASSIGNMENTS, cache, lru_cache, partial
from itertools import chain
from logging import Logger
from operator import attrgetter, itemgetter
from pathlib import PurePath
from random import Random
from re import Pattern
from types import (
    BuiltinFunctionType,
    CellType,
    FunctionType,
    MethodDescriptorType,
    MethodType,
    ModuleType,
    SimpleNamespace,
)
from typing import Any, Final
from uuid import UUID

from noria.client.graph.values import slots_of
from noria.client.survey import is_own
from noria.functions.capture.large.stored import ValueNotStored
from noria.functions.capture.pickled import Pickled
from noria.work.carried.set_guest import has_order
from noria.work.guest.encoder import SCALARS
from noria.work.science_forms import shared_form

MEMORY_BYTES_MAX: Final = 32 << 20
"""Further arrays go to temporary files. This much adds little to the memory of a map's window."""
SMALL_BYTES: Final = 64 << 10
"""A larger item of an iterator is not copied, because each copy of a shared value would be sent anew."""
FILE_BYTES: Final = 256 << 20
"""Arrays share files of this size, because each file takes a descriptor until its last array is sent."""
PAGE_BYTES: Final = 4096
CODE: Final = (type, ModuleType, type(cache(len)), MethodDescriptorType, attrgetter, itemgetter)
CONSTANTS: Final = (*CODE, slice, Enum, PurePath, Fraction, UUID, tzinfo, Pattern, Logger, Pickled)
PLAIN_BASES: Final = (object, SimpleNamespace, tuple, frozenset, list, set, dict)
COLLECTIONS: Final = (bytearray, array, deque, OrderedDict, defaultdict, Counter)
REDUCED: Final = (*COLLECTIONS, BuiltinFunctionType, partial, Random)
REDUCED_PACKAGES: Final = ("numpy", "pandas", "scipy", "sklearn")
"""Their pickles have no side effects, and hand over their arrays as such."""
HOOKS: Final = frozenset({"__reduce__", "__reduce_ex__", "__getstate__", "__setstate__"})
IS_COMPILED: Final = 1 << 8


def copied_items(items: list[tuple[Any, ...]], held: Container[int]) -> list[tuple[Any, ...]]:
    """Return a copy of the items. The objects whose ids are `held` keep their identity.

    Raises
    ------
    ValueNotStored
        If the disk has no room for the arrays.
    """
    if SCALARS.issuperset(map(type, chain.from_iterable(items))):
        return items
    with closing(_ArrayCopier()) as arrays:
        return list(map(_ItemCopier(held, arrays).item, items))


def small_copy(item: tuple[Any, ...], held: Container[int]) -> tuple[Any, ...] | None:
    """Return a copy of an iterator's item; None if it has none, is large, or holds a `held` object."""
    if SCALARS.issuperset(map(type, item)):
        return item
    with closing(_ArrayCopier()) as arrays, suppress(ValueNotStored):
        copier = _ItemCopier((), arrays)
        made = copier.item(item)
        size = max(arrays._bytes, sum(map(sys.getsizeof, copier._copies.values())))
        if made is not item and size <= SMALL_BYTES and not any(key in held for key in copier._copies):
            return made
    return None


class _ItemCopier:
    def __init__(self, held: Container[int], arrays: _ArrayCopier) -> None:
        self._held = held
        self._copies: dict[int, Any] = {}
        self._originals: list[object] = []
        """These references keep the ids from being reused."""
        self._arrays = arrays

    def item(self, item: tuple[Any, ...]) -> tuple[Any, ...]:
        count = len(self._copies)
        try:
            return tuple(map(self._copy, item))
        except ValueNotStored:
            raise
        except Exception:
            # A partial copy would part objects that refer to each other.
            while len(self._copies) > count:
                self._copies.popitem()
            return item

    def _copy(self, value: Any, _memo: object = None) -> Any:
        if type(value) in SCALARS or id(value) in self._held:
            return value
        if id(value) not in self._copies:
            self._originals.append(value)
            # An object in a cycle has entered its copy by now.
            self._copies.setdefault(id(value), self._new(value))
        return self._copies[id(value)]

    def _new(self, value: Any) -> Any:
        kind: Any = type(value)
        np: Any = sys.modules.get("numpy")
        if kind in (set, frozenset) and has_order(value):
            # A call gets the order of such a set, which no copy of a large one can promise.
            return next((one for one in (value.copy(), kind(iter(value))) if list(one) == list(value)), value)
        if kind in PLAIN_BASES:
            return value if kind is object else self._plain(value, kind)
        if np and kind is np.ndarray:
            made = self._arrays.copy(value)
            return np.frompyfunc(self._copy, 1, 1)(made, out=made) if value.dtype == object else made
        if issubclass(kind, (CONSTANTS, np.generic, np.dtype, np.memmap) if np else CONSTANTS):
            return value
        if kind is FunctionType:
            return self._function(value) if is_own(value) and "<" in value.__qualname__ else value
        if kind is CellType:
            return self._cell(value)
        if kind is MethodType:
            return MethodType(value.__func__, self._copy(value.__self__))
        if id(value) in _singletons(kind):
            return value
        if base := _plain_base(kind):
            return self._plain(value, base)
        if kind in REDUCED or kind.__module__.partition(".")[0] in REDUCED_PACKAGES:
            return self._reduced(value)
        # Such an object, like a date or a lock, refers to no other.
        if not gc.is_tracked(value):
            return value
        raise TypeError(f"only {kind.__name__} can copy its instances")

    def _plain(self, value: Any, base: Any) -> Any:
        """Copy an object that is nothing but its items, attributes and slots."""
        kind: Any = type(value)
        is_fixed = base in (tuple, frozenset)
        made = base.__new__(kind, map(self._copy, base.__iter__(value))) if is_fixed else base.__new__(kind)
        if self._copies.setdefault(id(value), made) is not made:
            return made
        attributes = object.__getattribute__(value, "__dict__") if kind.__dictoffset__ else None
        slots = {}
        # Within a cycle, a set may ask for the object's hash before its parts are copied.
        for slot in slots_of(kind):
            with suppress(AttributeError):
                slots[slot] = slot.__get__(value)
                slot.__set__(made, slots[slot])
        if attributes is not None:
            object.__getattribute__(made, "__dict__").update(attributes)
            if base is SimpleNamespace:
                vars(made).update(self._copy(attributes))
            else:
                object.__setattr__(made, "__dict__", self._copy(attributes))
        for slot, part in slots.items():
            slot.__set__(made, self._copy(part))
        if base is dict:
            dict.update(made, zip(self._each(dict.keys(value)), self._each(dict.values(value)), strict=True))
        elif base in (list, set):
            (list.extend if base is list else set.update)(made, self._each(base.copy(value)))
        return made

    def _each(self, parts: Iterable[Any]) -> Iterable[Any]:
        return parts if SCALARS.issuperset(map(type, parts)) else map(self._copy, parts)

    def _function(self, value: FunctionType) -> FunctionType:
        if not (value.__closure__ or value.__defaults__ or value.__kwdefaults__):
            return value
        made = FunctionType(value.__code__, value.__globals__, closure=self._copy(value.__closure__))
        if self._copies.setdefault(id(value), made) is made:
            for name in (*WRAPPER_ASSIGNMENTS, "__defaults__", "__kwdefaults__", "__dict__"):
                part = getattr(value, name)
                setattr(made, name, part if name in WRAPPER_ASSIGNMENTS else self._copy(part))
        return made

    def _cell(self, value: CellType) -> CellType:
        made = self._copies[id(value)] = CellType()
        # An empty cell has no referent.
        for content in gc.get_referents(value):
            made.cell_contents = self._copy(content)
        return made

    def _reduced(self, value: Any) -> Any:
        """Copy an object as `copy.deepcopy` does with its pickle, but by the rules of this class."""
        reduced = value.__reduce_ex__(4)
        if type(reduced) is str:
            return value
        made = vars(copy)["_reconstruct"](value, self._copies, *reduced, deepcopy=self._copy)
        # The pickle of a table omits the attributes that a program has added, but the sandbox keeps them.
        for name, part in getattr(value, "__dict__", {}).items():
            if name[:1] != "_" and name not in vars(made):
                vars(made)[name] = self._copy(part)
        return made


@lru_cache(1024)
def _plain_base(kind: type) -> type | None:
    """Return the compiled base of a class whose instances can be copied part by part; otherwise None."""
    base = next(one for one in kind.__mro__ if one.__flags__ & IS_COMPILED)
    written = [one for one in kind.__mro__ if not one.__flags__ & IS_COMPILED]
    # The copy's destructor might release what the original still needs.
    is_special = hasattr(kind, "__del__") or any(
        HOOKS & vars(one).keys() for one in written if not is_own(one)
    )
    is_noria = kind.__module__.startswith("noria.")
    return base if base in PLAIN_BASES and not is_special and not is_noria else None


@lru_cache(1024)
def _singletons(kind: Any) -> dict[int, object]:
    """Return the instances that may be sent by their names, such as NumPy's global generator."""
    if is_own(kind) and kind.__reduce__ is object.__reduce__:
        return {}
    name = kind.__module__
    modules = map(sys.modules.get, (name, name.rpartition(".")[0], name.partition(".")[0]))
    values = [one for module in modules if module for one in list(vars(module).values())]
    return {id(one): one for one in values if type(one) is kind}


class _ArrayCopier:
    """Copies arrays, first into memory and then into files. Overlapping views share a copy of their base."""

    def __init__(self) -> None:
        self._bytes = 0
        self._taken: Counter[int] = Counter()
        self._bases: dict[int, Any] = {}
        self._file: Any = None
        self._mapped: Any = ()

    def copy(self, value: Any) -> Any:
        if value.dtype.hasobject:
            return value.copy("A")
        # A forked worker sees the later changes in shared memory too.
        if shared_form(value):
            return value
        np = sys.modules["numpy"]
        base = owner = value
        while (owner := getattr(owner, "base", None)) is not None:
            base = owner if type(owner) is np.ndarray and owner.flags.forc else base
        self._taken[id(base)] += value.nbytes
        if base is value or self._taken[id(base)] <= base.nbytes:
            made = self._whole(value)
        else:
            if id(base) not in self._bases:
                self._bases[id(base)] = self._whole(base).ravel("A")
            offset = value.ctypes.data - base.ctypes.data
            made = np.ndarray(value.shape, value.dtype, self._bases[id(base)], offset, value.strides)
        made.flags.writeable = value.flags.writeable
        return made

    def _whole(self, value: Any) -> Any:
        self._bytes += value.nbytes
        if self._bytes <= MEMORY_BYTES_MAX or value.nbytes < PAGE_BYTES:
            return value.copy("A")
        np = sys.modules["numpy"]
        try:
            if self._file is None or self._file.tell() + value.nbytes > len(self._mapped):
                self.close()
                self._file = tempfile.TemporaryFile()  # noqa: SIM115
                self._mapped = np.memmap(self._file, "u1", "w+", shape=max(FILE_BYTES, value.nbytes))
                # No other process has this file, so `shared_form` must take it for private memory.
                self._mapped.mode = "c"
                self._file.seek(0)
            offset = self._file.tell()
            # Writing through the mapping would crash the process if the disk is full.
            self._file.write(value.ravel("A").view("u1"))
            self._file.seek(-value.nbytes % PAGE_BYTES, 1)
            self._file.flush()
        except OSError as error:
            raise ValueNotStored(
                f"this machine cannot store its copy of a map's arrays ({error}): name another folder in "
                "TMPDIR, or let the map read them one by one, with buffersize or Pool.imap of a generator"
            ) from error
        order = "F" if np.isfortran(value) else "C"
        return np.ndarray(value.shape, value.dtype, self._mapped, offset, order=order)

    def close(self) -> None:
        """Close the latest file. Its mapping lasts as long as its arrays."""
        if self._file is not None:
            with suppress(OSError):
                self._file.close()
