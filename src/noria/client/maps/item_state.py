"""Warn if the state that only a map's items lead to changes, because items are encoded late."""

from __future__ import annotations

import gc
import re
import warnings
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain
from types import FunctionType, ModuleType
from typing import Any, Final

from noria.work.capture.archive import ArchiveTooLarge
from noria.work.capture.origins import Origin, origin_of
from noria.work.functions import SCIENCE, Call, CapturedFunction
from noria.work.guest.kinds import UnencodableValue
from noria.work.results.notices import SandboxWarning

DEPTH_MAX: Final = 8
PARTS_MAX: Final = 1 << 20
"""The search for code goes no deeper than a level with so many objects."""
CODE_MAX: Final = 256
NAMES_MAX: Final = 256
"""Each watched string costs a walk, so only the most frequent ones of a map are watched."""
NAME: Final = re.compile(r"[A-Za-z_][\w.:]{0,126}")
CODE: Final = (type, FunctionType)
OPAQUE: Final = (*CODE, ModuleType)


class ItemState:
    """Warns if a variable changes during a map, and the functions or classes among its items read it.

    Items are encoded only when their unit starts, so later calls would see the new value. This class holds
    that code and a hash of what it reads. Without `items`, it takes both from the first unit.
    If the function computes names, it also holds a hash of what each string among the items names.
    """

    def __init__(self, captured: CapturedFunction, items: Sequence[object]) -> None:
        self._captured = captured
        self._code = _code_in(items)
        self._state = self._state_of(self._code) if self._code else b""
        self._checked: set[int] = set()
        self._named = {name: self._state_of([name]) for name in self._names_in(items)[:NAMES_MAX]}
        self._last_steps: dict[str, int] = {}
        self._has_warned = False

    def check(self, call: Call, items: Sequence[object]) -> None:
        """Warn, once, if a unit that has just been encoded may hold other state than the map began with."""
        if self._has_warned:
            return
        if names := self._changed_code(call) or self._changed_name(call, items):
            self._has_warned = True
            warnings.warn(
                f"a variable that the items of a map of {self._captured.name} may use has changed while "
                f"the map ran, and later calls see the new value: change it afterwards, or use submit "
                f"[used by {names}]",
                SandboxWarning,
                stacklevel=1,
            )

    def _changed_code(self, call: Call) -> str:
        """Name the items' functions and classes if their state has changed."""
        if not any(call.code.arguments) or call.steps_hash in self._checked:
            return ""
        if _is_all_in_steps(call) and len(self._checked) < CODE_MAX:
            self._checked.add(call.steps_hash)
        if not self._state:
            self._code = [one for sent in call.code.arguments for one in sent.values()]
            self._state = self._state_of(self._code)
        elif self._state_of(self._code) != self._state:
            return ", ".join(sorted({str(getattr(one, "__qualname__", "?")) for one in self._code})[:4])
        return ""

    def _changed_name(self, call: Call, items: Sequence[object]) -> str:
        """Quote a string among a unit's items that names something which has changed."""
        for name in self._names_in(items):
            is_watched = name in self._named or len(self._named) < NAMES_MAX
            is_as_before = _is_all_in_steps(call) and self._last_steps.get(name) == call.steps_hash
            if is_watched and not is_as_before:
                self._last_steps[name] = call.steps_hash
                state = self._state_of([name])
                if self._named.setdefault(name, state) != state:
                    return repr(name)
        return ""

    def _names_in(self, items: Sequence[object]) -> list[str]:
        """Return the strings from which the function may compute a name, the most frequent first."""
        if not self._captured.computes_names:
            return []
        counts: Counter[str] = Counter()
        for level in _levels(items):
            # The garbage collector does not list a dictionary's keys if all of them are strings.
            dictionaries = {id(one): one for one in level if issubclass(type(one), dict)}
            keys = map(list, map(dict.keys, dictionaries.values()))
            counts.update(one for one in chain(level, *keys) if type(one) is str)
        return [text for text, _ in counts.most_common() if NAME.fullmatch(text)]

    def _state_of(self, parts: list[object]) -> bytes:
        with suppress(UnencodableValue, ArchiveTooLarge):
            return self._captured.state_digest(parts)
        return b""


def _is_all_in_steps(call: Call) -> bool:
    """Return whether `steps_hash` covers a unit's state. Large values are in buffers instead."""
    return len(call.pieces) == call.shared + 1


def _levels(items: Sequence[object], *, only_tracked: bool = False) -> Iterator[list[Any]]:
    """Yield the items' parts, level by level, but not the parts of code or modules."""
    level: list[Any] = gc.get_referents(*items)
    for _ in range(DEPTH_MAX):
        if only_tracked:
            level = list(filter(gc.is_tracked, level))
        yield level
        if opaque := _opaque_types(level):
            level = [one for one in level if type(one) not in opaque]
        if len(level) > PARTS_MAX:
            break
        level = gc.get_referents(*dict(zip(map(id, level), level, strict=True)).values())


def _opaque_types(level: list[Any]) -> set[type]:
    return {kind for kind in set(map(type, level)) if issubclass(kind, OPAQUE)}


def _code_in(items: Sequence[object]) -> list[object]:
    """Return the user's classes among the items and their parts, and one function for each definition."""
    found: dict[int, object] = {}
    # The garbage collector tracks every container that holds code, so the others need no search.
    for level in _levels(items, only_tracked=True):
        if opaque := _opaque_types(level):
            for one in level:
                if type(one) in opaque:
                    found.setdefault(id(one.__code__ if type(one) is FunctionType else one), one)
    return [one for one in found.values() if _is_users_code(one)][:CODE_MAX]


def _is_users_code(value: object) -> bool:
    module = value.__module__ if isinstance(value, CODE) else None
    return isinstance(module, str) and origin_of(module, SCIENCE) is Origin.PROJECT
