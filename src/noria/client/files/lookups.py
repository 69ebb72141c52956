"""Warn if a function's use of files would silently give another result in a call.

`exists` and `glob` miss a file that stays on this machine or that another call wrote, times differ, ``tmp``
is scratch space, and a path may lack its upper folders.
"""

from __future__ import annotations

import glob
import posixpath
import re
import threading
import warnings
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence, Set
from contextlib import suppress
from copy import copy
from functools import partial
from itertools import islice
from pathlib import Path
from types import FunctionType
from typing import Any, Final, NamedTuple

from noria.client.files.absolute_names import UNLINKED, CurrentFolder
from noria.client.files.alias_checks import alias_problem, parameters_of
from noria.client.files.code_folders import WITHHELD, CodeFolders, current_folders
from noria.client.files.errors import FileNotSent, FileNotWritten, refusal
from noria.client.files.missing import RESPELL, MissingFileSearch
from noria.client.files.path_values import ANY
from noria.client.files.renaming import Renaming
from noria.client.files.sought import FileAccesses, may_use_files
from noria.client.files.survey import ReachableCode, is_own, survey
from noria.client.files.unit_files import Review
from noria.work.capture.origins import GuestModules
from noria.work.capture.state.own_packages import mounted
from noria.work.files.source import FolderSource
from noria.work.results.notices import SandboxWarning

TIMES: Final = frozenset(
    name
    for time in ("mtime", "ctime", "atime", "birthtime")
    for name in (f"get{time}", f"st_{time}", f"st_{time}_ns", f"ST_{time.upper()}")
)
FOLDER_MAKERS: Final = frozenset({"Path", "mkdir", "makedirs", "chdir", "path", "copytree", "extractall"})
REMOVERS: Final = frozenset({"remove", "unlink", "rmtree", "rename", "replace", "move", "copy", "copyfile"})
SCRATCH_PATH: Final = re.compile(r"(\./)?tmp/|\./tmp\Z")
SCRATCH_NAME: Final = re.compile(r"(\./)?tmp(/|\Z)")
CALLS_MAX: Final = 16
"""Number of a function's units that get every check. Later ones are compared with known names only."""
NODES_MAX: Final = 2000
"""Code with more syntax nodes is read only for its first call."""
WRITTEN_MAX: Final = 4096
"""Number of the latest written files whose names are kept."""
STAYS: Final = (
    "looks for files, and will not find {!r}, which stays on this machine: pass it as a Path argument, or "
    "name it in files="
)
WRITTEN: Final = (
    "looks for or appends to {!r}, which another call wrote, but each call has a folder of its own: return "
    "the data instead, or wait for that call and pass its saved file as a Path argument"
)
_OUTPUTS: Final[dict[Path, None]] = {}
"""The output folders of this process. A later executor's calls may look for the files of an earlier one."""


class _CheckedCall(NamedTuple):
    """A call whose use of files is checked: its function, its arguments and its renamed paths."""

    function: Callable[..., Any]
    positional: Sequence[object]
    named: Mapping[str, object]
    renaming: Renaming

    @property
    def values(self) -> list[object]:
        return [*self.positional, *self.named.values()]


class Lookups:
    """Warns if one of an executor's calls looks for a file that it does not get, once for each function.

    Native calls keep ``tmp`` and the data of their packages, and report what they look for.

    Attributes
    ----------
    packages
        The packages that are sent together with their data files.
    """

    def __init__(self, output: Path | None, current: CurrentFolder, *, is_native: bool) -> None:
        self.packages: Collection[str] = ()
        self._output = output
        self._current = current
        self._is_native = is_native
        self._code_folders = CodeFolders(current_folders())
        self._checked: Counter[Hashable] = Counter()
        self._reviewed: Counter[Hashable] = Counter()
        self._looking: set[Hashable] = set()
        self._large: dict[Hashable, FileAccesses] = {}
        self._warned: set[tuple[Hashable, type[Warning]]] = set()
        self._written: dict[str, None] = {}
        self._lock = threading.Lock()
        if output is not None:
            _OUTPUTS[output] = None

    def check(
        self,
        function: Callable[..., Any],
        kind: Hashable,
        positional: Sequence[object],
        named: Mapping[str, object],
        source: FolderSource | None,
        renaming: Renaming,
    ) -> Review:
        """Warn of what is known before a call of this `kind` runs, and return the check for its end.

        Raises
        ------
        CannotTravel
            If the code names one of the call's files by a spelling that works only on this disk.
        """
        name = getattr(function, "__qualname__", "the function")
        call = _CheckedCall(function, positional, named, renaming)
        # A library's function, such as Dask's, may bring another function of the user in each call.
        is_carrier = type(function) is FunctionType and not is_own(function)
        if self._checked[kind] >= CALLS_MAX and not is_carrier:
            return self._review_for(name, kind, call, source)
        found = survey(function, call.values)
        if is_carrier and (helpers := list(filter(is_own, found.functions))):
            name = helpers[0].__qualname__
            kind = kind, *(one.__code__ for one in helpers)
        if self._checked[kind] < CALLS_MAX:
            problems = self._warnings(call, kind, found, source)
            self._checked[kind] += 1
            for category, text in problems.items():
                if self._is_first(kind, category):
                    warnings.warn(f"{name} {text}", category, stacklevel=1)
        return self._review_for(name, kind, call, source)

    def _review_for(
        self, name: str, kind: Hashable, call: _CheckedCall, source: FolderSource | None
    ) -> Review:
        # A jail reports its lookups itself, except those below an alias.
        is_read = kind in self._looking and (not self._is_native or call.renaming.names)
        return partial(self._review, name, kind, call if is_read else None, source)

    def review_of(self, kind: Hashable, source: FolderSource | None) -> Review:
        """Return the check for the end of a call that has no function, such as a command."""
        return partial(self._review, "the command", kind, None, source)

    def _warnings(
        self, call: _CheckedCall, kind: Hashable, found: ReachableCode, source: FolderSource | None
    ) -> dict[type[Warning], str]:
        sought = self._sought(call, kind, found)
        search = MissingFileSearch(source)
        if misspelt := MissingFileSearch(source).misspelt(sought.needed):
            self._large.pop(kind, None)
            raise refusal(misspelt, search.cause(misspelt), RESPELL)
        if sought.patterns or sought.is_unsure:
            self._looking.add(kind)
        linked = copy(sought)
        linked.written = set(self._as_linked(sought.written, source))
        problems = surprises(found.names, [*found.texts, *found.strings], linked, source)
        if self._is_native:
            problems.pop(FileNotWritten, None)
        patterns = self._as_linked(patterns_of(sought, [*found.strings, *found.texts]), source)
        parameters = parameters_of(call.function, call.positional, call.named) if call.renaming.names else {}
        if call.renaming.names and (problem := alias_problem(found, call.renaming, parameters)):
            problems[FileNotSent] = problem
        elif missing := search.beside(patterns, call.renaming) or search.here(patterns, [*_OUTPUTS]):
            problems[FileNotSent] = _not_found(search, missing)
        return problems

    def _as_linked(self, patterns: Iterable[str], source: FolderSource | None) -> list[str]:
        return self._current.as_linked(patterns, source, is_native=self._is_native)

    def _sought(self, call: _CheckedCall, kind: Hashable, found: ReachableCode) -> FileAccesses:
        if kind in self._large:
            return self._large[kind]
        sought = FileAccesses(lambda module: self._is_native or module.partition(".")[0] in self.packages)
        if may_use_files(found.names):
            sought.add_call(call.function, call.positional, call.named, found.functions)
        # The capture moves a path inside a named package to the files that are sent with it.
        # A jail reports itself which files of the user's packages a call has missed.
        used = (str(function.__module__).partition(".")[0] for function in found.functions)
        own = GuestModules(own=frozenset(used if self._is_native else self.packages))
        sought.patterns = [path for path in sought.patterns if mounted(path, own) is path]
        if sought.size > NODES_MAX:
            self._large[kind] = sought
        return sought

    def _review(
        self,
        name: str,
        kind: Hashable,
        call: _CheckedCall | None,
        source: FolderSource | None,
        own: Collection[str],
        reported: Sequence[str],
    ) -> str:
        """Note a call's `own` files, and return a warning if it has missed one. `call` is read again.

        The files of other calls, and the values of futures, are known only now.
        """
        # A library may look beside the file of the code that calls it.
        patterns = [self._code_folders.original(one) if one.startswith(WITHHELD) else one for one in reported]
        if kind is None:
            # A command's patterns come from its words, and not from its jail.
            patterns = self._as_linked(patterns, source)
        vague: list[str] = []
        beside = ""
        if call is not None and (kind, FileNotSent) not in self._warned:
            found = survey(call.function, call.values)
            sought = self._sought(call, kind, found)
            read = patterns_of(sought, [*found.strings, *found.texts])
            beside = MissingFileSearch(source, may_list=False).beside(read, call.renaming)
            if not self._is_native:
                patterns += self._as_linked(read, source)
                vague = sought.vague
        with self._lock:
            is_due = (patterns or vague) and (kind, FileNotSent) not in self._warned
            problem = self._missed(kind, patterns, vague, source, own) if is_due else ""
            self._written.update(dict.fromkeys(own))
            for oldest in list(islice(self._written, max(0, len(self._written) - WRITTEN_MAX))):
                del self._written[oldest]
        problem = STAYS.format(beside) if beside else problem
        return f"{name} {problem}" if problem and self._is_first(kind, FileNotSent) else ""

    def _missed(
        self,
        kind: Hashable,
        patterns: list[str],
        vague: list[str],
        source: FolderSource | None,
        own: Collection[str],
    ) -> str:
        self._reviewed[kind] += 1
        search = MissingFileSearch(source, may_list=self._reviewed[kind] <= CALLS_MAX)
        if missing := search.among([*patterns, *vague], self._written, own):
            return WRITTEN.format(missing)
        outputs = list(_OUTPUTS)
        for folder in outputs:
            is_near = folder == self._output or _is_below_current(folder)
            if is_near and (missing := search.saved([*patterns, *vague], folder, own)):
                return WRITTEN.format(missing)
        missing = search.here(patterns, outputs)
        if missing and search.is_sent(self._current.shorten(missing)):
            return f"did not find {missing!r}, which was sent: {UNLINKED}"
        return missing and _not_found(search, missing)

    def _is_first(self, kind: Hashable, category: type[Warning]) -> bool:
        is_first = (kind, category) not in self._warned
        self._warned.add((kind, category))
        return is_first


def _not_found(search: MissingFileSearch, path: str) -> str:
    cause = search.cause(path)
    return f"will not find {path!r}: {cause}; {RESPELL}" if cause else STAYS.format(path)


def _is_below_current(folder: Path) -> bool:
    with suppress(OSError):
        return folder.is_relative_to(Path.cwd())
    return False


def patterns_of(sought: FileAccesses, texts: Iterable[str]) -> list[str]:
    """Return the patterns that code looks for. Any of the `texts` may be a path that it was unsure of."""
    if not sought.is_unsure:
        return sought.patterns
    written = sought.only_written
    unexplained = (one for one in texts if posixpath.normpath(one) not in written)
    # A bare pattern usually belongs to another folder than the current one.
    guesses = (one if "/" in one and not one.startswith("*") else glob.escape(one) for one in unexplained)
    return [*sought.patterns, *guesses]


def surprises(
    names: Set[str], texts: Iterable[str], sought: FileAccesses, source: FolderSource | None
) -> dict[type[Warning], str]:
    """Say what silently differs for code with these names, strings and paths, given its folder."""
    found: dict[type[Warning], str] = {}
    if (used := TIMES & names) and source and any(entry.path[-1] != "/" for entry in source.folder.entries):
        found[SandboxWarning] = (
            f"uses {min(used)}, but the times of your files do not travel, and follow the order of their "
            "names instead: read the times on your machine, and pass them as arguments"
        )
    # A bare `tmp` is more often the name of a column or a variable.
    pattern = SCRATCH_PATH if FOLDER_MAKERS.isdisjoint(names) else SCRATCH_NAME
    unread = sought.written - sought.read if REMOVERS.isdisjoint(names) else ()
    left = sorted(path.replace(ANY, "*") for path in unread if path.startswith("/tmp/"))
    if path := next(filter(pattern.match, texts), left[0] if left else ""):
        found[FileNotWritten] = (
            f"names {path[:200]!r}, but tmp is a call's scratch space, so files written there are discarded: "
            "use another folder for results, and tempfile for temporary files"
        )
    return found
