"""Report the files that a call looks for. The client warns if the script would have found one.

The report is a line of the log, because replicas compare their outputs, and a warm jail looks for less.
"""

from __future__ import annotations

import glob
import json
import os
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache, update_wrapper
from typing import Any, Final

SOUGHT: Final = "noria: looked for "
"""Begins a line with a JSON list of glob patterns."""
PATTERNS_MAX: Final = 64
"""The limit for the user's code, and again for libraries."""
PATTERN_LENGTH_MAX: Final = 250
WORK: Final = "/job"
HOME: Final = "/.home"
_JAILS_OWN: Final = re.compile(
    r"/(usr|s?bin|lib\d*|etc|opt|var|run|proc|sys|dev|packages|noria|\.noria|\.home/\.[^/]*)(/|\Z)"
)
_PASSING: Final = ("os", "genericpath", "posixpath", "pathlib", "glob", __name__)
"""Modules that look on behalf of their caller."""
_UNRELATED: Final = ("importlib", "_frozen_importlib", "_frozen_importlib_external", "zipimport", "linecache")
_UNRELATED_FUNCTIONS: Final = ("realpath", "_joinrealpath", "resolve", "makedirs", "mkdir", "rmtree", "which")
_GLOBBING: Final = re.compile(r"(?i)\w*glob\w*|_select_from|_iterate_directories|select_\w+")
_EVENTS: Final = frozenset(
    {"open", "os.listdir", "os.scandir", "glob.glob/2", "pathlib.Path.glob", "pathlib.Path.rglob"}
    | {"sqlite3.connect"}
)


class _Record:
    """What the running call has looked for: the patterns of the user's code, and those of libraries."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self.own: dict[str, None] = {}
        self.libraries: dict[str, None] = {}


_records: Final[list[_Record]] = []
_lstat: Final = os.lstat


@contextmanager
def reported() -> Iterator[None]:
    """Watch a call, and write its report."""
    _install()
    _records.append(record := _Record())
    try:
        yield
    finally:
        _records.clear()
        # A library often examines a file before it writes it.
        unwritten = [one for one in record.libraries if not _exists(os.path.join(WORK, one))]  # noqa: PTH118
        _report([*record.own, *unwritten])


class _Watched:
    """Stands for `os.stat` and its like, which raise no audit event. Like them, it never becomes a method."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        update_wrapper(self, function)
        self.__module__ = "os"

    def __call__(self, path: Any, *positional: Any, **named: Any) -> Any:
        found: Any = False
        try:
            found = self._function(path, *positional, **named)
        finally:
            if found is False and _records and named.get("dir_fd") is None:
                _note("open", (path, None, os.O_RDONLY))
        return found

    def __reduce__(self) -> str:
        return self._function.__name__


@cache
def _install() -> None:
    for name in ("stat", "lstat", "access"):
        plain = vars(os)[name]
        vars(os)[name] = _Watched(plain)
        for able in (
            os.supports_fd,
            os.supports_dir_fd,
            os.supports_follow_symlinks,
            os.supports_effective_ids,
        ):
            if plain in able:
                able.add(vars(os)[name])
    sys.addaudithook(_audit)


def _audit(event: str, given: tuple[Any, ...]) -> None:
    if event in _EVENTS and _records:
        _note(event, given)


def _note(event: str, given: tuple[Any, ...]) -> None:
    # Nothing here may disturb the call.
    with suppress(Exception):
        record = _records[0]
        if not (pattern := _pattern(event, given)) or len(pattern) > PATTERN_LENGTH_MAX:
            return
        is_own = _is_callers_own(is_listing=event.startswith("os."))
        known = record.own if is_own else record.libraries
        if is_own is not None and pattern not in known and len(known) < PATTERNS_MAX:
            known[pattern] = None
            if os.getpid() != record.process and is_own:
                # A forked process never reaches the end of the call.
                _report([pattern])


def _pattern(event: str, given: tuple[Any, ...]) -> str:
    """Return what an event looks for, as the script would name it; nothing if that cannot be missed."""
    if event == "glob.glob/2":
        wanted = os.fsdecode(given[0])
        wanted = wanted if given[1] else wanted.replace("**", "*")
        return _as_in_script(os.path.join(glob.escape(os.fsdecode(given[2] or "")), wanted))  # noqa: PTH118
    path = os.fsdecode("." if given[0] is None else given[0])
    if event.startswith("pathlib."):
        return _as_in_script(f"{glob.escape(path)}/{'**/' * event.endswith('rglob')}{given[1]}")
    if event.startswith("os."):
        return _as_in_script(f"{glob.escape(path)}/*")
    replaces = event == "open" and given[2] & (os.O_TRUNC | os.O_EXCL)
    name = "" if replaces or path in ("", ":memory:") else _as_in_script(path)
    return glob.escape(name) if name and not name.endswith((".py", ".pyc")) and not _exists(path) else ""


def _as_in_script(path: str) -> str:
    path = os.path.abspath(path)  # noqa: PTH100
    if _JAILS_OWN.match(path) or path.startswith(f"{sys.base_prefix}/"):
        return ""
    if path.startswith(f"{HOME}/"):
        return "~" + path.removeprefix(HOME)
    return path.removeprefix(f"{WORK}/")


def _is_callers_own(*, is_listing: bool) -> bool | None:
    """Return whether the user's code looks, or a library; None if the lookup serves another purpose."""
    frame: Any = sys._getframe()
    while frame is not None:
        package = str(frame.f_globals.get("__name__"))
        file = frame.f_code.co_filename
        is_passing = package in _PASSING or package.startswith("pathlib.")
        is_own = not (is_passing or file.startswith(("<frozen", "/packages/", f"{sys.base_prefix}/lib")))
        name = frame.f_code.co_name
        if not is_own and (package.partition(".")[0] in _UNRELATED or name in _UNRELATED_FUNCTIONS):
            return None
        if is_passing and is_listing and (package == "glob" or _GLOBBING.fullmatch(name)):
            # Its own event has the pattern.
            return None
        if not is_passing:
            return is_own
        frame = frame.f_back
    return None


def _exists(path: str) -> bool:
    try:
        _lstat(path)
    except OSError:
        return False
    return True


def _report(patterns: list[str]) -> None:
    if patterns:
        with suppress(Exception):
            sys.stderr.flush()
        with suppress(OSError):
            os.write(2, f"\n{SOUGHT}{json.dumps(patterns)}\n".encode())
