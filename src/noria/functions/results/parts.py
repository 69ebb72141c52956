"""Decode the extended results of `results_guest`: values with parts that the codec cannot encode.

The input is untrusted. The decoder sets an object's builtin content and attributes directly, without running
the user's constructors or methods. It instantiates a user's class only if that class was sent.
"""

from __future__ import annotations

import array
import datetime
import decimal
import errno
import io
import os
import pathlib
import random
import sys
import types
import zoneinfo
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable
from typing import Any, Final

from noria.functions import zones
from noria.functions.capture.recipes import OPEN_TYPES
from noria.functions.losses import checking_losses
from noria.functions.results.decoder import Budget, check_attributes, decode_within
from noria.functions.results.notices import without_notices
from noria.work.foreign_errors import error_number
from noria.work.guest.decoder import MalformedValue, decode
from noria.work.guest.encoder import MAX_BYTES
from noria.work.guest.kinds import UnencodableValue

EXTENDED: Final = b"\x02"
"""First byte of an encoding with parts."""

PARTS_MAX: Final = 1 << 16

ClassOf = Callable[[str], type | None]


def local_errno(name: object) -> int:
    """Return this system's number for an error of the sandbox."""
    # Errors that exist only in WASI mean that a path is inaccessible, so they become ENOENT.
    name = "EPIPE" if name == "ESHUTDOWN" else name  # The sandbox has one number for both.
    number = vars(errno).get(name) if type(name) is str else None
    return number if type(number) is int else errno.ENOENT


def _stream(content: Any, position: Any) -> object:
    if type(content) not in (str, bytes) or type(position) is not int or position > MAX_BYTES:
        raise ValueError("a content and a position expected")
    stream = io.StringIO(content) if type(content) is str else io.BytesIO(content)
    stream.seek(position)
    return stream


def _open_value(value: object) -> object:
    if type(value) not in OPEN_TYPES:
        raise ValueError("a value that can have attributes expected")
    return value


_STANDARD: Final[dict[str, Callable[..., object]]] = {
    "zoneinfo:ZoneInfo": zoneinfo.ZoneInfo,
    "datetime:datetime": datetime.datetime,
    "datetime:time": datetime.time,
    "io:BytesIO": io.BytesIO,
    "io:StringIO": io.StringIO,
    "io:stream": _stream,
    "os:errno": local_errno,
    "os:linux errno": error_number,
    "os:strerror": lambda error: os.strerror(local_errno(error) if type(error) is str else error),
    # The next call would upload a `Path`, and so a file of the miner's choice.
    "os:path": pathlib.PurePosixPath,
    "zone:moment": zones.moment_at,
    "zone:dateutil": zones.dateutil_zone,
    "zone:pytz": zones.pytz_zone,
    "types:SimpleNamespace": types.SimpleNamespace,
}
"""The parts that are rebuilt by a call with their content and attributes."""

_BUILTIN: Final = frozenset(
    {object, int, float, complex, str, bytes, bytearray, tuple, list, dict, set, frozenset, bool, type(None)}
)
"""The builtin base types that a part may have, in addition to exceptions."""

_COMPILED: Final = (
    datetime.date,
    datetime.time,
    datetime.timedelta,
    decimal.Decimal,
    random.Random,
    array.array,
)
"""Other bases whose content is not in attributes."""


def decode_any(data: bytes, class_of: ClassOf, limit: int = MAX_BYTES, budget: Budget | None = None) -> Any:
    """Decode a value, with or without parts.

    Parameters
    ----------
    data
        The untrusted encoded value.
    class_of
        Returns the class that was sent under a name, or None.
    limit
        Maximum size of the encoding, in bytes.
    budget
        The work done for earlier values of the same output.

    Raises
    ------
    MalformedValue
        If the encoding is invalid.
    UnencodableValue
        If a part cannot be restored exactly.
    """
    budget = budget or Budget()
    data = without_notices(data, budget.allowed, budget.on_miss)
    with checking_losses(budget.allowed):
        return _decode_parts(data, class_of, limit, budget)


def _decode_parts(data: bytes, class_of: ClassOf, limit: int, budget: Budget) -> Any:
    if data[:1] != EXTENDED:
        return decode_within(budget, data, class_of, limit=limit)
    outer = decode(data[1:], limit=limit)
    if (
        type(outer) is not tuple
        or len(outer) != 2
        or type(outer[0]) is not bytes
        or type(outer[1]) is not tuple
    ):
        raise MalformedValue("malformed value: a value and its parts expected")
    try:
        return _PartBuilder(outer[1], class_of, budget).decode(outer[0])
    except RecursionError:
        raise MalformedValue("malformed value: nested too deeply for the remaining stack") from None


def _check_complete(kind: type | None) -> None:
    """Refuse instances whose content the extended encoding loses."""
    for base in (OrderedDict, defaultdict, deque, *_COMPILED):
        if kind is not None and issubclass(kind, base):
            name = base.__name__
            raise UnencodableValue(
                f"{kind.__qualname__} is a subclass of {name}", f"return a plain {name}", "result"
            )


class _PartBuilder:
    """A builder of the parts of one value. It builds each part at its first reference, and only once."""

    def __init__(self, parts: tuple[Any, ...], class_of: ClassOf, budget: Budget) -> None:
        if len(parts) > PARTS_MAX:
            raise MalformedValue(f"malformed value: more than {PARTS_MAX} parts")
        if any(type(part) is not tuple or tuple(map(type, part)) != (str, bytes, bytes) for part in parts):
            raise MalformedValue("malformed value: each part has a type, a content and attributes")
        for name, _, _ in parts:
            _check_complete(class_of(name))
        self.parts = parts
        self.budget = budget
        self.class_of = class_of
        self.made: dict[int, object] = {}
        self.making: set[int] = set()

    def decode(self, data: bytes) -> Any:
        # `decode_any` has checked the size of the whole.
        return decode_within(self.budget, data, self.class_of, self.referred, len(data))

    def referred(self, number: int) -> object:
        if number not in self.made:
            if number in self.making or number >= len(self.parts):
                raise LookupError(number)
            self.making.add(number)
            self.make(number)
        return self.made[number]

    def make(self, number: int) -> None:
        name, written, attributes = self.parts[number]
        content = self.decode(written)
        if type(content) is not tuple:
            raise MalformedValue("malformed value: the content of a part is a tuple")
        try:
            if name in _STANDARD:
                self.made[number] = _STANDARD[name](*content, **check_attributes(self.decode(attributes)))
                return
            if name == "type":
                self.made[number] = self.kind(*content)
                return
            made = _open_value(*content) if name == "attributes" else new_instance(self.kind(name), content)
            self.made[number] = made
        except (MalformedValue, Warning):
            raise
        except Exception as error:
            raise MalformedValue(f"malformed value: no {name[:80]!r} can be made: {error}") from None
        set_attributes(made, self.decode(attributes))

    def kind(self, name: str) -> type:
        kind = self.class_of(name)
        module, _, path = name.partition(":")
        if kind is None and module in sys.stdlib_module_names and module in sys.modules:
            kind = vars(sys.modules[module]).get(path)
            if module != "builtins" and not (isinstance(kind, type) and issubclass(kind, Exception)):
                kind = None
        if not isinstance(kind, type):
            raise MalformedValue(f"malformed value: no class {name[:80]!r} was sent with this function")
        return kind


def new_instance(kind: type, content: tuple[Any, ...]) -> Any:
    """Create an instance with the content of its builtin base, without running the user's code.

    Raises
    ------
    ValueError
        If the builtin base is not supported.
    """
    base: Any = next(one for one in kind.__mro__ if one.__module__ == "builtins")
    if base not in _BUILTIN and not issubclass(base, BaseException):
        raise ValueError(f"instances of {base.__name__} cannot be sent")
    if base in _BUILTIN and any(type(one) is not base for one in content):
        # Otherwise a few bytes could ask for `bytes(10**12)` or `list(range(10**12))`.
        raise ValueError(f"content of type {base.__name__} expected")
    if kind in _BUILTIN and hasattr(kind, "__len__"):
        # As a part, it could be referenced and copied any number of times.
        raise ValueError("a subclass expected")
    if issubclass(base, BaseExceptionGroup | SyntaxError) and any(
        type(one) not in (list, tuple) for one in content[1:2]
    ):
        raise ValueError("a list or tuple of details expected")
    maker: Any = datetime.tzinfo if issubclass(kind, datetime.tzinfo) else base
    made = maker.__new__(kind, *content)
    if base in (list, dict, set, bytearray) or issubclass(base, BaseException):
        base.__init__(made, *content)
    return made


def set_attributes(made: Any, attributes: Any) -> None:
    """Set the attributes of a new object, bypassing its ``__setattr__``.

    Raises
    ------
    MalformedValue
        If the object has no slot or ``__dict__`` for an attribute.
    """
    for name, value in check_attributes(attributes).items():
        candidates = (vars(one).get(name) for one in type(made).__mro__)
        slot = next((one for one in candidates if isinstance(one, _SLOT_TYPES)), None)
        if slot is not None and (not name.startswith("__") or name == "__cause__"):
            slot.__set__(made, value)
        elif hasattr(made, "__dict__"):
            vars(made)[name] = value
        else:
            raise MalformedValue(f"malformed value: {type(made).__qualname__} has no attribute {name[:80]!r}")


_SLOT_TYPES: Final = (types.MemberDescriptorType, types.GetSetDescriptorType)
