"""Send a pool's calls so that the user's ``__getstate__`` and similar hooks run as in a process pool.

A process pool pickles the function's bound values, the arguments and the result, so the hooks run for these.
Its workers inherit everything else through the fork, so the hooks must not run for that.
"""

from __future__ import annotations

import gc
import inspect
from collections.abc import Callable, Iterable
from functools import cache, lru_cache, partial
from types import FunctionType, ModuleType
from typing import Any, Final

from noria.functions.capture.origins import GuestModules, Origin, origin_of
from noria.functions.capture.recipes import guest_function
from noria.work import pool_guest
from noria.work.guest.encoder import SCALARS

CALL: Final = guest_function(pool_guest.call)
NAME_HOOKED: Final = guest_function(pool_guest.name_hooked)


@cache
def guest_text() -> bytes:
    """Return the source that prepares a pool's results."""
    return inspect.getsource(pool_guest).encode()


def returning_as_pool(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a function for the sandbox. The unit compiles the text only for a result that may need it."""
    return partial(CALL, guest_text(), function)


@lru_cache(1024)
def has_own_hooks(kind: type) -> bool:
    """Return whether a class of the user's project says how it is pickled."""
    return pool_guest.has_hooks(kind) and origin_of(str(kind.__module__), GuestModules()) is Origin.PROJECT


class HookedValues:
    """The set of instances with the user's pickling hooks that `pickle` would reach from some values.

    It searches only when it is asked about such an instance, because most calls have none.
    """

    def __init__(self, values: Iterable[object]) -> None:
        self._waiting = list(values)
        self._reached: dict[int, object] = {}

    def add(self, state: object) -> None:
        """Include what a hook has returned."""
        self._waiting.append(state)

    def __contains__(self, value: object) -> bool:
        kind: type = type(value)
        if not has_own_hooks(kind):
            return False
        while self._waiting:
            one = self._waiting.pop()
            # `pickle` refers to code by its name.
            if id(one) not in self._reached and not issubclass(type(one), type | FunctionType | ModuleType):
                self._reached[id(one)] = one
                self._waiting += [part for part in gc.get_referents(one) if type(part) not in SCALARS]
        return id(value) in self._reached
