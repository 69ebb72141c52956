"""Import the user's own modules from their source, and stand in for the parts of Noria that a jail lacks."""

from __future__ import annotations

import linecache
import pickle
import sys
from contextlib import suppress
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, NamedTuple


class Source(NamedTuple):
    """One of the user's modules."""

    file: str
    is_package: bool
    text: str
    data: dict[str, bytes]
    """The pickles of its variables, which the user's program may have changed since the import."""


class OwnModules:
    """A finder and loader for ``sys.meta_path``."""

    def __init__(self) -> None:
        self.sources: dict[str, Source] = {}
        self._loaded: dict[str, Source] = {}

    def replace(self, sources: dict[str, Source]) -> None:
        """Serve these modules. Those of earlier calls stay imported only if none has changed."""
        self.sources = sources
        if any(sources.get(name) != source for name, source in self._loaded.items()):
            while self._loaded:
                sys.modules.pop(self._loaded.popitem()[0], None)

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:  # noqa: D102
        source: Any = self.sources.get(name)
        loader: Any = self
        return source and ModuleSpec(name, loader, origin=source.file, is_package=source.is_package)

    def create_module(self, spec: ModuleSpec) -> None:  # noqa: D102
        return None

    def exec_module(self, module: ModuleType) -> None:  # noqa: D102
        source = self._loaded[module.__name__] = self.sources[module.__name__]
        module.__file__ = source.file
        show_lines(source.file, source.text.splitlines(keepends=True))
        exec(compile(source.text, source.file, "exec", dont_inherit=True), vars(module))
        for path, data in source.data.items():
            kind, _, name = path.rpartition(".")
            _update(getattr(module, kind) if kind else module, name, data)


class AbsentNoria(OwnModules):
    """Lets a module that also creates the executor run its ``import noria``."""

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:  # noqa: D102
        loader: Any = self
        return ModuleSpec(name, loader, is_package=True) if name.startswith("noria.") else None

    def exec_module(self, module: ModuleType) -> None:  # noqa: D102
        def refuse(*_: object, **__: object) -> None:
            raise RuntimeError("a call cannot use Noria itself: create executors only in the main program")

        def absent(name: str) -> type:
            if name.startswith("_"):
                raise AttributeError(name)
            members = {"__init__": refuse, "__class_getitem__": classmethod(lambda kind, _: kind)}
            return type(name, (Exception,), members)

        vars(module)["__getattr__"] = absent


def _update(owner: object, name: str, data: bytes) -> None:
    """Give a variable the client's value. An unchanged value keeps its identity."""
    old = vars(owner).get(name)
    with suppress(Exception):
        if name in vars(owner) and pickle.dumps(old, 5) == data:
            return
    setattr(owner, name, pickle.loads(data))


def show_lines(file: str, lines: list[str]) -> None:
    """Give tracebacks the text of a file that exists only on the client."""
    linecache.cache[file] = (0, None, lines, file)
