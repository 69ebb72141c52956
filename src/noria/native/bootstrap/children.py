"""The module ``sitecustomize`` of the Python processes that a call starts without forking.

The workers of joblib and of `multiprocessing` look up the user's functions by name. The first such lookup
loads the call's image. Until then this module imports nothing, so that other programs start as usual.
"""

from __future__ import annotations

import sys

NAMES = "/.home/.noria-modules/names"


class FirstImport:
    """A finder and loader for the first import of one of the user's modules."""

    def __init__(self, names: list[str]) -> None:
        self._names = names

    def find_spec(self, name: str, *_: object) -> object:  # noqa: D102
        if name not in self._names:
            return None
        self._load()
        from importlib.machinery import ModuleSpec

        if name not in sys.modules:
            from importlib.util import find_spec

            return find_spec(name)
        self._module = sys.modules.pop(name)
        return ModuleSpec(name, self)  # type: ignore[arg-type]

    def create_module(self, spec: object) -> None:  # noqa: D102
        return None

    def exec_module(self, module: object) -> None:  # noqa: D102
        sys.modules[self._module.__name__] = self._module

    def script_variable(self, name: str) -> object:
        """Return a variable of the user's script, which the process's own script lacks."""
        if name.startswith("__") or "multiprocessing" not in sys.modules:
            raise AttributeError(name)
        own = sys.modules["__main__"]
        self._load()
        if sys.modules["__main__"] is own:
            raise AttributeError(name)
        return getattr(sys.modules["__main__"], name)

    def _load(self) -> None:
        finders: list[object] = sys.meta_path  # type: ignore[assignment]
        if self in finders:
            finders.remove(self)
            __import__("noria_kit").load_in_child()


def install() -> None:
    """Wait for the first lookup."""
    try:
        with open(NAMES) as file:  # noqa: PTH123
            finder = FirstImport(file.read().split())
    except FileNotFoundError:
        return
    sys.meta_path.insert(0, finder)  # type: ignore[arg-type]
    vars(sys.modules["__main__"])["__getattr__"] = finder.script_variable


if __name__ == "sitecustomize":
    install()
