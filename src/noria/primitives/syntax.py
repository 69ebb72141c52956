"""Parse Python source without warnings, from any thread."""

from __future__ import annotations

import ast
import os
import re
import threading
import warnings
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from types import CodeType
from typing import Any, Final

_FILE: Final = "<parsed by noria>"
_FILTER: Final = ("ignore", None, Warning, re.compile(_FILE), 0)
_LOCK: Final = threading.RLock()
"""Python 3.11 raises `SystemError` if another thread parses while a finaliser interrupts a parse."""
os.register_at_fork(before=_LOCK.acquire, after_in_parent=_LOCK.release, after_in_child=_LOCK.release)


def parse_quietly(source: str | bytes) -> ast.Module:
    """Parse source whose warnings, such as invalid escapes, the sandbox reports when it runs it."""
    with _quietly():
        return ast.parse(source, _FILE)


def compile_quietly(tree: ast.Module) -> CodeType:
    """Compile a module in order to read its bytecode."""
    with _quietly():
        return compile(tree, _FILE, "exec", dont_inherit=True)


@contextmanager
def _quietly() -> Iterator[None]:
    # `catch_warnings` swaps the filters of all threads. Overlapping uses leave "ignore" in force.
    filters: Any = warnings.filters
    filters.insert(0, _FILTER)
    try:
        with _LOCK:
            yield
    finally:
        with suppress(ValueError):  # Another thread has reset the filters.
            filters.remove(_FILTER)
