"""Find the paths that a call's source code looks for, and those that it writes.

Watching a call in the sandbox would change its unit's id, so this reads the code instead.
"""

from __future__ import annotations

import ast
import glob
import linecache
import os
import posixpath
import re
from collections import ChainMap
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from types import FunctionType, MethodType
from typing import Any, Final, TypeAlias

from noria.client.files.path_values import ANY, FORMERS, PathScope, Values, item_of, last_name
from noria.client.files.survey import STANDARD_LOOKUPS, closure, is_own, uses
from noria.primitives.syntax import parse_quietly
from noria.work.capture.source import is_lambda_of

Definition: TypeAlias = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda

PROBES: Final = frozenset({"exists", "lexists", "isfile", "is_file", "isdir", "is_dir", "access"})
LOOKUPS: Final = PROBES | {"glob", "iglob", "rglob", "walk", "listdir", "scandir", "iterdir"}
READER: Final = re.compile(r"open|load|^read|^imread|^l?stat$|^getsize$|from_?(file|txt)|^connect$")
WRITER: Final = re.compile(r"^write_|^imwrite|save|^to_|^tofile$|^dump$|^copy|^move$|FileHandler")
APPENDERS: Final = frozenset({"FileHandler", "RotatingFileHandler", "basicConfig"})
RENAMES: Final = frozenset({"rename", "replace"})
COPIER: Final = re.compile(r"^copy|^move$")
FORGIVING: Final = frozenset({"read", "connect"})
"""`ConfigParser.read` and `sqlite3.connect` raise no error for a missing file."""
ERRORS: Final = frozenset({"FileNotFoundError", "OSError", "IOError", "Exception", "BaseException"})
MODE: Final = re.compile(r"[wxa][bt+]{0,2}")
ENTRIES_MAX: Final = 32
"""Number of calls of the user's functions that are followed."""


class FileAccesses:
    """The paths that one call's source code may look for, read or write.

    `has_data` says whether the files beside a module are sent with it.

    Attributes
    ----------
    patterns
        Glob patterns of what it looks for, appends to, or reads while it catches the error.
    vague
        Patterns that begin in an unknown folder.
    is_unsure
        Whether it looks for a path whose beginning is unknown.
    written, read
        The paths that it writes and reads.
    passed
        The paths that it hands to code that may do anything with them.
    size
        The number of syntax nodes that were read.
    """

    def __init__(self, has_data: Callable[[str], bool] = lambda _module: False) -> None:
        self.patterns: list[str] = []
        self.vague: list[str] = []
        self.is_unsure = False
        self.written: set[str] = set()
        self.read: set[str] = set()
        self.passed: set[str] = set()
        self.size = 0
        self._has_data = has_data
        self._surveyed: Sequence[FunctionType] = ()
        self._entered: list[FunctionType] = []
        self._results: dict[tuple[PathScope, ast.Call], Values | None] = {}
        self._is_guarded = False

    @property
    def only_written(self) -> set[str]:
        """The paths that it writes, and uses in no other way."""
        return self.written - self.read - self.passed

    @property
    def needed(self) -> list[str]:
        """The patterns of what it looks for, and of the paths that it reads and does not write itself."""
        read = sorted(path for path in self.read - self.written if not path.startswith(ANY))
        return [*self.patterns, *(re.sub(f"{ANY}+", "*", glob.escape(path)) for path in read)]

    def add_call(
        self,
        function: object,
        positional: Sequence[object],
        named: Mapping[str, object],
        surveyed: Sequence[FunctionType],
    ) -> None:
        """Follow a call, and then the `surveyed` functions that it does not reach, with unknown arguments."""
        self._surveyed = surveyed
        # The user's objects may raise anything when they are examined, and a guess must not fail a call.
        with suppress(Exception):
            self._follow(function, [[one] for one in positional], {key: [named[key]] for key in named})
            for other in surveyed:
                if other not in self._entered and may_use_files(uses(other.__code__)[0]):
                    self._follow(other, [], {}, is_direct=False)

    def add_script(self, body: Sequence[ast.stmt], file: str) -> None:
        """Read the statements of a script, and the functions that they define."""
        nodes = [node for statement in body for node in ast.walk(statement)]
        scope = PathScope(nodes, {}, {"__file__": file}, lambda _scope, _call: None)
        with suppress(RecursionError):
            self._visit_all(body, scope, is_guarded=False)

    def _follow(
        self, target: Any, positional: list[Values], named: dict[str, Values], *, is_direct: bool = True
    ) -> Values | None:
        """Read a function of the user with these arguments, and return its results."""
        if type(target) is partial:
            bound = {name: [value] for name, value in target.keywords.items()}
            return self._follow(target.func, [[one] for one in target.args] + positional, bound | named)
        if type(target) is MethodType:
            return self._follow(target.__func__, [[target.__self__], *positional], named)
        if id(target) in STANDARD_LOOKUPS:
            self._look_up(STANDARD_LOOKUPS[id(target)], positional, named)
            return None
        if type(target) is not FunctionType:
            method = vars(type(target)).get("__call__")
            return (
                self._follow(method, [[target], *positional], named) if type(method) is FunctionType else None
            )
        if (is_direct and len(self._entered) >= ENTRIES_MAX) or not (
            target in self._surveyed or is_own(target)
        ):
            return None
        self._entered.append(target)
        code = target.__code__
        given = _bound(target, positional, named)
        outer = ChainMap({"__file__": self._file_of(target)}, closure(target), target.__globals__)
        text = "".join(linecache.getlines(code.co_filename, target.__globals__))
        definitions = _definitions(text).get((code.co_name, code.co_firstlineno), [])
        # Several lambdas may begin on one line. If positions do not tell them apart, all are read.
        definitions = [one for one in definitions if is_lambda_of(code, one)] or definitions
        self.is_unsure |= not (definitions or LOOKUPS.isdisjoint(code.co_names))
        results: Values = []
        for definition in definitions:
            nodes = list(ast.walk(definition))
            self.size += len(nodes)
            scope = PathScope(nodes, given, outer, self._enter)
            body = [definition.body] if isinstance(definition, ast.Lambda) else definition.body
            self._visit_all(body, scope, is_guarded=self._is_guarded)
            returned = [node.value for node in nodes if isinstance(node, ast.Return) and node.value]
            for node in [definition.body] if isinstance(definition, ast.Lambda) else returned:
                results += scope.values(node)
        return results or [ANY]

    def _look_up(self, name: str, positional: list[Values], named: dict[str, Values]) -> None:
        """Note a call of a standard lookup, as if the code had spelled it out."""
        given = {str(index): values for index, values in enumerate(positional)}
        keywords = [ast.keyword(key, ast.Name(key)) for key in named]
        call = ast.Call(ast.Name(name), [ast.Name(key) for key in given], keywords)
        self._visit_call(call, PathScope([], given | named, {}, lambda _scope, _call: None))

    def _file_of(self, function: FunctionType) -> str:
        file = function.__globals__.get("__file__")
        is_known = type(file) is str and not self._has_data(function.__module__ or "")
        return os.path.relpath(str(file)) if is_known else ANY

    def _enter(self, scope: PathScope, call: ast.Call) -> Values | None:
        if (scope, call) not in self._results:
            self._results[scope, call] = None
            target = scope.values(call.func)[0]
            # `_visit_call` notes such a lookup in its turn, after the writes that precede it.
            is_spelled_out = STANDARD_LOOKUPS.get(id(target)) == last_name(call.func)
            if callable(target) and not isinstance(target, type) and not is_spelled_out:
                positional = list(map(scope.values, call.args))
                named = {one.arg: scope.values(one.value) for one in call.keywords if one.arg}
                self._results[scope, call] = self._follow(target, positional, named)
        return self._results[scope, call]

    def _visit_all(self, nodes: Iterable[ast.AST], scope: PathScope, *, is_guarded: bool) -> None:
        """Visit nodes in their order. `is_guarded` says that the error of a missing file is caught."""
        before = self._is_guarded
        for node in nodes:
            protected = _protected(node)
            for child in ast.iter_child_nodes(node):
                self._visit_all([child], scope, is_guarded=is_guarded or child in protected)
            if isinstance(node, ast.Call):
                self._is_guarded = is_guarded
                if self._enter(scope, node) is None:
                    self._visit_call(node, scope)
                    self._visit_mapping(node, scope)
        self._is_guarded = before

    def _visit_mapping(self, call: ast.Call, scope: PathScope) -> None:
        """Note a call such as ``filter(os.path.exists, names)``."""
        match call.args:
            case [ast.Name() | ast.Attribute() as function, items]:
                if name := STANDARD_LOOKUPS.get(id(scope.values(function)[0])):
                    self._look_up(name, [scope.values(item_of(items))], {})

    def _visit_call(self, call: ast.Call, scope: PathScope) -> None:
        name = last_name(call.func)
        operands = scope.operands(call)
        if name in PROBES:
            self._seek(path for operand in operands[:1] for path in scope.paths(operand))
        elif name in LOOKUPS:
            for pattern in scope.listed(call):
                self._add(pattern)
        elif name in RENAMES and len(operands) == 2:  # A string's `replace` has three.
            self.passed.update(_normal_paths(operands[:1], scope) - self.written)
            self.written.update(_normal_paths(operands[1:], scope))
        elif READER.search(name) or WRITER.search(name) or name in APPENDERS:
            if COPIER.search(name):
                self.passed.update(_normal_paths(operands[:1], scope) - self.written)
            self._visit_access(name, call, scope)
        elif name not in FORMERS and name != "print":
            self.passed.update(_normal_paths([*operands, *(one.value for one in call.keywords)], scope))

    def _visit_access(self, name: str, call: ast.Call, scope: PathScope) -> None:
        """Note a call that may read or write a file."""
        named = [one.value for one in call.keywords if one.arg in ("mode", "filemode", "file", "filename")]
        texts = [text for operand in (*scope.operands(call), *named) for text in scope.paths(operand)]
        mode = next(filter(MODE.fullmatch, texts), "a" if name in APPENDERS else "")
        paths = [text for text in texts if text.strip(ANY) and text not in (mode, "r", "rb", "rt")]
        if mode.startswith("a"):
            self._seek(paths)
        if mode or WRITER.search(name) or _has_writing_flags(call):
            self.written.update(map(posixpath.normpath, paths))
            return
        self.read.update(map(posixpath.normpath, paths))
        if self._is_guarded or name in FORGIVING:
            self._seek(paths)
            self.is_unsure |= not paths and (self._is_guarded or bool(call.args))

    def _seek(self, paths: Iterable[str]) -> None:
        for path in map(posixpath.normpath, paths):
            if path not in self.written:
                self._add(glob.escape(path))

    def _add(self, pattern: str) -> None:
        wild = re.sub(rf"{ANY}+\*?|\*{ANY}+", "*", pattern)
        is_blank = ANY in pattern and not any(map(str.isalnum, wild))
        if not (is_blank or pattern.startswith(ANY)):
            self.patterns.append(wild)
            return
        self.is_unsure = True
        if not is_blank:
            self.vague.append(f"**/{wild.removeprefix('*/')}")


def may_use_files(names: Iterable[str]) -> bool:
    """Return whether code with these names is worth reading."""
    return any(
        name in LOOKUPS or name in APPENDERS or READER.search(name) or WRITER.search(name) for name in names
    )


def _normal_paths(nodes: Iterable[ast.expr], scope: PathScope) -> set[str]:
    """Return the paths that these expressions may form, or hold in a list."""
    wholes = [node.value if isinstance(node, ast.Starred) else node for node in nodes]
    forms = [*wholes, *map(item_of, wholes)]
    return {posixpath.normpath(path) for node in forms for path in scope.paths(node) if path.strip(ANY)}


def _has_writing_flags(call: ast.Call) -> bool:
    """Return whether a call such as `os.open` creates a file only to write it."""
    flags = {last_name(node) for node in ast.walk(call) if isinstance(node, ast.expr)}
    return {"O_WRONLY", "O_CREAT"} <= flags and "O_APPEND" not in flags


def _bound(function: FunctionType, positional: list[Values], named: dict[str, Values]) -> dict[str, Values]:
    """Return the values of a function's parameters."""
    code = function.__code__
    names = code.co_varnames[: code.co_argcount]
    defaults = dict(zip(reversed(names), reversed(function.__defaults__ or ()), strict=False))
    defaults |= function.__kwdefaults__ or {}
    given = {
        name: [defaults.get(name, ANY)] for name in code.co_varnames[: len(names) + code.co_kwonlyargcount]
    }
    return given | dict(zip(names, positional, strict=False)) | named


def _protected(node: ast.AST) -> Sequence[ast.AST]:
    """Return the statements whose `FileNotFoundError` a statement catches."""
    if isinstance(node, ast.Try) and any(one.type is None or _names_error(one.type) for one in node.handlers):
        return node.body
    if isinstance(node, ast.With) and any(_names_error(item.context_expr) for item in node.items):
        return node.body
    return ()


def _names_error(node: ast.expr) -> bool:
    return any(isinstance(each, ast.Name) and each.id in ERRORS for each in ast.walk(node))


@lru_cache(128)
def _definitions(text: str) -> dict[tuple[str, int], list[Definition]]:
    """Return a file's functions by their names and first lines."""
    found: dict[tuple[str, int], list[Definition]] = {}
    for node in _nodes(text):
        if isinstance(node, ast.Lambda):
            found.setdefault(("<lambda>", node.lineno), []).append(node)
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            found[node.name, min(one.lineno for one in (node, *node.decorator_list))] = [node]
    return found


def _nodes(text: str) -> Iterator[ast.AST]:
    with suppress(SyntaxError, ValueError):
        yield from ast.walk(parse_quietly(text))
