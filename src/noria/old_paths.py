"""Keeps the module paths and names of earlier releases importable.

Each row of ``old_paths.txt`` holds an old path and today's. A package's row also covers its modules. Both
paths give the same module object. If a module became a package, or was split into the several modules of its
row, the old path supplies their names at first use.

Each row of ``old_names.txt`` holds a module under today's path, and the names that have left it. Such a name
is written ``name=module``, or ``name=module:new_name``.
"""

from __future__ import annotations

import os
import sys
from functools import partial
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import find_spec
from types import ModuleType
from typing import Any, Final


def _rows(file: str) -> list[list[str]]:
    # Every worker process imports this module, and pathlib would delay its start.
    with open(os.path.join(os.path.dirname(__file__), file), encoding="ascii") as rows:  # noqa: PTH118, PTH120, PTH123
        return [row.split() for row in rows]


MOVED: Final = {f"noria.{old}": [f"noria.{each}" for each in new] for old, *new in _rows("old_paths.txt")}
FORMER_NAMES: Final = {f"noria.{module}": names for module, *names in _rows("old_names.txt")}


def new_path(name: str) -> str | None:
    """Return today's path of a module that has moved."""
    if name in MOVED:
        return MOVED[name][0]
    package, _, module = name.rpartition(".")
    if package not in MOVED or MOVED[package][0].startswith(f"{package}."):
        return None
    return f"{MOVED[package][0]}.{module}"


class OldPaths:
    """The import system's finder for moved modules."""

    @staticmethod
    def find_spec(name: str, path: Any, target: ModuleType | None = None) -> ModuleSpec | None:
        """Return the specification of a moved module, or None for any other."""
        new = new_path(name)
        if new is None:
            return _with_former_names(name, path) if name in FORMER_NAMES else None
        if new.startswith(f"{name}."):
            return _with_former_names(name, path)
        found = find_spec(new)
        if found is None or found.origin is None:
            return None
        return ModuleSpec(name, _Alias(name, found.origin), origin=found.origin)


def _with_former_names(name: str, path: Any) -> ModuleSpec | None:
    found = PathFinder.find_spec(name, path)
    if found and found.origin:
        found.loader = _FormerModule(name, found.origin)
    return found


class _Alias(SourceFileLoader):
    """Imports the new module in place of the old one. ``python -m`` runs the new file."""

    def exec_module(self, module: ModuleType) -> None:
        if len(MOVED.get(self.name, ())) > 1:
            vars(module)["__getattr__"] = partial(_look_up, module)
        else:
            sys.modules[self.name] = import_module(str(new_path(self.name)))


class _FormerModule(SourceFileLoader):
    """Loads a module that has lost names, or a package that has replaced a module."""

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        vars(module)["__getattr__"] = partial(_look_up, module)


def _look_up(old: ModuleType, name: str) -> Any:
    """Return a name from the modules that have replaced `old`. A package's own modules come first."""
    former = dict(each.split("=") for each in FORMER_NAMES.get(old.__name__, ()))
    if name in former:
        module, _, new_name = former[name].partition(":")
        return getattr(import_module(f"noria.{module}"), new_name or name)
    homes = map(import_module, MOVED.get(old.__name__, ()))
    if name == "__all__":
        names = [each for home in (old, *homes) for each in vars(home) if not each.startswith("_")]
        return [*names, *former]
    folders = vars(old).get("__path__", [])
    if not name.startswith("__") and not PathFinder.find_spec(f"{old.__name__}.{name}", folders):
        for home in homes:
            if hasattr(home, name):
                return getattr(home, name)
    raise AttributeError(f"module {old.__name__!r} has no attribute {name!r}")
