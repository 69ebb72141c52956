"""Find the statements of a source text that may change a library, and choose those that a jail repeats.

A statement is a candidate if it assigns to a dotted name, or calls one for its effect. The spelling of the
name only chooses how the change is sent. `noria.functions.capture.analysis.changes` resolves the names, and
`noria.functions.capture.analysis.libraries` lists those that need neither sending nor a warning. A jail is
the process in which a native call runs.
"""

from __future__ import annotations

import ast
import re
import sys
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum
from functools import lru_cache
from typing import Final, NamedTuple

from noria.functions.capture.analysis.libraries import GETTERS
from noria.primitives.syntax import parse_quietly

SETTERS: Final = (
    r"set|set_\w+|seterr\w*|set(?:locale|context|firstweekday|recursionlimit|bufsize|attr)|\w*seed\w*"
    r"|(?:un)?register\w*|use|use_\w+|enable\w*|disable\w*|configure\w*|install\w*|patch\w*|add_type"
    r"|rc|rcdefaults|field_size_limit|tzset|putenv"
    r"|parse_config\w*|bind_parameter|DEFINE_\w+|add_\w*(?:constructor|representer|resolver)"
)
"""The usual names of functions that change their library."""
MUTATORS: Final = r"update|append|insert|extend|add|pop|remove|clear|setdefault"
"""The methods that change a container."""
CONTEXTS: Final = r"\w*context|printoptions|errstate|set|set_\w+"
"""The usual names of functions that change their library inside a ``with`` block."""
REGISTERS: Final = re.compile("register|configurable")
NEVER_REPEATED: Final = re.compile(
    r".*seed\w*|(os(?!\.environ)|sys(?!\.set)|multiprocessing|threading|atexit|signal|decimal)\..*|.*\.setLevel"
    r"|omegaconf\..*resolver"
)
"""The names that a jail never repeats. A call has its own seeds and process, and gets the others' values."""
PREPARES_PROCESS: Final = re.compile(
    r"logging\.(basicConfig|captureWarnings|addLevelName|config\..*|.*\.(addHandler|addFilter|propagate))"
    r"|warnings\.\w*filter\w*|os\.environ.*|copyreg\..*|signal\.signal"
)
"""The names that set up a process, such as its logging, and that a jail repeats with their module's import.
"""
HAS_EFFECTS: Final = re.compile(
    r"save|dump|show|plot|figure|close|to_|write|print|download|load|log|info|debug|warn|error|run|start"
    r"|(?<![a-z])main"
)
"""The names of functions that may do something outside their library, which must not happen twice."""


class StatementForm(Enum):
    """What a statement does with a dotted name."""

    CALL = "calls it, and drops the result"
    RESULT = "calls it, and assigns the result to a variable"
    BLOCK = "calls it, and enters the result with `with`"
    DECORATOR = "decorates a function or class with it"
    ASSIGNMENT = "assigns to it"
    MUTATION = "assigns to one of its items, or to a part of what it returns"


class RepeatPolicy(Enum):
    """When a jail runs a statement of a module's top level again."""

    NEVER = "never"
    WITH_THE_IMPORT = "if the call's code imports the module, because the statement prepares the process"
    AS_SETTER = "whenever the call uses the library"
    IF_PLAIN = "if the call reaches the module, and the statement cannot change its arguments"


class StatementTarget(NamedTuple):
    """The expression that a statement calls or changes.

    Attributes
    ----------
    stands_alone
        Whether it can run again without the rest of its statement or block.
    variable
        The name that gets the call's result.
    """

    node: ast.expr
    form: StatementForm
    stands_alone: bool = False
    variable: str = ""


@dataclass(frozen=True, slots=True)
class CandidateStatement:
    """A statement that changes a library if its first name turns out to refer to one."""

    path: tuple[str, ...]
    """The dotted name before its first call or item."""
    form: StatementForm
    is_spelled: bool
    """Whether it is an assignment, or calls a name that says that it sets something."""
    is_chained: bool
    """Whether it calls a method of what the dotted name gives, as ``lib.registry().add(1)`` does."""
    variable: str
    keys: tuple[str, ...] | None
    """The keys under which it stores something, if the name is a mapping. None if it computes them."""
    text: str
    """The statement without its arguments. They may be secret, and a warning may be logged."""
    line: int
    column: int
    last_line: int
    block_end: int
    """The last line of the ``with`` block to which the change is limited, or 0."""
    loop_line: int
    """The first line of the outermost loop around it, or 0."""
    function: str
    """The function around it. At the top level it is empty, or ``__main__`` under that condition."""


class ParsedStatements(NamedTuple):
    """The result of parsing one file or cell.

    It has the dotted name behind each imported name, the modules after ``import *``, and the statements.
    """

    imports: dict[str, tuple[str, ...]]
    starred: tuple[str, ...] = ()
    statements: tuple[CandidateStatement, ...] = ()


class _Scope(NamedTuple):
    """The function and the outermost loop around a node, and the parameters that hide globals there."""

    function: str = ""
    parameters: frozenset[str] = frozenset()
    loop_line: int = 0


@lru_cache(maxsize=1 << 12)
def read_statements(text: str) -> ParsedStatements:
    """Read a module or a notebook's cell."""
    try:
        tree = parse_quietly(text)
    except (SyntaxError, ValueError, RecursionError):
        return ParsedStatements({})
    imports: dict[str, tuple[str, ...]] = {}
    starred: list[str] = []
    statements: list[CandidateStatement] = []
    waiting: list[tuple[ast.AST, _Scope]] = [(tree, _Scope())]
    while waiting:
        node, scope = waiting.pop()
        for name, path in _imported(node):
            if name == "*":
                starred.append(".".join(path[:-1]))
            else:
                imports[name] = path
        statements += filter(None, (_statement(node, target, scope, text) for target in targets(node)))
        inner = _scope_inside(node, scope)
        waiting += [(one, inner) for one in ast.iter_child_nodes(node) if not isinstance(one, ast.expr)]
    return ParsedStatements(imports, tuple(starred), tuple(sorted(statements, key=lambda one: one.line)))


def targets(node: ast.AST) -> Iterator[StatementTarget]:
    """Yield what a statement calls or changes."""
    match node:
        case ast.Expr(ast.Call(ast.Name("setattr"), [owner, ast.Constant(str(name)), _])):
            yield StatementTarget(
                ast.copy_location(ast.Attribute(owner, name), owner), StatementForm.ASSIGNMENT
            )
        case ast.Expr(ast.Call() as call):
            yield StatementTarget(call, StatementForm.CALL, stands_alone=True)
        case ast.Expr(ast.ListComp(ast.Call() as call)):
            yield StatementTarget(call, StatementForm.CALL)
        case ast.With(
            [ast.withitem(ast.Call(ast.Attribute(_, "object"), [owner, ast.Constant(str(name)), *_]))]
        ):
            # `unittest.mock.patch.object`.
            yield StatementTarget(
                ast.copy_location(ast.Attribute(owner, name), owner), StatementForm.ASSIGNMENT
            )
        case ast.With(items):
            for item in items:
                variable = ast.unparse(item.optional_vars) if item.optional_vars else ""
                yield StatementTarget(item.context_expr, StatementForm.BLOCK, variable=variable)
        case ast.FunctionDef(decorator_list=decorators) | ast.ClassDef(decorator_list=decorators):
            yield from (
                StatementTarget(one, StatementForm.DECORATOR, _registers(one), node.name)
                for one in decorators
            )
        case ast.Assign(assigned, value):
            is_single = len(assigned) == 1
            if isinstance(value, ast.Call):
                variable = assigned[0].id if is_single and isinstance(assigned[0], ast.Name) else ""
                yield StatementTarget(
                    value, StatementForm.RESULT, bool(variable) and _registers(value), variable
                )
            yield from _assigned(assigned, stands_alone=is_single)
        case ast.Delete(assigned):
            yield from _assigned(assigned)
        case ast.AugAssign(target) | ast.AnnAssign(target):
            yield from _assigned([target])


def names_in(node: ast.expr) -> list[str]:
    """Return the names in an expression such as ``logging.getLogger().addHandler(handler)``."""
    match node:
        case ast.Attribute(value, name):
            return [*names_in(value), name]
        case ast.Call(value) | ast.Subscript(value):
            return names_in(value)
        case ast.Name(name):
            return [name]
    return [""]


def when_repeated(name: str, target: ast.expr) -> RepeatPolicy:
    """Choose when a jail repeats a target that stands alone. `name` is its full name in a library."""
    if PREPARES_PROCESS.fullmatch(name):
        return RepeatPolicy.WITH_THE_IMPORT
    if NEVER_REPEATED.fullmatch(name) or name in GETTERS:
        return RepeatPolicy.NEVER
    if isinstance(target, ast.Subscript):
        return RepeatPolicy.AS_SETTER
    if isinstance(target, ast.Attribute) and not REGISTERS.search(target.attr):
        # The call gets the present value of a plain dotted name.
        return RepeatPolicy.NEVER if _dotted(target) else RepeatPolicy.AS_SETTER
    last = name.rpartition(".")[2]
    is_mutation = re.fullmatch(MUTATORS, last) and name.count(".") > 1
    if is_mutation or REGISTERS.search(last) or re.fullmatch(SETTERS, last):
        return RepeatPolicy.AS_SETTER
    if name.partition(".")[0] in sys.stdlib_module_names or HAS_EFFECTS.search(last):
        return RepeatPolicy.NEVER
    return RepeatPolicy.IF_PLAIN


def _statement(node: ast.AST, target: StatementTarget, scope: _Scope, text: str) -> CandidateStatement | None:
    """Describe a target, unless it has no dotted name or the code wants the call's result."""
    form = target.form
    is_call = form not in (StatementForm.ASSIGNMENT, StatementForm.MUTATION)
    named = target.node.func if is_call and isinstance(target.node, ast.Call) else target.node
    path = _head(named)
    if not path or (is_call and path[0] in scope.parameters):
        return None
    is_chained = is_call and not _dotted(named)
    is_spelled = not is_call or (not is_chained and _is_spelled(form, path[-1]))
    if not is_spelled and not _may_be_for_effect(target, scope, text):
        return None
    shown = ".".join(path) + ("(...)" if is_call else " = ...")
    if is_chained:
        shown += f".{names_in(named)[-1]}(...)"
    is_block = isinstance(node, ast.With)
    return CandidateStatement(
        path,
        form,
        is_spelled,
        is_chained,
        target.variable,
        _keys(target.node),
        shown,
        target.node.lineno,
        target.node.col_offset,
        target.node.end_lineno or target.node.lineno,
        (getattr(node, "end_lineno", None) or 0) if is_block else 0,
        scope.loop_line,
        scope.function,
    )


def _is_spelled(form: StatementForm, name: str) -> bool:
    if form is StatementForm.CALL:
        return re.fullmatch(SETTERS, name) is not None
    if form is StatementForm.BLOCK:
        return re.fullmatch(CONTEXTS, name) is not None
    is_setter = form is StatementForm.RESULT and re.fullmatch(r"set_\w+|seterr|setlocale", name) is not None
    return is_setter or REGISTERS.search(name) is not None


def _may_be_for_effect(target: StatementTarget, scope: _Scope, text: str) -> bool:
    """Return False if the code uses what the call gives, as in ``grid = np.linspace(0, 1)``."""
    is_global = scope.function in ("", "__main__")
    if target.form is StatementForm.BLOCK:
        return not target.variable
    if target.form is StatementForm.RESULT and target.variable != "_":
        # A global whose name occurs only once in the file is never read there, so the call is for its effect.
        return is_global and bool(target.variable) and _word_counts(text)[target.variable] == 1
    return target.form is not StatementForm.DECORATOR or is_global


@lru_cache(maxsize=1)
def _word_counts(text: str) -> Counter[str]:
    return Counter(re.findall(r"\w+", text))


def _registers(node: ast.expr) -> bool:
    return REGISTERS.search(names_in(node)[-1]) is not None


def _keys(node: ast.expr) -> tuple[str, ...] | None:
    match node:
        case ast.Subscript(ctx=ast.Del()) | ast.Call(ast.Attribute(_, "pop" | "clear")):
            return ()
        case ast.Subscript(_, ast.Constant(str(key))):
            return (key,)
        case ast.Call(_, [ast.Constant(str(key)), _]):
            return (key,)
        case ast.Call(ast.Attribute(_, "update"), [], keywords) if all(one.arg for one in keywords):
            return tuple(str(one.arg) for one in keywords)
        case ast.Call(ast.Attribute(_, "update"), [ast.Dict(keys)], []):
            texts = [one.value for one in keys if isinstance(one, ast.Constant)]
            return tuple(map(str, texts)) if len(texts) == len(keys) else None
    return None


def _scope_inside(node: ast.AST, scope: _Scope) -> _Scope:
    match node:
        case ast.FunctionDef(name, arguments) | ast.AsyncFunctionDef(name, arguments):
            parameters = (*arguments.posonlyargs, *arguments.args, *arguments.kwonlyargs)
            return _Scope(name, scope.parameters.union(one.arg for one in parameters))
        case ast.If(ast.Compare(ast.Name("__name__"), [ast.Eq()])) if not scope.function:
            return scope._replace(function="__main__")
        case ast.For() | ast.While() if not scope.loop_line:
            return scope._replace(loop_line=node.lineno)
    return scope


def _imported(node: ast.AST) -> Iterator[tuple[str, tuple[str, ...]]]:
    match node:
        case ast.Import(aliases):
            for alias in aliases:
                path = tuple(alias.name.split("."))
                yield (alias.asname, path) if alias.asname else (path[0], path[:1])
        case ast.ImportFrom(str(module), aliases, 0):
            yield from ((alias.asname or alias.name, (*module.split("."), alias.name)) for alias in aliases)


def _assigned(assigned: list[ast.expr], *, stands_alone: bool = False) -> Iterator[StatementTarget]:
    for node in assigned:
        if isinstance(node, ast.Tuple):
            yield from _assigned(node.elts)
        elif isinstance(node, ast.Attribute | ast.Subscript):
            yield StatementTarget(
                node, StatementForm.ASSIGNMENT if _dotted(node) else StatementForm.MUTATION, stands_alone
            )


def _head(node: ast.expr) -> tuple[str, ...]:
    """Return the name before the first item or call: ``rcParams["font.size"]``, ``getcontext().prec``."""
    while not _dotted(node) and isinstance(node, ast.Subscript | ast.Attribute | ast.Call):
        node = node.func if isinstance(node, ast.Call) else node.value
    return _dotted(node)


def _dotted(node: ast.expr) -> tuple[str, ...]:
    """Return the parts of a dotted name, or nothing for another expression."""
    attributes: list[str] = []
    while isinstance(node, ast.Attribute):
        attributes.append(node.attr)
        node = node.value
    return (node.id, *reversed(attributes)) if isinstance(node, ast.Name) else ()
