"""Give a unit's Python the time and the zone that its input names. `preludes.clock` explains how.

Units carry this module in compiled form, and get the bytecode of `local_time` and `sql_time` as globals.
The oracle's records hold all three, so a change needs a new version of their format.
"""

import gc
import marshal
import os
import sys
import time
import zlib
from types import SimpleNamespace
from typing import Any

EPOCH_NS = 1_767_225_600_000_000_000
"""The first time on the sandbox's own clock."""
FILE_AGE_NS = 200_000_000_000_000
"""The sandbox gives its files times within this span of `EPOCH_NS`. Any other time is the call's choice."""
PROCESS_IDS = 4_000_000
TYPE_FLAGS, TYPE_NEW = 21, 39
"""The positions of ``tp_flags`` and ``tp_new`` in a class, in 32-bit words."""
IMMUTABLE = 256


def begin(replaced: bytes) -> Any:
    """Set the clock at a unit's first call. Then run the two steps whose place this one has taken."""
    frame: Any = sys._getframe()
    while "more" not in frame.f_locals:
        frame = frame.f_back
    harness = frame.f_locals
    program = harness["program"]
    is_first = "noria_local_time" not in sys.modules
    if is_first:
        _install(*next(program.value(step[3]) for step in harness["more"] if step[2:3] == ("noria time",)))
    first, second = marshal.loads(replaced)
    program.objects.clear()
    program.run([first])
    if len(harness["steps"]) == 1:
        # The function has only one step, so the harness has already looked it up.
        harness["callee"] = program.value(harness["entry"])
    program.run([second])
    if is_first and "numpy" in sys.modules:
        _patch_numpy(sys.modules["numpy"])
    return program.objects.pop()


def _install(start: int, zone: str, rules: bytes) -> None:
    local_time = _load("local_time")
    own = time.time_ns
    shift = start - EPOCH_NS
    _shift_files(shift)
    local_time.install()
    local_time.replace_clocks(lambda: own() + shift, ["time"])
    # Programs mix the process id into seeds from the clock. Each unit is a new process, as on Linux.
    vars(os)["getpid"] = staticmethod(lambda: 2 + start // 1000 % PROCESS_IDS)
    if zone:
        local_time.files[zone] = rules
        os.environ["TZ"] = zone
        local_time.tzset()
    if "sqlite3" in sys.modules:
        _patch_sqlite("_sqlite3", "sqlite3", "sqlite3.dbapi2")
    else:
        sys.meta_path.insert(0, _SqliteImport)


def _shift_files(shift: int) -> None:
    """Move the times of files with the clock, so that a file which the call has just written is new."""
    (attributes,) = gc.get_referents(vars(os.stat_result))

    def shifted(own: Any, second: int) -> property:
        def read(status: Any) -> Any:
            found = own.__get__(status)
            if found is None or abs(found * (10**9 // second) - EPOCH_NS) > FILE_AGE_NS:
                return found
            return found + (shift / 1e9 if second == 1 else shift)

        return property(read)

    for name in ("st_atime", "st_mtime", "st_ctime"):
        attributes[name] = shifted(attributes[name], 1)
        attributes[f"{name}_ns"] = shifted(attributes[f"{name}_ns"], 10**9)


def _load(name: str) -> Any:
    module = sys.modules[f"noria_{name}"] = type(sys)(f"noria_{name}")
    exec(marshal.loads(zlib.decompress(globals()[name])), vars(module))
    return module


class _SqliteImport:
    """Patches SQLite when it is first imported, because few calls should pay for that."""

    @staticmethod
    def find_spec(name: str, path: Any = None, target: Any = None) -> None:
        if name == "sqlite3":
            _patch_sqlite("_sqlite3")


def _patch_sqlite(*modules: str) -> None:
    plain = __import__("_sqlite3").connect
    sql_time = _load("sql_time")

    def connect(*positional: Any, **named: Any) -> Any:
        connection = plain(*positional, **named)
        sql_time.follow_clock(connection)
        return connection

    for name in modules:
        vars(sys.modules[name])["connect"] = connect


def _patch_numpy(np: Any) -> None:
    """Let ``datetime64`` read "now" and "today" from Python's clock, and not from that of the C library."""
    # `science_patches.memory` explains this view, but a later step may be the one that installs it.
    face = {"data": (id(np.datetime64), False), "shape": (TYPE_NEW + 1,), "typestr": "<u4", "version": 3}
    words = memoryview(np.asarray(SimpleNamespace(__array_interface__=face)))
    own, make = words[TYPE_NEW], np.datetime64.__new__

    def new(kind: Any, *given: Any, **named: Any) -> Any:
        word = given[0].lower() if given and type(given[0]) is str else ""
        if word in ("now", "today"):
            text = (
                time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime())
                if word == "now"
                else time.strftime("%Y-%m-%d")
            )
            given = (text, *given[1:])
        # The original method calls whatever the slot holds.
        patched, words[TYPE_NEW] = words[TYPE_NEW], own
        try:
            return make(kind, *given, **named)
        finally:
            words[TYPE_NEW] = patched

    words[TYPE_FLAGS] &= ~IMMUTABLE
    np.datetime64.__new__ = staticmethod(new)
    words[TYPE_FLAGS] |= IMMUTABLE


# Tracebacks omit the frames of the harness's package.
__package__ = "noria_guest"
