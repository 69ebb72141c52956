"""Say how to pickle the data that `pickle` would refuse or alter."""

from __future__ import annotations

import _thread
import ast
import contextvars
import gc
import importlib
import inspect
import io
import itertools
import logging
import pickle
import pkgutil
import struct
import sys
import threading
import typing
import weakref
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from pathlib import PurePath
from types import MappingProxyType, ModuleType
from typing import Any, Final

import cloudpickle

from noria.functions.capture.origins import SCIENCE_RUNTIME
from noria.functions.capture.pickled import Pickle, Pickled
from noria.functions.capture.state.callers import callers_attributes
from noria.native.bootstrap import rebuild, references
from noria.native.bootstrap.storages import reduce_storage, storage_of_parameter
from noria.native.bootstrap.torch_state import with_registration
from noria.native.image import shared_memory, wrappers
from noria.native.image.origins import (
    ModuleTransferPolicy,
    PicklePurpose,
    TransferMode,
    is_compiled,
    is_global,
    module_of,
    namespace,
)
from noria.native.image.shared_memory import SharedCopy
from noria.native.image.system_values import reduce_system_value
from noria.work.restore_guest import restore_object
from noria.work.science_guest.libraries import LIBRARIES

CACHED: Final = type(cache(len))
TYPE_VARIABLES: Final = ("TypeVar", "ParamSpec", "TypeVarTuple", "TypeAliasType")
MARKERS_MAX: Final = 4096
VIEWS: Final = {type(getattr({}, name)()): name for name in ("keys", "values", "items")}
DISPATCH: Final = cloudpickle.Pickler.dispatch_table

Reduced = tuple[Any, ...]

_MARKERS: Final[dict[int, tuple[object, str]]] = {}
"""The name of each plain `object` that has been looked for in the libraries."""


@dataclass(slots=True)
class PickleDependencies:
    """What a pickle's objects need in the jail beside the pickle, such as modules to import.

    Attributes
    ----------
    imports
        The modules that the pickle names.
    loggers
        The names of its loggers.
    paths
        Its paths, which may lead into a package.
    pickles
        Its returned objects, which may name the user's classes.
    shared
        Its copies of shared memory.
    has_wrappers
        Whether it has an object from the modules of `wrappers.HOMES`.
    holes
        The variables of which it lacks a part that has no pickle.
    stale
        The warnings of variables that have changed since Numba compiled its functions.
    weights
        The storage of its latest `Parameter`, which is pickled next, and which a jail may map.
    """

    imports: set[str] = field(default_factory=set)
    loggers: set[str] = field(default_factory=set)
    paths: set[str] = field(default_factory=set)
    pickles: list[Pickle] = field(default_factory=list)
    shared: list[SharedCopy] = field(default_factory=list)
    has_wrappers: bool = False
    holes: set[str] = field(default_factory=set)
    stale: set[str] = field(default_factory=set)
    weights: object = None

    @property
    def depends_on_purpose(self) -> bool:
        """Whether another `PicklePurpose` may give another pickle."""
        return self.has_wrappers or bool(self.shared)

    def add(self, other: PickleDependencies) -> None:
        """Add what another pickle needs."""
        self.imports |= other.imports
        self.loggers |= other.loggers
        self.paths |= other.paths
        self.pickles += other.pickles
        self.shared += other.shared
        self.has_wrappers |= other.has_wrappers
        self.holes |= other.holes
        self.stale |= other.stale


def reduce_object(value: Any, notes: PickleDependencies, origins: ModuleTransferPolicy) -> Reduced | None:
    """Return how to rebuild an object, or None if it is the user's and claims to exist only once.

    It raises whatever the object's own methods raise.
    """
    kind = type(value)
    if kind is namespace(sys.modules.get("numpy")).get("ndarray") and kind not in DISPATCH:
        # An optimiser sends an array for each call, and only one of the rules below can apply to it.
        return _reduce_shared(value, notes, origins) or tuple(value.__reduce_ex__(5))
    if kind is OrderedDict and kind not in DISPATCH:
        # Each layer of a PyTorch model has a dozen for its hooks, and none of the rules below applies.
        return tuple(value.__reduce_ex__(5))
    if issubclass(kind, Pickled):
        return _reduce_returned(value._current(), notes)
    if (weights := storage_of_parameter(value)) is not None:
        notes.weights = weights
    if storage := reduce_storage(value, is_fixed=value is notes.weights):
        notes.imports.add("torch")
        return storage
    if name := references.global_name(value) or _name_of_marker(value, origins):
        notes.imports.add(name.partition(":")[0])
        return pkgutil.resolve_name, (name,)
    if issubclass(kind, ModuleType):
        notes.imports.add(value.__name__)
        return importlib.import_module, (value.__name__,)
    if issubclass(kind, logging.Logger) and logging.getLogger(value.name) is value:
        notes.loggers.add(value.name)
        return logging.getLogger, (value.name,)
    if issubclass(kind, PurePath) and kind.__module__.startswith("pathlib"):
        notes.paths.add(str(value))
        return kind, (str(value),)
    if portable := reduce_system_value(value):
        notes.imports.add(module_of(kind))
        return portable
    if special := reduce_wrapper(value, notes, origins) or _reduce_shared(value, notes, origins):
        return special
    if kind is io.TextIOWrapper and value.writable():
        raise TypeError("it is a file that is open for writing")
    if kind is itertools.count:
        # Only its text shows its state since Python 3.14.
        with suppress(ValueError):
            return kind, ast.literal_eval(f"({repr(value)[6:-1]},)")
    if kind is struct.Struct:
        return kind, (value.format,)
    reducer = None if kind is typing.TypeVar else DISPATCH.get(kind)
    try:
        reduced = reducer(value) if reducer else value.__reduce_ex__(5)
    except (TypeError, RuntimeError, pickle.PicklingError):
        name = _name_of_compiled_function(value)
        if not name:
            raise
        notes.imports.add(name.partition(":")[0])
        return pkgutil.resolve_name, (name,)
    if type(reduced) is not str:
        return tuple(reduced)
    module = module_of(value) or vars(pickle)["whichmodule"](value, reduced)
    is_imported = origins.way(module) is TransferMode.LIBRARY or is_compiled(module)
    if not is_imported or (is_type_variable(value) and not is_global(value)):
        return None
    notes.imports.add(module)
    return _by_name(module, reduced, value)


def registered(value: Any, reduced: Reduced, origins: ModuleTransferPolicy) -> Reduced:
    """Let a jail register a model with its libraries. That follows from the model, so no hash needs it."""
    return with_registration(value, reduced) if origins.purpose is PicklePurpose.CALL else reduced


def reduce_wrapper(value: Any, notes: PickleDependencies, origins: ModuleTransferPolicy) -> Reduced | None:
    """Return how to rebuild a library's wrapper of a function, or its description; None for other values."""
    home = module_of(type(value))
    if not home.startswith(wrappers.HOMES) or origins.purpose is PicklePurpose.OLD_FINGERPRINT:
        return None
    notes.imports.add(home)
    notes.has_wrappers = True
    if origins.purpose is PicklePurpose.FINGERPRINT:
        return wrappers.describe(value)
    return wrappers.reduce_jitted(value, notes.imports, notes.stale, origins.withheld)


def _reduce_shared(value: Any, notes: PickleDependencies, origins: ModuleTransferPolicy) -> Reduced | None:
    """Copy shared memory, also for an old fingerprint: its name alone would hide a change of its content."""
    if shared_memory.is_shared_list(value):
        # Its own pickle opens its block by name.
        return rebuild.make_instance, (type(value), object, ()), vars(value)
    copy = shared_memory.copy_of_object(value)
    # An array counts by its own pickle, so that its fingerprint is the same in shared and in private memory.
    if copy is None and origins.purpose is PicklePurpose.CALL:
        copy = shared_memory.copy_of_array(value)
    if copy is None:
        return None
    notes.shared.append(copy)
    return copy.reduced()


def reduce_state(value: Any) -> Reduced | None:
    """Return how to rebuild an object that only a module's state can hold, such as a lock; otherwise None."""
    kind = type(value)
    if kind is _thread.LockType and not value.locked():
        return _thread.allocate_lock, ()
    if kind is _thread.RLock and repr(value).startswith("<unlocked"):
        return _thread.RLock, ()
    if (
        kind is namespace(decimal := sys.modules.get("decimal")).get("Context")
        and decimal
        and value is decimal.getcontext()
    ):
        return decimal.getcontext, ()
    if kind is threading.local:
        found = callers_attributes(value)
        if found is None or (found is vars(value) and threading.current_thread().name.startswith("noria-")):
            raise TypeError("another thread submits this call, and cannot read the values of yours")
        return rebuild.make_thread_local, (dict(found),)
    if kind is weakref.WeakKeyDictionary or kind is weakref.WeakValueDictionary:
        return kind, (), None, None, iter(list(value.items()))
    if kind is weakref.ref and value() is not None:
        return kind, (value(),)
    if kind is MappingProxyType and type(viewed := gc.get_referents(value)[0]) is dict:
        # The view must follow its dictionary, unless that is a class's.
        return None if "__module__" in viewed else (rebuild.make_view, (viewed,))
    if kind in VIEWS:
        return getattr(dict, VIEWS[kind]), (gc.get_referents(value)[0],)
    if kind is contextvars.ContextVar:
        default = {}
        with suppress(LookupError):
            default["default"] = contextvars.Context().run(value.get)
        current = [value.get()] if value in contextvars.copy_context() else []
        return rebuild.make_context_variable, (value.name, default, current)
    return None


def is_type_variable(value: object) -> bool:
    """Return whether an object is a `TypeVar` or one of its kin."""
    return type(value).__name__ in TYPE_VARIABLES and type(value).__module__ == "typing"


def reduce_type_variable(value: Any) -> Reduced:
    """Return how to rebuild a `TypeVar` or one of its kin."""
    kind = type(value)
    if kind.__name__ == "TypeAliasType":
        options = {"type_params": value.__type_params__}
        return rebuild.call, (kind, (value.__name__, value.__value__), options)
    options = {name: getattr(value, f"__{name}__", None) for name in ("bound", "covariant", "contravariant")}
    options = {name: option for name, option in options.items() if option}
    if hasattr(value, "has_default") and value.has_default():
        options["default"] = value.__default__
    return rebuild.call, (kind, (value.__name__, *getattr(value, "__constraints__", ())), options)


def annotations_of(value: Any) -> dict[str, Any]:
    """Return the own annotations of a function or class; as text, if they name what does not exist yet."""
    if sys.version_info < (3, 14):
        found = vars(value).get("__annotations__") if isinstance(value, type) else value.__annotations__
        return found if type(found) is dict else {}
    else:
        import annotationlib

        try:
            return dict(value.__annotations__)
        except Exception:
            return annotationlib.get_annotations(value, format=annotationlib.Format.STRING)


def cache_entries(cached: Any) -> list[tuple[list[Any], dict[str, Any], Any]]:
    """Return the calls that `lru_cache` remembers, oldest first. Only the garbage collector shows them.

    Raises
    ------
    TypeError
        If this version of Python keeps them in another way.
    """
    count = cached.cache_info().currsize
    parts = gc.get_referents(cached)
    mark = next(one for one in reversed(parts) if type(one) is object)
    table = next(one for one in reversed(parts) if type(one) is dict and one is not vars(cached))
    if cached.cache_parameters()["maxsize"] is None:
        pairs = list(table.items())
    else:
        link = type(next(iter(table.values())))
        start = 1 if parts[0] is CACHED else 0
        linked = [one for one in parts[start:] if one is not link]
        pairs = list(zip(linked[: 2 * count : 2], linked[1 : 2 * count : 2], strict=True))
    if {id(key) for key, _ in pairs} != set(map(id, table)) or len(table) != count:
        raise TypeError("its entries cannot be read")
    return [(*_arguments(key, mark, cached.cache_parameters()["typed"]), answer) for key, answer in pairs]


def _arguments(key: Any, mark: object, is_typed: bool) -> tuple[list[Any], dict[str, Any]]:
    """Return the arguments behind a key: positional ones, a mark, names with values, and perhaps types."""
    items = list(key) if type(key) is tuple else [key]
    position = next((number for number, item in enumerate(items) if item is mark), None)
    if position is None:
        return (items[: len(items) // 2] if is_typed else items), {}
    named = items[position + 1 :]
    if is_typed:
        del named[(len(named) - position) // 3 * 2 :]
    return items[:position], dict(zip(named[::2], named[1::2], strict=True))


def _by_name(module: str, name: str, value: object) -> Reduced:
    if pkgutil.resolve_name(f"{module}:{name}") is not value:
        raise pickle.PicklingError(f"it is not {module}.{name}")
    return pkgutil.resolve_name, (f"{module}:{name}",)


def _reduce_returned(content: Pickle, notes: PickleDependencies) -> Reduced:
    notes.pickles.append(content)
    if content.runtime == SCIENCE_RUNTIME:
        notes.imports.update(name for name in LIBRARIES if name.encode() in content.data)
    return restore_object, (content.data, content.code, False)


def _name_of_marker(value: object, origins: ModuleTransferPolicy) -> str:
    """Return the name of a library's object that has no state, and that code compares by identity."""
    kind = type(value)
    if kind is object:
        if id(value) not in _MARKERS:
            if len(_MARKERS) >= MARKERS_MAX:
                _MARKERS.clear()
            libraries = (name for name in list(sys.modules) if _holds(name, value))
            library = next((name for name in libraries if origins.way(name) is TransferMode.LIBRARY), "")
            _MARKERS[id(value)] = value, next(_names(library, value), "")
        return _MARKERS[id(value)][1]
    if kind.__bases__ != (object,) or not kind.__dictoffset__ or not _has_empty_dictionary(value):
        return ""
    module = module_of(kind)
    return next(_names(module, value), "") if origins.way(module) is TransferMode.LIBRARY else ""


def _has_empty_dictionary(value: object) -> bool:
    # In newer Pythons, a `TypeVar` has a `__dictoffset__`, but no `__dict__`.
    try:
        return not object.__getattribute__(value, "__dict__")
    except AttributeError:
        return False


def _name_of_compiled_function(value: object) -> str:
    """Return the name under which a library holds a function, such as one that Boost.Python has made.

    Any other object may have state, which the jail's own object of that name would silently lack.
    """
    if not inspect.isroutine(value):
        return ""
    module = getattr(value, "__module__", None)
    return next(_names(module, value), "") if type(module) is str and is_compiled(module) else ""


def _holds(module: str, value: object) -> bool:
    return any(one is value for one in list(namespace(sys.modules.get(module)).values()))


def _names(module: str, value: object) -> Iterator[str]:
    variables = list(namespace(sys.modules.get(module)).items())
    return (f"{module}:{name}" for name, one in variables if one is value and name != "_")
