"""The source of `results_guest` as units carry it: stripped and compressed.

The compressed file is committed, so every machine sends the same bytes. After a change, regenerate it::

    python -m noria.functions.preludes.results_text
"""

from __future__ import annotations

import ast
import zlib
from functools import cache
from pathlib import Path
from typing import Final

SOURCE: Final = Path(__file__).parents[2] / "work/carried/results_guest.py"
PACKED: Final = Path(__file__).with_suffix(".z")


@cache
def results_text() -> bytes:
    """Return the compressed text."""
    return PACKED.read_bytes()


def stripped(text: str) -> ast.Module:
    """Parse source and remove docstrings and function annotations."""
    tree = ast.parse(text)
    for node in ast.walk(tree):
        if isinstance(node, ast.Module | ast.FunctionDef):
            does = [one for one in node.body if not _is_text(one)]
            node.body = does or [ast.Pass()]
        if isinstance(node, ast.FunctionDef):
            node.returns = None
            for argument in node.args.args:
                argument.annotation = None
    return tree


def _is_text(statement: ast.stmt) -> bool:
    return isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant)


if __name__ == "__main__":
    PACKED.write_bytes(zlib.compress(ast.unparse(stripped(SOURCE.read_text("utf-8"))).encode(), 9))
