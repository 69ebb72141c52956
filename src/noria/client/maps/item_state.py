"""Warn if the state that only a map's items lead to changes, because items are encoded late."""

from __future__ import annotations

import sys
from collections.abc import Hashable, Sequence
from contextlib import suppress
from types import FunctionType, ModuleType
from typing import Any, Final, NamedTuple

from noria.client.maps.item_search import CODE, code_in, definition_of, is_users_code, strings_in
from noria.client.maps.starting_globals import StartingGlobals
from noria.client.survey import is_own_module, uses
from noria.functions.capture.state.computed_names import NamedGlobals
from noria.functions.captured import Call, CapturedFunction
from noria.functions.results.notices import SandboxWarning
from noria.primitives.hashes import blake3
from noria.primitives.voice import Once, warn
from noria.work.errors import ArchiveTooLarge
from noria.work.guest.encoder import encode
from noria.work.guest.kinds import UnencodableValue

CHECKED_MAX: Final = 256
"""So many hashes of units are remembered, to skip the check of another unit with the same state."""
CODE_BATCH: Final = 256
"""So many functions and classes share a hash, so that the data that all of them read is encoded once."""
NAME_BATCH: Final = 1024
"""So many strings are looked up at once. They fit into `survey.SEARCHED_BYTES`."""
COMMON_STRINGS: Final = 256
"""The most frequent strings join every batch, because a name may need two, such as a module and a global."""

CHANGED: Final = (
    "a variable that the items of a map of {function} may use has changed while the map ran, and later "
    "calls see the new value: change it afterwards, or use submit [used by {names}]"
)
UNKNOWN: Final = (
    "only later items of a map of {function} lead to {names}, which Noria therefore copies late, and it "
    "cannot tell whether that has changed since the map began: leave it unchanged until the map ends, or "
    "use submit"
)


class _Source(NamedTuple):
    """Where to read a value again. Code from an item has no variable, and gets a dictionary of its own."""

    namespace: dict[str, Any]
    name: str

    def read(self) -> object:
        return self.namespace.get(self.name)


_Sources = dict[Hashable, _Source]
"""The key of a global is (module, name), and that of a function or class is its `definition_of`."""


class LateState:
    """Warns of the state that a unit of a map copies late, unless it is known to be as it was at the `start`.

    Reading that start takes the user's whole project, so it is only for maps whose search often misses state.
    """

    def __init__(self, function: str, *, reads_start: bool) -> None:
        self._function = function
        self.start = StartingGlobals() if reads_start else None
        self.warned = Once()

    def check(self, code: list[object], bound: NamedGlobals, names: set[str]) -> None:
        """Check the code and the globals that a native unit adds, and the `names` in that code."""
        if self.start is not None:
            self.warn_once(CHANGED, list(names.intersection(self.start.deleted())))
        self.warn_once(UNKNOWN, self.compare(_sources_of(code) | _globals_of(bound), bound))

    def compare(self, sources: _Sources, bound: NamedGlobals) -> list[str]:
        """Warn of the sources that have changed, and return the names of those for which that is unknown."""
        answers = [(one.name, self._is_same(one, is_global=key in bound)) for key, one in sources.items()]
        self.warn_once(CHANGED, [name for name, is_same in answers if is_same is False])
        return [name for name, is_same in answers if is_same is None]

    def _is_same(self, source: _Source, *, is_global: bool) -> bool | None:
        value = source.read()
        if not is_global and (has_only_globals(value) or issubclass(type(value), ModuleType)):
            return True  # Each of its globals has its own check.
        if is_global and _is_submodule(source):
            return True  # A later import adds a module to its package, which changes no result.
        if self.start is None:
            return None
        return self.start.has_same_global(*source) if is_global else self.start.has_same_code(value)

    def warn_once(self, template: str, names: list[str]) -> None:
        """Warn of these names, if there are any and the map has not had this warning."""
        if names and self.warned.claim(template):
            text = template.format(function=self._function, names=", ".join(sorted(set(names))[:4]))
            warn(text, SandboxWarning)


class ItemState:
    """Warns if a variable changes during a map, and the code or a string among its items leads to it.

    Items are encoded only when their unit starts, so later calls would see the new value. `items` are those
    that are known when the map begins, and what they lead to is hashed then. No search finds everything, so
    each unit is also asked what it has brought along: whatever has no hash must be among the unchanged
    `StartingGlobals`, or else it warns as unknown.
    """

    def __init__(self, captured: CapturedFunction, items: Sequence[object]) -> None:
        self._hashes = _StateHashes(captured)
        code = code_in(items)
        probe = _probe(captured, code) if code else None
        self.code = probe.code if probe else captured.code.values()
        """The functions and classes that the function and the known items bring."""
        computes_names = (probe or captured).computes_names
        self._hashes.watch(_sources_of(code))
        self._named = dict(probe.named) if probe else {}
        if computes_names:
            self._named |= _named_by_strings(captured, items, code if probe else [])
        self._hashes.watch(_globals_of(self._named))
        has_closures = any(type(one) is FunctionType and one.__closure__ for one in code)
        self._late = LateState(captured.name, reads_start=computes_names or has_closures or not items)
        self._checked: set[int] = set()
        self._has_begun = False

    def check(self, call: Call, index: int) -> None:
        """Warn if a unit may hold other state than the map began with. `index` is that of its first call."""
        # The first items are encoded before `map` returns, unless their results are resumed.
        is_start = index == 0 and not self._has_begun
        self._has_begun = True
        if CHANGED in self._late.warned:
            return
        self._late.warn_once(CHANGED, self._deleted(call))
        if self._is_repeated(call):
            return
        brought = _brought_by(call)
        self._late.warn_once(CHANGED, self._hashes.changed(brought))
        unwatched = self._hashes.unwatched(brought)
        unknown = self._late.compare(unwatched, call.bound)
        if is_start:
            self._hashes.watch(unwatched)
        else:
            self._late.warn_once(UNKNOWN, unknown)

    def _deleted(self, call: Call) -> list[str]:
        """No unit shows a deleted global, and a lookup such as `getattr` may then use its default."""
        self._named = self._named | call.named
        used = [name for (_, name), names in self._named.items() if name not in names]
        if self._late.start is not None and (call.computes_names or call.named or any(call.code.arguments)):
            for name, is_code in self._late.start.deleted().items():
                # The name of a function or class may be joined from several strings.
                if (is_code and call.computes_names) or _mentions(call, name):
                    used.append(name)
        return used

    def _is_repeated(self, call: Call) -> bool:
        """Return whether an earlier unit has had the same state, and remember this one's."""
        if _is_all_in_steps(call):
            if call.steps_hash in self._checked:
                return True
            if len(self._checked) < CHECKED_MAX:
                self._checked.add(call.steps_hash)
        return False


class _StateHashes:
    """Hashes of some functions, classes and globals, each together with all the state that it leads to."""

    def __init__(self, captured: CapturedFunction) -> None:
        self._captured = captured
        self._batches: list[tuple[_Sources, bytes]] = []
        self._batch_of: dict[Hashable, int] = {}

    def unwatched(self, sources: _Sources) -> _Sources:
        """Return the sources that no hash covers."""
        return {key: source for key, source in sources.items() if key not in self._batch_of}

    def watch(self, sources: _Sources) -> None:
        """Hash the state now. Data is hashed value by value, so that a unit checks only what it uses."""
        sources = self.unwatched(sources)
        code = {key: source for key, source in sources.items() if issubclass(type(source.read()), CODE)}
        self._add(list(code.items()))
        for key, source in sources.items():
            if key not in code and key not in self._batch_of:
                self._add([(key, source)])

    def _add(self, pairs: list[tuple[Hashable, _Source]]) -> None:
        """Add a batch, or smaller ones if no single call can hold it."""
        batch = dict(pairs)
        if 0 < len(batch) <= CODE_BATCH and (probe := self._probe(batch)):
            number = len(self._batches)
            self._batches.append((batch, _digest(probe)))
            for key in batch | _brought_by(probe):
                self._batch_of.setdefault(key, number)
        elif half := len(pairs) // 2:
            self._add(pairs[:half])
            self._add(pairs[half:])

    def changed(self, sources: _Sources) -> list[str]:
        """Return the names in a batch that covers one of the sources and has changed."""
        for number in {self._batch_of[key] for key in sources.keys() & self._batch_of.keys()}:
            batch, digest = self._batches[number]
            probe = self._probe(batch)
            if probe is None or _digest(probe) != digest:
                return [source.name for source in batch.values()]
        return []

    def _probe(self, batch: _Sources) -> Call | None:
        return _probe(self._captured, [source.read() for source in batch.values()])


def _brought_by(call: Call) -> _Sources:
    """Return the user's globals, functions and classes that are sent with a unit's arguments."""
    code = [one for part in call.code.arguments for one in part.values()]
    return _sources_of(code) | _globals_of(call.bound | call.named)


def _sources_of(code: list[object]) -> _Sources:
    own = filter(is_users_code, code)
    named = ((str(getattr(one, "__qualname__", "?")), one) for one in own if type(one) is not ModuleType)
    return {definition_of(one): _Source({name: one}, name) for name, one in named}


def _globals_of(named: NamedGlobals) -> _Sources:
    return {
        (home, name): _Source(names, name) for (home, name), names in named.items() if is_own_module(home)
    }


def has_only_globals(code: object) -> bool:
    """Return whether a value is a function that holds no data of its own."""
    if type(code) is not FunctionType:
        return False
    return not (code.__closure__ or code.__defaults__ or code.__kwdefaults__ or vars(code))


def _mentions(call: Call, name: str) -> bool:
    """Return whether a unit has a name as a string, or in the code that its arguments bring."""
    code = (one for part in call.code.arguments for one in part.values() if type(one) is FunctionType)
    if any(name in uses(one.__code__)[0] for one in code):
        return True
    # A whole encoding begins with the format's version, which a nested string lacks.
    strings = encode(name, limit=sys.maxsize)[1:], f"'{name}'".encode(), f'"{name}"'.encode()
    return any(string in piece for string in strings for piece in (call.pieces[0], call.pieces[-1]))


def _is_submodule(source: _Source) -> bool:
    value = source.read()
    return type(value) is ModuleType and value.__name__ == f"{source.namespace.get('__name__')}.{source.name}"


def _named_by_strings(
    captured: CapturedFunction, items: Sequence[object], code: list[object]
) -> NamedGlobals:
    """Return the globals that the items' strings name, as for `getattr`."""
    counts = strings_in(items)
    common = [text for text, _ in counts.most_common(COMMON_STRINGS)]
    strings = list(counts)
    named: NamedGlobals = {}
    for first in range(0, len(strings), NAME_BATCH):
        batch = dict.fromkeys(common + strings[first : first + NAME_BATCH])
        named |= _named_by(captured, list(batch), code)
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
        return captured.probe(parts)
    return None


def _digest(probe: Call) -> bytes:
    return blake3(b"".join(probe.pieces[probe.shared :]))


def _is_all_in_steps(call: Call) -> bool:
    """Return whether `steps_hash` covers a unit's state. Large values are in buffers instead."""
    return len(call.pieces) == call.shared + 1
