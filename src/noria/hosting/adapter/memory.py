"""Notices that a request has changed the start-up's memory, which the next request gets unchanged."""

import operator
import os
import sys
import zlib
from collections.abc import Iterable
from contextlib import suppress
from functools import cache, cached_property
from importlib.machinery import SourceFileLoader
from itertools import compress, starmap
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any, Final

from . import databases, own_code, walk, watches
from .advice import advise
from .leftovers import instances
from .watches import Watch

THOROUGH: Final = Path("/noria/thorough")
"""Exists under ``noria app run``."""
OBJECTS_MAX: Final = 50_000
LATE_OBJECTS_MAX: Final = 200
BATCH_VALUES: Final = 1000
NAMES_MAX: Final = 10
MONITORING_TOOL: Final = 4
FILE_TIMES: Final = {"getmtime", "getctime", "st_mtime", "st_mtime_ns", "st_ctime", "st_ctime_ns"}
FORGOTTEN: Final = "but each request forgets its changes to memory"
REMEDY: Final = "keep such data in SQLite or in a file"
REMEDIES: Final = {
    "LocMemCache": "rate limits and sessions in this cache do not work, so set CACHES to DatabaseCache",
    "SimpleCache": "values and sessions in this cache vanish, so use FileSystemCache",
}


class Batch:
    """Watches that one compiled loop checks together."""

    def __init__(self, members: list[Watch]) -> None:
        self.size = sum(map(_size, members))
        self._probes = [probe for watch in members for probe in watch.probes]
        self._owners = [watch for watch in members for _ in watch.probes]
        self._results = list(starmap(operator.call, self._probes))

    def suspects(self) -> list[Watch]:
        """Return the watches whose objects may have changed."""
        try:
            results = list(starmap(operator.call, self._probes))
            if results == self._results:
                return []
            owners = list(compress(self._owners, map(operator.ne, results, self._results)))
        except Exception:
            # A comparison has run the application's `__eq__`.
            owners = self._owners
        return list(dict.fromkeys(owners))

    def accept(self) -> None:
        """Take the present content for the start-up's. The probes then only ask for a closer look."""
        for watch in self.suspects():
            watch.saved = watch.copy()


_walk: walk.Walk
_batches: Final[list[Batch]] = []
_late: Final[list[Batch]] = []
"""For the objects that this request has made."""
_in_libraries: Final[set[Watch]] = set()
"""What only a thorough walk finds. It never causes a start-up, because hosts would run none."""
_changed: Final[dict[str, None]] = {}
_made_by_getters: Final[dict[int, list[Watch]]] = {}
_remembered: Final[set[CodeType]] = set()
_imports = 0
_execute: Final = SourceFileLoader.exec_module


def end_start_up(roots: dict[str, Any]) -> None:
    """Copy what requests may change. `roots` are named objects that no module need hold."""
    global _walk
    functions = own_code.own_functions()
    names = own_code.Names()
    for code in {function.__code__ for function in functions}:
        names.add(code)
    if used := names.used & FILE_TIMES:
        advise(
            f"the application uses {min(used)}, but the files that it writes always show the current time; "
            "to sort or expire them, keep their times in SQLite or in their names"
        )
    _walk = walk.Walk(names, thorough=THOROUGH.exists())
    modules = list(sys.modules.items())
    _walk.follow([(name, module) for name, module in modules if own_code.file_of(name)], OBJECTS_MAX)
    if _walk.skipped:
        advise(
            f"the start-up holds over {OBJECTS_MAX:,} objects, so the log may miss that a request changes "
            f"{_walk.skipped} or others; such changes are forgotten too"
        )
    _walk.follow([*roots.items(), *(("", function) for function in functions)], OBJECTS_MAX)
    _walk.follow(walk.strays(libraries=False), OBJECTS_MAX)
    if _walk.thorough:
        libraries = [*modules, *walk.strays(libraries=True)]
        _in_libraries.update(_walk.follow(libraries, OBJECTS_MAX, is_own=False))
    _batches.extend(_batched(_walk.watches))
    _watch_late_values([function.__code__ for function in functions])
    SourceFileLoader.exec_module = _import  # type: ignore[method-assign, assignment]


def changes(*, everywhere: bool = False) -> list[str]:
    """Name what the request has changed."""
    _check(_batches + _late if everywhere else _sample())
    return list(_changed)[:NAMES_MAX]


def accept_changes() -> None:
    """Let `changes` name only what happens from now on, also inside the objects that a request has stored."""
    for batch in _batches + _late:
        stored = [
            (_label(watch, key), new) for watch in batch.suspects() for key, _, new in watch.differences()
        ]
        batch.accept()
        _late.append(Batch(_walk.follow(stored, LATE_OBJECTS_MAX)))
    _changed.clear()


def _sample() -> list[Batch]:
    """Return the batches that this request checks. Of many, hosts take the nearest and a random one."""
    if len(_batches) < 2 or _walk.thorough:
        return _batches + _late
    share, number = divmod(_lot(), len(_batches) - 1)
    other = _batches[1 + number]
    is_affordable = share % other.size < BATCH_VALUES
    return [_batches[0], *[other] * is_affordable, *_late]


@cache
def _lot() -> int:
    return int.from_bytes(os.urandom(8))


def _check(batches: list[Batch]) -> None:
    for batch in batches:
        for watch in batch.suspects():
            if watch not in _in_libraries:
                _changed.update(dict.fromkeys(_lost(watch)))
                continue
            for name in _lost(watch):
                advise(f"the request has changed {name}, {FORGOTTEN}; unless that is a cache, {REMEDY}")


def warn(name: str) -> None:
    """Log that the changes to a variable are lost."""
    if not _walk.generators.isdisjoint((name, name.rpartition(".")[0])):
        advise(
            f"the request has used the random generator {name}, which the start-up has seeded, so every "
            "request gets the same numbers; use `secrets`, or a random.Random() without a seed"
        )
        return
    bases = _walk.stores.get(name, object).__mro__
    remedy = next((REMEDIES[base.__name__] for base in bases if base.__name__ in REMEDIES), REMEDY)
    if name in _walk.stores and bases[0].__name__ not in name:
        name += f" ({bases[0].__name__})"
    advise(f"the request has changed {name}, {FORGOTTEN}; {remedy}")


def fingerprint(name: str) -> int:
    """Return a hash of the value that a variable had after the start-up."""
    texts = []
    for watch in _walk.watches:
        if name.startswith(watch.name) or watch.name.startswith(name):
            for key, value in watches.parts(watch.saved).items():
                if _label(watch, key).startswith(name):
                    texts.append(f"{_sketch(key)}:{_sketch(value)}")
    return zlib.crc32("".join(texts).encode(errors="replace"))


def _sketch(value: Any) -> str:
    kind = type(value)
    if issubclass(kind, tuple):
        return ",".join(map(_sketch, value))
    is_plain = issubclass(kind, watches.SCALARS_AND_TIMES) or kind.__name__ == "Row"
    return repr(tuple(value) if kind.__name__ == "Row" else value) if is_plain else kind.__name__


def _label(watch: Watch, key: object) -> str:
    return watch.name if watch.name in _walk.stores else watch.label(key, _walk.names.used)


def _lost(watch: Watch) -> list[str]:
    names = []
    with suppress(Exception):
        for key, old, new in watch.differences():
            made = _made_by_getters.get(id(new)) if old is None else None
            if made is None or any(each.differences() for each in made):
                names.append(_label(watch, key))
    return names


def _size(watch: Watch) -> int:
    return len(watch.probes) + len(watch.saved)


def _batched(new: Iterable[Watch]) -> list[Batch]:
    """Group watches. A large container gets its own, so that it does not make the first one slow."""
    groups: list[list[Watch]] = [[]]
    large = []
    size = 0
    for watch in new:
        if _size(watch) > BATCH_VALUES:
            large.append([watch])
            continue
        size += _size(watch)
        if size > BATCH_VALUES:
            groups.append([])
            size = _size(watch)
        groups[-1].append(watch)
    return [Batch(group) for group in groups + large if group]


def _watch_late_values(codes: list[CodeType]) -> None:
    """Watch a value that is made at its first use from then on. Making it again in each request is right."""
    monitoring = vars(sys)["monitoring"]
    _remembered.update(
        each.__wrapped__.__code__ for each in instances(walk.LruCache) if walk.is_remembered(each)
    )

    properties = {getattr(each.func, "__code__", None) for each in instances(cached_property)}

    def on_start(_code: CodeType, _offset: int) -> Any:
        databases.note_drops(is_on=True)
        return monitoring.DISABLE

    def on_return(code: CodeType, _offset: int, value: Any) -> Any:
        # A property's value lasts only as long as its object.
        if code in properties and not _walk.has_seen(sys._getframe(1).f_locals.get(code.co_varnames[0])):
            return None
        if not issubclass(type(value), watches.SCALARS_AND_TIMES):
            name = f"{code.co_filename.removeprefix(own_code.FOLDER)}:{code.co_qualname}()"
            for table in sorted(databases.dropped):
                advise(
                    f"{name} drops the table {table}, and runs again in each request; remove that statement"
                )
            made = _walk.follow([(name, value)], LATE_OBJECTS_MAX)
            if code in _remembered or code in properties:
                _late.append(Batch(made))
            else:
                _made_by_getters[id(value)] = made
        databases.note_drops(is_on=False)
        return monitoring.DISABLE

    monitoring.use_tool_id(MONITORING_TOOL, "noria")
    events = monitoring.events
    monitoring.register_callback(MONITORING_TOOL, events.PY_START, on_start)
    monitoring.register_callback(MONITORING_TOOL, events.PY_RETURN, on_return)
    for code in codes:
        if code in _remembered or code in properties or own_code.is_getter(code):
            monitoring.set_local_events(MONITORING_TOOL, code, events.PY_START | events.PY_RETURN)


def _import(loader: SourceFileLoader, module: ModuleType) -> None:
    """Import a module in a request. Each request repeats what that changes, so nothing is lost."""
    global _imports
    is_outermost = not _imports
    batches = _sample() if is_outermost else []
    _check(batches)
    _imports += 1
    try:
        _execute(loader, module)
    finally:
        _imports -= 1
    for batch in batches:
        batch.accept()
    if own_code.file_of(module.__name__):
        _late.append(Batch(_walk.follow([(module.__name__, module)], LATE_OBJECTS_MAX)))
