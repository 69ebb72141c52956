"""Pickle a function or its arguments, and note what the pickle needs.

The user's functions and classes travel by value, with the current values of their globals. Only a module
that the call imports or holds as a whole travels as source. Its contents then go by name, to exist only once.
"""

from __future__ import annotations

import io
import linecache
import marshal
import pickle
import pkgutil
import sys
from collections.abc import Container
from contextlib import suppress
from functools import cache
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final

import cloudpickle

from noria.native.client import kit
from noria.native.client.imports import PRESENT, scan
from noria.native.client.requirements import Origin, Packages
from noria.native.kit import references
from noria.work.capture.origins import SCIENCE_RUNTIME, CannotTravel
from noria.work.capture.pickled import Pickled
from noria.work.restore_guest import restore_object
from noria.work.science_guest.libraries import LIBRARIES

CACHED: Final = type(cache(len))


class Parcel(cloudpickle.Pickler):  # type: ignore[misc]
    """One pickled value. The modules `sourced` travel as source, and `base` is the function's parcel.

    Attributes
    ----------
    data
        What `noria.native.kit.runner` reads.
    code
        The objects that keep their identity between the function, the arguments and the result.
    imports, words
        The modules that the value needs, and the names that its code reads.
    copied
        The modules whose contents went by value.
    lines
        The source of its functions, by file and line number.
    variables
        The values that its functions hold.

    Raises
    ------
    CannotTravel
        If the value cannot be pickled.
    """

    def __init__(self, value: object, what: str, sourced: Container[str], base: Parcel | None = None) -> None:
        super().__init__(file := io.BytesIO(), 5)
        self.imports, self.words, self.copied = set[str](), set[str](), set[str]()
        self.code: dict[int, Any] = {}
        self.variables: list[object] = []
        self._sourced, self._is_own = sourced, cache(_is_own)
        self._known = {key: number for number, key in enumerate(base.code)} if base else {}
        self.lines: dict[str, dict[int, str]] = {}
        try:
            self.dump(value)
            self.dump(list(self.code.values()))
        except (CannotTravel, MemoryError):
            raise
        except Exception as error:
            reason = f"{type(error).__name__}: {error}"[:300]
            raise CannotTravel(what, reason, "create that object inside the function", "") from None
        self.data = pickle.dumps(self.lines) + file.getvalue()

    def reducer_override(self, value: Any) -> Any:
        """Choose how an object travels. `pickle` calls this for all but the basic types."""
        kind = type(value)
        if id(value) in self._known:
            return references.sent, (self._known[id(value)],)
        if issubclass(kind, Pickled):
            content = value._current()
            self.imports.update(content.packages)
            if content.runtime == SCIENCE_RUNTIME:
                self.imports.update(name for name in LIBRARIES if name.encode() in content.data)
            return restore_object, (content.data, content.code, False)
        if name := references.global_name(value):
            self.imports.add(name.partition(":")[0])
            return pkgutil.resolve_name, (name,)
        if kind is CodeType:
            # cloudpickle would drop the name of the file, which tracebacks show.
            return marshal.loads, (marshal.dumps(value),)
        if kind is FunctionType or issubclass(kind, type):
            return self._reduce_code(value)
        if kind is CACHED and (
            value.__module__ == "__main__" or self._copies(value) or "<" in value.__qualname__
        ):
            return references.cached, (value.__wrapped__, value.cache_parameters())
        if kind is object:
            self.code[id(value)] = value
        elif issubclass(kind, ModuleType):
            self.imports.add(value.__name__)
        elif kind.__name__ == "ufunc":
            self.imports.add(vars(pickle)["whichmodule"](value, value.__name__))
        elif kind.__name__ == "TypeVar" and self._copies(value):
            return cloudpickle.cloudpickle._make_typevar, cloudpickle.cloudpickle._decompose_typevar(value)
        elif (callable(value) or kind.__module__ == "typing") and _is_global(value):
            self.imports.add(value.__module__)
        return NotImplemented

    def _reduce_code(self, value: Any) -> Any:
        is_function = type(value) is FunctionType
        if self._copies(value):
            reduced = (
                self._dynamic_function_reduce
                if is_function
                else cloudpickle.cloudpickle._dynamic_class_reduce
            )(value)
        else:
            reduced = super().reducer_override(value)
        if reduced is NotImplemented:
            self.imports.add(str(value.__module__))
        elif is_function:
            self.code[id(value)] = value
            self._note(value)
        elif value.__module__ != "builtins":
            self.code[id(value)] = value
        return reduced

    def _copies(self, value: Any) -> bool:
        """Return whether an object goes by value although its module has a name for it, and note that."""
        module = str(value.__module__)
        if module in self._sourced or not self._is_own(module) or not _is_global(value):
            return False
        self.copied.add(module)
        return True

    def _note(self, function: FunctionType) -> None:
        code, names = function.__code__, function.__globals__
        imports, words = scan(code, names.get("__package__") or "")
        self.imports |= imports
        self.words |= words
        self.variables += [names[word] for word in words if word in names]
        self.variables += function.__defaults__ or ()
        for cell in function.__closure__ or ():
            with suppress(ValueError):
                self.variables.append(cell.cell_contents)
        last = max((end or 0 for _, end, _, _ in code.co_positions()), default=0)
        if lines := linecache.getlines(code.co_filename)[code.co_firstlineno - 1 : last]:
            self.lines.setdefault(code.co_filename, {}).update(enumerate(lines, code.co_firstlineno))


def _is_own(module: str) -> bool:
    """Whether a loaded module is a Python file that a jail lacks."""
    top = module.partition(".")[0]
    if top == "noria":
        return module not in kit.MODULES
    file = getattr(sys.modules.get(module), "__file__", None)
    return top not in PRESENT and str(file).endswith(".py") and Packages().origin(top) is not Origin.INSTALLED


def _is_global(value: Any) -> bool:
    """Whether `pickle` could find an object by its name."""
    with suppress(Exception):
        found = sys.modules[value.__module__]
        for part in (getattr(value, "__qualname__", None) or value.__name__).split("."):
            found = getattr(found, part)
        return found is value
    return False
