"""Send by name the values whose numbers or bits differ between this machine and a miner."""

from __future__ import annotations

import sys
from typing import Any, Final

from noria.functions.capture.source import imported_names
from noria.native.bootstrap import systems
from noria.primitives.system import is_linux

CONSTANTS: Final = ("errno", "fcntl", "mmap", "os", "resource", "select", "signal", "socket", "termios")
"""The modules whose integers are the system's."""


def reduce_system_value(value: Any) -> tuple[Any, ...] | None:
    """Return how a miner rebuilds a value that depends on the system; None for any other."""
    return systems.reduce_long_double(value) or (None if is_linux() else systems.reduce_by_name(value))


def constant_name(variables: dict[str, Any], name: str) -> tuple[str, str] | None:
    """Return the module and name of a variable that a line such as ``from os import O_CREAT`` has bound."""
    value = variables[name]
    if type(value) is not int or is_linux():
        return None
    file = variables.get("__file__")
    imported = imported_names(file, variables) if isinstance(file, str) else {}
    # A notebook has no file, and a star hides the names.
    module, attribute = imported.get(name, ("errno", name))
    if module in CONSTANTS and getattr(sys.modules.get(module), attribute, None) == value:
        return module, attribute
    return None
