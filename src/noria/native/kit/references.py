"""What the client's pickles and the jail agree on."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from typing import Any, Final

from noria.work.object_guest import is_lossy

OPEN_BASES: Final = ("builtins", "abc", "collections", "collections.abc", "enum", "typing")
"""The modules whose classes hide no state from the codec, except those of `is_lossy`."""
GLOBALS: Final = (
    ("random", "_inst"),
    ("numpy.random.mtrand", "_rand"),
    ("os", "environ"),
    ("os", "environb"),
)
"""Each process has its own. A copy would give all calls the same numbers, or show secrets to miners."""

code: list[Any] = []
"""In a jail, the user's functions and classes that came by value with the running call."""


def sent(number: int) -> Any:
    """Return an object that came with the function, and that an argument refers to."""
    return code[number]


def global_name(value: object) -> str:
    """Return the name of one of the `GLOBALS` for `pkgutil.resolve_name`, and nothing for any other value."""
    for module, name in GLOBALS:
        if value is getattr(sys.modules.get(module), name, GLOBALS):
            return f"{module}:{name}"
    return ""


def cached(function: Callable[..., Any], options: dict[str, Any]) -> Any:
    """Rebuild a function of `functools.lru_cache`."""
    return functools.lru_cache(**options)(function)


def is_returnable(kind: type, is_own: Callable[[type], bool]) -> bool:
    """Whether a result may hold instances of a class as plain attributes. A library's state stays closed."""
    if issubclass(kind, Exception):
        return is_own(kind)
    is_open = all(is_own(base) or base.__module__ in OPEN_BASES for base in kind.__mro__)
    return is_own(kind) and is_open and not is_lossy(kind)
