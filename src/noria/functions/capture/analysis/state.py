"""Find the state that a function's source reads without naming one of its own globals."""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Final

from noria.functions.capture.analysis.warnings import EVALUATORS, callee, name_of


class CodeBehaviour(Enum):
    """Something that a function's code does, because of which a call may need more than its globals."""

    ARGUMENTS = "reads sys.argv"
    PARSES = "parses the command line"
    MAY_PARSE = "parses a list that may be None, which stands for the command line"
    ANY_VARIABLE = "reads environment variables whose names it computes"
    ATTRIBUTE = "computes the name of an attribute"
    LISTING = "lists the attributes of an object"
    GLOBAL = "computes the name of a global"
    IMPORT = "imports a module without a statement"
    CATCHES = "goes on after a failed lookup"
    FORMATS = "turns values into text"
    RECURSES = "calls itself"


PARSERS: Final = frozenset(
    {"parse_args", "parse_known_args", "parse_intermixed_args", "parse_known_intermixed_args"}
)
ENVIRONMENT: Final = frozenset({"environ", "environb", "getenv", "getenvb"})
READS_VARIABLES: Final = frozenset({"expandvars", "expanduser", "getuser", "home"})
FORMATTERS: Final = frozenset(
    {"str", "repr", "print", "format", "array2string", "array_str", "array_repr", "get_printoptions"}
    | {"to_string", "to_html", "to_latex", "to_markdown", "get_option", "options", "info", "_repr_html_"}
)
TEXT_MAX: Final = 200


@dataclass(frozen=True, slots=True)
class ImplicitReads:
    """The state that a function may read beyond the globals that it names."""

    behaviours: frozenset[CodeBehaviour] = frozenset()
    variables: frozenset[str] = frozenset()
    """The environment variables that it names."""
    texts: frozenset[str] = frozenset()
    """Its short strings, from which it may compute a name."""


def reads_of(function: ast.AST) -> ImplicitReads:
    """Analyse a function's syntax tree."""
    parents = {child: node for node in ast.walk(function) for child in ast.iter_child_nodes(node)}
    behaviours = {one for node in parents for one in _behaviours(node, parents[node])}
    if getattr(function, "name", "") in map(callee, parents):
        behaviours.add(CodeBehaviour.RECURSES)
    variables = {_variable(node, parents) for node in parents if name_of(node) in ENVIRONMENT}
    if None in variables:
        behaviours.add(CodeBehaviour.ANY_VARIABLE)
    constants = (node.value for node in parents if isinstance(node, ast.Constant))
    return ImplicitReads(
        frozenset(behaviours),
        frozenset(filter(None, variables)),
        frozenset(text for text in constants if isinstance(text, str) and len(text) <= TEXT_MAX),
    )


def _variable(node: ast.AST, parents: dict[ast.AST, ast.AST]) -> str | None:
    """Return the variable that a use of the environment reads: empty for none, and None if it is computed."""
    match user := parents[node]:
        # A copy that is read at once gives away only that variable.
        case ast.Call(ast.Name("dict"), [_], []):
            return _variable(user, parents)
        case ast.Attribute(_, "copy"):
            return _variable(parents[user], parents) if isinstance(parents[user], ast.Call) else None
    if isinstance(user, ast.Attribute) and user.attr in ("get", "setdefault", "pop", "update"):
        user = parents[user]
    match user:
        case ast.Subscript(_, _, ast.Store()) | ast.Call(ast.Attribute(_, "update")):
            return ""
        case (
            ast.Subscript(_, ast.Constant(str(name)))
            | ast.Call(_, [ast.Constant(str(name)), *_])
            | ast.Compare(ast.Constant(str(name)))
        ) if node not in getattr(user, "args", ()):
            return name
    return None


def _behaviours(node: ast.AST, parent: ast.AST) -> Iterator[CodeBehaviour]:
    match node:
        case ast.Attribute(ast.Name(owner), "argv" | "orig_argv", ast.Load()) if owner.endswith("sys"):
            yield CodeBehaviour.ARGUMENTS
        case ast.alias("argv") | ast.Call(ast.Name("getattr"), [ast.Name("sys"), ast.Constant("argv"), *_]):
            yield CodeBehaviour.ARGUMENTS
        case ast.alias(name, str()) if name in ENVIRONMENT:
            yield CodeBehaviour.ANY_VARIABLE
        case ast.Attribute(ast.Name("sys"), "modules") if not _needs_no_sent_module(parent):
            yield CodeBehaviour.IMPORT
        case ast.Attribute(owner, "__dict__") if name_of(owner) != "self":
            yield CodeBehaviour.LISTING
        case ast.Subscript(ast.Call(ast.Name("globals")), key, ast.Load()) if not _is_text(key):
            yield CodeBehaviour.GLOBAL
        case ast.ExceptHandler() | ast.Name("suppress") | ast.Attribute(_, "suppress"):
            yield CodeBehaviour.CATCHES
        case ast.FormattedValue() | ast.BinOp(ast.Constant(str()), ast.Mod()):
            yield CodeBehaviour.FORMATS
        case ast.Call():
            yield from _call_behaviours(node)
    if name_of(node) in FORMATTERS:
        yield CodeBehaviour.FORMATS


def _call_behaviours(call: ast.Call) -> Iterator[CodeBehaviour]:
    name = callee(call)
    given = call.args
    is_builtin = isinstance(call.func, ast.Name)
    if name in PARSERS:
        words = [*given[:1], *(one.value for one in call.keywords if one.arg == "args")]
        if not words or isinstance(words[0], ast.Constant):
            yield CodeBehaviour.PARSES
        elif isinstance(words[0], ast.Name | ast.Attribute | ast.Starred | ast.BoolOp | ast.IfExp):
            yield CodeBehaviour.MAY_PARSE
    elif name in READS_VARIABLES:
        yield CodeBehaviour.ANY_VARIABLE
    elif name in ("getattr", "hasattr") and len(given) > 1 and not _is_text(given[1]):
        yield CodeBehaviour.ATTRIBUTE
        if name == "hasattr" or len(given) > 2:
            yield CodeBehaviour.CATCHES
    elif name in ("attrgetter", "methodcaller"):
        yield CodeBehaviour.ATTRIBUTE
    elif name in ("vars", "dir", "getmembers") and given and name_of(given[0]) != "self":
        yield CodeBehaviour.LISTING
    elif name in EVALUATORS and is_builtin and given and not _is_text(given[0]):
        if len(given) == 1 or "globals" in map(callee, given):
            yield CodeBehaviour.GLOBAL
    elif name in ("import_module", "__import__") and not (given and _is_standard(given[0])):
        yield CodeBehaviour.IMPORT


def _is_text(node: ast.AST) -> bool:
    return isinstance(node, ast.Constant)


def _is_standard(node: ast.AST) -> bool:
    """Whether a node is the name of a module that every sandbox has."""
    name = node.value if isinstance(node, ast.Constant) else None
    return isinstance(name, str) and (
        name.partition(".")[0] in sys.stdlib_module_names or name[:6] == "noria_"
    )


def _needs_no_sent_module(user: ast.AST) -> bool:
    """Whether a use of `sys.modules` asks for the function's own module, or for one of the runtime."""
    match user:
        case ast.Subscript(_, key) | ast.Compare(key):
            return _is_standard(key) or name_of(key) == "__name__"
    return False
