"""Make a call independent of the others in its unit: it gets its own random numbers and its own data."""

from __future__ import annotations

import importlib.util
import io
import pickle
import random
import sys
from collections.abc import Callable
from contextlib import suppress
from types import FunctionType, ModuleType, NoneType
from typing import Any, Final

from noria.native.bootstrap.references import global_name

_ATOMS: Final = frozenset({NoneType, bool, int, float, str, bytes, FunctionType})
_kept: Final[list[Any]] = []


def call_seeded(function: Callable[..., Any], key: bytes, /, *positional: Any, **named: Any) -> Any:
    """Seed the generators with a key, and call a function."""
    random.seed(key)
    source = random.Random(b"others" + key)
    if importlib.util.find_spec("numpy") is not None:
        numpy = importlib.import_module("numpy.random")
        # `default_rng()` gets its seed here.
        vars(numpy.bit_generator)["randbits"] = source.getrandbits
        numpy.seed()
    if "torch" in sys.modules:
        sys.modules["torch"].manual_seed(random.Random(b"torch" + key).getrandbits(63))
    return function(*positional, **named)


def call_isolated(call_some: Any, function: Callable[..., Any], calls: list[Any], nanoseconds: int) -> Any:
    """Run an automatic chunk. As in a process pool, no call changes another's arguments or result."""
    if len(calls) == 1:
        return call_some(function, calls, nanoseconds)
    try:
        fresh = _copier(function)
        return call_some(lambda *call: _copier(fresh()(*_copier(call)()))(), calls, nanoseconds)
    finally:
        _kept.clear()


def _copier(value: Any) -> Callable[[], Any]:
    """Return a function that makes copies of a value. One that has no pickle stays as it is."""
    file = io.BytesIO()

    def copy() -> Any:
        with suppress(Exception):
            return pickle.loads(file.getvalue())
        return value

    if not _ATOMS.issuperset(map(type, value if type(value) is tuple else [value])):
        with suppress(Exception):
            _Copier(file, 5).dump(value)
            return copy
    return lambda: value


def _same(number: int) -> Any:
    return _kept[number]


class _Copier(pickle.Pickler):
    """Keeps the identity of code, markers, exceptions and the global generators."""

    def reducer_override(self, value: Any) -> Any:
        is_kept = isinstance(value, type | FunctionType | ModuleType | BaseException) and value is not _same
        if not (is_kept or global_name(value) or type(value) is object):
            return NotImplemented
        _kept.append(value)
        return _same, (len(_kept) - 1,)
