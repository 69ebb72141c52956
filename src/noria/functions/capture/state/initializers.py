"""Warn of an initializer that sets a seed. A pool runs it once in a worker, and the sandbox in each unit."""

from __future__ import annotations

import ast
from typing import Final

from noria.functions.capture.analysis.warnings import SEEDERS, callee
from noria.functions.capture.state.survey import CaptureSummary
from noria.primitives.syntax import parse_quietly

SEEDS: Final = (
    "the initializer sets a seed and runs again in each unit, so calls may draw the same numbers: "
    "leave the seed out, and pass seed= to the executor"
)


def warn_of_seeds(summary: CaptureSummary) -> None:
    """Warn if the initializer seeds a generator that outlives it."""
    setup = summary.graph.options.setup
    name = getattr(setup.initializer, "__name__", "")
    trees = (parse_quietly(one.text) for one in summary.sources if one.is_users and one.uses.name == name)
    if (name == "seed" and setup.initargs) or any(map(_keeps_seed, trees)):
        summary.graph.notices[SEEDS] = None


def _keeps_seed(function: ast.AST) -> bool:
    nodes = list(ast.walk(function))
    kept = {name for node in nodes if isinstance(node, ast.Global) for name in node.names}
    for node in nodes:
        match node:
            case ast.Call(_, [_, *_]) if callee(node) == "seed":
                return True
            case ast.Assign([ast.Name(name)], ast.Call() as call) if name in kept and callee(call) in SEEDERS:
                if call.args or call.keywords:
                    return True
    return False
