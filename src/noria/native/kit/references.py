"""What the client's pickles and the jail agree on."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any

from noria.work.object_guest import is_lossy, is_standard

code: list[Any] = []
"""In a jail, the user's functions and classes that came by value with the running call."""


def sent(number: int) -> Any:
    """Return an object that came with the function, and that an argument refers to."""
    return code[number]


def cached(function: Callable[..., Any], options: dict[str, Any]) -> Any:
    """Rebuild a function of `functools.lru_cache`."""
    return functools.lru_cache(**options)(function)


def is_returnable(kind: type, is_own: Callable[[type], bool]) -> bool:
    """Whether a result may hold instances of a class as plain attributes. A library's state stays closed."""
    if issubclass(kind, Exception):
        return is_own(kind)
    return (
        is_own(kind) and not is_lossy(kind) and all(is_own(one) or is_standard(one) for one in kind.__mro__)
    )
