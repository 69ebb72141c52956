"""Finds code that takes the sandbox's fixed date for the present."""

from __future__ import annotations

import ast

from noria.functions.capture.analysis.clocks import reads_date_of_records
from noria.oracle.sources.document import SourceDocument
from noria.oracle.sources.doubts import Concern, SourceDoubt
from noria.primitives.syntax import parse_quietly


def frozen_clock(source: SourceDocument) -> list[SourceDoubt]:
    """Return a warning if the clock may reach the result of a source's function. The code does not run."""
    code: str | bytes
    if source.computation is None:
        function = source.function
        code = source.code
        remedy = "give the function the parameter `time`, which is the round's time in Unix seconds"
    else:
        function = source.computation.function
        code = source.computation.code
        remedy = "give the function a parameter such as `time`, and let the contract pass block.timestamp"
    if function is None:
        return []
    try:
        reads_clock = reads_date_of_records(code_that_runs(parse_quietly(code), function), "")
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        return []  # The sandbox reports code that does not load.
    text = f"the function reads the clock, but the sandbox's date is always 1 January 2026: {remedy}"
    return [SourceDoubt(Concern.CLOCK, text)] if reads_clock else []


def code_that_runs(module: ast.Module, function: str) -> ast.Module:
    """Leave out the file's own tests and other functions, which may use the clock without harm."""
    unused: dict[str, ast.stmt] = {}
    body: list[ast.stmt] = []
    for statement in module.body:
        if isinstance(statement, ast.If) and ast.unparse(statement.test) == "__name__ == '__main__'":
            body += statement.orelse
        elif (
            isinstance(statement, ast.FunctionDef)
            and statement.name != function
            and not statement.decorator_list
        ):
            unused[statement.name] = statement
        else:
            body.append(statement)
    names: list[ast.Name] = []
    for statement in body:  # The list grows by each function that its statements name.
        found = [node for node in ast.walk(statement) if isinstance(node, ast.Name)]
        body += [unused.pop(node.id) for node in found if node.id in unused]
        names += found
    running = ast.Module(body, [])
    if not any(map(_imports_time, ast.walk(running))):
        # Here `time` is the parameter or the class `datetime.time`, which the search would take for a clock.
        for node in names:
            node.id = "moment" if node.id == "time" else node.id
    return running


def _imports_time(node: ast.AST) -> bool:
    if isinstance(node, ast.Import):
        return any(alias.name == "time" for alias in node.names)
    return isinstance(node, ast.ImportFrom) and node.module == "time"
