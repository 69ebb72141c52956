"""Warn if a function's use of files would silently give another result in the sandbox.

`exists` and `glob` miss a file that stays on this machine, times differ, ``tmp`` is scratch space, and a
path may get another parent.
"""

from __future__ import annotations

import dis
import glob
import os
import re
import warnings
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Set
from contextlib import suppress
from functools import lru_cache, partial
from itertools import chain, islice, pairwise
from pathlib import PurePath
from types import CodeType, FunctionType
from typing import Any, Final

from noria.client.files.arguments import NUMBERED, paths_in
from noria.client.files.errors import FileNotSent, FileNotWritten
from noria.client.files.output import expanded
from noria.work.files.source import FolderSource
from noria.work.results.notices import SandboxWarning

LOOKUPS: Final = frozenset(
    ("exists", "lexists", "isfile", "is_file", "isdir", "is_dir", "glob", "iglob", "rglob", "walk", "listdir")
)
TIMES: Final = frozenset(
    name
    for time in ("mtime", "ctime", "atime", "birthtime")
    for name in (f"get{time}", f"st_{time}", f"st_{time}_ns", f"ST_{time.upper()}")
)
PARENTS: Final = frozenset({"parent", "parents", "parts", "dirname", "relative_to", "relpath"})
SIBLINGS: Final = frozenset({"with_suffix", "with_name", "with_stem", "splitext"})
FOLDER_MAKERS: Final = frozenset({"Path", "mkdir", "makedirs", "chdir", "path", "copytree", "extractall"})
SCRATCH_PATH: Final = re.compile(r"(\./)?tmp/|\./tmp\Z")
SCRATCH_NAME: Final = re.compile(r"(\./)?tmp(/|\Z)")
CALLS_MAX: Final = 16
"""Number of a function's units that are checked."""
FUNCTIONS_MAX: Final = 32
MATCHES_MAX: Final = 4
VALUES_MAX: Final = 256
SYSTEM: Final = ("/tmp", "/dev", "/dev/null", "/", "//", ".", "..")
"""These exist in the sandbox too, or are more likely parts of a name."""


class Lookups:
    """Checks the first calls of each function of one executor. Native calls keep ``tmp``."""

    def __init__(self, *, keeps_tmp: bool = False) -> None:
        self._keeps_tmp = keeps_tmp
        self._checked: Counter[Hashable] = Counter()
        self._warned: set[tuple[Hashable, type[Warning]]] = set()

    def check(
        self,
        function: Callable[..., Any],
        kind: Hashable,
        values: Iterable[object],
        source: FolderSource | None,
    ) -> None:
        """Give each warning once for each `kind` of call. `values` are the call's arguments."""
        if self._checked[kind] >= CALLS_MAX:
            return
        self._checked[kind] += 1
        names, own, searched, texts = _survey(function)
        values, is_looking = list(values), not LOOKUPS.isdisjoint(names)
        around = names & (PARENTS | SIBLINGS if is_looking else PARENTS)
        paths = paths_in(values) if around and source else []
        values += own
        found = surprises(names, texts, values, source)
        if self._keeps_tmp:
            found.pop(FileNotWritten, None)
        if moved := next((path for path in paths if path.parts[:2] == ("/", NUMBERED)), None):
            found[FileNotSent] = (
                f"uses {min(around)}, but gets a path as {str(moved)!r}, without its folders and neighbours: "
                "pass a relative path below the current folder, which keeps its name"
            )
        elif is_looking and (
            missing := first_missing([*values, *searched], source)
            or first_missing(_neighbours(paths, searched), source)
        ):
            found[FileNotSent] = (
                f"looks for files, and will not find {missing!r}, which stays on this machine: pass it as a "
                "Path argument, or name it in files="
            )
        for category, text in found.items():
            if (kind, category) not in self._warned:
                self._warned.add((kind, category))
                warnings.warn(
                    f"{getattr(function, '__qualname__', 'the function')} {text}", category, stacklevel=1
                )


def surprises(
    names: Set[str], texts: Iterable[str], values: Iterable[object], source: FolderSource | None
) -> dict[type[Warning], str]:
    """Say what silently differs for code with these names and texts, given its values and its folder."""
    found: dict[type[Warning], str] = {}
    if (used := TIMES & names) and source and any(entry.path[-1] != "/" for entry in source.folder.entries):
        found[SandboxWarning] = (
            f"uses {min(used)}, but the times of your files do not travel, and follow the order of their "
            "names instead: read the times on your machine, and pass them as arguments"
        )
    # A bare `tmp` is more often the name of a column or a variable.
    pattern = SCRATCH_PATH if FOLDER_MAKERS.isdisjoint(names) else SCRATCH_NAME
    if path := next(filter(pattern.match, chain(texts, _names(list(values)))), ""):
        found[FileNotWritten] = (
            f"names {path[:200]!r}, but tmp is a call's scratch space, so files written there are discarded: "
            "use another folder for results, and tempfile for temporary files"
        )
    return found


def first_missing(values: Iterable[object], source: FolderSource | None) -> str:
    """Return a local file that one of the values names and that the folder lacks; otherwise nothing."""
    return next(filter(None, (_missing(name, source) for name in _names(list(values)))), "")


def _neighbours(paths: Iterable[PurePath], texts: list[str]) -> Iterator[str]:
    """Yield the names that code with these texts may form beside the paths."""
    for path in islice(paths, MATCHES_MAX):
        for text in texts:
            yield from (f"{path.parent}/{text}", f"{path.parent}/{path.stem}{text}")


def _survey(function: object) -> tuple[set[str], list[object], list[str], list[str]]:
    """Survey a function and its helpers in the same module.

    Return their names, the values that they use, the texts of those that look for files, and all texts.
    """
    values: list[object] = []
    while isinstance(function, partial):
        values += *function.args, *function.keywords.values()
        function = function.func
    function = getattr(function, "__func__", function)
    functions = [function] if isinstance(function, FunctionType) else []
    all_names: set[str] = set()
    searched: list[str] = []
    all_texts: list[str] = []
    for each in islice(functions, FUNCTIONS_MAX):
        names, texts = _uses(each.__code__)
        # `__file__` and its like have other values in the sandbox.
        used = [each.__globals__.get(name) for name in names if not name.startswith("__")]
        for cell in each.__closure__ or ():
            with suppress(ValueError):
                used.append(cell.cell_contents)
        used += *(each.__defaults__ or ()), *(each.__kwdefaults__ or {}).values()
        helpers = (one for one in used if type(one) is FunctionType and one.__globals__ is each.__globals__)
        functions += [one for one in helpers if one not in functions]
        values += used
        all_names.update(names)
        all_texts += texts
        if not LOOKUPS.isdisjoint(names):
            searched += texts
    return all_names, values, searched, all_texts


@lru_cache(1024)
def _uses(code: CodeType) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the names and the texts in a function and in those that it defines."""
    names, texts = code.co_names, tuple(value for value in code.co_consts if type(value) is str)
    if "parent" in names and "mkdir" in names:
        # Creating the folder of an output does not depend on its name.
        pairs = pairwise(step.argval for step in dis.get_instructions(code))
        if all(after == "mkdir" for name, after in pairs if type(name) is str and name == "parent"):
            names = tuple(name for name in names if name != "parent")
    for inner in map(_uses, (value for value in code.co_consts if isinstance(value, CodeType))):
        names, texts = names + inner[0], texts + inner[1]
    return names, texts


def _names(values: list[object]) -> Iterator[str]:
    """Yield the texts and paths among the values, also inside containers and the user's settings objects."""
    for value in islice(values, VALUES_MAX):
        if isinstance(value, str | PurePath):
            yield str(value)
        elif isinstance(value, list | tuple | dict):
            values += islice(value.values() if isinstance(value, dict) else value, CALLS_MAX)
        elif hasattr(type(value), "__dataclass_fields__") or type(value).__name__.endswith("Namespace"):
            values += getattr(value, "__dict__", {}).values()


def _missing(name: str, source: FolderSource | None) -> str:
    """Return a local file that a name or pattern stands for, if the folder lacks it."""
    if not 0 < len(name) < 1024 or "\0" in name or name in SYSTEM or name.count("*") > 3:
        return ""
    with suppress(OSError, ValueError):
        # A bare pattern usually belongs to another folder than the current one.
        is_pattern = "*" in name and "/" in name and not name.startswith("*")
        name = expanded(name) if name != "~" else name
        matches = glob.iglob(name) if is_pattern else [name] * os.path.lexists(name)  # noqa: PTH207
        for found in islice(matches, MATCHES_MAX):
            wanted = os.path.normpath(found)
            paths = (entry.path for entry in source.folder.entries) if source else ()
            if wanted != "." and not any(path == wanted or path.startswith(f"{wanted}/") for path in paths):
                return found
    return ""
