"""Recognises a gateway's function that was given as a computation, whose whole file would become public."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from typing import Final

from noria.oracle.sources.clock import code_that_runs
from noria.oracle.sources.document import SourceDocument
from noria.oracle.sources.doubts import Concern, SourceDoubt
from noria.primitives.syntax import parse_quietly

_OUTSIDE: Final = re.compile(
    r"urllib\.request\.(urlopen|urlretrieve|build_opener)|http\.client\.HTTPS?Connection"
    r"|socket\.(socket|create_connection)|asyncio\.open_connection|xmlrpc\.client\.ServerProxy"
    r"|subprocess\.(run|Popen|check_output|getoutput)|os\.popen"
)
"""These always fail in the sandbox. A computation cannot import other clients, such as ``httpx``, at all."""
_READERS: Final = re.compile(r"pandas\.read_\w+|numpy\.(loadtxt|genfromtxt)")
"""These also read from memory, so they count only in code that holds a URL."""


def outside_calls(source: SourceDocument) -> list[SourceDoubt]:
    """Return a warning if a computation's function can reach the network or another process."""
    computation = source.computation
    if computation is None or computation.function is None:
        return []
    try:
        running = code_that_runs(parse_quietly(computation.code), computation.function)
        found = [(line, name) for line, name in _full_names(running) if _OUTSIDE.fullmatch(name)]
        if _has_url(running):
            found += [
                (line, f"{name} with a URL")
                for line, name in _full_names(running)
                if _READERS.fullmatch(name)
            ]
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        return []  # The sandbox reports code that does not load.
    if not found:
        return []
    line, name = min(found)
    text = (
        f"line {line} of the code uses {name}, which a computation cannot do, and the whole file would be "
        "public for ever, with any key in it: for your own API, use `noria oracle gateway`"
    )
    # The function may catch the failure, or never take that branch. A script that publishes it must go on.
    return [SourceDoubt(Concern.SECRET, text, is_guess=True)]


def _has_url(module: ast.Module) -> bool:
    values = (node.value for node in ast.walk(module) if isinstance(node, ast.Constant))
    return any(isinstance(value, str) and value.startswith(("http://", "https://")) for value in values)


def _full_names(module: ast.Module) -> Iterator[tuple[int, str]]:
    """Yield the line and the full name of each name and attribute, with imports' aliases resolved."""
    imported: dict[str, str] = {}
    for node in ast.walk(module):
        if isinstance(node, ast.Import):
            imported |= {alias.asname: alias.name for alias in node.names if alias.asname}
        elif isinstance(node, ast.ImportFrom):
            imported |= {alias.asname or alias.name: f"{node.module}.{alias.name}" for alias in node.names}
    for node in ast.walk(module):
        if isinstance(node, ast.Name | ast.Attribute):
            first, dot, rest = ast.unparse(node).partition(".")
            yield node.lineno, imported.get(first, first) + dot + rest
