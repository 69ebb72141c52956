"""Read which modules a script imports before it does anything else."""

from __future__ import annotations

import ast

from noria.native.dependencies.imports import read_quietly
from noria.native.image.origins import SCRIPT


def opening_imports() -> frozenset[str]:
    """Return the top-level modules of the imports with which the script begins; none in a notebook.

    Unlike `sys.modules`, they do not depend on timing, or on which calls have run.
    """
    text = read_quietly(SCRIPT)
    if text is None:
        return frozenset()
    start = 0 if ast.get_docstring(text.tree) is None else 1
    names: list[str] = []
    for statement in text.tree.body[start:]:
        if isinstance(statement, ast.Import):
            names += [alias.name for alias in statement.names]
        elif not isinstance(statement, ast.ImportFrom):
            break
        elif statement.module and not statement.level:
            names.append(statement.module)
    return frozenset(name.partition(".")[0] for name in names)
