"""A value as nested tuples of text: types, order, signs of zero, and which parts are one object."""

import enum
from collections import deque
from typing import Any, Final, TypeAlias

Description: TypeAlias = Any

SCALARS: Final = (type(None), bool, int, float, complex, str, bytes, range, type(...))

SHOWN_WHOLE: Final = ("datetime", "decimal", "fractions", "uuid", "zoneinfo")
"""Modules whose values show their full state in `repr`."""


def described(value: object, *, identity: bool = True) -> Description:
    """Describe a value as plain tuples and strings, which compare and print well.

    A program cannot distinguish values with equal descriptions. With `identity`, the description also records
    which parts are the same object.
    """
    return _Describer(identity).of(value)


class _Describer:
    def __init__(self, identity: bool) -> None:
        self.identity = identity
        self.numbers: dict[int, int] = {}
        self.kept: list[object] = []

    def of(self, value: Any) -> Description:
        kind = type(value)
        if kind in SCALARS:
            return repr(value)
        name = f"{kind.__module__}.{kind.__qualname__}"
        if isinstance(value, type):
            return ("class", f"{value.__module__}.{value.__qualname__}")
        if isinstance(value, enum.Enum):
            return (name, value.name, self.of(value.value))
        if kind is tuple:
            return ("tuple", *map(self.of, value))
        if kind is frozenset:
            return ("frozenset", *sorted(map(self.of, value), key=repr))
        if id(value) in self.numbers:
            return f"object {self.numbers[id(value)]} again"
        if self.identity:
            self.numbers[id(value)] = len(self.numbers)
            self.kept.append(value)
        if isinstance(value, BaseException):
            return (name, *self.exception(value))
        return (name, *self.content(value), *self.attributes(value))

    def content(self, value: Any) -> tuple[Description, ...]:
        """A container's items, or the representation of another value without attributes."""
        if isinstance(value, dict):
            return tuple((self.of(key), self.of(item)) for key, item in value.items())
        if isinstance(value, list | tuple | deque):
            return tuple(map(self.of, value))
        if isinstance(value, set | frozenset):
            return tuple(sorted(map(self.of, value), key=repr))
        if type(value).__module__.partition(".")[0] in SHOWN_WHOLE:
            return (repr(value),)
        for base in (int, float, str, bytes):
            if isinstance(value, base):
                return (base.__repr__(value),)
        return ()

    def attributes(self, value: Any) -> tuple[Description, ...]:
        """Attributes in the dictionary and in slots."""
        found = dict(getattr(value, "__dict__", {}))
        for base in type(value).__mro__:
            slots = vars(base).get("__slots__", ())
            for slot in (slots,) if isinstance(slots, str) else slots:
                name = f"_{base.__name__.lstrip('_')}{slot}" if slot.startswith("__") else slot
                if slot not in ("__dict__", "__weakref__") and hasattr(value, name):
                    found[name] = getattr(value, name)
        return tuple((name, self.of(item)) for name, item in found.items())

    def exception(self, error: BaseException) -> tuple[Description, ...]:
        """Arguments, text, notes, attributes, and the file that an `OSError` names."""
        plain = {name: item for name, item in vars(error).items() if name != "__notes__"}
        names = {OSError: ("errno", "strerror", "filename", "filename2"), ImportError: ("name", "path")}
        special = [
            (name, self.of(getattr(error, name)))
            for kind in names
            if isinstance(error, kind)
            for name in names[kind]
        ]
        return (
            self.of(error.args),
            str(error),
            tuple(note for note in getattr(error, "__notes__", ()) if "files that travel" not in note),
            *((name, self.of(item)) for name, item in plain.items()),
            *special,
        )
