"""Warn if the state that only a map's items lead to changes, because items are encoded late."""

from __future__ import annotations

import warnings
from collections.abc import Hashable, Sequence
from contextlib import suppress
from types import ModuleType
from typing import Final

from noria.client.maps.item_search import CODE, code_in, definition_of, strings_in
from noria.work.capture.archive import ArchiveTooLarge
from noria.work.capture.state.computed_names import NamedGlobals, identities
from noria.work.functions import Call, CapturedFunction
from noria.work.guest.kinds import UnencodableValue
from noria.work.results.notices import SandboxWarning

CHECKED_MAX: Final = 256
"""So many hashes of units are remembered, to skip the check of another unit with the same state."""
CODE_BATCH: Final = 256
"""So many functions and classes share a hash, so that the data that all of them read is encoded once."""
NAME_BATCH: Final = 1024
"""So many strings are looked up at once. They fit into `survey.SEARCHED_BYTES`."""
COMMON_STRINGS: Final = 256
"""The most frequent strings join every batch, because a name may need two, such as a module and a global."""


class ItemState:
    """Warns if a variable changes during a map, and the code or a string among its items leads to it.

    Items are encoded only when their unit starts, so later calls would see the new value. `items` are those
    that are known when the map begins.
    """

    def __init__(self, captured: CapturedFunction, items: Sequence[object]) -> None:
        self._name = captured.name
        code = code_in(items)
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
                self._batches_of.setdefault(definition_of(one), set()).add(len(self._batches))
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
        numbers = {number for one in sent for number in self._batches_of.get(definition_of(one), {0})}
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
        counts = strings_in(items)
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
