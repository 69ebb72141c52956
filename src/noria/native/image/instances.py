"""Copy instances of the user's classes without running their constructors, as a fork would.

A constructor may need parts of the image that are not loaded yet, or may count and register its objects.
"""

from __future__ import annotations

import copyreg
import enum
from collections import OrderedDict, defaultdict
from contextlib import suppress
from types import MemberDescriptorType
from typing import Any, Final, NamedTuple

from noria.native.bootstrap import rebuild
from noria.native.image.reducers import Reduced

IMMUTABLE_TYPE: Final = 1 << 8
HEAP_TYPE: Final = 1 << 9
VALUES: Final = (int, float, complex, str, bytes, tuple)
"""The compiled classes whose `__getnewargs__` gives all that they hold."""
MAPPINGS: Final = (dict, OrderedDict, defaultdict)
PROTOCOL: Final = frozenset({"__reduce__", "__reduce_ex__", "__getstate__", "__setstate__", "__getnewargs__"})
NEW_OBJECT: Final = vars(copyreg)["__newobj__"]


class ClassTraits(NamedTuple):
    """The facts about a class that decide how its instances are copied.

    Attributes
    ----------
    base
        Its nearest compiled base class.
    is_direct
        Whether its attributes and items are all that an instance has.
    has_protocol, has_hash
        Whether Python code says how to pickle and how to hash an instance.
    """

    base: Any
    slots: dict[str, Any]
    is_enum: bool
    is_direct: bool
    has_protocol: bool
    has_hash: bool

    @property
    def runs_when_loaded(self) -> bool:
        """Whether loading an instance, or a set that holds it, may run methods of its class."""
        return self.is_enum or self.has_protocol or self.has_hash or not self.is_direct


def is_python_class(kind: type) -> bool:
    """Return whether a class comes from Python code, and not from a compiled module."""
    return kind.__flags__ & (HEAP_TYPE | IMMUTABLE_TYPE) == HEAP_TYPE


def traits_of(kind: type) -> ClassTraits:
    """Examine a class."""
    base: Any = kind
    while is_python_class(base):
        base = base.__base__
    classes = filter(is_python_class, reversed(kind.__mro__))
    members = {name: member for one in classes for name, member in vars(one).items()}
    slots = {name: member for name, member in members.items() if type(member) is MemberDescriptorType}
    is_enum = issubclass(kind, enum.Enum)
    root = BaseException if issubclass(base, BaseException) else object
    is_direct = base in (*VALUES, *MAPPINGS, list, set) or base.__basicsize__ == root.__basicsize__
    has_protocol = not is_enum and not PROTOCOL.isdisjoint(members)
    return ClassTraits(base, slots, is_enum, is_direct, has_protocol, members.get("__hash__") is not None)


def without_constructor(value: object, reduced: Reduced, traits: ClassTraits) -> Reduced | None:
    """Return a reduction that keeps the class's own state but skips its `__new__`; None if that is needed."""
    if reduced[0] is NEW_OBJECT and len(reduced[1]) == 1:
        return rebuild.make_instance, (type(value), traits.base, ()), *reduced[2:]
    return None


def reduce_directly(value: Any, traits: ClassTraits) -> Reduced | None:
    """Return how to rebuild an object from its attributes; None if a compiled base has further state."""
    base = traits.base
    arguments: tuple[Any, ...] = ()
    items: list[Any] = []
    attributes = _attributes(value, traits)
    if base in VALUES:
        arguments = base.__getnewargs__(value)
    elif base in MAPPINGS:
        items = list(base.items(value))
        if base is defaultdict:
            attributes["default_factory"] = value.default_factory
    elif base in (list, set):
        items = list(base.__iter__(value))
    elif traits.is_direct and issubclass(base, BaseException):
        attributes["args"] = value.args
    elif traits.is_enum and not traits.is_direct:
        arguments = base.__reduce__(value)[1]
    elif not traits.is_direct:
        return None
    if base is object and attributes.keys() == {"__dict__"}:
        # Each further tuple would lower the depth that a chain of such objects may have.
        shell = type(value), base, ()
        return rebuild.make_instance, shell, attributes["__dict__"], None, None, rebuild.put_dictionary
    state = attributes, base, items
    return rebuild.make_instance, (type(value), base, arguments), state, None, None, rebuild.fill


def keeps_hash(value: Any, reduced: Reduced) -> bool:
    """Return whether a copy would remember the object's hash. That of a string differs between processes."""
    state = reduced[2] if len(reduced) > 2 else None
    parts = [*state] if type(state) is tuple else [state]
    for part in parts:
        for name, one in part.items() if type(part) is dict else ():
            if name == "__dict__":
                parts.append(one)
            elif type(one) is int and "hash" in str(name) and one == hash(value):
                return True
    return False


def _attributes(value: object, traits: ClassTraits) -> dict[str, Any]:
    """Return an object's slots, and its dictionary itself, which other objects may share."""
    attributes = (
        {"__dict__": object.__getattribute__(value, "__dict__")} if type(value).__dictoffset__ else {}
    )
    for name, slot in traits.slots.items():
        with suppress(AttributeError):
            attributes[name] = slot.__get__(value)
    return attributes
