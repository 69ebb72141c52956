"""The copies of the user's loaded modules. A copy starts empty, and gets the variables that code names."""

from __future__ import annotations

import builtins
import importlib.util
import sys
import traceback
from dataclasses import dataclass, field
from itertools import islice
from types import FrameType, ModuleType
from typing import Any, Final

from noria.native.bootstrap import misses
from noria.native.bootstrap.loaders import CachedLoader
from noria.native.bootstrap.modules import MODULES, run_source, spec_of

SCRIPT: Final = "__main__"
NO_SCRIPT: Final = "noria.__main__"
"""`multiprocessing` does not run a script with such a name again in the processes that it spawns."""
PICKLERS_LOOKUPS: Final = ("_lookup_module_and_qualname", "_whichmodule", "whichmodule", "save_global")

namespace: Final = vars(ModuleType)["__dict__"].__get__
"""Returns a module's variables, and adds none."""


@dataclass(slots=True)
class Changes:
    """What one layer of an image has added to the process."""

    modules: dict[str, ModuleType | None] = field(default_factory=dict)
    """The names in ``sys.modules``, and what they stood for before."""
    variables: list[tuple[dict[str, Any], str]] = field(default_factory=list)
    loaders: list[CachedLoader] = field(default_factory=list)
    has_changed_libraries: bool = False
    has_made_folders: bool = False

    def undo(self) -> None:
        """Remove the layer's modules and variables."""
        for variables, name in self.variables:
            if (id(variables), name) not in protected:
                variables.pop(name, None)
        for name, earlier in self.modules.items():
            module = sys.modules.pop(name, None)
            MODULES.loaded.pop(name, None)
            parent, _, child = name.rpartition(".")
            if parent in sys.modules and namespace(sys.modules[parent]).get(child) is module:
                namespace(sys.modules[parent]).pop(child, None)
            if earlier is not None:
                sys.modules[name] = earlier


changes: Final[list[Changes]] = []
"""Those of each loaded layer. The last layer may still be loading."""
protected: Final[set[tuple[int, str]]] = set()
"""The variables that the initializer has set, each as the id of its namespace and its name."""


class Copy(ModuleType):
    """One of the user's modules. A variable that was not sent comes from a new run of the module's source."""

    __slots__ = ("_noria_names", "_noria_rerun")
    _noria_names: frozenset[str]
    _noria_rerun: ModuleType | None

    def __getattr__(self, name: str) -> Any:
        variables = namespace(self)
        if name in self._noria_names and not _is_pickling(sys._getframe(1)):
            value = _from_source(self, name)
            put_variable(self, name, value)
            return value
        if "__getattr__" in self._noria_names and name[:2] != "__":
            # Python has tried that function already if it was sent.
            if "__getattr__" not in variables:
                return self.__getattr__("__getattr__")(name)
        elif variables.get("__name__") == SCRIPT and name[:2] != "__" and not _is_pickling(sys._getframe(1)):
            misses.note(misses.ATTRIBUTE, f"{SCRIPT}.{name}")
        raise AttributeError(f"module {variables.get('__name__')!r} has no attribute {name!r}")

    def __delattr__(self, name: str) -> None:
        object.__setattr__(self, "_noria_names", self._noria_names - {name})
        namespace(self).pop(name, None)

    @property
    def __dict__(self) -> dict[str, Any]:  # type: ignore[override]
        variables: dict[str, Any] = namespace(self)
        if misses.is_users(sys._getframe(1)):
            for name in sorted(self._noria_names - variables.keys()):
                getattr(self, name, None)
        return variables

    def __dir__(self) -> list[str]:
        names = self._noria_names if misses.is_users(sys._getframe(1)) else ()
        return sorted({*namespace(self), *names})


def make_copy(
    basics: dict[str, Any], names: str, is_installed: bool, parent: ModuleType | None, is_linked: bool = False
) -> Copy:
    """Create a module that has only its `basics`. `names` lists the variables that it has on the client."""
    name = basics["__name__"]
    module = Copy(name)
    object.__setattr__(module, "_noria_names", frozenset(names.split()))
    object.__setattr__(module, "_noria_rerun", None)
    variables = namespace(module)
    variables.update(basics, __builtins__=vars(builtins))
    if is_installed:
        spec = spec_of(NO_SCRIPT if name == SCRIPT else name, basics.get("__file__"), basics.get("__path__"))
        variables.update(__spec__=spec, __loader__=spec.loader)
        changes[-1].modules[name] = sys.modules.get(name)
        sys.modules[name] = module
    if not name.startswith("noria."):
        misses.own_modules.add(name)
    if parent is not None and is_linked:
        namespace(parent)[name.rpartition(".")[2]] = module
    return module


def put_variable(module: ModuleType, name: str, value: object) -> None:
    """Give a copy a variable for as long as the current layer lasts, unless the initializer has set it."""
    variables = namespace(module)
    if (id(variables), name) not in protected:
        variables[name] = value
        changes[-1].variables.append((variables, name))


def _is_pickling(frame: FrameType) -> bool:
    """Whether a pickler only tests whether an object that it has is a module's variable."""
    callers = islice(traceback.walk_stack(frame), 3)
    return any(caller.f_code.co_name in PICKLERS_LOOKUPS for caller, _ in callers)


def _from_source(module: Copy, name: str) -> Any:
    """Return a variable that was not sent, from a private run of the module's source."""
    variables = namespace(module)
    label = f"{variables['__name__']}.{name}"
    spec = MODULES.find_spec(variables["__name__"])
    if spec is None:
        misses.note(misses.ATTRIBUTE, label)
        raise AttributeError(f"{label} was not sent")
    rerun = module._noria_rerun
    if rerun is None:
        rerun = importlib.util.module_from_spec(spec)
        object.__setattr__(module, "_noria_rerun", rerun)
        try:
            run_source(MODULES.sources.modules[spec.name], rerun)
        except BaseException:
            misses.note(misses.RUN_AGAIN, label)
            raise
    misses.note(misses.RUN_AGAIN, label, misses.checksum_of(vars(rerun).get(name, rerun)))
    if name not in vars(rerun):
        misses.note(misses.ATTRIBUTE, label)
    return getattr(rerun, name)
