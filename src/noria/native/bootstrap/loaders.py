"""The user's functions under `functools.lru_cache`, with the state in which they returned their values."""

from __future__ import annotations

import functools
import os
import pickle
import random
import sys
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from noria.native.bootstrap import misses, settings
from noria.native.bootstrap.allocator import keep_freed_memory
from noria.native.bootstrap.loader_files import LoaderFiles
from noria.native.bootstrap.object_state import ObjectState

VALUES_MAX: Final = 32
"""A cache with more values is a table of results. Recording each would cost more than computing it."""
LIMIT_MAX: Final = 2**31 - 1
"""The highest recursion limit that Python accepts."""
seeded: Final = threading.Event()
"""Whether calls have a seed. One that skipped a function's random draws would then get other numbers."""


class CachedLoader:
    """One cached function.

    Attributes
    ----------
    entries
        The calls that the client's cache had.
    states
        The state of each value that this process has computed.
    is_recorded
        Whether `states` covers all those values.
    is_prepared
        Whether the initializer has used it. Its values then last as long as the initializer's other effects.
    """

    def __init__(self, function: Callable[..., Any], options: dict[str, Any], has_entries: bool) -> None:
        self.entries: list[tuple[list[Any], dict[str, Any], Any]] = []
        self.states: list[ObjectState] = []
        self.files = LoaderFiles()
        self.is_prepared = False
        self._has_effects = False
        self._start: list[object] | None = None
        self._is_loading = False
        self._function = function
        self._answers: list[Any] = []
        self._values_max = min(VALUES_MAX, options["maxsize"] or VALUES_MAX)
        code = getattr(function, "__code__", None)
        self.name = f"{code.co_name if code else 'a cached function'}()"
        # A recursion would pay for a further frame at each level.
        self._is_recursive = code is not None and _calls_itself(code)
        self.is_recorded = not self._is_recursive
        is_plain = self._is_recursive and not has_entries
        self.cached = functools.lru_cache(**options)(function if is_plain else self._answer)
        if not is_plain:
            # The reference is weak, because `ObjectState` would follow a strong one into this record.
            vars(self.cached)["cache_clear"] = functools.partial(_clear, weakref.ref(self))

    @property
    def may_stay(self) -> bool:
        """Whether the values can stand for new ones in a later unit, as long as they are unchanged."""
        is_complete = all(state.is_complete for state in self.states)
        return self.is_recorded and is_complete and not (self._has_effects or self.files.uses_scratch)

    def is_outdated(self) -> bool:
        """At the start of a unit, return whether a file behind its values may have changed."""
        if not self.is_prepared:
            has_changed = self.files.have_changed()
            # Only a module's or a pool's value gets here with such a file. To compute it again could load a
            # model for every call, because some library has left a log.
            if (file := self.files.lost()) and self.cached.cache_info().currsize and not has_changed:
                misses.note(misses.ORPHANED, self.name, file)
            return has_changed
        # A new value would lack what the initializer has done to this one.
        if file := self.files.rewritten():
            misses.note(misses.STALE, self.name, file)
        return False

    def note_start(self, surroundings: list[object]) -> None:
        """Note the `surroundings` with which a unit's calls begin."""
        self._start = surroundings

    def note_initializer(self) -> None:
        """Accept the values as the initializer has left them."""
        self.is_prepared = self.cached.cache_info().misses > len(self.entries)
        self.states = [ObjectState(state.values, is_whole=False) for state in self.states]

    def reset(self) -> None:
        """Let the cache remember only the client's calls, without running its function."""
        self.cached.cache_clear()
        self._has_effects = False
        self.files = LoaderFiles()
        self.is_recorded = not self._is_recursive
        for positional, named, answer in self.entries:
            self._answers.append(answer)
            self.cached(*positional, **named)
            self._answers.clear()

    def _answer(self, /, *positional: Any, **named: Any) -> Any:
        if self._answers:
            return self._answers.pop()
        if self._is_loading or not self.is_recorded:
            self.is_recorded = False
            # Functions that call each other must get as deep as without this frame.
            sys.setrecursionlimit(min(sys.getrecursionlimit() + 1, LIMIT_MAX))
            try:
                return self._function(*positional, **named)
            finally:
                sys.setrecursionlimit(sys.getrecursionlimit() - 1)
        if len(self.states) >= self._values_max or len(self.states) > self.cached.cache_info().currsize:
            # The states must not hold values that the cache has dropped.
            self.states.clear()
            self.is_recorded = False
        # The value may depend on what the call has set, and the next call may set something else.
        self._has_effects |= self._start is not None and surroundings() != self._start
        before = _unit_state()
        self._is_loading = True
        try:
            with self.files.watching():
                value = self._function(*positional, **named)
        finally:
            self._is_loading = False
        self._has_effects |= _unit_state() != before
        if self.is_recorded:
            self.states.append(ObjectState([(self.name, value)]))
            if self.states[-1].has_model:
                keep_freed_memory()
        return value


def _clear(reference: Callable[[], Any]) -> None:
    """Stand in for `cache_clear`, which frees no value while the loader's states hold it too."""
    loader = reference()
    type(loader.cached).cache_clear(loader.cached)
    loader.states.clear()


def _calls_itself(code: Any) -> bool:
    import dis

    loads = ("LOAD_GLOBAL", "LOAD_DEREF")
    inner = [one for one in code.co_consts if type(one) is type(code)]
    naming = [one for one in (code, *inner) if code.co_name in one.co_names + one.co_freevars]
    steps = (step for one in naming for step in dis.get_instructions(one))
    return any(step.opname in loads and step.argval == code.co_name for step in steps)


def _variables() -> object:
    """Copy the environment in one step, because another thread may change it."""
    return getattr(os.environ, "_data", os.environ).copy()


def surroundings() -> list[object]:
    """Return the variables, the search path, the settings and the folder, which each unit sets anew."""
    states: list[object] = [_variables(), list(sys.path), settings.brought()]
    with suppress(OSError):
        states.append(Path.cwd())
    return states


def _unit_state() -> list[object]:
    """Return all that each unit sets anew. A function that changes it must run again in the next one."""
    states = [*surroundings(), random.getstate()]
    # Another thread may be importing a library.
    if (numpy := sys.modules.get("numpy.random")) and hasattr(numpy, "get_state"):
        # `default_rng()` takes its seed from this source.
        source = numpy.bit_generator.randbits if seeded.is_set() else None
        states.append(pickle.dumps((numpy.get_state(legacy=False), source)))
    if (torch := sys.modules.get("torch")) and hasattr(torch, "initial_seed"):
        # Most models draw weights before they load their own, so without a seed only seeding counts.
        states.append(torch.get_rng_state().tolist() if seeded.is_set() else torch.initial_seed())
    return states
