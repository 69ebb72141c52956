"""What the client's pickles and the jail agree on."""

from __future__ import annotations

import struct
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from noria.work.carried.object_guest import is_lossy

MODELS_VARIABLE: Final = "NORIA_MODELS_DIGEST"
"""Only a call with models has it."""
MODEL_LINKS_VARIABLE: Final = "NORIA_MODEL_LINKS"
"""Each line has a name in the working folder, a tab, and its target among the call's files."""
MODEL_LINK: Final = ".noria-models"
"""A jail's links lead only into the working folder, so this one leads on from there to the sent models."""
OUTSIDE_VARIABLE: Final = "NORIA_OUTSIDE_LINKS"
"""A client sets this to `OutsideNames.links`."""
FOLDER: Final = "/.home/.noria-modules"
"""Holds the bootstrap's own files, and below ``files`` the folders of packages that bring their data."""
SECTION: Final = struct.Struct("<BI")
"""The kind and the length of a section of the payload."""
SOURCES, PACKAGE, LINES, KEPT, PASSING, FACTS, SETTINGS, INITIALIZER, FUNCTION, ARGUMENTS = range(10)
ZONE, ORDERS, GIVEN_ORDERS = 10, 11, 12
HINTS: Final = 255
"""The kind of the last sections, which the miner reads too. See `noria.native.hints`."""
FILE_BYTES: Final = 1 << 20
"""A value of this size travels as a file.

Here a file takes about as much processor time as a piece of the payload, and at 4 MB about a third less.
"""
VALUE_BYTES_MAX: Final = 2 << 30
"""The limit for all values that a call gets, and for its result. It equals a call's default memory."""

OPEN_BASES: Final = ("builtins", "abc", "collections", "collections.abc", "enum", "typing")
"""The modules whose classes hide no state from the codec, except those of `is_lossy`."""
GLOBALS: Final = (
    ("random", "_inst"),
    ("numpy.random.mtrand", "_rand"),
    ("os", "environ"),
    ("os", "environb"),
    ("sys", "stdout"),
    ("sys", "stderr"),
    ("sys", "__stdout__"),
    ("sys", "__stderr__"),
)
"""Each process has its own. A copy would give all calls the same numbers, or show secrets to miners."""

Sections = defaultdict[int, list[bytes]]

code: list[Any] = []
"""In a jail, the objects of the image that the value which is being unpickled refers to."""


class Facts(NamedTuple):
    """The small parts of a call, which `marshal` encodes."""

    argv: list[str]
    numbers: dict[int, list[int]]
    """For each section that holds a value, the positions in the image's code of what it refers to."""
    seeded: str
    """A module to import first, so that a seed reaches it."""
    lists_subclasses: bool
    units_max: int
    """The number of units after which the process ends; 0 for no limit."""
    getters: dict[str, str]
    """For each of the call's settings that is named after its setter, the name of its getter."""
    is_replicated: bool
    pool: int
    """The number of the pool for which the process keeps the script's globals; 0 for none."""
    returns_prints: bool
    """Whether the calls' standard output returns with the result, and not in the log."""
    diagnostics: tuple[tuple[Any, ...], tuple[Any, ...]]
    """The loggers and the warning filters for `diagnostics_guest`."""
    reports_draws: bool
    """Whether to report the generators in globals from which the calls draw."""


def split(rest: bytes) -> Sections:
    """Return the sections of a payload by their kinds."""
    sections: Sections = defaultdict(list)
    for kind, data in each_section(rest):
        sections[kind].append(data)
    return sections


def each_section(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the kind and the content of each section."""
    start = 0
    while start < len(data):
        kind, length = SECTION.unpack_from(data, start)
        start += SECTION.size
        yield kind, data[start : start + length]
        start += length


def sent(number: int) -> Any:
    """Return an object of the image that the function or an argument refers to."""
    return code[number]


def global_name(value: object) -> str:
    """Return the name of one of the `GLOBALS` for `pkgutil.resolve_name`, and nothing for any other value."""
    for module, name in GLOBALS:
        if value is getattr(sys.modules.get(module), name, GLOBALS):
            return f"{module}:{name}"
    return ""


def moved(path: str) -> str:
    """Return the place in the jail for a file of a package that brings its data."""
    return f"{FOLDER}/files{path}"


def is_returnable(kind: type, is_own: Callable[[type], bool]) -> bool:
    """Whether a result may hold instances of a class as plain attributes. A library's state stays closed."""
    if issubclass(kind, Exception):
        return is_own(kind)
    is_open = all(is_own(base) or base.__module__ in OPEN_BASES for base in kind.__mro__)
    return is_own(kind) and is_open and not is_lossy(kind)
