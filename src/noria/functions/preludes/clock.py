"""Put the real time and the user's time zone into the input of a Python unit.

The sandbox's own clock starts on a fixed day in UTC. `clock_guest` moves it to the time in the input, so all
replicas read the same. Calls that cannot reach the clock stay as they are.

The guest must run before any step imports a function such as ``time.time``, and steps refer to each other by
their numbers. So it takes the place of the first two steps, and then runs those itself. The time follows the
arguments, so that all units of a function still share their first piece.
"""

from __future__ import annotations

import marshal
import pickle
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache, lru_cache
from typing import Final

from noria.functions.capture import archive
from noria.functions.capture.origins import science_packages
from noria.functions.captured import STANDARD, Call
from noria.functions.preludes.bytecode import assigning, call_steps, executing, packed, pickled
from noria.functions.zones import UTC_ZONE, LocalZone, local_zone
from noria.work.guest import container
from noria.work.guest.container import ARGUMENTS_TAG, FUNCTION_TAG, Step
from noria.work.guest.encoder import encode
from noria.work.science_guest import layout

HOME: Final = "noria_clock"
SIGNS: Final = (
    *(b"time", b"today", b"now", b"dateutil", b"date_range", b"period", b"calendar", b"logging", b"email"),
    *(b"uuid1", b"uuid6", b"uuid7", b"sqlite", b"sched", b"cookie", b"statsmodels", b"getpid"),
    *(b"import_module", b"__import__"),
)
"""With one of these words, code may reach the date or the zone although it uses only `TIMELESS` modules.

They alone decide the records of an oracle's computations, so a change would make stored ones unverifiable.
"""
TIMELESS: Final = frozenset(
    {"__future__", "abc", "array", "base64", "binascii", "bisect", "builtins", "cmath", "collections"}
    | {"contextlib", "copy", "copyreg", "csv", "dataclasses", "decimal", "enum", "errno", "fractions"}
    | {"functools", "genericpath", "glob", "hashlib", "heapq", "io", "itertools", "json", "math", "numbers"}
    | {"numpy", "operator", "os", "pathlib", "pickle", "posixpath", "random", "re", "statistics", "string"}
    | {"struct", "sys", "textwrap", "types", "typing", "warnings", "zlib"}
    | {"sklearn", "threadpoolctl"}
)
"""These modules put no date into a result unless they are asked for it. Any other may, as `zipfile` does.

Their calls are spared the clock, which would add half to a short call's fuel and make its unit's id vary.
"""
CLOCK_FUEL: Final = 2 * 10**7
"""Covers the guest. An oracle's function gets it beside its limit, because a published limit cannot grow."""
SPREAD_NS: Final = 10**8
"""The units of a resumed run start within this span, so that seeds from the clock differ between them."""


def may_read_clock(code: bytes) -> bool:
    """Return whether a part of an archive may lead to the clock. A false alarm only costs some fuel."""
    code = code.lower().replace(b"known", b"").replace(b"runtime", b"")
    return any(sign in code for sign in SIGNS)


@lru_cache(maxsize=16)
def may_use_date(modules: frozenset[str]) -> bool:
    """Return whether one of these top-level modules belongs to a runtime and may read the clock itself."""
    return any(one in sys.stdlib_module_names or one in science_packages() for one in modules - TIMELESS)


@dataclass(slots=True)
class RunClock:
    """The time and the zone of one run's units: this machine's, unless `start` and `zone` are set.

    `start` is in nanoseconds since 1970.
    """

    start: int | None = None
    zone: LocalZone | None = None

    def continue_from(self, stored: Callable[[str, bytes], bytes]) -> None:
        """Take the values of a resume folder's first run. `stored` is `ResumeFolder.fact`."""
        self.start = int(stored("start", b"%d" % time.time_ns()))
        name, rules = local_zone()
        self.zone = LocalZone(stored("zone", name.encode()).decode(), stored("zone rules", rules))

    def for_call(self, call: Call) -> Call:
        """Return a call or a group that reads this clock, or raise `ArchiveTooLarge`."""
        head, *buffers, last = call.pieces
        now = time.time_ns()
        start = now if self.start is None else self.start + now % SPREAD_NS
        given = dict(call.setup.env).get("TZ")
        zone = (self.zone or local_zone()) if given is None else LocalZone(given, b"")
        head, steps = _head(head)
        if call.runtime == STANDARD.runtime:
            last = _arguments(last, steps, start, zone)
        else:
            tail = layout._parse_tail(last[:-4])
            first = _arguments(tail.calls[0], steps, start, zone)
            last = layout.pack_tail(tail._replace(calls=(first, *tail.calls[1:])))
        pieces = (head, *buffers, last)
        archive.check_size(sum(map(len, pieces)))
        return replace(call, pieces=pieces)


def with_clock(data: bytes, start: int, zone: LocalZone | None = None) -> bytes:
    """Return an archive whose clock starts at `start` nanoseconds since 1970, or raise `ArchiveTooLarge`.

    Without a zone, this is a record in UTC, which others rebuild byte for byte.
    """
    function, arguments = container.split(data)
    function, steps = function_with_clock(function, is_record=zone is None)
    return archive.join(function, _arguments(arguments, steps, start, zone or UTC_ZONE))


@lru_cache(maxsize=4)
def _head(head: bytes) -> tuple[bytes, tuple[Step, ...]]:
    function, steps = function_with_clock(head[12 : 12 + int.from_bytes(head[8:12])], is_record=False)
    return layout.pack_head(function) if head.startswith(layout.MAGIC) else archive.join(function, b""), steps


@lru_cache(maxsize=1)
def function_with_clock(function: bytes, *, is_record: bool = True) -> tuple[bytes, tuple[Step, ...]]:
    """Return the new function part, and the steps of the given one."""
    steps, entry = container.parse_part(function, FUNCTION_TAG)
    return archive.pack_function(
        (*_replacing(steps[:2], is_record=is_record), *steps[2:])[: len(steps)], entry
    ), steps


def _arguments(part: bytes, function: tuple[Step, ...], start: int, zone: LocalZone) -> bytes:
    """Add the time to an arguments part. If the `function` has only one step, the second one is here."""

    def added(home: int) -> tuple[Step, ...]:
        return (container.MODULE, "noria_time", ""), (
            container.GLOBAL,
            home,
            "noria time",
            encode((start, *zone)),
        )

    part = archive.append_steps(part, len(function), added)
    if len(function) > 1:
        return part
    (second, *steps), call = container.parse_part(part, ARGUMENTS_TAG, 1)
    return archive.pack_arguments((_replacing((*function, second))[1], *steps), call)


def _replacing(steps: tuple[Step, ...], *, is_record: bool = True) -> tuple[Step, ...]:
    """Return two steps that load the guest, and pass it these."""
    # Each call of a scientific group repeats the steps, and the later ones find a cheap `load` in `sys`.
    load = b"cbuiltins\ngetattr\n(csys\n__dict__\nVget\ntR(Vnoria_load_clock\ncpickle\nloads\ntR(%btR"
    # Version 2 of the format is the same on every Python.
    begin = b"c%b\nbegin\n(%btR" % (HOME.encode(), pickled(marshal.dumps(steps, 2)))
    return call_steps(0, "pickle", "loads", load % pickled(_loading(is_record)) + begin + pickle.STOP)


@cache
def _loading(is_record: bool) -> bytes:
    """Return a pickle that creates the module `HOME`."""
    name = HOME.encode()
    # The records' instruction spells ``ctypes``, which `intent.marks` takes for a sign of 32-bit integers.
    new_module = b"ctypes\nModuleType\n" if is_record else b"c_frozen_importlib\n_new_module\n"
    program = b"csys\nmodules\nV%b\n%b(V%b\ntRs" % (name, new_module, name)
    program += b"".join(assigning(HOME, each, pickled(packed(each))) for each in ("local_time", "sql_time"))
    program += executing(HOME, "clock_guest") + assigning("sys", "noria_load_clock", b"cbuiltins\nbool\n")
    return program + pickle.STOP
