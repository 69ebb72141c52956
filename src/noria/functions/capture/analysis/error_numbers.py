"""Find code that treats a system error's number as a plain integer. The sandbox has WASI's numbers.

Exceptions are translated on their way, but nothing marks an integer or a text as holding such a number.
"""

from __future__ import annotations

import ast
import builtins
import errno
import os
import re
from collections.abc import Iterator, Mapping
from typing import Final

NAMES: Final = frozenset(name for name in vars(errno) if name.startswith("E"))
BUILTIN_ERRORS: Final = frozenset(
    name for name, one in vars(builtins).items() if type(one) is type and issubclass(one, OSError)
)
OTHER_ERRORS: Final = frozenset(vars(builtins)) - BUILTIN_ERRORS - {"Exception", "BaseException"}
"""A handler that names only these builtins catches no system error."""
FORMATTERS: Final = re.compile(r"str|repr|ascii|(.*\.)?format(_exception(_only)?)?", re.DOTALL)
NOT_RESULTS: Final = re.compile(r"print|type|isinstance|.*\.(debug|info|warn|warning|error|exception)")
"""Functions that take an error to the log, or read only its class."""
MESSAGES: Final = {os.strerror(number).encode(): number for number in errno.errorcode}
ERROR_TEXT: Final = rb"Err(?:no |or\()(\d{1,3})(?:\] |, ')(%s)" % b"|".join(
    map(re.escape, sorted(MESSAGES, reverse=True))
)
"""The number and message in the `str` or `repr` of a system error."""


def exposed_numbers(nodes: list[ast.AST]) -> list[ast.expr]:
    """Return the numbers that code uses other than to compare them, to name them, or to make an error."""
    return _uses(nodes)[0]


def exposed_errors(nodes: list[ast.AST]) -> list[ast.expr]:
    """Return the expressions whose `args` would expose a number in that way if they were system errors."""
    reads = [node for node in nodes if isinstance(node, ast.Attribute) and _is_arguments(node)]
    harmless = _uses(nodes)[1] if reads else set()
    for node in nodes if reads else ():
        match node:
            case ast.Subscript(owner, index):
                if node in harmless or ast.unparse(index) in ("1", "-1", "1:"):
                    harmless.add(owner)
            case ast.Raise(ast.Call(_, [ast.Starred(owner), *_])) | ast.Call(ast.Name("len"), [owner]):
                harmless.add(owner)
            case ast.If(owner) | ast.IfExp(owner) | ast.BoolOp(ast.And(), [owner, *_]):
                harmless.add(owner)
    return [node.value for node in reads if node not in harmless]


def formatted_errors(parents: Mapping[ast.AST, ast.AST], *, is_shared: bool) -> Iterator[ast.expr]:
    """Yield the caught errors that become texts, or every such variable if errors pass between functions."""
    caught = _caught(parents)
    for node, user in parents.items() if caught or is_shared else ():
        is_variable = is_shared and isinstance(node, ast.Name | ast.Attribute | ast.Subscript)
        if isinstance(node, ast.expr) and (is_variable or node in caught):
            match parents[user] if isinstance(user, ast.Tuple | ast.keyword) else user:
                case ast.FormattedValue(_, -1, ast.JoinedStr()):
                    continue
                case ast.FormattedValue() | ast.BinOp(ast.Constant(str()), ast.Mod()):
                    pass
                case ast.Call(called) if called is not node and FORMATTERS.fullmatch(ast.unparse(called)):
                    pass
                case _:
                    continue
            if _may_be_result(node, parents):
                yield node


def passes_error(parents: Mapping[ast.AST, ast.AST]) -> bool:
    """Return whether a caught error may reach another variable or function."""
    passed = _caught(parents).difference(formatted_errors(parents, is_shared=False))
    return any(not isinstance(parents[one], ast.Attribute) and _may_be_result(one, parents) for one in passed)


def has_foreign_text(data: bytes) -> bool:
    """Return whether an encoded result has the text of a system error with a number that is not local."""
    found = re.finditer(ERROR_TEXT, data) if b"Err" in data else ()
    return any(int(text[1]) != MESSAGES[text[2]] for text in found)


def _caught(parents: Mapping[ast.AST, ast.AST]) -> set[ast.AST]:
    """Return the uses of the variables of handlers that may catch a system error."""
    return {
        node
        for handler in parents
        if isinstance(handler, ast.ExceptHandler) and handler.name
        if not OTHER_ERRORS.issuperset(map(ast.unparse, getattr(handler.type, "elts", [handler.type])))
        for node in ast.walk(handler)
        if isinstance(node, ast.Name) and node.id == handler.name
    }


def _may_be_result(node: ast.AST, parents: Mapping[ast.AST, ast.AST]) -> bool:
    """Whether a value is used other than in a log or a raised error, which `has_foreign_text` searches."""
    while not isinstance(node := parents[node], ast.stmt):
        if isinstance(node, ast.Call) and NOT_RESULTS.fullmatch(ast.unparse(node.func)):
            return False
    return not isinstance(node, ast.Raise)


def _uses(nodes: list[ast.AST]) -> tuple[list[ast.expr], set[ast.AST]]:
    """Return the exposed numbers, and the nodes at which a number would be harmless."""
    variables = {
        alias.asname or alias.name
        for node in nodes
        if isinstance(node, ast.ImportFrom) and node.module == "errno"
        for alias in node.names
        if alias.name in NAMES
    }

    def is_number(node: ast.AST) -> bool:
        match node:
            case ast.Attribute(ast.Name("self")):
                return False
            case ast.Attribute(_, name, ast.Load()):
                return name == "errno" or name in NAMES
            case ast.Call(ast.Name("getattr"), [ast.Name("errno"), *_] | [_, ast.Constant("errno"), *_]):
                return True
            case ast.Name(name, ast.Load()):
                return name in variables
            case ast.Tuple([_, *_] as items) | ast.List([_, *_] as items) | ast.Set(items):
                return all(map(is_number, items))
        return False

    harmless: set[ast.AST] = set()
    for node in nodes:
        match node:
            case ast.Assign([ast.Name(name)], value) if is_number(value):
                variables.add(name)
                harmless.update(ast.walk(value))
    looked_up: list[ast.expr] = []
    for node in nodes:
        match node:
            case ast.Compare(left, _, right) if all(
                is_number(one) or _is_none(one) or _is_first_argument(one) for one in (left, *right)
            ):
                harmless.update(ast.walk(node))
            case ast.Match(subject, cases) if is_number(subject):
                parts = [one for case in cases for one in ast.walk(case.pattern)]
                if all(is_number(one.value) for one in parts if isinstance(one, ast.MatchValue)):
                    harmless.update([subject, *parts])
            case ast.Call(ast.Name(name), [_, _, *_] as given) if name in BUILTIN_ERRORS:
                # The number and the system's message are both translated.
                harmless.update(given[:2] if isinstance(given[1], ast.Call) else given[:1])
            case (
                ast.Subscript(ast.Name("errorcode") | ast.Attribute(_, "errorcode"), number)
                | ast.Call(ast.Attribute(ast.Attribute(_, "errorcode"), "get"), [number, *_])
                | ast.Call(ast.Attribute(ast.Name("os"), "strerror"), [number])
            ):
                if node not in harmless:
                    looked_up.append(number)
                harmless.add(number)
            case ast.Attribute(owner):
                harmless.add(owner)
    foreign = [one for one in looked_up if not (is_number(one) or _is_first_argument(one))]
    numbers = (one for one in nodes if isinstance(one, ast.expr) and is_number(one) and one not in harmless)
    return [*foreign, *numbers], harmless


def _is_arguments(node: ast.AST) -> bool:
    match node:
        case ast.Attribute(ast.Name("self")):
            return False
    return isinstance(node, ast.Attribute) and node.attr == "args" and isinstance(node.ctx, ast.Load)


def _is_first_argument(node: ast.AST) -> bool:
    return isinstance(node, ast.Subscript) and _is_arguments(node.value) and ast.unparse(node.slice) == "0"


def _is_none(node: ast.AST) -> bool:
    return isinstance(node, ast.Constant) and node.value is None
