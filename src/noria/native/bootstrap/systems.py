"""Rebuild the values whose numbers or bits differ between systems. Saved pickles name these functions."""

from __future__ import annotations

import errno
import importlib
import pickle
import sys
from enum import Enum
from typing import Any, Final

from noria.work.foreign_errors import error_number

LONG_DOUBLES: Final = ("LongDoubleDType", "CLongDoubleDType", "dtype[float128]", "dtype[complex256]")
DOUBLE_BITS: Final = 52
ENUMS: Final = ("signal", "socket")
"""The modules whose enumerations hold the system's numbers."""


def reduce_long_double(value: Any) -> tuple[Any, ...] | None:
    """Return how to rebuild NumPy's type of long doubles; None for any other value.

    Its own pickle has only the size, which is 16 bytes for the different formats of x86-64 and AArch64. On
    Apple's processors it is a double, and arrives as one.
    """
    kind = type(value)
    if kind.__name__ not in LONG_DOUBLES or not kind.__module__.startswith("numpy"):
        return None
    bits = _mantissa_bits()
    _, arguments, *rest = value.__reduce__()
    return None if bits == DOUBLE_BITS else (long_double, (bits, *arguments), *rest)


def long_double(bits: int, *arguments: Any) -> Any:
    """Return the type of long doubles, or raise `pickle.UnpicklingError` if they have another format here."""
    if bits != _mantissa_bits():
        raise pickle.UnpicklingError(
            f"long doubles have {bits + 1} bits of precision where these were made, and "
            f"{_mantissa_bits() + 1} here: convert them with astype(float) before you send or return them"
        )
    return importlib.import_module("numpy").dtype(*arguments)


def _mantissa_bits() -> int:
    numpy = importlib.import_module("numpy")
    return int(numpy.finfo(numpy.longdouble).nmant)


def reduce_by_name(value: Any) -> tuple[Any, ...] | None:
    """Return how to rebuild a signal, a socket's option or an `OSError` with another system's number."""
    kind = type(value)
    if issubclass(kind, Enum) and kind.__module__ in ENUMS:
        is_named = kind.__members__.keys() >= set(str(value.name).split("|"))
        return (member, (kind, value.name)) if is_named else None
    if issubclass(kind, OSError) and type(value.errno) is int and value.errno in errno.errorcode:
        maker, arguments, *rest = value.__reduce_ex__(5)
        if maker is kind and arguments[:1] == (value.errno,):
            return os_error, (kind, errno.errorcode[value.errno], arguments), *rest
    return None


def member(kind: Any, name: str) -> Any:
    """Return the member of an enumeration, or the flags, with a name such as ``MSG_OOB|MSG_PEEK``."""
    number = 0
    for part in name.split("|"):
        if part not in kind.__members__:
            raise pickle.UnpicklingError(f"{kind.__module__}.{part} does not exist on {sys.platform}")
        number |= kind[part].value
    return kind(number)


def constant(module: str, name: str, number: int) -> int:
    """Return this system's number for a constant, or the sender's if it has none."""
    return int(getattr(importlib.import_module(module), name, number))


def os_error(kind: type[OSError], name: str, arguments: tuple[Any, ...]) -> OSError:
    """Return an exception with this system's number."""
    return kind(error_number(name, arguments[0]), *arguments[1:])
