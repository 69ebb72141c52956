"""Warn of an initializer's fixed seed. A pool's worker keeps it, but a jail seeds each unit anew."""

from __future__ import annotations

import ast
import inspect
import pkgutil
import sys
import textwrap
from collections.abc import Collection, Iterator, Sequence
from functools import lru_cache, partial
from types import CodeType, FunctionType

from noria.functions.capture.analysis.changes import SEED_REMEDY, ChangeKind, written_changes
from noria.functions.capture.analysis.libraries import SEEDS
from noria.primitives.syntax import parse_quietly


def seed_warnings(initializer: object, arguments: Sequence[object], used: Collection[str]) -> Iterator[str]:
    """Yield a warning for each generator of the `used` libraries that the initializer gives a fixed seed."""
    while type(initializer) is partial:
        arguments = (*initializer.args, *initializer.keywords.values(), *arguments)
        initializer = initializer.func
    has_seed = any(one is not None for one in arguments)
    names = {name for name in SEEDS if has_seed and _is_named(initializer, name)}
    if type(initializer) is FunctionType:
        names.update(
            change.name
            for change in written_changes(used)
            if change.verdict is ChangeKind.SEED
            and vars(change.home) is initializer.__globals__
            and change.statement.line in _lines_of_fixed_calls(initializer.__code__)
            and change.statement.function == initializer.__name__
        )
    for name in sorted(names):
        yield f"the initializer's seed for {name} has no effect: {SEED_REMEDY}"


def _is_named(value: object, name: str) -> bool:
    return name.rpartition(".")[0] in sys.modules and pkgutil.resolve_name(name) is value


@lru_cache(maxsize=64)
def _lines_of_fixed_calls(code: CodeType) -> frozenset[int]:
    """Return the lines of a function's calls whose arguments it does not compute.

    A computed seed usually comes from the process id or the clock. It only makes the workers differ, as a
    jail does anyway.
    """
    try:
        lines, first = inspect.getsourcelines(code)
        nodes = list(ast.walk(parse_quietly(textwrap.dedent("".join(lines)))))
    except (OSError, SyntaxError):
        return frozenset()
    assigned = {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}

    def varies(node: ast.AST) -> bool:
        match node:
            case ast.Call() | ast.Constant(None):
                return True
            case ast.Name(name):
                return name in assigned
        return any(map(varies, ast.iter_child_nodes(node)))

    calls = (node for node in nodes if isinstance(node, ast.Call) and (node.args or node.keywords))
    return frozenset(
        first + call.lineno - 1 for call in calls if not any(map(varies, [*call.args, *call.keywords]))
    )
