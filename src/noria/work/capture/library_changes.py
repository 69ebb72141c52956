"""Find the statements of the user's code that change a library, such as ``pd.set_option(...)``.

A worker imports a library afresh, so such a change stays behind. A statement counts if it assigns to a name
inside a library, or calls one whose name says that it sets something. So ``plt.plot(...)`` and
``np.save(...)`` do not. Each file is read once, and a later question costs some microseconds.
"""

from __future__ import annotations

import ast
import linecache
import re
import sys
import threading
import warnings
from collections.abc import Collection, Iterable, Iterator, Mapping, MutableMapping
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from types import FrameType, ModuleType
from typing import Any, Final

from noria.primitives.concurrency.collector import collector_paused
from noria.primitives.syntax import parse_quietly
from noria.work.capture.origins import GuestModules, Origin, origin_of
from noria.work.results.notices import SandboxWarning

SETTERS: Final = (
    r"set|set_\w+|seterr\w*|set(?:locale|context|firstweekday|recursionlimit|bufsize|attr)|\w*seed\w*"
    r"|(?:un)?register\w*|use|use_\w+|enable\w*|disable\w*|configure\w*|install\w*|patch\w*|add_type"
    r"|rc|rcdefaults|field_size_limit|tzset"
    r"|parse_config\w*|bind_parameter|DEFINE_\w+|add_\w*(?:constructor|representer|resolver)"
)
"""The names of functions that change their library."""
MUTATORS: Final = r"update|append|insert|extend|add|pop|remove|clear|setdefault"
"""The methods that change a library's container."""
SETTINGS: Final = re.compile("config|settings|options|params|flags", re.IGNORECASE)
"""The names of objects such as ``jax.config``, which are no containers but have their methods."""
CONTEXTS: Final = r"\w*context|printoptions|errstate|set|set_\w+"
"""The functions that change their library inside a ``with`` block."""
CANDIDATE: Final = re.compile(
    rf"\b(?:({SETTERS})\(|(\w+)(?:\.\w+)*\.(?:{SETTERS}|{MUTATORS}|{CONTEXTS}|object)\()|\b(\w*context|printoptions)\("
    r"|(?:^|[:;])[ \t]*(?:del )?(\w+)[.\[][^=\n]*=(?!=)",
    re.MULTILINE,
)
IMPORT: Final = re.compile(r"\bimport [^(\n]*(?:\([^)]*\))?")
HARMLESS: Final = re.compile(
    r"(os|logging|warnings|atexit|signal|gc|faulthandler|multiprocessing|threading|asyncio|socket|tempfile)\..*"
    r"|sys\.(?!set_int_max_str_digits|setrecursionlimit).*|matplotlib\.use"
    r"|(dask|distributed|joblib|tqdm|IPython)\..*"
)
"""The changes that concern the process and not its results, or that the executors treat by themselves."""
CALL = "call"
ASSIGNMENT = "assignment"
MUTATION = "mutation"
REMEDY: Final = "repeat it in the function, or in the executor's initializer="


@dataclass(frozen=True, slots=True)
class Statement:
    """A statement that changes a library if its first name is one."""

    path: tuple[str, ...]
    """The dotted name that it calls, assigns or changes in place."""
    kind: str
    text: str
    line: int
    end: int
    """The last line of the ``with`` block to which the change is limited, or 0."""
    function: str
    """The function around it. At the top level it is empty, or ``__main__`` under that condition."""


@dataclass(frozen=True, slots=True)
class Change:
    """A statement that changes a library, with the names resolved."""

    module: ModuleType
    path: tuple[str, ...]
    """The attributes from the library's `module` to what is called or changed."""
    statement: Statement
    file: str
    """The statement's file, or its cell as ``In[3]``."""
    home: ModuleType

    @property
    def name(self) -> str:
        """The full name of what is called or changed, such as ``numpy.random.seed``."""
        return ".".join((self.module.__name__, *self.path))

    def message(self, remedy: str = REMEDY) -> str:
        """Say that the statement has no effect on a call."""
        place = f"{Path(self.file).name}:{self.statement.line}"
        text = f"`{self.statement.text}` ({place}) changes {self.module.__name__} only in this process"
        return f"{text}, and not in a call: {remedy}"

    def warn(self, remedy: str = REMEDY) -> None:
        """Warn with that message."""
        warnings.warn(self.message(remedy), SandboxWarning, stacklevel=1)


def library_changes(libraries: Iterable[str], repeated: Collection[str] = ()) -> list[Change]:
    """Return the changes that the user's loaded modules and notebook cells have probably made so far.

    Parameters
    ----------
    libraries
        The top-level names of the libraries that a call uses.
    repeated
        The names in the code of the call and its initializer. A setter among them runs there too.
    """
    return [
        change
        for change in written_changes(libraries)
        if not HARMLESS.fullmatch(change.name)
        and (change.statement.kind == ASSIGNMENT or change.path[-1] not in repeated)
        and has_run(change)
    ]


def written_changes(libraries: Iterable[str]) -> list[Change]:
    """Return every statement that changes one of these libraries, whether it has run or not."""
    known = _INDEX.current()
    return [change for name in sorted(known.keys() & libraries) for change in known[name]]


def has_run(change: Change) -> bool:
    """Guess from the running code whether a statement has run, and is still in effect."""
    statement = change.statement
    names = vars(change.home)
    is_main = change.home.__name__ == "__main__"
    function = "" if is_main and statement.function == "__main__" else statement.function
    frames = list(_frames())
    for frame in frames:
        is_there = frame.f_globals is names and frame.f_code.co_name == (function or "<module>")
        if is_there and (function or _is_current(change)):
            return statement.line < frame.f_lineno <= (statement.end or frame.f_lineno)
    if statement.end or function == "__main__":
        return False
    if not function or re.search(rf"^{function}\(", "".join(linecache.getlines(change.file)), re.MULTILINE):
        return True
    call = re.compile(rf"(?<!def )\b{function}\(")
    texts = (_text_so_far(frame) for frame in frames if function in frame.f_code.co_names)
    return any(map(call.search, (*texts, *_cells()[:-1])))


def _is_current(change: Change) -> bool:
    """Whether the top level that is running is that of the statement, and not a later cell."""
    return not change.file.startswith("In[") or change.file == f"In[{len(_cells()) - 1}]"


def _frames() -> Iterator[FrameType]:
    """Yield the frames of this thread and of the main one, for which Dask and joblib submit in threads."""
    # Python 3.11 deadlocks if a collection frees a `threading.local` during this call.
    with collector_paused():
        main = sys._current_frames().get(threading.main_thread().ident or 0)
    for frame in (sys._getframe(), main):
        while frame is not None:
            yield frame
            frame = frame.f_back


def _text_so_far(frame: FrameType) -> str:
    lines = linecache.getlines(frame.f_code.co_filename)
    return "".join(lines[frame.f_code.co_firstlineno - 1 : (frame.f_lineno or 1) - 1])


def _cells() -> list[str]:
    """Return a notebook's cells by their numbers."""
    names = getattr(sys.modules.get("__main__"), "__dict__", {})
    cells = names.get("_ih") if "get_ipython" in names else None
    return cells if isinstance(cells, list) else []


class _Index:
    """The changes by library. It follows imports, reloads and new cells."""

    def __init__(self) -> None:
        self._imports: object = None
        self._own: list[ModuleType] = []
        self._loads: list[int] = []
        self._specs: dict[int, object] = {}
        """Keeps the specifications alive, so that their ids are not reused."""
        self._changes: dict[str, list[Change]] = {}

    def current(self) -> Mapping[str, list[Change]]:
        try:
            imports: object = len(sys.modules), id(next(reversed(sys.modules.values())))
        except RuntimeError:
            # Another thread is importing.
            imports = object()
        if imports != self._imports:
            self._own = [module for name, module in sys.modules.copy().items() if _is_own(name, module)]
        # A reload gives a module a new specification.
        loads = [len(_cells()), *(id(vars(module).get("__spec__")) for module in self._own)]
        if imports != self._imports or loads != self._loads:
            changes: dict[str, list[Change]] = {}
            for module in self._own:
                for change in _changes_of(module):
                    changes.setdefault(change.name.partition(".")[0], []).append(change)
            self._changes = changes
            self._specs.update(
                (id(one.__spec__), one.__spec__) for one in self._own if hasattr(one, "__spec__")
            )
            self._loads = loads
            self._imports = imports
        return self._changes


_INDEX: Final = _Index()


def _is_own(name: str, module: object) -> bool:
    if type(module) is not ModuleType or vars(module).get("__name__") != name:
        return False
    file = vars(module).get("__file__")
    return name == "__main__" or (isinstance(file, str) and _is_own_file(name, file))


@lru_cache(maxsize=1 << 14)
def _is_own_file(name: str, file: str) -> bool:
    return file.endswith(".py") and origin_of(name, GuestModules()) is Origin.PROJECT


def _changes_of(home: ModuleType) -> Iterator[Change]:
    """Yield the statements of a module whose names lead into a library."""
    names = vars(home)
    if home.__name__ == "__main__" and (cells := _cells()):
        parts = [(f"In[{number}]", _read(text)) for number, text in enumerate(cells)]
    else:
        file = str(names.get("__file__"))
        parts = [(file, _read_file(file, id(names.get("__spec__"))))]
    imports = {name: path for _, (found, _) in parts for name, path in found.items()}
    for file, (_, statements) in parts:
        for statement in statements:
            first, *rest = statement.path
            if first in imports:
                root, *more = imports[first]
                found = _in_library(sys.modules.get(root), (*more, *rest), statement.kind)
            else:
                found = _in_library(names.get(first), tuple(rest), statement.kind)
            if found is not None:
                yield Change(*found, statement, file, home)


def last_module(module: ModuleType, path: tuple[str, ...]) -> tuple[ModuleType, tuple[str, ...]]:
    """Follow attributes from a module through its submodules, and return the last of these and the rest."""
    while len(path) > 1 and issubclass(type(vars(module).get(path[0])), ModuleType):
        module = vars(module)[path[0]]
        path = path[1:]
    return module, path


def _in_library(module: Any, path: tuple[str, ...], kind: str) -> tuple[ModuleType, tuple[str, ...]] | None:
    """Split a dotted name into its last module and the rest, if the statement changes that module."""
    if not issubclass(type(module), ModuleType):
        return None
    module, path = last_module(module, path)
    if not path or module.__name__.partition(".")[0] == "noria":
        return None
    if kind == CALL and re.fullmatch(MUTATORS, path[-1]):
        # `np.append` changes nothing, but `plt.rcParams.update` does.
        holder = type(vars(module).get(path[0]))
        is_setting = issubclass(holder, MutableMapping | list | set) or SETTINGS.search(".".join(path[:-1]))
        return (module, path[:-1]) if is_setting else None
    return module, path


Reading = tuple[dict[str, tuple[str, ...]], tuple[Statement, ...]]
"""The dotted name behind each imported name, and the statements."""


@lru_cache(maxsize=1 << 12)
def _read_file(file: str, load: int) -> Reading:
    """Read a file for one `load` of its module. A search spares most files the parser."""
    try:
        text = Path(file).read_text("utf-8", "replace")
    except (OSError, ValueError):
        return {}, ()
    imported = {"setattr", *re.findall(r"\w+", " ".join(IMPORT.findall(text)))}
    is_possible = any(not imported.isdisjoint(found) for found in CANDIDATE.findall(text))
    return _read.__wrapped__(text) if is_possible else ({}, ())


@lru_cache(maxsize=1 << 12)
def _read(text: str) -> Reading:
    try:
        tree = parse_quietly(text)
    except (SyntaxError, ValueError, RecursionError):
        return {}, ()
    imports: dict[str, tuple[str, ...]] = {}
    statements: list[Statement] = []
    waiting: list[tuple[ast.AST, str]] = [(tree, "")]
    while waiting:
        node, function = waiting.pop()
        imports.update(_imported(node))
        for target, kind, end in _targets(node):
            if path := _path(target):
                # The arguments may be secret, and a warning may be logged.
                shown = ".".join(path) + ("(...)" if kind == CALL else " = ...")
                statements.append(Statement(path, kind, shown, target.lineno, end, function))
        match node:
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name):
                function = name
            case ast.If(ast.Compare(ast.Name("__name__"), [ast.Eq()])) if not function:
                function = "__main__"
        waiting += [(one, function) for one in ast.iter_child_nodes(node) if not isinstance(one, ast.expr)]
    return imports, tuple(sorted(statements, key=lambda one: one.line))


def _imported(node: ast.AST) -> Iterator[tuple[str, tuple[str, ...]]]:
    match node:
        case ast.Import(aliases):
            for alias in aliases:
                path = tuple(alias.name.split("."))
                yield (alias.asname, path) if alias.asname else (path[0], path[:1])
        case ast.ImportFrom(str(module), aliases, 0):
            yield from ((alias.asname or alias.name, (*module.split("."), alias.name)) for alias in aliases)


def _targets(node: ast.AST) -> Iterator[tuple[ast.expr, str, int]]:
    """Yield what a statement calls or changes, with the kind of change and the end of its block."""
    match node:
        case ast.Expr(ast.Call(ast.Name("setattr"), [owner, ast.Constant(str(name)), _])):
            yield ast.copy_location(ast.Attribute(owner, name), owner), ASSIGNMENT, 0
        case ast.Expr(ast.Call(callee)) if _is_named(callee, f"{SETTERS}|{MUTATORS}"):
            yield callee, CALL, 0
        case ast.With(
            [ast.withitem(ast.Call(ast.Attribute(_, "object"), [owner, ast.Constant(str(name)), *_]))]
        ):
            # `unittest.mock.patch.object`.
            yield ast.copy_location(ast.Attribute(owner, name), owner), ASSIGNMENT, node.end_lineno or 0
        case ast.With(items):
            calls = (item.context_expr for item in items if isinstance(item.context_expr, ast.Call))
            yield from (
                (one.func, CALL, node.end_lineno or 0) for one in calls if _is_named(one.func, CONTEXTS)
            )
        case ast.FunctionDef(decorator_list=decorators) | ast.ClassDef(decorator_list=decorators):
            callees = (getattr(one, "func", one) for one in decorators)
            yield from ((callee, CALL, 0) for callee in callees if _is_named(callee, r"register\w*"))
        case ast.Assign(_, ast.Call(callee)) if _is_named(callee, r"set_\w+|seterr|setlocale"):
            yield callee, CALL, 0
        case ast.Assign(targets) | ast.Delete(targets):
            yield from _assigned(targets)
        case ast.AugAssign(target) | ast.AnnAssign(target):
            yield from _assigned([target])


def _assigned(targets: list[ast.expr]) -> Iterator[tuple[ast.expr, str, int]]:
    for target in targets:
        if isinstance(target, ast.Tuple):
            yield from _assigned(target.elts)
        elif isinstance(target, ast.Attribute) and _path(target):
            yield target, ASSIGNMENT, 0
        elif not isinstance(target, ast.Name):
            # The name before the first item or call: `rcParams["font.size"]`, `getcontext().prec`.
            while not _path(target) and isinstance(target, ast.Subscript | ast.Attribute | ast.Call):
                target = target.func if isinstance(target, ast.Call) else target.value
            yield target, MUTATION, 0


def _is_named(callee: ast.expr, pattern: str) -> bool:
    path = _path(callee)
    return bool(path) and re.fullmatch(pattern, path[-1]) is not None


def _path(node: ast.expr) -> tuple[str, ...]:
    """Return the parts of a dotted name, or nothing for another expression."""
    attributes: list[str] = []
    while isinstance(node, ast.Attribute):
        attributes.append(node.attr)
        node = node.value
    return (node.id, *reversed(attributes)) if isinstance(node, ast.Name) else ()
