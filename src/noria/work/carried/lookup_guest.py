"""Observe what a call does to files, in the sandbox and in a jail. `noria.client.files.report` reads it.

A *note* is one letter for its kind, and a path as the script would name it. Units for the sandbox carry this
module in compiled form. After a change, run ``python -m noria.functions.preludes.patch_code``.
"""

import builtins
import gc
import io
import os
import pathlib
import stat
import sys
from typing import Any

SOUGHT, PROBED, ROOTED = "spa"
"""Patterns that the user's code or a library looks for, and the absolute form of one in the sandbox."""
FRESH, EDITED, REMOVED, MADE, FAILED, READ = "fermwt"
"""Paths that are written anew, added to, removed, new folders, written in vain, or read."""
CUT = "c"
"""Says that notes are missing. It has no path."""
NOTES_MAX = 50_000
"""Enough to write each of a call's 16,384 files under a temporary name, and to rename it."""
LOOKUPS_MAX = 2_000
"""The limit for a unit in the sandbox that cannot write. A note costs it up to 300,000 fuel."""
MARK = b"noria/files/1"
"""Begins the output of a unit in the sandbox that has a report. Its length and the report follow."""
INITARGS = ".noria/initargs"
"""Has an empty folder for each path that a native call gets only because ``initargs`` holds it."""

_CURRENT = "/.noria/current-folder"
"""The client removes this from the names of returned files."""
_SYSTEM = ("usr", "bin", "sbin", "lib", "lib64", "etc", "opt", "var", "run", "proc", "sys", "dev", "packages")
_LIBRARIES = ("<frozen", "<noria", "/packages/", "/noria/", "/usr/", f"{sys.base_prefix}/lib")
_PASSING = ("os", "genericpath", "posixpath", "pathlib", "glob", "configparser", "noria_files", "noria_clock")
"""Modules that look on behalf of their caller."""
_UNRELATED = ("importlib.", "_frozen_", "zipimport.", "linecache.", "shutil._access_check")
_BOOTSTRAP = ("noria.native.bootstrap.modules.", "noria.native.bootstrap.lookups.")
_UNRELATED_FUNCTIONS = ("realpath", "_joinrealpath", "resolve", "makedirs", "mkdir")
_ESCAPES = str.maketrans({"*": "[*]", "?": "[?]", "[": "[[]"})
_OVERWRITERS = ("PIL.Image.save", "shutil.copy", "shutil.copy2", "shutil._samefile", "shutil._stat")
"""These examine a file, and replace it whatever they find."""

notes: dict[str, None] = {}
roots: dict[str, str] = {"/": ""}
"""The script's name for each folder of the call. The first that fits counts."""
hooks: dict[str, Any] = {}
"""A jail's functions. ``sought`` gets each new pattern of the user's code, ``opened`` each file, and
``writing`` each path that is about to be overwritten or appended to."""
_stat = os.stat
_watchers: dict[Any, Any] = {}
"""What stands for each replaced function."""
_removed: set[str] = set()
"""The paths that the call has removed. While there are none, no miss can be its own doing."""
_in_own_tmp: set[str] = set()
"""The relative paths below ``tmp`` that a unit in the sandbox has used."""


class Watched:
    """Stands for a built-in function. Like that, it is pickled by name and never becomes a method.

    `before` gets the arguments of each use, and `on_miss` those of one that fails. An audit hook would be
    simpler, but it slows every use of `id`, and so `copy.deepcopy` by half.
    """

    def __init__(self, module: Any, name: str, before: Any, on_miss: Any) -> None:
        self.__wrapped__ = vars(module)[name]
        self.__module__ = module.__name__
        self.__name__ = self.__qualname__ = name
        self.__doc__ = self.__wrapped__.__doc__
        self._before = before
        self._on_miss = on_miss

    def __call__(self, /, *positional: Any, **named: Any) -> Any:  # noqa: D102
        if self._before:
            _quietly(self._before, positional, named)
        try:
            found = self.__wrapped__(*positional, **named)
        except Exception as error:
            is_absent = type(error) is FileNotFoundError and self._before is _opening and not hooks
            if not (is_absent and positional and _note_cheaply(positional[0], sys._getframe(1))):
                _quietly(self._on_miss, positional, named)
            # The user's traceback would end in this frame.
            error.__traceback__ = None
            raise
        if found is False:
            _quietly(self._on_miss, positional, named)
        return hooks["opened"](found, positional, named) if hooks and self._before is _opening else found

    def __reduce__(self) -> str:
        return self.__name__


def watch(*further: tuple[Any, str, Any, Any]) -> None:
    """Replace the functions that reach files. `further` has the arguments of `Watched` for other ones."""
    for module, names, before, on_miss in (
        (os, "stat", _reading, missing),
        (os, "lstat access", None, missing),
        (os, "open", _creating, missing),
        (os, "listdir scandir", _listing, None),
        (os, "remove unlink rmdir", _removing, _missing_for_removal),
        (os, "rename replace", _renaming, missing),
        (os, "mkdir", _making, None),
        (os, "symlink", lambda src, dst, *_, **__: _making(dst), None),
        (io, "open", _opening, _missing_for_opening),
        *further,
    ):
        for name in names.split():
            plain = vars(module)[name]
            _watchers[plain] = vars(module)[name] = Watched(module, name, before, on_miss)
    vars(builtins)["open"] = io.open
    for able in os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks, os.supports_effective_ids:
        able.update([_watchers[plain] for plain in _watchers if plain in able])
    # Modules that are loaded already have their own names for these, as after ``from os import listdir``.
    # The collector does not know those of the runtime's snapshot.
    archivers = [vars(sys.modules[name]) for name in ("tarfile", "bz2") if name in sys.modules]
    by_id = {id(plain): watcher for plain, watcher in _watchers.items()}
    for held in (*gc.get_referrers(*_watchers), *archivers):
        if type(held) is dict and "__builtins__" in held and held is not globals():
            held.update({name: by_id[id(value)] for name, value in held.items() if id(value) in by_id})
    _watch_method("glob", "")
    _watch_method("rglob", "**/")


def install() -> None:
    """Watch a unit in the sandbox, and put its report before its output."""
    harness: Any = sys.modules["noria_guest.harness"]
    write = harness.write_all

    def write_all(descriptor: int, output: bytes) -> None:
        # These files return, so the client must not take them for unread scratch files.
        for name in _in_own_tmp:
            note(READ, name)
        report = finished()
        for name in sorted(_in_own_tmp):
            _quietly(_return_from_tmp, (name,), {})
        if report or "noria_files" in sys.modules:
            write(descriptor, MARK + len(report).to_bytes(4) + report)
        write(descriptor, output)

    harness.write_all = write_all
    for name, accepts in ("exists", None), ("isfile", stat.S_ISREG), ("isdir", stat.S_ISDIR):
        plain = vars(os.path)[name]
        _watchers[plain] = _cheap_test(plain, accepts)
        vars(os.path)[name] = vars(sys.modules["genericpath"])[name] = _watchers[plain]
    watch()


def _return_from_tmp(name: str) -> None:
    """Let a file of the project's ``tmp`` return. The sandbox takes that folder for ``/tmp``."""
    if stat.S_ISREG(_stat(f"/{name}").st_mode):
        os.makedirs(os.path.dirname(f"{_CURRENT}/{name}"), exist_ok=True)
        os.link(f"/{name}", f"{_CURRENT}/{name}")


def _note_cheaply(text: Any, frame: Any) -> bool:
    """Note an absent name in the sandbox, and return True, if it is a usual one.

    `missing` costs several times the fuel of the lookup itself. So a relative name without wildcards in the
    user's code is noted as it is, and the client normalises it.
    """
    if type(text) is not str or _removed or text[:1] in "/" or "*" in text or "?" in text or "[" in text:
        return False
    if len(notes) < LOOKUPS_MAX and roots.get(os.getcwd()) == "" and is_own(frame):
        notes[SOUGHT + text] = None
        return True
    return False


def _cheap_test(plain: Any, accepts: Any) -> Any:
    """Replace a function such as `os.path.exists`, with which programs probe names by the thousand."""

    def test(path: Any) -> Any:
        try:
            text = os.fspath(path)
            if text[:1] not in "/":
                status = _stat(text)
                return accepts is None or accepts(status.st_mode)
        except FileNotFoundError:
            frame: Any = sys._getframe(1)
            if text is not path and frame.f_globals is pathlib.__dict__:
                frame = frame.f_back
            if _note_cheaply(text, frame):
                return False
        except (OSError, TypeError, ValueError):
            return plain(path)
        return plain(path)

    test.__name__ = test.__qualname__ = plain.__name__
    test.__module__ = plain.__module__
    # `_seeker` reads this name from the stack.
    test.__code__ = test.__code__.replace(co_name=plain.__name__)
    return test


def finished(folder: str = "") -> bytes:
    """Return the notes that still hold, with zeros between them, given the folder with the call's files."""

    def holds(note: str) -> bool:
        name = note[1:]
        path = name if name[:1] == "/" else f"{folder}/{sent_name(name) if '..' in name else name}"
        return note[-1] == "/" or _exists(path) != (note[0] == REMOVED)

    changes = FRESH + MADE + REMOVED
    valid = [note for note in list(notes) if note[0] not in changes or holds(note)]
    return "\0".join(valid).encode(errors="replace")


def sent_name(name: str) -> str:
    """Return the name in a manifest for a normal, relative path: ``../../a`` is ``.noria-up-2/a``."""
    parts = name.split("/")
    levels = parts.count("..")
    return "/".join([f".noria-up-{levels}", *parts[levels:]]) if levels else name


def note(kind: str, name: str = "") -> None:
    """Add a note, or say that there are too many."""
    limit = NOTES_MAX if hooks or "noria_files" in sys.modules else LOOKUPS_MAX
    notes[kind + name if len(notes) < limit else CUT] = None


def is_own(frame: Any) -> bool:
    """Return whether a frame runs the user's code."""
    return not frame.f_code.co_filename.startswith(_LIBRARIES)


def _watch_method(name: str, prefix: str) -> None:
    method = getattr(pathlib.Path, name)

    def watched(self: Any, pattern: Any, **named: Any) -> Any:
        _quietly(_globbing, (self, f"{prefix}{pattern}"), {})
        return method(self, pattern, **named)

    watched.__name__ = name
    watched.__qualname__ = method.__qualname__
    watched.__module__ = method.__module__
    setattr(pathlib.Path, name, watched)


def _quietly(observe: Any, positional: Any, named: dict[str, Any]) -> None:
    try:
        if observe and CUT not in notes and named.get("dir_fd", named.get("dst_dir_fd")) is None:
            observe(*positional, **named)
    except Exception:
        # Nothing here may disturb the call. A descriptor, for example, has no name.
        return


def missing(path: Any = "", *_: object, is_needed: bool = True, **__: object) -> None:
    """Note a path that the call looks for, if it is absent although the call has not removed it."""
    path = os.fsdecode(path)
    if SOUGHT + path in notes and roots.get(os.getcwd().rstrip("/") + "/") == "":
        # A loop may look for one path by the million.
        return
    if not path or path.endswith(".pyc") or not (kind := _seeker(path)) or _exists(path):
        return
    name = folder = _name(path)
    while folder := folder.rpartition("/")[0]:
        if f"{REMOVED}{folder}/" in notes:
            return
    if notes.keys().isdisjoint((REMOVED + name, f"{REMOVED}{name}/", FRESH + name)):
        _seek(kind if is_needed else PROBED, name.translate(_ESCAPES), path.translate(_ESCAPES))


def _missing_for_removal(path: Any, **_: object) -> None:
    missing(path, is_needed=False)


def _missing_for_opening(file: Any, mode: str = "r", *_: object, **__: object) -> None:
    missing(file)
    if "r" in mode and PROBED + (name := _name(file)).translate(_ESCAPES) in notes:
        note(READ, name)


def _opening(file: Any, mode: str = "r", *_: object, opener: object = None, **__: object) -> None:
    if opener is not None:
        return
    if hooks and ("w" in mode or "a" in mode):
        hooks["writing"](file)
    if "a" in mode or ("r" in mode and "+" in mode):
        note(EDITED, _name(file))
    if "w" in mode:
        _overwriting(file)
    elif "r" not in mode:
        missing(file)
    else:
        _reading(file)


def _reading(path: Any, **_: object) -> None:
    if not hooks and os.fspath(path).startswith("/tmp/") and FRESH + (name := _name(path)) in notes:
        note(READ, name)


def _creating(path: Any, flags: int, *_: object, **__: object) -> None:
    if flags & os.O_APPEND:
        note(EDITED, _name(path))
    if flags & (os.O_EXCL | os.O_APPEND):
        missing(path)
    elif flags & os.O_TRUNC and flags & os.O_CREAT:
        _overwriting(path)


def _overwriting(path: Any) -> None:
    if not _exists(path) and ("/" not in (name := os.fsdecode(path)) or _exists(os.path.dirname(name))):
        note(FRESH, _name(path))


def _removing(path: Any, **_: object) -> None:
    if _exists(path):
        _removed.add(os.fsdecode(path))
        note(REMOVED, _name(path) + "/" * os.path.isdir(path))


def _renaming(src: Any, dst: Any, **_: object) -> None:
    if _exists(src):
        _removing(src)
        (_making if os.path.isdir(src) else _overwriting)(dst)


def _making(path: Any, *_: object, **__: object) -> None:
    if not _exists(path):
        note(MADE, _name(path))


def _listing(path: Any = None) -> None:
    """Note a listing, or the whole pattern that `glob` expands. To import and wrap that costs much fuel."""
    pattern = "*"
    frame: Any = sys._getframe()
    while frame is not None and _is_passing(frame):
        function = frame.f_code.co_name
        if function.startswith(("select_", "_select_", "_iterate_directories")):
            # `Path.glob` has noted its pattern already.
            return
        if function == "_iglob":
            path = frame.f_locals["root_dir"]
            pattern = os.fsdecode(frame.f_locals["pathname"])
            pattern = pattern if frame.f_locals["recursive"] else pattern.replace("**", "*")
        frame = frame.f_back
    _globbing(path or ".", pattern)


def _globbing(folder: Any, pattern: str) -> None:
    whole = os.path.join(os.fsdecode(folder).translate(_ESCAPES), pattern)
    if pattern.translate(_ESCAPES) == pattern:
        missing(os.path.join(folder, pattern))
    elif kind := _seeker(whole):
        _seek(kind, _name(whole), whole)


def _seek(kind: str, pattern: str, given: str) -> None:
    if kind == SOUGHT and hooks and kind + pattern not in notes:
        hooks["sought"](pattern)
    if kind == SOUGHT or not pattern.startswith("~/."):
        note(kind, pattern)
    # The sandbox's root is also its working folder and its home.
    if kind == SOUGHT and os.path.normpath(given) == f"/{pattern}":
        note(ROOTED, pattern)


def _name(path: Any) -> str:
    path = os.fsdecode(path)
    if path[:1] != "/" and roots.get(os.getcwd()) == "":
        name = str(os.path.normpath(path))
        if name.startswith("tmp/") and not hooks:
            _in_own_tmp.add(name)
        return name
    # A relative path keeps its ``..``, which leads elsewhere in a call.
    whole = os.path.realpath(path) + "/" if os.path.isabs(path) else os.path.join(os.getcwd(), path)
    root = next(filter(whole.startswith, roots))
    return os.path.normpath(roots[root] + whole.removeprefix(root))


def _is_passing(frame: Any) -> bool:
    return frame.f_globals is globals() or str(frame.f_globals.get("__name__")).partition(".")[0] in _PASSING


def _seeker(path: str) -> str:
    """Return the kind of note for a lookup, or nothing if the lookup serves another purpose."""
    frame: Any = sys._getframe()
    inner = ""
    while _is_passing(frame):
        inner = frame.f_code.co_name
        if inner in _UNRELATED_FUNCTIONS:
            return ""
        frame = frame.f_back
    if is_own(frame):
        return SOUGHT
    caller = f"{frame.f_globals.get('__name__')}.{frame.f_code.co_name}"
    if caller.startswith(_UNRELATED + _BOOTSTRAP):
        return ""
    if caller in _OVERWRITERS or (caller, inner) == ("shutil.move", "isdir"):
        return ""
    # Libraries look for the source of the functions that call them.
    if path.endswith(".py") or path.startswith(_LIBRARIES):
        return ""
    return "" if path.startswith("/") and os.path.realpath(path).split("/")[1] in _SYSTEM else PROBED


def _exists(path: Any) -> bool:
    try:
        _stat(path)
    except OSError:
        return False
    return True
