"""The image of the user's modules in this process: a stack of layers, each of which is one pickle.

A *kept* layer holds variables of the user's modules. It stays while calls bring the same bytes, as a pool's
worker keeps its modules. A *passing* layer holds the script's variables, and lasts for one call. A layer's
pickle may refer to every object of the layers below it.
"""

from __future__ import annotations

import io
import pickle
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from noria.native.kit import copies
from noria.native.kit.copies import SCRIPT, Changes, namespace
from noria.native.kit.modules import MODULES

_REMEMBER: Final = pickle.NONE + pickle.BINPERSID + pickle.MEMOIZE + pickle.POP


@dataclass(slots=True)
class _Layer:
    data: bytes | None
    """The pickle of a kept layer."""
    objects: list[Any]
    """The memo of its unpickler, which begins with the objects of the layers below."""
    code: list[Any]


class _Unpickler(pickle.Unpickler):
    """Continues the memo of other unpicklers. A persistent id is None for the next of their objects."""

    def __init__(self, data: bytes, objects: list[Any]) -> None:
        super().__init__(io.BytesIO(_REMEMBER * len(objects) + data if objects else data))
        self._objects: Iterator[Any] = iter(objects)

    def persistent_load(self, key: str | None) -> Any:
        return next(self._objects) if key is None else key


class Layers:
    """The loaded layers."""

    def __init__(self) -> None:
        self._layers: list[_Layer] = []
        self._script_names: set[str] = set()
        self.clear()

    @property
    def code(self) -> list[Any]:
        """The functions and classes of all layers, in the order in which the client has numbered them."""
        return [one for layer in self._layers for one in layer.code]

    def clear(self) -> None:
        """Remove all of the user's modules."""
        self._drop(0)
        # This layer stands for the modules that calls import from their source.
        self._layers.append(_Layer(b"", [], []))
        copies.changes.append(Changes())

    def keep(self, kept: list[bytes]) -> int:
        """Remove all layers except the first of these, and return how many of them are loaded."""
        count = 0
        for layer, data in zip(self._layers[1:], kept, strict=False):
            if layer.data != data:
                break
            count += 1
        self._drop(count + 1)
        script = sys.modules[SCRIPT]
        if type(script) is copies.Copy:
            for name in namespace(script).keys() - self._script_names:
                del namespace(script)[name]
        return count

    def load(self, data: bytes, *, is_kept: bool) -> bool:
        """Add a layer, and return whether that has changed a library."""
        self._assign_sources()
        unpickler = _Unpickler(data, self._layers[-1].objects)
        layer = _Layer(None, [], [])
        self._layers.append(layer)
        copies.changes.append(Changes())
        layer.code = unpickler.load()
        layer.objects = list(unpickler.memo.copy().values())
        layer.data = data if is_kept else None
        if is_kept:
            self._script_names.update(self.script_variables())
        return copies.changes[-1].has_changed_libraries

    def spoil(self) -> None:
        """Let the next call load all layers again."""
        for layer in self._layers[1:]:
            layer.data = None

    def script_variables(self) -> dict[str, Any]:
        """Return a copy of the script's variables."""
        script = sys.modules[SCRIPT]
        return dict(namespace(script)) if type(script) is copies.Copy else {}

    def protect_changes(self, earlier: dict[str, Any]) -> None:
        """Let the variables that the initializer has set outlast the call. The script had `earlier` ones."""
        variables = self.script_variables().items()
        self._script_names |= {name for name, value in variables if earlier.get(name, earlier) is not value}
        for layer, changes in zip(self._layers, copies.changes, strict=True):
            if layer.data is None:
                changes.leave_rebound()

    def _drop(self, count: int) -> None:
        self._assign_sources()
        while len(self._layers) > count:
            self._layers.pop()
            copies.changes.pop().undo()
        if type(sys.modules[SCRIPT]) is not copies.Copy:
            self._script_names.clear()

    def _assign_sources(self) -> None:
        """Give the modules that have run from source to the highest layer that they may depend on."""
        for layer, changes in zip(reversed(self._layers), reversed(copies.changes), strict=True):
            has_modules = bool(changes.modules.keys() - {SCRIPT})
            if layer.data is not None or has_modules:
                assigned = {name for one in copies.changes for name in one.modules}
                changes.modules |= dict.fromkeys(MODULES.loaded.keys() - assigned)
                return
