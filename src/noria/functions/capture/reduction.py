"""Derive a recipe for an object whose type has none: from its state, or with `__reduce_ex__`."""

from __future__ import annotations

import array
import ast
import builtins
import collections
import datetime
import functools
import inspect
import operator
import sys
import types
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from types import FunctionType
from typing import Any, Final

from noria.functions.capture.analysis.warnings import callee
from noria.functions.capture.origins import attribute_of
from noria.functions.capture.recipes import INSTANCE_OF, OPEN_TYPES, Recipe, is_standard
from noria.functions.capture.source import SourceMissing, function_source
from noria.primitives.syntax import parse_quietly
from noria.work.guest.kinds import HEAP_TYPE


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


def _reduced(value: Any) -> Any:
    """Return the result of `__reduce_ex__`, in a form that builds the object that a process pool would get.

    Unit ids depend on the protocol, so it is 2 wherever the pool's later one makes no difference.
    """
    kind = type(value)
    # Protocol 2 drops `fold`.
    if isinstance(value, datetime.datetime | datetime.time):
        return value.__reduce_ex__(4)
    try:
        made = value.__reduce_ex__(2)
    except Exception:
        return value.__reduce_ex__(4)
    # Protocol 2 calls an array's class with the arguments of `array.array`. Later ones run no constructor,
    # but hold the items in this machine's format.
    if isinstance(value, array.array) and made[0] is kind and not only_stores(value, made[1]):
        later: Any = value.__reduce_ex__(4)
        if later[0] is vars(array)["_array_reconstructor"]:
            return array.array.__new__, (kind, *made[1]), *made[2:]
    return made


def _from_reduce(value: Any) -> Recipe | None:
    """Build a recipe from `__reduce_ex__`, as `copy` does."""
    kind = type(value)
    try:
        made = _reduced(value)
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


def only_stores(value: Any, arguments: tuple[Any, ...]) -> bool:
    """Return whether an object's class, called with the `arguments` of its base, only passes them on.

    The class may also set attributes that the object has, because the object's own values replace them.
    """
    kind = type(value)
    if type(kind).__call__ is not type.__call__:
        return False
    harmless = {"super", "__init__", *attribute_of(value, "__dict__", ())}
    try:
        for owner in kind.__mro__:
            new = inspect.unwrap(vars(owner).get("__new__"))  # type: ignore[arg-type]
            if type(new) is FunctionType:
                inspect.signature(new).bind(kind, *arguments)
                if not _only_forwards(function_source(new).text):
                    return False
            init = vars(owner).get("__init__")
            if type(init) is FunctionType:
                inspect.signature(init).bind(value, *arguments)
                if not harmless.issuperset(init.__code__.co_names):
                    return False
    except (TypeError, SourceMissing):
        return False
    return True


@lru_cache(maxsize=256)
def _only_forwards(text: str) -> bool:
    """Whether the only call in a ``__new__`` is that of its base, with its own first parameters."""
    nodes = list(ast.walk(parse_quietly(text)))
    calls = [node for node in nodes if isinstance(node, ast.Call) and callee(node) != "super"]
    if len(calls) != 1 or callee(calls[0]) != "__new__":
        return False
    # The text of a method with a closure begins with an enclosing function.
    signature = [node for node in nodes if isinstance(node, ast.arguments)][-1]
    parameters = [one.arg for one in (*signature.posonlyargs, *signature.args)]
    if signature.vararg is not None:
        parameters.append(f"*{signature.vararg.arg}")
    given = list(map(ast.unparse, calls[0].args))
    is_complete = len(given) == 3 or given[-1].startswith("*")
    return is_complete and given == parameters[: len(given)]
