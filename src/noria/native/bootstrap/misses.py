"""Note what a call asks for and does not get, so that the client can raise or warn.

The notes go to a file. A call cannot hide them by catching an exception, and its child processes add theirs.
"""

from __future__ import annotations

import json
import marshal
import os
import posix
import re
import subprocess
import sys
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache, wraps
from itertools import islice
from pathlib import Path
from types import FrameType
from typing import Any, Final, NoReturn

from noria.native.bootstrap.references import FOLDER
from noria.native.bootstrap.saves import CHECKPOINT
from noria.work.carried import lookup_guest

HOLE: Final = "hole"
"""The call used a value that did not travel."""
BROKEN: Final = "broken"
"""A value of the image could not be rebuilt."""
ATTRIBUTE: Final = "attribute"
"""The call read a variable that was not sent, and did not get it."""
RUN_AGAIN: Final = "run again"
"""The call read a variable that was not sent, and got it from a new run of its module's source.

The reason is the `checksum_of` that value.
"""
RAN_EARLIER: Final = "ran earlier"
"""An earlier call of this process had the miss `RUN_AGAIN`, so this one may use that source unnoticed."""
STATEMENT: Final = "statement"
"""A statement that changes a library could not be repeated."""
MODULE: Final = "module"
VARIABLE: Final = "variable"
"""The call read this absent variable. The name is empty if it has listed or copied them all."""
PROCESS_ID: Final = "process id"
"""The call read this id, which another worker may have too. The reason is the number of its own worker."""
DREW: Final = "drew"
"""The calls drew from the generator in this global. The reason is the hash of its first state."""
RESET: Final = "reset"
"""An earlier call has changed this global of the script, and the process has dropped that change."""
SHARED: Final = "shared"
"""A call has changed the numbers in this value, and later calls of the process see that."""
STALE: Final = "stale"
"""The initializer has used this cached function. The reason is a file that has changed since then."""
ORPHANED: Final = "orphaned"
"""The worker keeps this cached function's value. The reason is a file that it has written, which is gone."""
GRADIENTS: Final = "gradients"
"""The call needed gradients under `no_grad`. The name says why it has not run again; empty if it has."""
BUILD: Final = "build"
"""The miner has this package in the client's version, but with other files."""
PLUGINS: Final = "plugins"
"""The call asked for this group of entry points. The reason is the number that it found."""
PRINTED: Final = "printed"
"""The call has written to standard output, which has gone to its log."""
KINDS: Final = (
    HOLE,
    BROKEN,
    ATTRIBUTE,
    RUN_AGAIN,
    RAN_EARLIER,
    DREW,
    GRADIENTS,
    BUILD,
    STATEMENT,
    SHARED,
    STALE,
    ORPHANED,
    RESET,
    MODULE,
    VARIABLE,
    PROCESS_ID,
    PLUGINS,
    PRINTED,
)
"""The gravest come first."""

REPORTS: Final = "/noria/reports"
"""The jail's pipe for the lines that only the client reads."""
MISSED: Final = "noria: missed "
"""Begins a line of the log with a JSON list, whose rows are a kind, a name and a reason."""
REPORT_BYTES_MAX: Final = 8 << 10
COUNT_MAX: Final = 48
TEXT_MAX: Final = 200
PARTS_MAX: Final = 10_000
"""The parts of a value that `checksum_of` reads, in a few milliseconds."""
SHELLS_OWN: Final = ("PWD", "OLDPWD", "SHLVL", "SHELL", "HOSTNAME", "IFS")
FILE: Final = Path(FOLDER, "misses")
_BETWEEN: Final = frozenset({"os", "posixpath", "collections", "_collections_abc", "importlib"})
"""The standard modules that look things up on their caller's behalf."""
_OPERATIONS: Final = """
    getattribute setattr delattr call bool len iter next reversed getitem setitem delitem contains enter exit
    aenter aexit await aiter str bytes repr format hash eq ne lt le gt ge int float complex index round fspath
    neg pos abs invert add sub mul matmul truediv floordiv mod divmod pow lshift rshift and xor or
    radd rsub rmul rmatmul rtruediv rfloordiv rmod rdivmod rpow rlshift rrshift rand rxor ror
"""

own_modules: Final = {"__main__"}
"""The names of the user's modules."""
_noted: Final[set[tuple[str, str]]] = set()


class StayedBehind(RuntimeError):
    """A call used a value that did not travel."""


class Hole:
    """Stands for a value that did not travel. Every use raises `StayedBehind`."""

    def __init__(self, name: str, reason: str) -> None:
        object.__setattr__(self, "about", (name, reason))


def _touch(hole: Hole, *positional: object, **_: object) -> Any:
    # Libraries that search all modules or objects test each one with `isinstance`.
    if positional[:1] == ("__class__",) and not is_users(sys._getframe(1)):
        return Hole
    # Triton's compiler asks for the module of each global beside a kernel.
    if positional[:1] == ("__module__",) and not is_users(sys._getframe(1)):
        return Hole.__module__
    return _refuse(*object.__getattribute__(hole, "about"))


def _refuse(name: str, reason: str) -> NoReturn:
    note(HOLE, name, reason)
    raise StayedBehind(f"{name} was not sent: {reason}")


for _operation in _OPERATIONS.split():
    setattr(Hole, f"__{_operation}__", _touch)


def checksum_of(value: Any) -> str:
    """Return a checksum of plain data, and an empty string for any other value."""
    parts: list[Any] = [value]
    for part in parts:
        if type(part) in (list, tuple, dict):
            parts += islice(part.items() if type(part) is dict else part, PARTS_MAX)
        elif type(part) not in (bool, int, float, str, bytes, type(None)):
            return ""
        # This also ends a cycle.
        if len(parts) > PARTS_MAX:
            return ""
    # Version 2 of the format does not depend on which objects are shared.
    return str(zlib.crc32(marshal.dumps(value, 2)))


def note(kind: str, name: str, reason: str = "") -> None:
    """Record a miss of the running call."""
    if (kind, name) not in _noted and sum(noted == kind for noted, _ in _noted) < COUNT_MAX:
        _noted.add((kind, name))
        with FILE.open("a") as file:
            # The call may have replaced `print`.
            file.write(json.dumps([kind, name[:TEXT_MAX], reason[:TEXT_MAX]]) + "\n")
        if CHECKPOINT:
            # The attempt may be killed, and its checkpoint would still hold the effect.
            with suppress(OSError):
                _report({(kind, name[:TEXT_MAX], reason[:TEXT_MAX])})


def repeater() -> Callable[[], None]:
    """Return a function that notes for a later call the variables and files that this one has missed."""
    variables = [name for kind, name in _noted if kind == VARIABLE]
    files = {one: None for one in lookup_guest.notes if one[0] == lookup_guest.SOUGHT}

    def repeat() -> None:
        lookup_guest.notes.update(files)
        for name in variables:
            note(VARIABLE, name)

    return repeat


@contextmanager
def reported() -> Iterator[None]:
    """End a call's log with its misses. Replicas compare their outputs, and a warm jail misses less."""
    process = os.getpid()
    has_run_again = any(kind in (RUN_AGAIN, RAN_EARLIER) for kind, _ in _noted)
    _noted.clear()
    if has_run_again:
        note(RAN_EARLIER, "")
    try:
        yield
    finally:
        # Most calls have no such file, and the watch over lookups would examine a failed `open`.
        if os.getpid() == process and lookup_guest._exists(FILE):
            with suppress(OSError, ValueError), FILE.open() as file:
                FILE.unlink()
                _report({tuple(json.loads(line)) for line in islice(file, 64 * COUNT_MAX)})


def _report(missed: set[tuple[str, str, str]]) -> None:
    rows = sorted(missed, key=lambda row: (KINDS.index(row[0]), row))
    while len(line := json.dumps(rows)) > REPORT_BYTES_MAX:
        del rows[len(rows) * 3 // 4 :]
    write_report(MISSED + line)


def write_report(line: str) -> None:
    """Add a line for the client to the call's log. A miner of release 0.7.0 has no pipe for that."""
    with suppress(Exception):
        sys.stderr.flush()
    pipe = posix.open(REPORTS, os.O_WRONLY) if lookup_guest._exists(REPORTS) else os.dup(2)
    try:
        os.write(pipe, f"\n{line}\n".encode())
    finally:
        os.close(pipe)


def is_users(frame: FrameType | None) -> bool:
    """Whether a frame runs the user's code, or a standard function that this code has called."""
    while frame is not None:
        name = str(frame.f_globals.get("__name__"))
        if name in own_modules:
            return True
        if name.partition(".")[0] not in _BETWEEN and not name.startswith("_frozen_importlib"):
            return False
        frame = frame.f_back
    return False


class MissingModules:
    """The last finder in ``sys.meta_path``. It notes the modules that the user's code does not find."""

    def find_spec(self, name: str, *_: object) -> None:  # noqa: D102
        if is_users(sys._getframe(1)):
            note(MODULE, name)

    def find_distributions(self, *_: object, **__: object) -> tuple[()]:
        """Begin to watch entry points. Importing their module in advance would slow every jail's start."""
        for name in ("importlib.metadata", "importlib_metadata"):
            if kind := getattr(sys.modules.get(name), "EntryPoints", None):
                _watch_entry_points(kind)
        return ()


@cache
def _watch_entry_points(kind: Any) -> None:
    select = kind.select

    def watched(entries: Any, **wanted: Any) -> Any:
        group = wanted.get("group")
        if type(group) is str and (PLUGINS, group) not in _noted:
            # These entries may be only a selection, so all are counted anew.
            everything = (
                one for each in sys.modules[kind.__module__].distributions() for one in each.entry_points
            )
            with suppress(Exception):
                note(
                    PLUGINS,
                    group,
                    str(len({(one.name, one.value) for one in everything if one.group == group})),
                )
        return select(entries, **wanted)

    kind.select = watched


def watch_environment() -> None:
    """From now on, note the environment variables that the user's code does not find."""
    kind: Any = type(os.environ)
    look_up = kind.__getitem__
    list_names = kind.__iter__

    def watched(environment: object, name: Any) -> Any:
        try:
            return look_up(environment, name)
        except KeyError:
            if is_users(sys._getframe(1)):
                note(VARIABLE, os.fsdecode(name))
            raise

    def listed(environment: object) -> Any:
        if is_users(sys._getframe(1)):
            note(VARIABLE, "")
        return list_names(environment)

    kind.__getitem__ = watched
    kind.__iter__ = listed
    vars(os)["system"] = vars(posix)["system"] = lookup_guest.Watched(
        os, "system", _note_shell_variables, None
    )
    start = vars(subprocess.Popen)["__init__"]

    @wraps(start)
    def started(process: object, args: Any, *positional: Any, **named: Any) -> None:
        words = [args] if isinstance(args, str | bytes | os.PathLike) else args
        # The script's own child would lack a variable too, if the code has chosen its environment.
        if named.get("env") is None and type(words) in (list, tuple) and words:
            if named.get("shell"):
                _note_shell_variables(words[0])
            elif len(words) > 2 and re.fullmatch(
                r"(.*/)?(ba|da|z)?sh -\w*c", " ".join(map(os.fsdecode, words[:2]))
            ):
                _note_shell_variables(words[2])
        start(process, args, *positional, **named)

    setattr(subprocess.Popen, "__init__", started)  # noqa: B010


def _note_shell_variables(command: Any) -> None:
    """Note the absent variables that a shell expands in a command of the user's code, and does not set."""
    frame: Any = sys._getframe()
    while frame and frame.f_globals.get("__name__") in (__name__, lookup_guest.__name__, "subprocess", "os"):
        frame = frame.f_back
    text = os.fsdecode(command)
    if "$" in text and is_users(frame):
        # A shell expands nothing after a backslash or within single quotes, unless double ones enclose these.
        active = re.sub(r"""("(?:\\.|[^"\\])*")|\\.|'[^']*'""", r"\1", text)
        assigned = re.findall(r"(?:\b(?:for|read) +(?:-\w+ +)*|(?<![^\s;&|(])(?=\w+=(?!\S*\$)))(\w+)", active)
        for name in set(re.findall(r"(?<!\\)\$\{?(\w+)", active)) - {*assigned, *SHELLS_OWN, *os.environ}:
            note(VARIABLE, name)
