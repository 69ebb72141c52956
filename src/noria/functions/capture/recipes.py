"""Recipes: calls that rebuild objects such as partials, patterns, loggers, time zones and descriptors.

`reduction` handles the types without a recipe of their own.
"""

from __future__ import annotations

import ast
import builtins
import collections
import contextvars
import copy
import copyreg
import datetime
import functools
import gc
import hashlib
import itertools
import logging
import operator
import random
import re
import struct
import sys
import threading
import types
import typing
import weakref
import zoneinfo
from collections.abc import Callable
from dataclasses import dataclass, field
from types import CodeType, FunctionType
from typing import Any, Final, TypeVar

from noria.functions import zones
from noria.functions.capture.state.callers import callers_attributes
from noria.work.guest.encoder import encode

_Function = TypeVar("_Function", bound=Callable[..., Any])

INSTANCE_OF: Final = copyreg.__newobj__  # type: ignore[attr-defined]
"""``INSTANCE_OF(kind, *arguments)`` creates an instance without running ``__init__``."""
WIDE_CODES: Final = str.maketrans("lLnNP", "qQqQQ")
"""The type codes of C's `long` and of pointers, each with the code for their native 64 bits."""
OPEN_TYPES: Final = (collections.Counter, collections.OrderedDict, random.Random)
"""The types whose instances can have added attributes, which the codec does not write."""


@dataclass(frozen=True, slots=True)
class Recipe:
    """A call that creates an object, followed by the calls that fill it in."""

    callee: object
    """An importable object, or the recipe of one."""
    positional: tuple[Any, ...] = ()
    named: dict[str, Any] = field(default_factory=dict)
    attributes: dict[str, Any] = field(default_factory=dict)
    """Entries to add to the object's ``__dict__``. These and `after` may refer back to the object."""
    after: tuple[tuple[object, ...], ...] = ()
    """Calls that take the object as first argument, each as (callee, further arguments...)."""
    runs_users_code: bool = False
    """Whether the call runs the user's code, whose dependencies must then be complete."""
    fallback: Recipe | None = None
    """The fallback if this recipe cannot be sent."""


class StepRef:
    """A reference to the result of an earlier step."""

    # Not a dataclass: the encoder would write its fields instead of asking for its number.
    __slots__ = ("number",)

    def __init__(self, number: int) -> None:
        self.number = number


class FreshLock:
    """A value that arrives in a worker of either tier as a new reentrant lock."""

    def __reduce__(self) -> tuple[object, tuple[()]]:
        return threading.RLock, ()


def encode_with_refs(value: object, path: str = "value") -> bytes:
    """Encode plain data that may contain `StepRef` objects. `path` names it in errors."""
    return encode(value, path=path, reference=lambda item: item.number if isinstance(item, StepRef) else None)


def added_attributes(wrapper: Any, fresh: Any) -> dict[str, Any]:
    """Return the attributes of a decorated function that a freshly decorated one lacks."""
    return {name: value for name, value in vars(wrapper).items() if name not in vars(fresh)}


def has_added_attributes(value: Any) -> bool:
    """Whether a value of one of `OPEN_TYPES` has more attributes than a new one."""
    # A new `random.Random` already has the attribute `gauss_next`.
    return type(value) in OPEN_TYPES and len(vars(value)) > (1 if type(value) is random.Random else 0)


def _cached(value: Any) -> Recipe:
    decorator = Recipe(functools.lru_cache, (), value.cache_parameters())
    attributes = added_attributes(value, functools.cache(value.__wrapped__))
    return Recipe(decorator, (value.__wrapped__,), attributes=attributes)


def _struct(value: struct.Struct) -> Recipe:
    # C's `long` and pointers have 32 bits in the sandbox.
    codes = value.format
    is_native = codes[:1] not in "<>=!"
    return Recipe(struct.Struct, (codes.translate(WIDE_CODES) if is_native else codes,))


def _mapping_proxy(value: Any) -> Recipe:
    # A proxy is a live view, and only the garbage collector exposes the mapping behind it.
    copied = Recipe(types.MappingProxyType, (dict(value),))
    return Recipe(types.MappingProxyType, tuple(gc.get_referents(value)), fallback=copied)


def _type_variable(value: Any) -> Recipe:
    named = {
        key: True
        for key in ("covariant", "contravariant", "infer_variance")
        if getattr(value, f"__{key}__", False)
    }
    if value.__bound__ is not None:
        named["bound"] = value.__bound__
    return Recipe(typing.TypeVar, (value.__name__, *value.__constraints__), named)


def _getter(value: Any) -> Recipe:
    made = value.__reduce__()
    if isinstance(made[0], functools.partial):
        return Recipe(type(value), (*made[0].args, *made[1]), dict(made[0].keywords))
    return Recipe(made[0], tuple(made[1]))


def _method(value: Any) -> Recipe | None:
    if value.__self__ is vars(random)["_inst"]:
        # Functions like `random.randint` are imported from the module, not copied with its generator.
        return None
    name = getattr(value.__func__, "__name__", "")
    if getattr(value.__self__, name, None) == value:
        return Recipe(getattr, (value.__self__, name))
    return Recipe(operator.methodcaller("__get__", value.__self__), (value.__func__,))


def _builtin_method(value: Any) -> Recipe | None:
    owner = value.__self__
    if owner is None or isinstance(owner, types.ModuleType) or type(owner) is random.Random:
        return None
    return Recipe(getattr, (owner, value.__name__))


def _logger(value: Any) -> Recipe:
    return Recipe(logging.getLogger, () if value.name == "root" else (value.name,))


def _property(value: Any) -> Recipe:
    parts = (value.fget, value.fset, value.fdel)
    own = value.__doc__ != getattr(value.fget, "__doc__", None)
    return Recipe(type(value), (*parts, value.__doc__) if own else parts)


def _counter(value: Any) -> Recipe:
    # Since Python 3.14, only `repr` exposes the state of a counter.
    return Recipe(itertools.count, ast.literal_eval(f"({repr(value).partition('(')[2][:-1]},)"))


def _cycle(value: Any) -> Recipe | None:
    """Restart the cycle at its current position."""
    try:
        _, (ahead,), (seen, is_again) = value.__reduce__()
        left = list(copy.copy(ahead))
    except TypeError:
        return None
    return Recipe(itertools.cycle, ([*left, *(seen[: len(seen) - len(left)] if is_again else seen)],))


def _context_variable(value: Any) -> Recipe:
    try:
        return Recipe(contextvars.ContextVar, (value.name,), {"default": value.get()})
    except LookupError:
        return Recipe(contextvars.ContextVar, (value.name,))


def _dispatching_method(value: Any) -> Recipe:
    return Recipe(functools.singledispatchmethod, (value.func,), attributes={"dispatcher": value.dispatcher})


def _hash(value: Any) -> Recipe | None:
    """Recreate an empty hash object. The state of a used one is not accessible."""
    if value.digest() != hashlib.new(value.name).digest():
        return None
    return Recipe(Recipe(getattr, (hashlib, "new")), (value.name,))


_HASHES: Final = {
    type(hashlib.new(name)): _hash for name in hashlib.algorithms_guaranteed if not name.startswith("shake")
}


def _alias(value: Any) -> Recipe:
    return Recipe(operator.getitem, (value.__origin__, value.__args__))


_RECIPES: dict[type, Callable[[Any], Recipe | None]] = {
    FreshLock: lambda _: Recipe(threading.RLock),
    functools.partial: lambda value: Recipe(
        functools.partial, (value.func, *value.args), dict(value.keywords), dict(vars(value))
    ),
    functools.partialmethod: lambda value: Recipe(
        functools.partialmethod, (value.func, *value.args), dict(value.keywords)
    ),
    type(functools.lru_cache(lambda: None)): _cached,
    functools.singledispatchmethod: _dispatching_method,
    functools.cached_property: lambda value: Recipe(functools.cached_property, (value.func,)),
    staticmethod: lambda value: Recipe(staticmethod, (value.__func__,)),
    classmethod: lambda value: Recipe(classmethod, (value.__func__,)),
    property: _property,
    re.Pattern: lambda value: Recipe(re.compile, (value.pattern, value.flags)),
    struct.Struct: _struct,
    operator.itemgetter: _getter,
    operator.attrgetter: _getter,
    operator.methodcaller: _getter,
    itertools.count: _counter,
    itertools.cycle: _cycle,
    logging.Logger: _logger,
    logging.RootLogger: _logger,
    types.MethodType: _method,
    types.BuiltinMethodType: _builtin_method,
    types.MethodDescriptorType: lambda value: Recipe(getattr, (value.__objclass__, value.__name__)),
    types.WrapperDescriptorType: lambda value: Recipe(getattr, (value.__objclass__, value.__name__)),
    types.ClassMethodDescriptorType: lambda value: Recipe(getattr, (value.__objclass__, value.__name__)),
    types.MethodWrapperType: lambda value: Recipe(getattr, (value.__self__, value.__name__)),
    types.GenericAlias: _alias,
    types.UnionType: lambda value: Recipe(functools.reduce, (operator.or_, list(value.__args__))),
    types.MappingProxyType: _mapping_proxy,
    typing.TypeVar: _type_variable,
    typing.ForwardRef: lambda value: Recipe(typing.ForwardRef, (value.__forward_arg__,)),
    typing.ParamSpec: lambda value: Recipe(typing.ParamSpec, (value.__name__,)),
    typing.TypeVarTuple: lambda value: Recipe(typing.TypeVarTuple, (value.__name__,)),
    typing.NewType: lambda value: Recipe(typing.NewType, (value.__name__, value.__supertype__)),
    collections.defaultdict: lambda value: Recipe(
        collections.defaultdict, (value.default_factory, dict(value))
    ),
    contextvars.ContextVar: _context_variable,
    threading.local: lambda value: Recipe(threading.local, attributes=dict(callers_attributes(value) or {})),
    random.SystemRandom: lambda value: Recipe(random.SystemRandom),
    weakref.WeakSet: lambda value: Recipe(weakref.WeakSet, (set(value),)),
    **_HASHES,
    weakref.WeakKeyDictionary: lambda value: Recipe(weakref.WeakKeyDictionary, (dict(value),)),
    weakref.WeakValueDictionary: lambda value: Recipe(weakref.WeakValueDictionary, (dict(value),)),
}


def lock_recipe(value: Any) -> Recipe | None:
    """Return the recipe of an unheld lock, an unset event or a condition, otherwise None.

    Only class attributes use this: see `FunctionCapture.may_lock`.
    """
    if type(value) in _LOCKS and value.acquire(blocking=False):
        value.release()
        return Recipe(_LOCKS[type(value)])
    if type(value) is threading.Event and not value.is_set():
        return Recipe(threading.Event)
    return Recipe(threading.Condition) if type(value) is threading.Condition else None


_LOCKS: Final[dict[type, Any]] = {
    type(threading.Lock()): threading.Lock,
    type(threading.RLock()): threading.RLock,
}


def guest_function(function: Any) -> FunctionType:
    """Return a copy of a helper function in the module ``noria_calls``, which exists only in the sandbox.

    The capture refuses Noria's own code. The copy can be sent, but has no globals.
    """
    return FunctionType(function.__code__, _GUESTS, function.__name__)


def sent_from(file: str, line: int) -> Callable[[_Function], _Function]:
    """Fix the file name and line under which a helper is sent, so that moving it changes no unit id."""

    def record(function: _Function) -> _Function:
        SENT_FROM[function.__code__] = file, line
        return function

    return record


SENT_FROM: Final[dict[CodeType, tuple[str, int]]] = {}
_GUESTS: Final[dict[str, Any]] = {"__name__": "noria_calls", "__builtins__": builtins}


def recipe_of(value: object) -> Recipe | None:
    """Return an object's recipe, or None if its type has none."""
    find = _RECIPES.get(type(value))
    if find is not None:
        return find(value)
    for base in (property, staticmethod, classmethod):
        if isinstance(value, base):
            # A user's subclass, created without its constructor.
            plain = _RECIPES[base](value)
            assert plain is not None
            content = (base.__init__, *plain.positional)
            made = (type(value), *plain.positional)
            return Recipe(base.__new__, made, {}, dict(vars(value)), (content,))
    if value is not None:
        for name in ("stdout", "stderr"):
            if value is getattr(sys, name) or value is getattr(sys, f"__{name}__"):
                return Recipe(getattr, (sys, name))
    if isinstance(value, datetime.tzinfo):
        return _zone(value)
    if type(value) in (datetime.datetime, datetime.time):
        # Only values whose time zone the codec does not support get here.
        return Recipe(type(value), (), zones.fields_of(value))
    return None


def _zone(value: Any) -> Recipe | None:
    package = type(value).__module__.partition(".")[0]
    if package == "pytz" or (package, type(value).__name__) == ("dateutil", "tzoffset"):
        # Its own reduction would read the zone's file, or use a cache that contains the zone itself.
        return Recipe(Recipe(getattr, (datetime.tzinfo, "__new__")), (type(value),), {}, dict(vars(value)))
    zone = value if type(value) is zoneinfo.ZoneInfo else zones.standard_zone(value)
    return Recipe(zoneinfo.ZoneInfo, (zone.key,)) if zone is not None and zone.key else None


@sent_from("recipes.py", 295)
def _make_alias(name: str, module: str) -> Any:
    # A `type` statement evaluates its value at first use, so the value can contain the alias.
    names = {"__name__": module, "__values__": globals().setdefault("aliases", {})}
    exec(f"type {name} = __values__[{name}]", names)
    return names[name]


@sent_from("recipes.py", 302)
def _fill_alias(alias: Any, value: Any) -> None:
    globals()["aliases"][alias] = value


def _type_alias(value: Any) -> Recipe:
    if value.__type_params__:
        return Recipe(type(value), (value.__name__, value.__value__), {"type_params": value.__type_params__})
    return Recipe(_MAKE_ALIAS, (value.__name__, value.__module__), after=((_FILL_ALIAS, value.__value__),))


_MAKE_ALIAS: Final = guest_function(_make_alias)
_FILL_ALIAS: Final = guest_function(_fill_alias)
if hasattr(typing, "TypeAliasType"):
    _RECIPES[typing.TypeAliasType] = _type_alias


def dispatch_of(value: FunctionType) -> list[tuple[type, Any]] | None:
    """Return the implementations of a `functools.singledispatch` function by type, or None for any other."""
    if value.__code__ is not _DISPATCHING:
        return None
    return list(value.registry.items())  # type: ignore[attr-defined]


_DISPATCHING: Final = functools.singledispatch(lambda value: None).__code__  # type: ignore[attr-defined]


def is_standard(value: Any) -> bool:
    """Whether a function or class belongs to the standard library."""
    return str(value.__module__).partition(".")[0] in sys.stdlib_module_names
