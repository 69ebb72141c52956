"""Find the statements by which the top level of the user's modules has configured a library.

A jail imports each library afresh, and runs no loaded module. So it repeats these statements alone.
"""

from __future__ import annotations

import ast
import copy
import logging
import os
import pkgutil
import sys
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from enum import Enum
from functools import lru_cache
from pathlib import Path, PurePath
from types import CodeType
from typing import Any, Final, NamedTuple

from noria.functions.capture.analysis.bytecode import BytecodeUses, scan
from noria.functions.capture.analysis.changes import ChangeKind, written_changes
from noria.functions.capture.analysis.libraries import is_without_state
from noria.functions.capture.analysis.statements import RepeatPolicy, names_in, targets, when_repeated
from noria.functions.capture.origins import attribute_of
from noria.native.bootstrap import rebuild
from noria.native.dependencies import imports
from noria.native.image.origins import SCRIPT, TransferMode, library_name, module_of, namespace
from noria.native.image.plan import ImageContents, ImagePlan, ModuleVariable, RebuildStep, Uncopyable
from noria.native.image.walk import OwnedStep, ReferenceWalker, is_light
from noria.native.pickling import CODE

FOLDER_MAKERS: Final = frozenset({"mkdir", "makedirs"})
OWN_SCOPES: Final = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef, ast.Lambda, ast.comprehension)


class ModuleRelation(Enum):
    """How closely a call depends on a module whose top level has changed a library.

    The closer it does, the more of that module's statements the jail repeats.
    """

    IMPORTED = "its code imports the module, directly or not"
    REACHED = "it has code or data of the module, or of one that imports it"
    NONE = "it only uses the same library"


class RepeatedStatement(NamedTuple):
    """A top-level statement of the user's module that configures a library, and that the jail runs again.

    It lacks the parts of the original that do not change a library.

    Attributes
    ----------
    constants
        The literals that it reads, as they were at the import.
    makes_folder
        Whether it makes a folder instead, which each call needs anew.
    places
        The line and column of each expression that it calls or changes.
    """

    module: str
    code: CodeType
    uses: BytecodeUses
    constants: dict[str, object]
    makes_folder: bool
    line: int
    last_line: int
    places: frozenset[tuple[int, int]]

    @property
    def label(self) -> str:
        """Its place, for messages."""
        return f"{Path(self.code.co_filename).name}:{self.line}"

    def queue(self, walk: ReferenceWalker) -> None:
        """Send what it names. `repeat` follows in a later stage."""
        # The names of a call's code tell which changes it makes itself.
        walk.follow_code(replace(self.uses, names=set()), namespace(sys.modules[self.module]))

    def repeat(self, walk: ReferenceWalker) -> None:
        """Let the jail run it."""
        variables = namespace(sys.modules[self.module])
        if self.makes_folder:
            walk.data_steps.append(
                OwnedStep(None, RebuildStep(rebuild.make_folders, walk.home(variables), self.code))
            )
            return
        # A variable may hold a copy of the library's object.
        names = {
            chain.root: library_name(variables.get(chain.root), walk.plan.origins)
            for chain in self.uses.globals
        }
        values = {root: RebuildStep(pkgutil.resolve_name, name) for root, name in names.items() if name}
        step = RebuildStep(
            rebuild.repeat, walk.home(variables), self.code, self.constants | values, self.label
        )
        walk.data_steps.append(OwnedStep(None, step))


def statements_of(
    plan: ImagePlan, reach: ImageContents, imported: imports.ImportClosure
) -> list[RepeatedStatement]:
    """Return the statements to repeat, in the order of the imports.

    All configuration counts in the modules of `imported`. Of the others, only that of the call's libraries
    counts, and in a module that the call does not reach only a setter.
    """
    changes = [one for one in written_changes(reach.libraries) if not one.statement.function]
    homes = {one.home.__name__ for one in changes} - {SCRIPT}
    # A function of a module must see the same, whether it is submitted or called by the script's function.
    is_needed = not homes <= {*reach.copies, *imported.texts}
    reached = reach.copies.union(imports.closure(reach.copies, plan.origins).texts if is_needed else ())
    setters = (
        one.home.__name__
        for one in changes
        if one.verdict is not ChangeKind.UNKNOWN and "register" not in one.path[-1]
    )
    names = {*reach.copies, *imported.texts, *setters, *(homes & reached)} - {SCRIPT}
    modules = [name for name in sorted(names) if plan.way(name) is TransferMode.COPY]
    found: dict[str, list[RepeatedStatement]] = {}
    for name in modules:
        text = imported.texts.get(name) or imports.read_quietly(name)
        if text is None or not _candidates(text.tree):
            continue
        bond = (
            ModuleRelation.IMPORTED
            if name in imported.texts
            else ModuleRelation.REACHED
            if name in reached
            else ModuleRelation.NONE
        )
        chooser = _StatementFilter(name, plan, bond, reach.libraries)
        for node in chooser.kept(_candidates(text.tree)):
            statement = _compiled(name, text, node)
            # The image holds a variable's final value, so a statement that read an earlier one cannot run
            # again alone.
            if not (later := _assigned_later(text.tree, node, statement)):
                found.setdefault(name, []).append(statement)
            elif name in imported.texts and not statement.makes_folder:
                reason = f"it changes a library, with an earlier value of {later}"
                raise Uncopyable(ModuleVariable(name, f"<line {statement.line}>"), reason)
    order = [name for name in sys.modules.copy() if name in found] if len(found) > 1 else found
    return [statement for name in order for statement in found[name]]


@lru_cache(maxsize=1024)
def _candidates(tree: ast.Module) -> list[ast.stmt]:
    def may_count(node: ast.stmt) -> bool:
        inner = (one for one in ast.iter_child_nodes(node) if isinstance(one, ast.stmt))
        return any(_targets(node)) or (_is_block(node) and any(map(may_count, inner)))

    return list(filter(may_count, tree.body))


def _is_block(node: ast.stmt) -> bool:
    """Whether the changes inside a statement outlast it."""
    if isinstance(node, ast.With):
        return all(names_in(item.context_expr)[-1] == "suppress" for item in node.items)
    return isinstance(node, ast.If | ast.For | ast.Try)


def _compiled(module: str, text: imports.ParsedModule, node: ast.stmt) -> RepeatedStatement:
    package = str(namespace(sys.modules[module]).get("__package__") or "")
    tree = ast.fix_missing_locations(ast.Module([node], []))
    code, uses = _compiled_text(ast.unparse(tree), text.source.file, package)
    names = {chain.root for chain in uses.globals}
    constants = {name: value for name, value in _constants(text.tree).items() if name in names}
    makes_folder = not FOLDER_MAKERS.isdisjoint(uses.names)
    places = frozenset((one.lineno, one.col_offset) for inner in ast.walk(node) for one in _targets(inner))
    last_line = node.end_lineno or node.lineno
    return RepeatedStatement(module, code, uses, constants, makes_folder, node.lineno, last_line, places)


def _assigned_later(tree: ast.Module, node: ast.stmt, statement: RepeatedStatement) -> str:
    """Return a name that a statement reads, and to which the top level gives another value afterwards."""
    own = {
        (one.id, one.lineno)
        for one in ast.walk(node)
        if isinstance(one, ast.Name) and isinstance(one.ctx, ast.Store)
    }
    read = {chain.root for chain in statement.uses.globals}
    for name, line in _assignments(tree):
        is_inside = line <= statement.last_line
        is_own = any(name == one for one, _ in own) and (not is_inside or (name, line) in own)
        if name in read and line > statement.line and not is_own:
            return name
    return ""


@lru_cache(maxsize=1024)
def _assignments(tree: ast.Module) -> list[tuple[str, int]]:
    """Return each name that a module's top level assigns, with the line."""
    found = []
    nodes: list[ast.AST] = [tree]
    for node in nodes:
        if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load):
            found.append((node.id, node.lineno))
        elif not isinstance(node, OWN_SCOPES):
            nodes += ast.iter_child_nodes(node)
    return found


@lru_cache(maxsize=1024)
def _constants(tree: ast.Module) -> dict[str, object]:
    """Return the names that a module's top level assigns only once, to a literal."""
    counts = Counter(name for name, _ in _assignments(tree))
    found: dict[str, object] = {}
    for node in tree.body:
        match node:
            case ast.Assign([ast.Name(name)], ast.Constant(value)) if counts[name] == 1:
                found[name] = value
    return found


@lru_cache(maxsize=1024)
def _compiled_text(text: str, file: str, package: str) -> tuple[CodeType, BytecodeUses]:
    code = compile(text, file, "exec", dont_inherit=True)
    return code, scan(code, package)


def _targets(node: ast.AST) -> list[ast.expr]:
    """Return what a statement calls or changes, if that can run again alone."""
    return [one.node for one in targets(node) if one.stands_alone]


class _StatementFilter:
    """Chooses the statements of a module to repeat for a call that uses `libraries`."""

    def __init__(self, module: str, plan: ImagePlan, bond: ModuleRelation, libraries: set[str]) -> None:
        self._variables = namespace(sys.modules[module])
        self._plan = plan
        self._bond = bond
        self._libraries = libraries

    def kept(self, nodes: list[ast.stmt]) -> list[ast.stmt]:
        return [one for node in nodes for one in self._kept(node)]

    def _kept(self, node: ast.stmt) -> Iterator[ast.stmt]:
        if _is_block(node):
            block: Any = copy.copy(node)
            body = self.kept(block.body)
            block.orelse = self.kept(getattr(node, "orelse", []))
            if body or block.orelse:
                block.body = body or [ast.Pass()]
                if isinstance(block, ast.Try):
                    block.handlers = [
                        ast.ExceptHandler(one.type, None, [ast.Pass()]) for one in block.handlers
                    ]
                    block.finalbody = [ast.Pass()]
                yield block
            return
        for target in filter(self._changes_library, _targets(node)):
            if isinstance(node, ast.FunctionDef | ast.ClassDef):
                decorated = ast.Call(target, [ast.Name(node.name, ast.Load())], [])
                call = ast.Expr(ast.copy_location(decorated, target))
                call.lineno = target.lineno
                call.end_lineno = node.lineno
                yield call
            else:
                yield node

    def _changes_library(self, target: ast.expr) -> bool:
        root, *rest = names_in(target)
        is_imported = self._bond is ModuleRelation.IMPORTED
        if rest and rest[-1] in FOLDER_MAKERS and is_imported:
            value = self._variables.get(root)
            return value is os or value is Path or issubclass(type(value), PurePath)
        start = self._library_name(self._variables.get(root))
        name = ".".join((start, *rest))
        repeat = when_repeated(name, target) if start else RepeatPolicy.NEVER
        if repeat is RepeatPolicy.WITH_THE_IMPORT:
            is_given = any(
                isinstance(one, ast.Constant) and one.value in self._plan.env for one in ast.walk(target)
            )
            return is_imported and not is_given
        if repeat is RepeatPolicy.NEVER or not (is_imported or name.partition(".")[0] in self._libraries):
            return False
        if repeat is RepeatPolicy.AS_SETTER:
            return True
        if self._bond is ModuleRelation.NONE or (
            self._bond is ModuleRelation.REACHED and is_without_state(name)
        ):
            return False
        # The call may change its arguments, which the image holds in their changed state.
        paths = (names_in(one) for one in ast.walk(target) if isinstance(one, ast.Name | ast.Attribute))
        return all(self._is_light(path) for path in paths if path[0] != root)

    def _is_light(self, path: list[str]) -> bool:
        value = self._variables.get(path[0])
        for name in path[1:]:
            value = attribute_of(value, name) if is_light(value) else value
        return is_light(value)

    def _library_name(self, value: Any) -> str:
        """Return the dotted name of a module, function, class or object of a library; otherwise nothing."""
        if issubclass(type(value), logging.Logger):
            return "logging.Logger"
        if variables := namespace(value):
            name = str(variables.get("__name__"))
            return name if self._plan.way(name) is TransferMode.LIBRARY else ""
        if issubclass(type(value), CODE):
            is_library = self._plan.way(module_of(value) or SCRIPT) is TransferMode.LIBRARY
            return f"{value.__module__}.{value.__qualname__}" if is_library else ""
        return library_name(value, self._plan.origins).replace(":", ".")


def top_level_calls(text: imports.ParsedModule) -> set[str]:
    """Return the names of the functions that a module's top level calls for their effects."""
    return {names_in(target)[-1] for node in _candidates(text.tree) for target in _targets(node)}
