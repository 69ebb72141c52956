"""The start-up's script. The runtime imports only from its memory, so this adds imports from files."""

import sys
from importlib import import_module
from importlib.machinery import FileFinder, PathFinder, SourceFileLoader
from types import ModuleType


class Finder(FileFinder):
    """Lists no folder, because each new file in a listed folder would cause another start-up."""

    def _fill_cache(self) -> None:
        self._path_cache = self

    def __contains__(self, name: str) -> bool:
        return True


if sys.platform == "wasi":
    sys.meta_path.append(PathFinder)
    sys.path_hooks[:] = [Finder.path_hook((SourceFileLoader, [".py"]))]
    sys.path[:] = ["/app", "/packages"]
    sys.modules["noria_adapter"] = ModuleType("noria_adapter")
    sys.modules["noria_adapter"].__path__ = ["/noria/adapter"]
    import_module("noria_adapter.main").start()
