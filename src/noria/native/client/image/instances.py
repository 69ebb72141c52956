"""Copy instances of the user's classes without running their constructors, as a fork would.

A constructor may need parts of the image that are not loaded yet, or may count and register its objects.
"""

from __future__ import annotations

import copyreg
import enum
from collections import OrderedDict, defaultdict
from collections.abc import Hashable
from contextlib import suppress
from types import MemberDescriptorType
from typing import Any, Final

from noria.native.client.image.reducers import Reduced
from noria.native.kit import rebuild

IMMUTABLE_TYPE: Final = 1 << 8
HEAP_TYPE: Final = 1 << 9
VALUES: Final = (int, float, complex, str, bytes, tuple)
"""The compiled classes whose `__getnewargs__` gives all that they hold."""
MAPPINGS: Final = (dict, OrderedDict, defaultdict)
NEW_OBJECT: Final = vars(copyreg)["__newobj__"]


def is_python_class(kind: type) -> bool:
    """Return whether a class comes from Python code, and not from a compiled module."""
    return kind.__flags__ & (HEAP_TYPE | IMMUTABLE_TYPE) == HEAP_TYPE


def has_protocol(kind: type) -> bool:
    """Return whether Python code says how to pickle the instances of a class."""
    return _defines(kind, ("__reduce__", "__reduce_ex__", "__getstate__", "__setstate__", "__getnewargs__"))


def runs_when_loaded(kind: type) -> bool:
    """Return whether loading an instance, or a set that holds it, may run methods of its class."""
    if issubclass(kind, enum.Enum) or not _is_direct(_compiled_base(kind)):
        return True
    return has_protocol(kind) or (kind.__hash__ is not None and _defines(kind, ("__hash__",)))


def without_constructor(value: object, reduced: Reduced) -> Reduced | None:
    """Return a reduction that keeps the class's own state but skips its `__new__`; None if that is needed."""
    base = _compiled_base(type(value))
    if reduced[0] is NEW_OBJECT and len(reduced[1]) == 1:
        return rebuild.make_instance, (type(value), base, ()), *reduced[2:]
    return None


def reduce_directly(value: Any) -> Reduced | None:
    """Return how to rebuild an object from its attributes; None if a compiled base has further state."""
    kind = type(value)
    base = _compiled_base(kind)
    arguments: tuple[Any, ...] = ()
    items: list[Any] = []
    attributes = _attributes(value)
    if base in VALUES:
        arguments = base.__getnewargs__(value)
    elif base in MAPPINGS:
        items = list(base.items(value))
        if base is defaultdict:
            attributes["default_factory"] = value.default_factory
    elif base in (list, set):
        items = list(base.__iter__(value))
    elif issubclass(kind, enum.Enum) and base is not object:
        arguments = base.__reduce__(value)[1]
    elif not _is_direct(base):
        return None
    return rebuild.make_instance, (kind, base, arguments), (attributes, base, items), None, None, rebuild.fill


def check_hash(value: Any, reduced: Reduced) -> None:
    """Raise `TypeError` if a copy would keep the object's hash. That of a text differs between processes."""
    kind = type(value)
    if not isinstance(value, Hashable) or not _defines(kind, ("__hash__",)) or len(reduced) < 3:
        return
    state = reduced[2]
    parts = [*state] if type(state) is tuple else [state]
    for part in parts:
        for name, one in part.items() if type(part) is dict else ():
            if name == "__dict__":
                parts.append(one)
            elif type(one) is int and "hash" in str(name) and one == hash(value):
                raise TypeError(f"a {kind.__name__} remembers its hash, which differs between processes")


def _is_direct(base: type) -> bool:
    return base in (*VALUES, *MAPPINGS, list, set) or base.__basicsize__ == object.__basicsize__


def _defines(kind: type, names: tuple[str, ...]) -> bool:
    return any(name in vars(one) for one in kind.__mro__ if is_python_class(one) for name in names)


def _compiled_base(kind: Any) -> Any:
    while is_python_class(kind):
        kind = kind.__base__
    return kind


def _attributes(value: object) -> dict[str, Any]:
    """Return an object's slots, and its dictionary itself, which other objects may share."""
    kind = type(value)
    attributes = {"__dict__": object.__getattribute__(value, "__dict__")} if kind.__dictoffset__ else {}
    for one in kind.__mro__:
        for name, slot in vars(one).items() if "__slots__" in vars(one) else ():
            if type(slot) is MemberDescriptorType:
                with suppress(AttributeError):
                    attributes[name] = slot.__get__(value)
    return attributes
