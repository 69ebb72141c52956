"""Make a call independent of the others in its unit: it gets its own random numbers and its own data."""

from __future__ import annotations

import importlib.util
import io
import pickle
import random
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from types import FunctionType, ModuleType, NoneType
from typing import Any, Final

from noria.native.bootstrap.loaders import seeded
from noria.native.bootstrap.printing import in_turns
from noria.native.bootstrap.references import global_name
from noria.native.bootstrap.storages import reduce_storage

CHUNK_BYTES_MAX: Final = 64 << 20
"""An automatic chunk ends when its results reach this size, and calls with more data of their own run alone.

The copies that keep its calls apart then take a small share of a jail's memory.
"""
_ATOMS: Final = frozenset({NoneType, bool, int, float, str, bytes, FunctionType})
_kept: Final[list[Any]] = []
chunk_failed: Final = threading.Event()
"""Whether a call of the running automatic chunk has raised. The client then sends some calls again."""
may_continue: Callable[[float], bool] | None = None
"""The runner's test of whether a call, which took so many seconds, has left the globals fit for another."""


def call_seeded(function: Callable[..., Any], key: bytes, /, *positional: Any, **named: Any) -> Any:
    """Seed the generators with a key, and call a function."""
    seeded.set()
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
    pending = in_turns(calls)
    result_bytes = 0

    def call_alone(*call: Any) -> Any:
        nonlocal result_bytes
        start = time.monotonic()
        try:
            result = _Original(original.copy()(*_Original(call).copy()))
        except Exception:
            chunk_failed.set()
            raise
        result_bytes += result.size
        if result_bytes < CHUNK_BYTES_MAX:
            copied = result.copy()
            if may_continue is not None and not may_continue(time.monotonic() - start):
                pending.clear()
            return copied
        # The client sends the other calls again, and none follows here that could change this result.
        pending.clear()
        return result.value

    try:
        original = _Original(function)
        return call_some(call_alone, pending, nanoseconds)
    finally:
        _kept.clear()


class _Original:
    """A value of about `size` bytes that gives copies of itself. One that has no pickle stays as it is."""

    def __init__(self, value: Any) -> None:
        self.value = value
        self.size = 0
        self._pickle = b""
        self._buffers: list[pickle.PickleBuffer] = []
        items = value if type(value) is tuple else [value]
        if _ATOMS.issuperset(map(type, items)):
            for item in items:
                if type(item) in (str, bytes):
                    self.size += len(item)
            return
        file = io.BytesIO()
        with suppress(Exception):
            _Copier(file, 5, buffer_callback=self._buffers.append).dump(value)
            self._pickle = file.getvalue()
            self.size = len(self._pickle) + sum(len(buffer.raw()) for buffer in self._buffers)

    def copy(self) -> Any:
        if self._pickle:
            views = map(pickle.PickleBuffer.raw, self._buffers)
            buffers = (bytes(view) if view.readonly else bytearray(view) for view in views)
            with suppress(Exception):
                return pickle.loads(self._pickle, buffers=buffers)
        return self.value


def _same(number: int) -> Any:
    return _kept[number]


class _Copier(pickle.Pickler):
    """Keeps the identity of code, markers, exceptions and the global generators."""

    def reducer_override(self, value: Any) -> Any:
        is_kept = isinstance(value, type | FunctionType | ModuleType | BaseException) and value is not _same
        if not (is_kept or global_name(value) or type(value) is object):
            return reduce_storage(value) or NotImplemented
        _kept.append(value)
        return _same, (len(_kept) - 1,)
