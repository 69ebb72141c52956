"""Recipes: calls that rebuild objects such as partials, patterns, loggers, time zones and descriptors.

Types without a recipe of their own are reduced with `__reduce_ex__`, as `copy` does.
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
from contextlib import suppress
from dataclasses import dataclass, field, replace
from types import CodeType, FunctionType
from typing import Any, Final, TypeVar

from noria.work import zones
from noria.work.capture.origins import attribute_of
from noria.work.capture.state.callers import callers_attributes
from noria.work.guest.encoder import encode
from noria.work.guest.kinds import HEAP_TYPE

_Function = TypeVar("_Function", bound=Callable[..., Any])

INSTANCE_OF: Final = copyreg.__newobj__  # type: ignore[attr-defined]
"""``INSTANCE_OF(kind, *arguments)`` creates an instance without running ``__init__``."""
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


def encode_with_refs(value: object, path: str = "value") -> bytes:
    """Encode plain data that may contain `StepRef` objects. `path` names it in errors."""
    return encode(value, path=path, reference=lambda item: item.number if isinstance(item, StepRef) else None)


def added_attributes(wrapper: Any, fresh: Any) -> dict[str, Any]:
    """Return the attributes of a decorated function that a freshly decorated one lacks."""
    return {name: value for name, value in vars(wrapper).items() if name not in vars(fresh)}


def has_added_attributes(value: Any) -> bool:
    """Whether a value of one of `OPEN_TYPES` has more attributes than a new one."""
    return type(value) in OPEN_TYPES and len(vars(value)) > (type(value) is random.Random)


def _cached(value: Any) -> Recipe:
    decorator = Recipe(functools.lru_cache, (), value.cache_parameters())
    attributes = added_attributes(value, functools.cache(value.__wrapped__))
    return Recipe(decorator, (value.__wrapped__,), attributes=attributes)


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
    struct.Struct: lambda value: Recipe(struct.Struct, (value.format,)),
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


def reduce_object(value: Any) -> Recipe | None:
    """Derive a recipe from the state of a user's instance, or from the copy protocol for other objects.

    Return None if the object cannot be reduced, or should be sent in another form.
    """
    kind = type(value)
    if kind in _CONTAINERS:
        return Recipe(kind, (), after=((_CONTAINERS[kind], kind(value)),))
    if isinstance(value, BaseException):
        return _exception(value)
    copied = _from_reduce(value)
    if is_standard(kind) or _base_of(kind) is None:
        return copied
    return _from_state(value, copied if _customises_copying(kind) else None)


def _customises_copying(kind: type) -> bool:
    return any(name in vars(base) for base in kind.__mro__ if not is_standard(base) for name in _PICKLING)


_PICKLING: Final = (
    "__getstate__",
    "__setstate__",
    "__getnewargs__",
    "__getnewargs_ex__",
    "__reduce__",
    "__reduce_ex__",
)
"""Methods with which a class can customise copying."""


def _base_of(kind: type) -> Any:
    """Return the builtin type that stores an instance's content, or None if the class has another base."""
    base: Any = object
    for one in kind.__mro__:
        if one in _CONTAINERS or one in _PLAIN:
            base = one
        elif is_standard(one) and one.__module__ not in _WITHOUT_CONTENT and one not in _TRANSPARENT:
            return None
    return base


_TRANSPARENT: Final = (object, collections.Counter, collections.defaultdict)
"""Bases whose state is entirely in their builtin content and slots."""

_WITHOUT_CONTENT: Final = frozenset({"abc", "typing", "collections.abc"})
"""Modules whose classes add nothing to an instance."""


def _from_state(value: Any, fallback: Recipe | None) -> Recipe:
    """Rebuild an instance from its content, slots and attributes, without calling the user's methods."""
    kind = type(value)
    base = _base_of(kind)
    after: list[tuple[object, ...]] = []
    if base in _CONTAINERS:
        after.append(
            (_CONTAINERS[base], base(base.__iter__(value) if base is not dict else dict.items(value)))
        )
    after += _slots(value)
    content = (_PLAIN[base](value),) if base in _PLAIN else ()
    attributes = dict(attribute_of(value, "__dict__", {}))
    recipe = Recipe(base.__new__, (kind, *content), {}, attributes, tuple(after), fallback=fallback)
    if fallback is None and hasattr(kind, "__dataclass_fields__"):
        # The sandbox computes a cached value again if it cannot be sent.
        cached = {name for name in attributes if type(getattr(kind, name, None)) is functools.cached_property}
        rest = {name: one for name, one in attributes.items() if name not in cached}
        return replace(recipe, fallback=replace(recipe, attributes=rest)) if cached else recipe
    return recipe


def _slots(value: Any) -> list[tuple[object, ...]]:
    """Return the calls that set an instance's slots, other than those of an exception's compiled bases."""
    calls: list[tuple[object, ...]] = []
    for owner in type(value).__mro__:
        if "__slots__" in vars(owner) or not isinstance(value, BaseException):
            for name, slot in vars(owner).items():
                if isinstance(slot, types.MemberDescriptorType):
                    with suppress(AttributeError):
                        calls.append((object.__setattr__, name, slot.__get__(value)))
    return calls


def _from_reduce(value: Any) -> Recipe | None:
    """Build a recipe from `__reduce_ex__`, as `copy` does."""
    kind = type(value)
    try:
        # Only the later protocol keeps `fold`.
        made = value.__reduce_ex__(4 if isinstance(value, datetime.datetime | datetime.time) else 2)
    except Exception:
        return None
    if isinstance(made, str):
        module = sys.modules.get(kind.__module__, builtins)
        return Recipe(getattr, (module, made)) if getattr(module, made, None) is value else None
    parts: tuple[Any, ...] = (*made, None, None, None)
    callee, positional, state, items, entries = parts[:5]
    rest = parts[5:]
    if any(one is not None for one in rest) or (kind.__module__ == "itertools" and state is not None):
        return None
    after: list[tuple[object, ...]] = []
    # Bypass the subclass's overrides: they already ran when the items were added.
    if items is not None:
        after.append((_inherited(kind, "extend"), list(items)))
    if isinstance(value, collections.OrderedDict) and isinstance(kind.__setitem__, FunctionType):
        # `OrderedDict.update` would call the override.
        after += [(collections.OrderedDict.__setitem__, *entry) for entry in entries or ()]
    elif entries is not None:
        after.append((_inherited(kind, "update"), dict(entries)))
    attributes, slots = state if isinstance(state, tuple) and len(state) == 2 else (state, None)
    if state is not None and hasattr(kind, "__setstate__"):
        after.append((operator.methodcaller("__setstate__", state),))
        attributes = slots = None
    elif not isinstance(attributes, dict | None) or not isinstance(slots, dict | None):
        return None
    if kind in OPEN_TYPES or (not is_standard(kind) and not _customises_copying(kind)):
        # Bases such as `random.Random` omit the attributes of subclasses.
        attributes = attribute_of(value, "__dict__", attributes)
    after += [(object.__setattr__, name, item) for name, item in (slots or {}).items()]
    own = (callee, getattr(kind, "__setstate__", None), kind.__new__ if callee is INSTANCE_OF else None)
    return Recipe(
        callee,
        tuple(positional),
        attributes=dict(attributes or {}),
        after=tuple(after),
        runs_users_code=any(isinstance(one, FunctionType | type) and not is_standard(one) for one in own),
    )


_CONTAINERS: Final[dict[type, object]] = {
    list: list.extend,
    dict: dict.update,
    set: set.update,
    bytearray: bytearray.extend,
}
"""The method that fills each builtin container."""

_PLAIN: Final[dict[type, Callable[[Any], Any]]] = {
    int: int.__pos__,
    float: float.__pos__,
    complex: complex.__pos__,
    str: str.__str__,
    bytes: lambda value: bytes.__getitem__(value, slice(None)),
    tuple: lambda value: tuple.__getitem__(value, slice(None)),
    frozenset: lambda value: frozenset(frozenset.__iter__(value)),
}
"""Functions that extract the builtin value from an instance of a subclass."""


def plain_value(base: type, value: Any) -> Any:
    """Return the plain value in an instance of a subclass of a builtin type, or None for another type."""
    return _PLAIN[base](value) if base in _PLAIN else None


def is_standard(value: Any) -> bool:
    """Whether a function or class belongs to the standard library."""
    return str(value.__module__).partition(".")[0] in sys.stdlib_module_names


def _inherited(kind: type, name: str) -> object:
    """Return the standard library's version of a method, ignoring the user's overrides."""
    return next(vars(base)[name] for base in kind.__mro__ if is_standard(base) and name in vars(base))


def _exception(value: BaseException) -> Recipe:
    """Rebuild an exception without its constructor, whose parameters may differ from ``args``."""
    base: Any = next(kind for kind in type(value).__mro__ if not kind.__flags__ & HEAP_TYPE)
    _, positional, *state = base.__reduce__(value)
    after: list[tuple[object, ...]] = [(base.__init__, *positional), *_slots(value)]
    if type(value) is OSError and value.errno is not None:
        # The number would choose a subclass by the sandbox's table.
        after += [(setattr, "errno", value.errno), (setattr, "args", value.args)]
        positional = (None, *positional[1:])
    if state and state[0]:
        after.append((BaseException.__setstate__, state[0]))
    if value.__cause__ is not None and not type(value.__cause__).__module__.startswith("noria."):
        after.append((BaseException.__setattr__, "__cause__", value.__cause__))
    return Recipe(base.__new__, (type(value), *positional), after=tuple(after))
