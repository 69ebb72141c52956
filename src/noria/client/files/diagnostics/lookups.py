"""Fail a call that has missed a file of this machine, and warn of other uses of files that may differ.

`exists` and `glob` miss a file that stays on this machine or that another call wrote, times differ, ``/tmp``
is scratch space, and a path may lack its upper folders.
"""

from __future__ import annotations

import dis
import glob
import inspect
import posixpath
import re
import threading
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from functools import lru_cache, partial
from itertools import islice, takewhile
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any, Final, NamedTuple

from noria.client.files.code_folders import WITHHELD, CodeFolders, current_folders
from noria.client.files.delivery.differences import DOUBTED, REMOVED
from noria.client.files.diagnostics.missing import RESPELL, SYSTEM, TO_APPEND, MissingFileSearch
from noria.client.files.errors import FileNotSent, FileNotWritten
from noria.client.files.inputs.absolute_names import UNLINKED, CurrentFolder
from noria.client.files.inputs.arguments import PATH
from noria.client.files.outside import UNREACHED
from noria.client.files.places import WrittenPlaces, paths_of, versions_in
from noria.client.files.renaming import CURRENT, JAIL_FOLDER, RELATIVE, RENAMED, Renaming
from noria.client.files.report import FileReport
from noria.client.files.spellings import real_path
from noria.client.files.unit_files import Review
from noria.client.survey import ReachableCode, is_own, survey
from noria.functions.results.doubts import DoubtWatch
from noria.functions.results.notices import SandboxWarning
from noria.primitives.differences import Allowed
from noria.primitives.voice import Once, tell, warn
from noria.work.files.manifest import Folder
from noria.work.files.source import FolderSource

UNSENT_TIMES: Final = frozenset(
    name
    for time in ("ctime", "atime", "birthtime")
    for name in (f"get{time}", f"st_{time}", f"st_{time}_ns", f"ST_{time.upper()}")
)
"""No program can set the other times of a file, or keep them from changing, so a jail gives only one."""
LINK_READERS: Final = frozenset(
    {"subprocess", "Popen", "check_call", "check_output", "system", "popen", "make_archive"}
)
"""Python follows a link to a folder, but other programs and archives may not."""
TAR_WRITER: Final = frozenset({"tarfile", "add"})
"""`tarfile` follows a link to read an archive, but stores a link that is added to one."""
ABSENCE_MARK: Final = re.compile(r"(\A|/)models--[^/]+/\.no_exist(/|\Z)")
CALLS_MAX: Final = 16
"""Number of a function's units that are checked before they run."""
LISTED_MAX: Final = 1_000_000
"""Number of names that one function's listings may read from the disk, which takes a few seconds."""
WRITTEN_MAX: Final = 4096
"""Number of the latest written files whose names are kept."""
ELSEWHERE: Final = ".noria/script"
"""The place of a script whose own folder cannot be a part of the sandbox."""
STAYS: Final = (
    "looks for files, and will not find {!r}, which stays on this machine: pass it as a Path argument, or "
    "name it in files="
)
UNLESS_OFFERED: Final = (
    "looks for files, and finds {!r} only on machines whose owners offer it with --native-path. To send it "
    "from here, pass it as a Path argument, or name it in files="
)
ONLY_WRITES: Final = (
    "looks for files, and will not find {!r}, because writes= sends no files, even of a folder that is an "
    "argument: name it in files= too, or pass the file's own Path"
)
ONLY_MODIFIED: Final = "uses {}, but only the modification times of your files travel: use these"
IN_SCRATCH: Final = (
    "names {!r}, but /tmp is a call's scratch space, so files written there are discarded: use another "
    "folder for results, and tempfile for temporary files"
)
WRITTEN: Final = (
    "looks for or appends to {!r}, which another call wrote, but each call has a folder of its own: return "
    "the data instead, or wait for that call and pass its saved file as a Path argument"
)
_OUTPUTS: Final[dict[Path, None]] = {}
"""The output folders of this process. A later executor's calls may look for the files of an earlier one."""


class Lookups:
    """Judges what an executor's calls look for. Each warning comes once for each function."""

    def __init__(
        self,
        output: Path | None,
        current: CurrentFolder,
        places: WrittenPlaces | None,
        allowed: Allowed,
        *,
        is_native: bool,
    ) -> None:
        self._allowed = allowed
        self._output = output
        self._current = current
        self._places = places
        self._is_native = is_native
        self._code_folders = CodeFolders(current_folders())
        self._checked: Counter[Hashable] = Counter()
        self._listed: Counter[Hashable] = Counter()
        self._warned = Once()
        self._code_roots: dict[str, None] = {}
        self._written: dict[str, None] = {}
        self._lock = threading.Lock()
        self.on_programs: Callable[[str], None] = lambda _: None
        """Gets the strings of a native call whose code has one of the `LINK_READERS`."""
        self._watch = DoubtWatch()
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
        sent: Iterable[object],
    ) -> Review:
        """Warn of what the code that is `sent` with a call shows, and return the check for its end."""
        name = getattr(function, "__qualname__", "the function")
        # A library's function, such as Dask's, may bring another function of the user in each call.
        is_carrier = type(function) is FunctionType and not is_own(function)
        values = [*positional, *named.values()]
        if is_carrier and (helpers := list(filter(is_own, survey(function, values).functions))):
            name = helpers[0].__qualname__
            kind = kind, *(one.__code__ for one in helpers)
        if self._checked[kind] < CALLS_MAX:
            self._checked[kind] += 1
            found = survey(function, values, sent)
            for one in found.functions if "__file__" in found.names else ():
                file = Path(one.__code__.co_filename).absolute()
                self.note_code(file, str(one.__module__).count(".") + (file.name == "__init__.py"))
            problems: dict[type[Warning], str] = {}
            if self._is_native:
                if (used := UNSENT_TIMES & found.names) and _has_files(source):
                    problems[SandboxWarning] = ONLY_MODIFIED.format(min(used))
                if not LINK_READERS.isdisjoint(found.names) or TAR_WRITER.issubset(found.names):
                    self.on_programs(" ".join([*found.texts, *found.strings]))
                    self._current.on_program()
            if renaming.names:
                problems[FileNotSent] = alias_problem(
                    found, renaming, parameters_of(function, positional, named)
                )
            for category, text in self._news(name, kind, problems).items():
                warn(text, category)
        return self.review_of(name, kind, source, renaming)

    def note_code(self, file: Path, depth: int = 0) -> None:
        """Learn of code that uses ``__file__``. The sandbox gives it only the last `depth` of its folders."""
        for root in () if self._is_native else file.parents[depth : depth + 1]:
            if root != self._current.path:
                self._code_roots[glob.escape(self._relative(str(root)))] = None

    def review_of(self, name: str, kind: Hashable, source: FolderSource | None, renaming: Renaming) -> Review:
        """Return the check for the end of a call. Its warnings begin with `name`."""
        return partial(self._review, name, kind, source, renaming)

    def _review(
        self,
        name: str,
        kind: Hashable,
        source: FolderSource | None,
        renaming: Renaming,
        own: Collection[str],
        report: FileReport,
    ) -> dict[type[Warning], str]:
        """Note a call's `own` files, and return the warnings that its report deserves.

        Raises
        ------
        FileNotSent
            If the call has missed a file of this machine, and that is not allowed.
        """
        unsent = doubt = ""
        is_allowed = FileNotSent.__name__ in self._allowed
        is_settled = is_allowed and (kind, FileNotSent) in self._warned
        with self._lock:
            if (report.sought or report.probed) and not is_settled:
                search = MissingFileSearch(source, may_list=self._listed[kind] < LISTED_MAX)
                patterns = self._patterns(search, source, own, report)
                unsent = self._unsent(search, patterns, renaming, report.edited)
                if not unsent and (kind, FileNotSent) not in self._warned:
                    doubt = self._among_results(search, patterns, own)
                self._listed[kind] += search.entries_read
            self._written.update(dict.fromkeys(own))
            for oldest in list(islice(self._written, max(0, len(self._written) - WRITTEN_MAX))):
                del self._written[oldest]
        if unsent or doubt:
            self._current.on_miss()
        # A command's patterns are only a guess from its words.
        if (unsent and report.is_observed) or (is_allowed and (unsent or doubt)):
            self._allowed.check(FileNotSent, f"{name} {unsent}")
            self._warned.claim((kind, FileNotSent))
        problems: dict[type[Warning], str] = {FileNotSent: unsent or doubt}
        # A jail reports its scratch space itself. The folders of `tempfile` begin with ``tmp``.
        unread = () if self._is_native else report.fresh.difference(report.read)
        if left := [path for path in unread if re.match(r"tmp/(?!tmp\w{8})", path)]:
            problems[FileNotWritten] = IN_SCRATCH.format(f"/{min(left)[:200]}")
        if source is not None and self._places is None:
            self._tell_of_removal(kind, source.folder, report, has_missed=bool(unsent or doubt))
        return self._news(name, kind, problems)

    def _tell_of_removal(self, kind: Hashable, sent: Folder, report: FileReport, *, has_missed: bool) -> None:
        reason = DOUBTED if has_missed or self._watch.has_doubts else REMOVED
        for path in (one.rstrip("/") for one in report.removed):
            if (path in paths_of(sent) or path in versions_in(sent)) and self._warned.claim((kind, REMOVED)):
                tell(f"{path!r} stays on this machine: {reason}")

    def _patterns(
        self, search: MissingFileSearch, source: FolderSource | None, own: Collection[str], report: FileReport
    ) -> list[str]:
        """Return what a call has looked for, as the script would name it."""
        patterns = [f"/{one}" if one.startswith(f"{RENAMED}/") else one for one in report.inputs(list(own))]
        # Hugging Face's library works without its hidden marks for the files that a model does not have.
        patterns = [one for one in patterns if not ABSENCE_MARK.search(one)]
        # A library may look beside the file of the code that calls it.
        patterns = [self._code_folders.original(one) if one.startswith(WITHHELD) else one for one in patterns]
        if report.is_cut:
            # The lost names most likely differ from the noted ones in their numbers.
            patterns += [re.sub(r"\d+", "*", one) for one in report.sought]
        rooted = (one for one in report.rooted if not search.is_sent(one.partition("/")[0]))
        patterns += [f"{root}/{one}" for one in rooted for root in ("", "~")]
        for root in list(self._code_roots):
            patterns += [f"{root}/{one.removeprefix(ELSEWHERE)}" for one in report.sought]
        if self._is_native:
            # The folder above a jail's working folder is its root.
            patterns += [f"..{one}" for one in report.sought if one.startswith("/") and not SYSTEM.match(one)]
        if not report.is_observed:
            # A command's patterns come from its words, and not from its jail.
            patterns = [self._relative(one) if source and source.folder.entries else one for one in patterns]
        return patterns

    def _unsent(
        self, search: MissingFileSearch, patterns: list[str], renaming: Renaming, edited: Set[str]
    ) -> str:
        """Describe a missed file of this machine that is not among the executor's results."""
        found = (path for path in search.beside(patterns, renaming) if not self._is_result(path))
        if missing := next(found, ""):
            return STAYS.format(missing)
        found = (path for path in search.unsent(patterns, list(_OUTPUTS)) if not self._is_result(path))
        if (missing := next(found, "")) in edited and not search.is_sent(missing):
            return f"looks for files, and will not find {missing!r} to add to it: {TO_APPEND}"
        return missing and self._not_found(search, missing)

    def _is_result(self, path: str) -> bool:
        if self._output is not None and real_path(self._current.path / path).is_relative_to(self._output):
            return True
        return self._places is not None and self._places.covers(self._relative(path))

    def _among_results(self, search: MissingFileSearch, patterns: list[str], own: Collection[str]) -> str:
        """Describe a missed result. That fails no call: many test for their own result before writing it."""
        if missing := search.among(patterns, self._written, own):
            return WRITTEN.format(missing)
        outputs = list(_OUTPUTS)
        for folder in outputs:
            is_near = folder == self._output or _is_below_current(folder)
            if is_near and (missing := search.saved(patterns, folder, own)):
                return WRITTEN.format(missing)
        missing = search.here(patterns, outputs) if self._places or self._output else ""
        return missing and self._not_found(search, missing)

    def _not_found(self, search: MissingFileSearch, path: str) -> str:
        name = self._relative(path)
        if search.is_sent(name):
            return (
                f"did not find {path!r}, which was sent: {UNREACHED if name.startswith('..') else UNLINKED}"
            )
        if cause := search.cause(path):
            return f"will not find {path!r}: {cause}; {RESPELL}"
        if self._places and self._places.covers(name):
            return ONLY_WRITES.format(path)
        # No offer lists its machine's folders, so the client cannot tell whether a call sees this one.
        return (UNLESS_OFFERED if self._is_native and path.startswith("/") else STAYS).format(path)

    def _relative(self, path: str) -> str:
        is_users = path.startswith("/") and not SYSTEM.match(path)
        return posixpath.relpath(path, self._current.path) if is_users else path

    def _news(
        self, name: str, kind: Hashable, problems: Mapping[type[Warning], str]
    ) -> dict[type[Warning], str]:
        return {
            one: f"{name} {text}"
            for one, text in problems.items()
            if text and self._warned.claim((kind, one))
        }


def _is_below_current(folder: Path) -> bool:
    with suppress(OSError):
        return folder.is_relative_to(Path.cwd())
    return False


def _has_files(source: FolderSource | None) -> bool:
    return source is not None and any(entry.path[-1] != "/" for entry in source.folder.entries)


# Find code whose result depends on the folders that an alias hides. See ``inputs/names.py``.


RELATIONS: Final = frozenset({"relative_to", "is_relative_to", "relpath", "commonpath", "parents"})
CURRENT_FOLDER: Final = frozenset({"cwd", "getcwd"})
WHOLE_PATH: Final = frozenset({"str", "fspath", "as_posix", "parts"})
TEST_STEPS: Final = 7
"""The most instructions of an expression that is read, such as ``os.fspath(path).lower()``."""


class _PathReads(NamedTuple):
    """Which parts of its paths a function reads, as far as an alias could hide them.

    Attributes
    ----------
    heights
        Each variable with the steps up to a folder whose name the code takes: 1 for ``path.parent.name``.
    sought
        The strings that it looks for in a whole path.
    """

    heights: list[tuple[str, int]]
    sought: frozenset[str]


def alias_problem(found: ReachableCode, renaming: Renaming, parameters: Mapping[str, object]) -> str:
    """Say how the surveyed call may silently differ, because its paths lack their upper folders."""
    names = renaming.names
    absolute = [path for path in names if path.is_absolute()]
    if absolute and (other := _compared(found, absolute)):
        return (
            f"compares paths with {other}, {_arrival(absolute[0], renaming)}: pass both as Path arguments, "
            "or use relative paths below the current folder"
        )
    reads = [one for function in found.functions for one in _reads(function.__code__)]
    for text in sorted(text for one in reads for text in one.sought):
        for path in absolute:
            if text in str(path) and text not in str(names[path]):
                return f"looks for {text!r} in a path, {_arrival(path, renaming)}: {RELATIVE}"
    for variable, height in (pair for one in reads for pair in one.heights):
        paths = _candidates(variable, parameters, renaming)
        if paths and all(height >= _kept_parts(names[path]) for path in paths):
            return f"takes the name of a path's folder, {_arrival(paths[0], renaming)}: {RELATIVE}"
    return ""


def parameters_of(
    function: Callable[..., Any], positional: Sequence[object], named: Mapping[str, object]
) -> Mapping[str, object]:
    """Return a call's arguments by the names of their parameters, if these are known."""
    with suppress(TypeError, ValueError):
        return inspect.signature(function).bind(*positional, **named).arguments
    return {}


def _candidates(variable: str, parameters: Mapping[str, object], renaming: Renaming) -> list[Path]:
    """Return the renamed paths that a variable may hold; none if it may also hold another path."""
    if variable in parameters:
        value = parameters[variable]
        return [path for path, name in renaming.names.items() if type(value) is PATH and name == value]
    are_files = all(path in renaming.names and not path.is_dir() for path in renaming.existing)
    return list(renaming.names) if are_files else []


def _kept_parts(name: Path) -> int:
    return len(name.parts) - (len(CURRENT.parts) if name.parts[1] == RENAMED else len(JAIL_FOLDER.parts))


def _arrival(path: Path, renaming: Renaming) -> str:
    return f"but gets {str(path)!r} as {str(renaming.names[path])!r}"


def _compared(found: ReachableCode, paths: Sequence[Path]) -> str:
    """Describe what the code may compare these paths with, although it keeps its name in the call."""
    for value in found.values:
        if type(value) is PATH and value in paths:
            return f"{str(value)!r} from a variable"
        if type(value) is dict and any(path in value or str(path) in value for path in paths):
            return "the keys of a dictionary"
    if RELATIONS.isdisjoint(found.names):
        return ""
    if not CURRENT_FOLDER.isdisjoint(found.names):
        return "the current folder"
    folders = {str(folder) for path in paths for folder in path.parents[:-1]}
    return next((f"{text!r} from a variable" for text in found.strings if text in folders), "")


@lru_cache(1024)
def _reads(code: CodeType) -> list[_PathReads]:
    """Read a function and those that it defines."""
    steps = list(dis.get_instructions(code))
    heights = []
    for at, step in enumerate(steps):
        is_variable = "LOAD_FAST" in step.opname or step.opname == "LOAD_DEREF"
        if is_variable and (height := _height(steps[at + 1 : at + 1 + TEST_STEPS])):
            # From Python 3.13 on, one instruction may load two variables.
            heights.append((step.argval[-1] if type(step.argval) is tuple else step.argval, height))
    own = _PathReads(heights, frozenset(_sought(steps)))
    return [own, *(one for inner in code.co_consts if isinstance(inner, CodeType) for one in _reads(inner))]


def _height(steps: Sequence[dis.Instruction]) -> int:
    """Return how far above a variable lies the folder whose name these instructions take."""
    words = [step.argval for step in steps]
    parents = len(list(takewhile(lambda word: word == "parent", words)))
    match words[parents:]:
        case ["name" | "stem", *_]:
            return parents
        case ["parents", int(index), _, "name" | "stem", *_]:
            return parents + index + 1
        case ["parts", int(index), *_] if index < 0:
            return parents - index - 1
    return 0


def _sought(steps: Sequence[dis.Instruction]) -> Iterator[str]:
    for at, step in enumerate(steps):
        if step.opname == "LOAD_CONST" and type(step.argval) is str:
            following = steps[at + 1 : at + 2 + TEST_STEPS]
            operand = list(takewhile(lambda one: one.opname != "CONTAINS_OP", following))
            is_test = len(operand) < len(following)
            if is_test and any(type(one.argval) is str and one.argval in WHOLE_PATH for one in operand):
                yield step.argval
