"""Find the statements of the user's code that change a library, and classify each.

A worker imports a library afresh, so it lacks a change such as ``pd.set_option(...)``. The sandbox's capture
and the native one use the `ChangeKind` to decide whether to send the change or to warn of it. Each file is
read once, and a later question costs some microseconds.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, MutableMapping
from dataclasses import dataclass
from enum import Enum
from functools import cache, lru_cache, partial
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any, Final, NamedTuple
from weakref import WeakKeyDictionary

from noria.functions.capture.analysis import libraries
from noria.functions.capture.analysis.libraries import LibrarySetting
from noria.functions.capture.analysis.progress import ScriptPosition, notebook_cells
from noria.functions.capture.analysis.statements import (
    CONTEXTS,
    MUTATORS,
    SETTERS,
    CandidateStatement,
    ParsedStatements,
    StatementForm,
    read_statements,
)
from noria.functions.capture.origins import GuestModules, Origin, attribute_of, origin_of
from noria.work.science_guest.libraries import LIBRARIES

HOLDS_SETTINGS: Final = re.compile("config|settings|options|params|flags", re.IGNORECASE)
"""The names of objects such as ``jax.config``, which are not containers but have a container's methods."""
SPELLED: Final = re.compile(
    rf"\b(?:({SETTERS})\(|(\w+)(?:\.\w+)*\.(?:{SETTERS}|{MUTATORS}|{CONTEXTS}|object)\()|\b(\w*context|printoptions)\("
    r"|(?:^|[:;])[ \t]*(?:del )?(\w+)[.\[][^=\n]*=(?!=)",
    re.MULTILINE,
)
"""Finds the first name of each statement that may be an assignment, or spelled like a setter."""
LEADING_NAME: Final = re.compile(
    r"(?:^[ \t]*(?:\w+ ?= ?|[@\[])?|[:;] ?|\bwith (?:.*, )?)([\w.]+)[(\[:\n]", re.MULTILINE
)
"""Finds the dotted name of each other statement that may change a library."""
TOP_LEVEL_CALL: Final = re.compile(r"^(?:\w+\.)*(\w+)\(", re.MULTILINE)
IMPORT: Final = re.compile(r"\bimport [^(\n]*(?:\([^)]*\))?")
REMEDY: Final = "repeat it in the function, or in the executor's initializer="
SEED_REMEDY: Final = "each call draws its own numbers, so pass seed= to the executor, or seed in the function"

Place = tuple[ModuleType, tuple[str, ...]]
"""A module, and the attributes from there to an object."""


class ChangeKind(Enum):
    """What a statement means for a call that uses its library."""

    SETTING = "It changes a listed setting. The call gets the present value."
    SEED = "It seeds a listed generator, which each call starts anew."
    HARMLESS = "It is listed, and changes no result."
    SETTER = "It is an assignment, or is spelled like a setter. It must be carried, or named in a warning."
    UNKNOWN = "It calls something for its effect. It must be carried, or named in a warning."


@dataclass(frozen=True, slots=True)
class LibraryChange:
    """A statement of the user's that may change a library, with its names resolved."""

    module: ModuleType
    path: tuple[str, ...]
    """The attributes from the library's `module` to what is called or changed."""
    name: str
    """The full name of what is called or changed, such as ``numpy.random.seed``."""
    verdict: ChangeKind
    setting: LibrarySetting | None
    statement: CandidateStatement
    file: str
    """The statement's file, or its cell as ``In[3]``."""
    home: ModuleType
    """The user's module that contains the statement."""
    is_called_by_import: bool
    """Whether a module's top level calls the function around the statement."""

    @property
    def place(self) -> str:
        """Its file and line, for messages."""
        return f"{Path(self.file).name}:{self.statement.line}"

    def has_run(self, position: ScriptPosition) -> bool:
        """Guess whether it has run, and is still in effect."""
        return position.has_run(self.statement, self.file, self.home, is_called=self.is_called_by_import)

    def message(self, remedy: str = REMEDY) -> str:
        """Say that the statement has no effect on a call."""
        verb = "may change" if self.verdict is ChangeKind.UNKNOWN else "changes"
        text = f"`{self.statement.text}` ({self.place}) {verb} {self.module.__name__} only in this process"
        return f"{text}, and not in a call: {remedy}"


def written_changes(used: Iterable[str]) -> list[LibraryChange]:
    """Return every statement that may change one of these top-level libraries, whether it has run or not."""
    known = _INDEX.current()
    return [change for name in sorted(known.keys() & used) for change in known[name]]


def is_made_again(
    change: LibraryChange, is_sent: Callable[[LibraryChange], bool], initializer: object
) -> bool:
    """Whether the call repeats a change: its own code has such a statement, or its initializer does.

    It is not enough that the call names a library's table or function, because it may only read through it.
    """
    while type(initializer) is partial:
        initializer = initializer.func
    names = initializer.__code__.co_names if type(initializer) is FunctionType else ()
    is_call = change.statement.form not in (StatementForm.ASSIGNMENT, StatementForm.MUTATION)
    if is_call and change.path[-1] in (attribute_of(initializer, "__name__"), *names):
        return True
    others = written_changes([change.name.partition(".")[0]])
    return any(one.name == change.name and is_sent(one) for one in others)


def last_module(module: ModuleType, path: tuple[str, ...]) -> Place:
    """Follow attributes from a module through its submodules, and return the last of these and the rest."""
    while len(path) > 1 and issubclass(type(vars(module).get(path[0])), ModuleType):
        module = vars(module)[path[0]]
        path = path[1:]
    return module, path


class _ChangeIndex:
    """A cache of the changes by library. It is rebuilt after an import, a reload, a new variable or cell."""

    def __init__(self) -> None:
        self._imports: object = None
        self._own: list[ModuleType] = []
        self._versions: object = None
        self._by_module: dict[ModuleType, tuple[object, list[LibraryChange]]] = {}
        self._changes: dict[str, list[LibraryChange]] = {}

    def current(self) -> Mapping[str, list[LibraryChange]]:
        try:
            # The number of modules and the newest one show a new import, without a pass over all of them.
            imports: object = len(sys.modules), id(next(reversed(sys.modules.values())))
        except RuntimeError:
            # Another thread is importing.
            imports = object()
        if imports != self._imports:
            self._own = _own_modules()
            self._by_module = {}
        own = self._own
        # A reload gives a module a new specification. `_FILES` keeps the old one, so its id is not reused.
        versions = [id(vars(module).get("__spec__")) for module in own]
        # Only the script goes on to bind names, which its statements may use.
        script = len(notebook_cells()), len(getattr(sys.modules.get("__main__"), "__dict__", ()))
        if imports != self._imports or (versions, script) != self._versions:
            callers = _callers_among(own)
            changes: dict[str, list[LibraryChange]] = {}
            for module, load in zip(own, versions, strict=True):
                version = load, module.__name__ == "__main__" and script
                known = self._by_module.get(module)
                if known is None or known[0] != version:
                    known = self._by_module[module] = version, list(_changes_of(module, callers))
                for change in known[1]:
                    changes.setdefault(change.name.partition(".")[0], []).append(change)
            self._changes = changes
            self._versions = versions, script
            self._imports = imports
        return self._changes


_INDEX: Final = _ChangeIndex()


class _ModuleFile(NamedTuple):
    """The statements and calls that a module's file had when it was first read."""

    spec: object
    """The module's specification, which a reload replaces."""
    reading: ParsedStatements
    calls: frozenset[str]
    """The names that it calls without indentation."""


_FILES: Final[WeakKeyDictionary[ModuleType, _ModuleFile]] = WeakKeyDictionary()


def _own_modules() -> list[ModuleType]:
    return [module for name, module in sys.modules.copy().items() if _is_own(name, module)]


def _is_own(name: str, module: object) -> bool:
    if type(module) is not ModuleType or vars(module).get("__name__") != name:
        return False
    file = vars(module).get("__file__")
    return name == "__main__" or (isinstance(file, str) and _is_own_file(name, file))


@lru_cache(maxsize=1 << 14)
def _is_own_file(name: str, file: str) -> bool:
    # After `pip install --target`, NumPy lies outside site-packages and would pass for the user's code.
    return file.endswith(".py") and origin_of(name, GuestModules(LIBRARIES)) is Origin.PROJECT


def _changes_of(home: ModuleType, callers: dict[str, list[ModuleType]]) -> Iterator[LibraryChange]:
    """Yield the statements of a module whose names lead into a library."""
    names = vars(home)
    if home.__name__ == "__main__" and (cells := notebook_cells()):
        parts = [(f"In[{number}]", read_statements(text)) for number, text in enumerate(cells)]
    else:
        parts = [(str(names.get("__file__")), _file_of(home).reading)]
    if not any(reading.statements for _, reading in parts):
        return
    imports = {name: path for _, reading in parts for name, path in reading.imports.items()}
    starred = [name for _, reading in parts for name in reading.starred]

    @cache
    def start_of(first: str) -> Place | None:
        if first not in imports:
            return _place_of(first, names[first], starred) if first in names else None
        root, *path = imports[first]
        return (
            (sys.modules[root], tuple(path)) if issubclass(type(sys.modules.get(root)), ModuleType) else None
        )

    for file, reading in parts:
        for statement in reading.statements:
            start = start_of(statement.path[0])
            if start is None:
                continue
            module, path = _in_library(*last_module(start[0], start[1] + statement.path[1:]), statement)
            is_library = bool(path) and module.__name__.partition(".")[0] != "noria"
            if is_library and (classified := _classify(module, path, statement, names)):
                is_called = any(_calls(one, statement, home) for one in callers.get(statement.function, ()))
                yield LibraryChange(module, *classified, statement, file, home, is_called)


def _callers_among(own: list[ModuleType]) -> dict[str, list[ModuleType]]:
    """Return the modules whose top levels call each name."""
    callers: dict[str, list[ModuleType]] = {}
    for module in own:
        for name in _file_of(module).calls:
            callers.setdefault(name, []).append(module)
    return callers


def _calls(caller: ModuleType, statement: CandidateStatement, home: ModuleType) -> bool:
    """Whether a module whose top level calls the name of a statement's function means the one in `home`."""
    if caller.__name__ == "__main__":
        # The script may call it later, which `ScriptPosition` sees. To send an attribute early does no harm.
        return caller is home and statement.form is StatementForm.ASSIGNMENT
    function = vars(home).get(statement.function, home)
    return caller is home or any(one is home or one is function for one in list(vars(caller).values()))


def _in_library(module: ModuleType, path: tuple[str, ...], statement: CandidateStatement) -> Place:
    """Follow a name that one of the user's modules has only imported."""
    is_rebound = statement.form is StatementForm.ASSIGNMENT and len(path) == 1
    if not path or is_rebound or not _is_own(module.__name__, module):
        return module, path
    start = _place_of(path[0], vars(module).get(path[0]), [])
    return (start[0], start[1] + path[1:]) if start else (module, path)


def _classify(
    module: ModuleType, path: tuple[str, ...], statement: CandidateStatement, names: dict[str, Any]
) -> tuple[tuple[str, ...], str, ChangeKind, LibrarySetting | None] | None:
    """Return the path, name, kind and setting of a change; None if the library stays as it is."""
    is_setter = statement.is_spelled
    if statement.form is StatementForm.CALL and len(path) > 1 and re.fullmatch(MUTATORS, path[-1]):
        # `np.append` changes nothing, but `plt.rcParams.update` does.
        holder = type(vars(module).get(path[0]))
        if issubclass(holder, MutableMapping | list | set) or HOLDS_SETTINGS.search(".".join(path[:-1])):
            path = path[:-1]
            is_setter = True
    name = ".".join((module.__name__, *path))
    if setting := libraries.setting_named(name):
        verdict = ChangeKind.SETTING
    elif name in libraries.SEEDS:
        verdict = ChangeKind.SEED
    elif is_setter or name in libraries.VARIABLE_WRITERS:
        verdict = ChangeKind.HARMLESS if libraries.is_process_level(name) else ChangeKind.SETTER
    elif libraries.is_without_state(name) or not _is_called_for_effect(module, path, statement, names):
        return None
    else:
        verdict = ChangeKind.UNKNOWN
    return path, name, verdict, setting


def _is_called_for_effect(
    module: ModuleType, path: tuple[str, ...], statement: CandidateStatement, names: dict[str, Any]
) -> bool:
    """Return False if a call only makes an object, which is sent like any other."""
    if statement.is_chained and issubclass(type(_find(module, path)), type):
        return False
    value = names.get(statement.variable, names)
    if statement.form is StatementForm.RESULT:
        return statement.variable == "_" or value is None
    if statement.form is StatementForm.DECORATOR:
        # A decorator that returns the function untouched can only have stored it somewhere.
        return type(value) is FunctionType and value.__globals__ is names and not vars(value)
    return True


def _find(owner: object, path: tuple[str, ...]) -> object:
    """Follow attributes without calling a module's ``__getattr__``, which could import a lazy module."""
    for name in path:
        owner = vars(owner).get(name) if issubclass(type(owner), ModuleType) else attribute_of(owner, name)
    return owner


def _place_of(name: str, value: Any, starred: list[str]) -> Place | None:
    """Return the place of a variable's value if it is a module, or a global of another module."""
    if issubclass(type(value), ModuleType):
        return value, ()
    if value is os.environ:
        return os, ("environ",)
    for module in _loaded(starred):
        if vars(module).get(name, starred) is value:
            return module, (name,)
    inner = _module_name(value)
    top = inner.partition(".")[0]
    if top in sys.stdlib_module_names or _is_own(inner, sys.modules.get(inner)):
        return None
    # The shortest name is the public one, which the tables list.
    for module in _loaded((top, inner.rpartition(".")[0], inner)):
        for key, one in list(vars(module).items()):
            if one is value:
                return module, (key,)
    return None


def _loaded(names: Iterable[str]) -> list[ModuleType]:
    modules: list[Any] = [sys.modules.get(name) for name in names]
    return [module for module in modules if issubclass(type(module), ModuleType)]


def _module_name(value: Any) -> str:
    """Return the name of a module, or of the one that defines a function, a class or an object's class."""
    kind = type(value)
    if issubclass(kind, ModuleType):
        return str(object.__getattribute__(value, "__dict__").get("__name__"))
    return str(attribute_of(value if issubclass(kind, type | FunctionType) else kind, "__module__"))


def _file_of(home: ModuleType) -> _ModuleFile:
    names = vars(home)
    known = _FILES.get(home)
    if known is None or known.spec is not names.get("__spec__"):
        try:
            text = Path(str(names.get("__file__"))).read_text("utf-8", "replace")
        except (OSError, ValueError):
            text = ""
        # The script is still running, so its variables do not yet show what its names are.
        is_read = home.__name__ == "__main__" or _may_change_library(text, names)
        reading = read_statements.__wrapped__(text) if is_read else ParsedStatements({})
        known = _FILES[home] = _ModuleFile(
            names.get("__spec__"), reading, frozenset(TOP_LEVEL_CALL.findall(text))
        )
    return known


def _may_change_library(text: str, names: dict[str, Any]) -> bool:
    """Search a module's text. This spares most files the parser, which takes ten times as long."""
    imports = " ".join(IMPORT.findall(text))
    imported = {"setattr", *re.findall(r"\w+", imports)}
    if "*" in imports or any(not imported.isdisjoint(found) for found in SPELLED.findall(text)):
        return True
    return any(
        _may_lead_into_library(name.split("."), names, imported) for name in set(LEADING_NAME.findall(text))
    )


def _may_lead_into_library(path: list[str], names: dict[str, Any], imported: set[str]) -> bool:
    """Whether a dotted name may lead into a library that is not listed as harmless."""
    value = names.get(path[0])
    inner = _module_name(value)
    if _is_own(inner, value):
        return len(path) > 1 and _may_lead_into_library(path[1:], vars(value), set())
    is_code = issubclass(type(value), ModuleType | FunctionType | type)
    if not is_code and inner.partition(".")[0] in sys.stdlib_module_names:
        # The class of a dictionary, of a cache or of a compiled function does not tell whose it is.
        return path[0] in imported or value is os.environ
    is_ours = inner.partition(".")[0] == "noria" or _is_own(inner, sys.modules.get(inner))
    return not (is_ours or libraries.is_without_state(inner))
