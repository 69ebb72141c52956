"""Report the files that a call looks for. The client warns if the script would have found one.

The report is a line of the log, because replicas compare their outputs, and a warm jail looks for less.
"""

from __future__ import annotations

import builtins
import glob
import io
import json
import os
import pathlib
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache, update_wrapper, wraps
from types import ModuleType
from typing import Any, Final

from noria.native.bootstrap import modules
from noria.native.bootstrap.references import moved
from noria.native.bootstrap.saves import CHECKPOINT, reporting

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
_WITHHELD: Final = "/.noria/withheld-folder"
"""The start of the file names of the user's code."""
_PASSING: Final = ("os", "genericpath", "posixpath", "pathlib", "glob", __name__)
"""Modules that look on behalf of their caller."""
_UNRELATED: Final = ("importlib", "_frozen_importlib", "_frozen_importlib_external", "zipimport", "linecache")
_UNRELATED_FUNCTIONS: Final = ("realpath", "_joinrealpath", "resolve", "makedirs", "mkdir", "rmtree", "which")
_GLOBBING: Final = re.compile(r"(?i)\w*glob\w*|_select_from|_iterate_directories|select_\w+")


class _Record:
    """What the running call has looked for: the patterns of the user's code, and those of libraries."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self.own: dict[str, None] = {}
        self.libraries: dict[str, None] = {}
        self.link = ""
        self.is_linked = False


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


def note_link(hints: list[bytes]) -> None:
    """Learn which name shall lead to the working folder, and whether it does so in this jail."""
    for record in _records if hints else ():
        name = hints[0].split(b"\0")[1].decode()
        record.is_linked = os.path.realpath(name) == WORK
        record.link = f"{name}/"


class _Watched:
    """Stands for a built-in function. Like that, it is pickled by name and never becomes a method.

    An audit hook would be simpler, but it slows every use of `id`, and so `copy.deepcopy` by half.
    """

    def __init__(self, module: ModuleType, name: str, pattern: Callable[..., str]) -> None:
        self._function = vars(module)[name]
        self._pattern = pattern
        update_wrapper(self, self._function)
        self.__module__ = module.__name__

    def __call__(self, *positional: Any, **named: Any) -> Any:
        if self._pattern in (_opened, _listed, _globbed):
            _note(self._pattern, positional, named)
        try:
            found = self._function(*positional, **named)
        except Exception as error:
            if self._pattern is _absent:
                _note(_absent, positional, named)
            # The user's traceback would end in this frame.
            error.__traceback__ = None
            raise
        if found is False:
            _note(_absent, positional, named)
        return reporting(found, positional, named) if self._pattern is _opened else found

    def __reduce__(self) -> str:
        return str(self._function.__name__)


@cache
def _install() -> None:
    abilities = os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks, os.supports_effective_ids
    patterns: dict[str, Callable[..., str]] = dict.fromkeys(("stat", "lstat", "access", "open"), _absent)
    for name, pattern in (patterns | dict.fromkeys(("listdir", "scandir"), _listed)).items():
        watched = _Watched(os, name, pattern)
        for able in abilities:
            if vars(os)[name] in able:
                able.add(watched)
        vars(os)[name] = watched
    vars(builtins)["open"] = vars(io)["open"] = _Watched(io, "open", _opened)
    vars(glob)["iglob"] = _Watched(glob, "iglob", _globbed)
    _watch_method("glob", "")
    _watch_method("rglob", "**/")


def _watch_method(name: str, prefix: str) -> None:
    method = getattr(pathlib.Path, name)

    @wraps(method)
    def watched(self: Any, pattern: Any, **named: Any) -> Any:
        _note(_globbed, (f"{prefix}{pattern}",), {"root_dir": self, "recursive": True})
        return method(self, pattern, **named)

    setattr(pathlib.Path, name, watched)


def _note(describe: Callable[..., str], positional: tuple[Any, ...], named: dict[str, Any]) -> None:
    # Nothing here may disturb the call.
    with suppress(Exception):
        record = _records[0]
        if len(record.own) == PATTERNS_MAX or named.get("dir_fd") is not None:
            return
        if not 0 < len(pattern := describe(*positional, **named)) <= PATTERN_LENGTH_MAX:
            return
        is_own = _is_callers_own(is_listing=describe is _listed)
        if not is_own and pattern.endswith(".py"):
            # Libraries look for the source of the functions that call them.
            return
        known = record.own if is_own else record.libraries
        if is_own is not None and pattern not in known and len(known) < PATTERNS_MAX:
            known[pattern] = None
            if is_own and (CHECKPOINT or os.getpid() != record.process):
                # A forked process never reaches the end of the call, and an attempt may not.
                _report([pattern])


def _absent(path: Any, *_: object, **__: object) -> str:
    name = os.fsdecode(path)
    is_missed = name and not name.endswith(".pyc") and not _exists(name)
    return glob.escape(_as_in_script(name)) if is_missed else ""


def _opened(file: Any, mode: str = "r", *_: object, **__: object) -> str:
    return "" if "w" in mode or "x" in mode else _absent(file)


def _listed(path: Any = None) -> str:
    return _globbed("*", root_dir=path)


def _globbed(pathname: Any, *, root_dir: Any = None, recursive: bool = False, **_: object) -> str:
    pattern = os.fsdecode(pathname)
    folder = glob.escape(os.fsdecode("." if root_dir is None else root_dir))
    return _as_in_script(os.path.join(folder, pattern if recursive else pattern.replace("**", "*")))  # noqa: PTH118


def _as_in_script(path: str) -> str:
    """Return a path as the script would name it; nothing if it belongs to the jail."""
    path = os.path.abspath(path)  # noqa: PTH100
    if path.startswith((moved("/"), _WITHHELD)):
        # The client knows which files it has there, and which it has sent.
        return path
    record = _records[0]
    if record.link and path.startswith(record.link) and not path.startswith(f"{sys.base_prefix}/"):
        return path.removeprefix(record.link) if record.is_linked else path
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
        if package == modules.__name__:
            return None
        if not is_own and (package.partition(".")[0] in _UNRELATED or name in _UNRELATED_FUNCTIONS):
            return None
        if is_passing and is_listing and (package == "glob" or _GLOBBING.fullmatch(name)):
            # The pattern is noted already.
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
