"""Warn if the state that only a map's items lead to changes, because items are encoded late."""

from __future__ import annotations

import gc
import warnings
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from types import FunctionType, ModuleType
from typing import Any, Final

from noria.work.capture.archive import ArchiveTooLarge
from noria.work.capture.origins import Origin, origin_of
from noria.work.capture.state.computed_names import NamedGlobals, identities
from noria.work.functions import SCIENCE, Call, CapturedFunction
from noria.work.guest.kinds import UnencodableValue
from noria.work.results.notices import SandboxWarning

DEPTH_MAX: Final = 8
PARTS_MAX: Final = 1 << 20
"""The search for code goes no deeper than a level with so many objects."""
CHECKED_MAX: Final = 256
"""So many hashes of units are remembered, to skip the check of another unit with the same state."""
CODE_BATCH: Final = 256
"""So many functions and classes share a hash, so that the data that all of them read is encoded once."""
NAME_LENGTH_MAX: Final = 127
NAME_BATCH: Final = 1024
"""So many strings are looked up at once. They fit into `survey.SEARCHED_BYTES`."""
COMMON_STRINGS: Final = 256
"""The most frequent strings join every batch, because a name may need two, such as a module and a global."""
CODE: Final = (type, FunctionType)
OPAQUE: Final = (*CODE, ModuleType)


class ItemState:
    """Warns if a variable changes during a map, and the code or a string among its items leads to it.

    Items are encoded only when their unit starts, so later calls would see the new value. `items` are those
    that are known when the map begins.
    """

    def __init__(self, captured: CapturedFunction, items: Sequence[object]) -> None:
        self._name = captured.name
        code = _code_in(items)
        self._code = _CodeState(captured)
        self._code.watch([one for one in code if type(one) is not ModuleType])
        self._names = _NamedState(captured, self._code)
        self._names.watch(_named_by_items(captured, items, code))
        self._checked: set[int] = set()
        self._has_warned = False

    def check(self, call: Call) -> None:
        """Warn, once, if a unit that has just been encoded may hold other state than the map began with."""
        if not self._has_warned and (names := self._names.deleted() or self._changed(call)):
            self._has_warned = True
            warnings.warn(
                f"a variable that the items of a map of {self._name} may use has changed while "
                f"the map ran, and later calls see the new value: change it afterwards, or use submit "
                f"[used by {names}]",
                SandboxWarning,
                stacklevel=1,
            )

    def _changed(self, call: Call) -> str:
        if _is_all_in_steps(call):
            if call.steps_hash in self._checked:
                return ""
            if len(self._checked) < CHECKED_MAX:
                self._checked.add(call.steps_hash)
        return self._names.changed(call) or self._code.changed(call)


class _CodeState:
    """Hashes of what the items' functions and classes read. Without any, it takes the first unit's."""

    def __init__(self, captured: CapturedFunction) -> None:
        self._captured = captured
        self._batches: list[tuple[list[object], bytes]] = []
        self._batches_of: dict[Hashable, set[int]] = {}

    def watch(self, code: list[object]) -> None:
        """Hash the state now, in smaller batches if no single call can hold it."""
        if 0 < len(code) <= CODE_BATCH and (state := _state_of(self._captured, code)):
            for one in code:
                self._batches_of.setdefault(_definition_of(one), set()).add(len(self._batches))
            self._batches.append((code, state))
        elif half := len(code) // 2:
            self.watch(code[:half])
            self.watch(code[half:])

    def changed(self, call: Call) -> str:
        """Name some functions and classes if their state has changed."""
        sent = [one for part in call.code.arguments for one in part.values()]
        if not self._batches:
            self.watch(sent)
            return ""
        # Code that was not known at the start often reads the same variables as the first batch.
        numbers = {number for one in sent for number in self._batches_of.get(_definition_of(one), {0})}
        for number in numbers:
            batch, state = self._batches[number]
            if _state_of(self._captured, batch) != state:
                return ", ".join(sorted({str(getattr(one, "__qualname__", "?")) for one in batch})[:4])
        return ""


class _NamedState:
    """Hashes of the items' modules, and of the globals that their strings name, as for `getattr`."""

    def __init__(self, captured: CapturedFunction, code: _CodeState) -> None:
        self._captured = captured
        self._code = code
        self._identities = dict(captured.searched_modules)
        self._watched: NamedGlobals = {}
        self._states: dict[tuple[str, str], bytes | int] = {}

    def watch(self, named: NamedGlobals) -> None:
        """Hash the values that are not watched yet."""
        values = {key: names.get(key[1]) for key, names in named.items() if key not in self._watched}
        self._watched |= named
        self._code.watch([value for value in values.values() if issubclass(type(value), CODE)])
        for key, value in values.items():
            self._states[key] = self._state(value)
            if type(value) is ModuleType:
                self._identities.setdefault(value.__name__, identities(vars(value)))

    def _state(self, value: object) -> bytes | int:
        # `_CodeState` keeps code alive, and watches what it reads.
        return id(value) if issubclass(type(value), CODE) else _state_of(self._captured, [value])

    def deleted(self) -> str:
        """Quote a watched name that no longer exists, which no unit would show."""
        return next((repr(name) for (_, name), names in self._watched.items() if name not in names), "")

    def changed(self, call: Call) -> str:
        """Quote a name whose value has changed, and begin to watch the unit's new names."""
        for (home, name), names in call.named.items():
            if self._differs(home, name, names.get(name)):
                return repr(name)
        self.watch(call.named)
        return ""

    def _differs(self, home: str, name: str, value: object) -> bool:
        if (home, name) in self._states:
            return self._state(value) != self._states[home, name]
        if type(value) is ModuleType and value.__name__ == f"{home}.{name}":
            return False  # A later import adds a module to its package, which changes no result.
        return home in self._identities and self._identities[home].get(name) != id(value)


def _state_of(captured: CapturedFunction, parts: list[object]) -> bytes:
    with suppress(UnencodableValue, ArchiveTooLarge):
        return captured.state_digest(parts)
    return b""


def _named_by_items(captured: CapturedFunction, items: Sequence[object], code: list[object]) -> NamedGlobals:
    """Return what `Call.named` will hold in the items' units."""
    probe = _probe(captured, code) if code else None
    named = dict(probe.named) if probe else {}
    if (probe or captured).computes_names:
        counts = _strings_in(items)
        common = [text for text, _ in counts.most_common(COMMON_STRINGS)]
        strings = list(counts)
        for first in range(0, len(strings), NAME_BATCH):
            batch = dict.fromkeys(common + strings[first : first + NAME_BATCH])
            named |= _named_by(captured, list(batch), code if probe else [])
    return named


def _named_by(captured: CapturedFunction, strings: list[str], code: list[object]) -> NamedGlobals:
    """Return what the strings name, even if no single call has room for all of it."""
    if probe := _probe(captured, [*strings, *code]):
        return probe.named
    if half := len(strings) // 2:
        return _named_by(captured, strings[:half], code) | _named_by(captured, strings[half:], code)
    return {}


def _probe(captured: CapturedFunction, parts: list[object]) -> Call | None:
    # The unit of such an item raises the error again.
    with suppress(UnencodableValue, ArchiveTooLarge):
        return captured.call([parts])
    return None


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


def _strings_in(items: Sequence[object]) -> Counter[str]:
    """Count the strings among the items and their parts that may be names."""
    counts: Counter[str] = Counter()
    for level in _levels(items):
        # The garbage collector does not list a dictionary's keys if all of them are strings.
        dictionaries = {id(one): one for one in level if issubclass(type(one), dict)}
        keys = map(list, map(dict.keys, dictionaries.values()))
        strings = (one for one in chain(level, *keys) if type(one) is str)
        counts.update(text for text in strings if len(text) <= NAME_LENGTH_MAX and text.isascii())
    return counts


def _code_in(items: Sequence[object]) -> list[object]:
    """Return the user's modules and classes among the items' parts, and one function for each definition."""
    found: dict[Hashable, object] = {}
    # The garbage collector tracks every container that holds code, so the others need no search.
    for level in _levels(items, only_tracked=True):
        if opaque := _opaque_types(level):
            for one in level:
                if type(one) in opaque:
                    found.setdefault(_definition_of(one), one)
    return [one for one in found.values() if _is_users_code(one)]


def _definition_of(code: object) -> Hashable:
    """Identify a definition. All functions with one decorator have its code, but wrap different ones."""
    if type(code) is not FunctionType:
        return id(code)
    enclosed = gc.get_referents(*code.__closure__ or ())
    return code.__qualname__, *(id(one.__code__) for one in (code, *enclosed) if type(one) is FunctionType)


def _is_users_code(value: object) -> bool:
    module = value.__module__ if isinstance(value, CODE) else type(value) is ModuleType and value.__name__
    return isinstance(module, str) and origin_of(module, SCIENCE) is Origin.PROJECT
