"""Helps the owner's machine to find the random values that a start-up keeps in memory.

Every request gets the same such value, and each later start-up draws another. No rule can tell it from a
constant, or from a key that was drawn once and stored. So `noria.hosting.client.draws` runs two *trials*,
which are start-ups that differ only in their random bytes, and compares their memory.
"""

import gc
import json
import os
import sys
import time
from collections import Counter, deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import count, islice
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from . import local_time, own_code, walk

TRIAL: Final = Path("/noria/trial")
"""Exists in the version of a trial."""
HASHES: Final = Path("/noria-hashes")
"""Here a trial leaves a hash of each variable, by its name."""
VALUES_MAX: Final = 500_000
"""Hashing so many takes a small part of a start-up's fuel."""
ATOMS: Final[tuple[Any, ...]] = (str, bytes, int, float)
TICK_NANOSECONDS: Final = 100_000


def begin() -> None:
    """Give a trial a clock that counts its readings. The real one counts fuel, which random values change."""
    if TRIAL.exists():
        clock = count(int(time.time()) * 10**9, TICK_NANOSECONDS).__next__
        local_time.replace_clocks(clock, ("time", "monotonic", "perf_counter", "process_time"))


def end(roots: dict[str, Any]) -> None:
    """In a trial, hash all that the application's modules and these named objects hold."""
    if not TRIAL.exists():
        return
    waiting = deque[tuple[str, Any]]()
    seen: dict[int, object] = {}
    for name, module in list(sys.modules.items()):
        if issubclass(type(module), ModuleType):
            variables = object.__getattribute__(module, "__dict__")
            # Each function refers to its module's variables, but those of a library are not the owner's.
            seen[id(variables)] = variables
            if file := own_code.file_of(name):
                waiting += [(f"{file}:{key}", value) for key, value in variables.items()]
    waiting += [*roots.items(), ("os.environ", dict(os.environ))]
    hashes = Counter[str]()
    room = VALUES_MAX
    while waiting:
        name, thing = waiting.popleft()
        if atom := next((each for each in ATOMS if issubclass(type(thing), each)), None):
            # A sum does not depend on the order of a set, which may follow the addresses of its members.
            hashes[name[: walk.NAME_CHARACTERS_MAX]] += atom.__hash__(thing)
        elif id(thing) not in seen:
            seen[id(thing)] = thing
            # This is only advice, so no odd object may stop it.
            with suppress(Exception):
                parts = list(islice(_parts(name, thing), room))
                room -= len(parts)
                waiting += parts
    HASHES.write_text(json.dumps(hashes))


def _parts(name: str, thing: Any) -> Iterator[tuple[str, Any]]:
    """Yield what an object holds, each part with the best name for it."""
    kind: Any = type(thing)
    if issubclass(kind, ModuleType) or (issubclass(kind, type) and not own_code.file_of(thing.__module__)):
        return
    named: list[tuple[str, Any]] = []
    if issubclass(kind, dict):
        for key, value in dict.items(thing):
            # A random key gives a name that the other trial lacks, so it also counts for the dictionary.
            yield name, key
            named.append((f"{name}[{key!r}]" if type(key) is str and key.isidentifier() else name, value))
    if issubclass(kind, type):
        named += [(f"{name}.{key}", value) for key, value in vars(thing).items()]
    elif (dictionary := walk.layout(kind)[0]) is not None:
        named += [(f"{name}.{key}", value) for key, value in dictionary.__get__(thing).items()]
    yield from named
    known = {id(value) for _, value in named}
    yield from ((name, each) for each in gc.get_referents(thing) if id(each) not in known)
    if issubclass(kind, bytearray):
        yield name, bytes(thing)
    elif read := walk.reader(thing):
        yield name, read(thing)
