"""Give each native call of an executor with a ``seed`` its own repeatable random numbers."""

from __future__ import annotations

import builtins
from collections.abc import Callable
from types import FunctionType
from typing import Any, Final


def _call_seeded(function: Callable[..., Any], key: bytes, /, *positional: Any, **named: Any) -> Any:
    import importlib.util
    import random
    import sys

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


CALL_SEEDED: Final = FunctionType(
    _call_seeded.__code__, {"__name__": "noria_calls", "__builtins__": builtins}, "call_seeded"
)
"""Seeds the generators with a key, and calls a function. Like `CALL_EACH`, it has its own module."""
