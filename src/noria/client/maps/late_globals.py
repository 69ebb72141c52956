"""Warn if a map's unit copies a global late, and that global has changed since the map began.

A map copies the code and the globals that its items lead to when it begins. That is impossible if it consumes
its items lazily, and wasteful if those globals are large, because every unit would carry all of them.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable
from contextlib import suppress
from types import ModuleType
from typing import Any, Final

from noria.client.survey import is_own, is_own_module
from noria.functions.capture.state.computed_names import NamedGlobals
from noria.functions.results.notices import SandboxWarning
from noria.primitives.voice import Once, warn
from noria.work.carried.globals_guest import _differs, _state

CHANGED: Final = (
    "{name} may have changed while a map of {function} ran. Only later items lead to it, so their calls see "
    "its new value: change it after the map, or use submit"
)


class LateGlobals:
    """The user's globals at the start of a map.

    Noting them takes the user's whole project, so only a map that `expects_late` globals does. For any other
    map, each late global may have changed.
    """

    def __init__(self, function: str, *, expects_late: bool) -> None:
        self._function = function
        self._once = Once()
        modules = list(sys.modules.values()) if expects_late else []
        own = {one.__name__: vars(one) for one in modules if type(one) is ModuleType and is_own(one)}
        self._own = own.keys()
        self._start = {
            (home, name): self._state_of(value)
            for home, names in own.items()
            for name, value in list(names.items())
        }

    def check(self, bound: NamedGlobals, code: Iterable[Any]) -> None:
        """Check the globals, functions and classes that a later unit adds to those of the map's start."""
        late = {key: names.get(key[1]) for key, names in bound.items()}
        for one in code:
            home, name = getattr(one, "__module__", ""), getattr(one, "__qualname__", "")
            # Any other code is a part of its item.
            if getattr(sys.modules.get(home), "__dict__", {}).get(name) is one:
                late[home, name] = one
        for (home, name), value in late.items():
            is_watched = is_own_module(home) and name[:2] != "__" and type(value) is not ModuleType
            if is_watched and _differs(self._start.get((home, name)), self._state_of(value)):
                if self._once.claim():
                    warn(CHANGED.format(name=name, function=self._function), SandboxWarning)
                return

    def _state_of(self, value: object) -> Any:
        # A global that the map never uses must not end it, even if its class cannot be hashed or read.
        with suppress(Exception):
            return _state(value, self._own)
        return [value], []
