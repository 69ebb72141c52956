"""Warn of the two ways in which a pool's result can differ from a process pool's without any error.

A process pool's workers keep the variables that they had at their start, but a call gets the present ones.
And a process pool unpickles each result, but unpickling what a miner has sent could run that miner's code.
Such an object therefore arrives as a `Remote`, a subclass of `Pickled` that holds the unopened pickle.
"""

from __future__ import annotations

import sys
from argparse import Namespace
from collections.abc import Callable, Hashable, Iterable, Iterator
from functools import lru_cache, partial
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any, Final

from noria.client.maps.call_kinds import kind_of
from noria.client.maps.contents import digest_of_value
from noria.client.maps.item_search import definition_of
from noria.client.survey import FUNCTIONS_MAX, CodeCheck, attributes, is_own, slots, survey
from noria.functions.capture.analysis.bytecode import scan
from noria.functions.capture.pickled import Pickled
from noria.functions.results.notices import SandboxWarning
from noria.primitives.voice import Once, warn
from noria.work.guest.encoder import SCALARS

_scan: Final = lru_cache(FUNCTIONS_MAX)(partial(scan, package=""))


class ForkedVariables:
    """Warns if a call reads a global that has changed since the pool was created.

    A forked worker would still see the old value. This class holds checksums of the user's globals and no
    objects, so the program can still free its data.
    """

    def __init__(self, initializer: Callable[..., object] | None) -> None:
        modules = [one for one in list(sys.modules.values()) if type(one) is ModuleType and is_own(one)]
        # Hash each object once: a notebook holds its outputs under several names.
        values = {id(value): value for one in modules for value in list(vars(one).values())}
        checksums = {key: _checksums(value) for key, value in values.items()}
        self._checksums = {
            one.__name__: {name: checksums.get(id(value), {}) for name, value in list(vars(one).items())}
            for one in modules
        }
        self._initializer = initializer

    def watch(self, function: Callable[..., Any]) -> CodeCheck:
        """Return a check that warns, once for each, of the changed globals that a function's calls read."""
        return partial(self._check, function, set())

    def _check(self, function: Callable[..., Any], checked: set[Hashable], sent: Iterable[object]) -> None:
        code = {definition_of(one): one for one in (function, *sent)}
        if checked.issuperset(code):
            return
        checked.update(code)
        found = survey(function, [self._initializer], code.values())
        # A worker would have its own value of what it assigns, such as a counter or a lazily loaded model.
        # A class brings all its methods, though, also a setter that only the script calls.
        entries = kind_of(function), self._initializer and kind_of(self._initializer)
        running = (one for one in found.functions if one.__code__ in entries or _may_run(one, found.names))
        assigned = {name for one in running for name in _scan(one.__code__).stored}
        for owner in found.functions:
            read = {one.root for one in _scan(owner.__code__).globals}
            for module, name in _variables(owner, read - assigned, found.names):
                before = self._checksums.get(module.get("__name__", ""), {})
                if name in module and _has_changed(before.get(name, {}), module[name], found.names):
                    before[name] = {}
                    warn(
                        f"the variable {name} that {owner.__qualname__} reads has changed since the pool was "
                        "created. The calls see its new value, and a process pool's workers would not: "
                        "set it before you create the pool, or pass it as an argument",
                        SandboxWarning,
                    )


class RemoteResultCheck:
    """Warns once if a pool's results hold a `Remote`, which a library will not take for the real object."""

    def __init__(self) -> None:
        self._once = Once()

    def check(self, function: str, values: list[Any]) -> None:
        """Look at the values of some calls."""
        if Pickled in self._once or SCALARS.issuperset(map(type, values)):
            return
        is_closed = any(issubclass(type(one), Pickled) for one in survey(None, [values]).values)
        if is_closed and self._once.claim(Pickled):
            warn(
                f"{function} has returned an object that stays closed in a Remote, which cannot change and "
                "is no instance of its class. If the miners may run code on this machine, pass "
                "trust_results=True to get the object itself",
                SandboxWarning,
            )


def _may_run(function: FunctionType, names: set[str]) -> bool:
    """Return False for an ordinary method whose name is not among the `names` in a call's code."""
    owner, _, name = function.__qualname__.rpartition("<locals>.")[2].rpartition(".")
    return not owner or name in names or name.startswith("__")


def _variables(
    function: FunctionType, read: set[str], names: set[str]
) -> Iterator[tuple[dict[str, Any], str]]:
    """Yield each variable that a function reads with its module's namespace, also as ``module.name``."""
    for name in sorted(read):
        yield function.__globals__, name
        if type(module := function.__globals__.get(name)) is ModuleType:
            yield from ((vars(module), one) for one in sorted(names & vars(module).keys()))


def _checksums(value: object) -> dict[str, int]:
    """Return a checksum for each attribute of a record or a class; for other values one, without a name.

    A call reads only some attributes of a record, such as the settings in it, and the others may change.
    """
    kind = type(value)
    if issubclass(kind, type):
        is_record = is_own(value)
    else:
        is_container = issubclass(kind, (list, tuple, dict, set))
        is_record = issubclass(kind, (SimpleNamespace, Namespace)) or (is_own(kind) and not is_container)
    if is_record:
        parts = attributes(value) | slots(value)
        return {name: digest_of_value(part) for name, part in parts.items() if not name.startswith("__")}
    return {"": id(value) if kind is FunctionType else digest_of_value(value)}


def _has_changed(before: dict[str, int], value: object, names: set[str]) -> bool:
    """Return whether a value has changed since `_checksums`, in the attributes with these names."""
    now = _checksums(value) if before else {}
    return any(before[name] != now.get(name) for name in before.keys() & {"", *names})
