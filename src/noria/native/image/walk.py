"""Follow the names in the user's code to the variables and modules that a call needs.

A guess here decides only what is sent, never what a value is. The jail notes whatever a call misses.
"""

from __future__ import annotations

import importlib
import pickle
import re
import sys
from collections import deque
from contextlib import suppress
from itertools import islice
from types import BuiltinFunctionType, FunctionType, ModuleType, NoneType, SimpleNamespace
from typing import Any, Final, NamedTuple

from noria.functions.capture.analysis.bytecode import SYS_MODULES, BytecodeUses, DottedName
from noria.functions.capture.analysis.libraries import is_made_class
from noria.functions.capture.secret_values import secret_variables
from noria.native.bootstrap import copies, misses, rebuild, systems
from noria.native.bootstrap.references import global_name
from noria.native.dependencies import imports
from noria.native.dependencies.compiled import read_compiled
from noria.native.image.origins import SCRIPT, TransferMode, is_compiled, library_name, module_of, namespace
from noria.native.image.plan import ImageContents, ImagePlan, ModuleVariable, RebuildStep, Uncopyable
from noria.native.image.reducers import is_type_variable
from noria.native.image.system_values import constant_name
from noria.native.pickling import CODE

NUMBERS: Final = (NoneType, bool, int, float, complex)
ATOMS: Final = frozenset({*NUMBERS, str, bytes})
DESCRIPTORS: Final = (property, classmethod, staticmethod)
BASICS: Final = ("__name__", "__package__", "__file__", "__doc__")
OF_THE_IMPORT: Final = frozenset(
    {*BASICS, "__path__", "__spec__", "__loader__", "__cached__", "__builtins__", "__warningregistry__"}
    | {"__annotations__", "__annotate__", "__conditional_annotations__"}
)
LOCATIONS: Final = frozenset({"__file__", "__path__"})
SEARCHES: Final = frozenset({"globals", "eval", "exec"})
IMPORTERS: Final = frozenset({"import_module", "__import__", "resolve_name", "run_module", SYS_MODULES})
"""The names with which code finds a module by a string."""
EVALUATORS: Final = frozenset({"query", "eval", "evaluate"})
"""The functions of pandas and numexpr that read their caller's globals."""
IDENTIFIERS: Final = re.compile(r"[^\W\d]\w*(?:\.[^\W\d]\w*)*")
ITEMS_MAX: Final = 64
UNNAMED: Final = "code computes its name, and only functions, classes and numbers travel for that"
NOWHERE: Final = SimpleNamespace(write=lambda _: None)


class OwnedStep(NamedTuple):
    """A step with its `owner`: the variable to which it gives a value, or a part of one.

    A step for the call's own function has no owner.
    """

    owner: ModuleVariable | None
    step: RebuildStep
    is_variable: bool = False


class ReferenceWalker:
    """Follows the names in the user's code to variables and modules, and queues the steps that rebuild them.

    Each layer has its own walker. A *home* is the step that gives a module's namespace in the jail.

    Attributes
    ----------
    owner
        The variable whose value is being pickled.
    code_steps, attribute_steps, data_steps
        What waits to be pickled. Data goes last, so that its `__hash__` and `__setstate__` work.
    roots
        What the call's function and arguments refer to.
    is_preparing
        Whether the steps precede the import of the modules that run again.
    """

    def __init__(self, plan: ImagePlan, reach: ImageContents) -> None:
        self.plan = plan
        self.reach = reach
        self.owner: ModuleVariable | None = None
        self.code_steps: list[OwnedStep] = []
        self.attribute_steps: deque[OwnedStep] = deque()
        self.data_steps: list[OwnedStep] = []
        self.roots: list[object] = []
        self.is_preparing = False
        self._ways: dict[int, tuple[object, TransferMode | None]] = {}

    def put(
        self, owner: ModuleVariable | None, step: RebuildStep, value: object, *, is_variable: bool = False
    ) -> None:
        """Queue a step that carries `value`."""
        steps = self.data_steps if is_variable else self.attribute_steps
        (self.code_steps if is_light(value) else steps).append(OwnedStep(owner, step, is_variable))

    # ------------------------------------------------------------ namespaces

    def home(self, variables: dict[str, Any]) -> RebuildStep:
        """Return the step that gives the module with these variables."""
        if id(variables) not in self.reach.homes:
            self.reach.homes[id(variables)] = self._new_home(variables)
        return self.reach.homes[id(variables)]

    def way(self, variables: dict[str, Any]) -> TransferMode | None:
        """Return how a namespace is sent; None if it is not that of a loaded module."""
        if id(variables) not in self._ways:
            name = variables.get("__name__")
            is_loaded = type(name) is str and namespace(sys.modules.get(name)) is variables
            way = self.plan.way(str(name)) if is_loaded else None
            self._ways[id(variables)] = variables, None if way is TransferMode.NORIA else way
        return self._ways[id(variables)][1]

    def _new_home(self, variables: dict[str, Any]) -> RebuildStep:
        name = str(variables.get("__name__"))
        way = self.way(variables)
        if way is TransferMode.LIBRARY or way is TransferMode.SOURCE:
            self.by_name(name)
            return RebuildStep(importlib.import_module, name)
        basics: dict[str, object] = {key: variables[key] for key in BASICS if type(variables.get(key)) is str}
        basics["__name__"] = name
        hide = self.plan.code_folders.hide
        if "__file__" in basics:
            basics["__file__"] = hide(variables["__file__"])
        if way is None:
            return RebuildStep(copies.make_copy, basics, "", False, None)
        if type(sys.modules[name]) is not ModuleType and name != SCRIPT and imports.read_quietly(name):
            raise Uncopyable(ModuleVariable(name, "__class__"), "the module has a class of its own")
        self.reach.copies.add(name)
        if "__path__" in variables:
            basics["__path__"] = [hide(one) if type(one) is str else one for one in variables["__path__"]]
        names = "" if name == SCRIPT else " ".join(key for key in variables if key not in OF_THE_IMPORT)
        return RebuildStep(copies.make_copy, basics, names, True, *self._parent(name))

    def _parent(self, name: str) -> tuple[RebuildStep | None, bool]:
        """Return the copy of the package around a module, and whether the module is one of its variables."""
        parent, _, child = name.rpartition(".")
        variables = namespace(sys.modules.get(parent))
        if self.way(variables) is TransferMode.COPY:
            return self.home(variables), variables.get(child) is sys.modules[name]
        if variables:
            self.follow_import(parent)
        return None, False

    def by_name(self, module: str) -> None:
        """Note that the pickle imports a module."""
        if self.is_preparing and module in self.plan.again and self.owner is not None:
            raise Uncopyable(self.owner, f"it refers to {module}, which is imported again and needs it")
        self.follow_import(module)

    def in_place_of(self, value: object) -> object:
        """Return what pickles as a value, but does not count as a use of all of a module's variables."""
        variables = namespace(value)
        if not variables or self.way(variables) is None:
            return value
        if self.way(variables) is not TransferMode.LIBRARY:
            self.reach.held.add(variables["__name__"])
        return self.home(variables)

    # ------------------------------------------------------------ variables

    def variable(self, variables: dict[str, Any], name: str) -> None:
        """Send a variable, unless it was sent or the jail has its own."""
        self.reach.looked_up.setdefault(id(variables), (variables, {}))[1][name] = None
        if (id(variables), name) in self.reach.sent or name not in variables or name in OF_THE_IMPORT:
            return
        way = self.way(variables)
        variable = ModuleVariable(str(variables.get("__name__")), name)
        if way is TransferMode.LIBRARY or (
            way is TransferMode.SOURCE and not self._is_updated(variable.module)
        ):
            return
        if way is TransferMode.SOURCE and self.is_preparing:
            return
        self.reach.sent.add((id(variables), name))
        if way is not None:
            self.reach.variables.append(variable)
        value = variables[name]
        if way is TransferMode.SOURCE:
            self._update(variables, variable, value)
            return
        owner = variable if way is TransferMode.COPY or variable.module == SCRIPT else self.owner
        if variable in self.plan.left_out:
            value = RebuildStep(misses.Hole, str(variable), self.plan.left_out[variable])
        else:
            self.note_value(value)
            if constant := constant_name(variables, name):
                value = RebuildStep(systems.constant, *constant, value)
        sent = self._library_object(variable, value) or self.in_place_of(value)
        self.put(
            owner, RebuildStep(copies.put_variable, self.home(variables), name, sent), value, is_variable=True
        )

    def _is_updated(self, module: str) -> bool:
        """Whether a module that the jail imports gets the program's changes to its variables."""
        return module in self.plan.again or (is_compiled(module) and not self.plan.origins.is_fresh(module))

    def note_value(self, value: object) -> None:
        """Note what a variable, a closure or a default holds."""
        self.reach.values.append(value)
        for text in texts_in(value):
            if text[:1] == "/":
                self.reach.notes.paths.add(text)

    def _library_object(self, variable: ModuleVariable, value: object) -> RebuildStep | None:
        """Return the step for a library's own object, such as ``rcParams``, that the user has imported."""
        if is_light(value):
            return None
        name = library_name(value, self.plan.origins) or self._imported_name(variable, value)
        if not name:
            return None
        self.follow_import(name.partition(":")[0])
        return RebuildStep(
            rebuild.library_object,
            name,
            [value] if not name.startswith("sys:") and _has_pickle(value) else [],
        )

    def _imported_name(self, variable: ModuleVariable, value: object) -> str:
        """Return the name of an object that a module has bound with ``from library import name``."""
        text = None if variable.module == SCRIPT else imports.read_quietly(variable.module)
        for root, attributes, _ in text.uses.imported if text else ():
            is_there = attributes and namespace(sys.modules.get(root)).get(attributes[0]) is value
            if is_there and self.plan.way(root) is TransferMode.LIBRARY and not global_name(value):
                return f"{root}:{attributes[0]}"
        return ""

    def _update(self, variables: dict[str, Any], variable: ModuleVariable, value: Any) -> None:
        """Carry plain changes into a module that is imported again."""
        if variable in self.plan.left_out or namespace(value):
            return
        home = self.home(variables)
        if not issubclass(type(value), CODE):
            if _has_pickle(value):
                self.note_value(value)
                self.data_steps.append(
                    OwnedStep(variable, RebuildStep(rebuild.update, home, variable.name, value))
                )
        elif module_of(value) != variable.module:
            self.data_steps.append(
                OwnedStep(variable, RebuildStep(rebuild.update, home, variable.name, value))
            )
        elif issubclass(type(value), type):
            for name, member in vars(value).items():
                if (
                    name[:1] != "_"
                    and type(member) in (*ATOMS, list, tuple, dict, set)
                    and _has_pickle(member)
                ):
                    self.data_steps.append(
                        OwnedStep(variable, RebuildStep(rebuild.update, value, name, member))
                    )

    def whole(self, variables: dict[str, Any]) -> None:
        """Send a module whose variables code reads by computed names, with its loaded submodules."""
        name = str(variables.get("__name__"))
        way = self.way(variables)
        if way is TransferMode.LIBRARY or (way is not None and name in self.reach.whole):
            return
        if way is not None:
            self.reach.whole.add(name)
        if way is TransferMode.COPY:
            self.code_steps.append(OwnedStep(self.owner, self.home(variables)))
        for key, value in list(variables.items()) if self.plan.sends_whole else ():
            if self._travels_unnamed(name, key, value):
                self.variable(variables, key)
                if namespace(value).get("__name__") == f"{name}.{key}":
                    self.whole(namespace(value))

    def _travels_unnamed(self, module: str, name: str, value: object) -> bool:
        """Return whether to send a variable that code can reach only by a computed name."""
        if module == SCRIPT:
            # A script's and a notebook's variables are mostly unrelated to the call, and may be secret.
            is_wanted = issubclass(type(value), (*CODE, *NUMBERS, ModuleType))
            return is_wanted and not name.startswith("_")
        if type(value) is not str or not value:
            return True
        # A variable that holds the value of a secret environment variable is not sent.
        return value not in secret_variables().values()

    def mark_the_rest(self) -> None:
        """Put a hole in the place of each variable that `globals` would show, and that was not sent."""
        for module in sorted(self.reach.searched | (self.reach.whole & {SCRIPT})):
            variables = namespace(sys.modules[module])
            for name in list(variables):
                if (id(variables), name) not in self.reach.sent and name not in OF_THE_IMPORT:
                    hole = RebuildStep(misses.Hole, f"{module}.{name}", UNNAMED)
                    step = RebuildStep(copies.put_variable, self.home(variables), name, hole)
                    self.code_steps.append(OwnedStep(None, step))

    # ------------------------------------------------------------ code

    def follow_code(self, uses: BytecodeUses, variables: dict[str, Any]) -> None:
        """Send what some code uses, whose globals are `variables`."""
        self._follow_imports(uses, str(variables.get("__name__")))
        for chain in uses.globals:
            self.follow_global(variables, chain)
        for name in uses.stored:
            self.variable(variables, name)
        is_searching = any(chain.root in SEARCHES and chain.root not in variables for chain in uses.globals)
        if is_searching or "f_globals" in uses.names:
            self.whole(variables)
            if self.way(variables) is TransferMode.COPY:
                self.reach.searched.add(variables["__name__"])
        elif {SYS_MODULES, "__name__"} <= uses.names:
            self.whole(variables)
        is_evaluating = not EVALUATORS.isdisjoint(uses.names)
        for text in sorted(uses.texts):
            # A tilde marks the formula of a statistical model.
            if "~" in text or (is_evaluating and ("@" in text or is_searching or "evaluate" in uses.names)):
                self.follow_text(variables, text)

    def follow_text(self, variables: dict[str, Any], text: str) -> None:
        """Send the globals that a string names, such as an annotation."""
        for name in IDENTIFIERS.findall(text):
            root, *attributes = name.split(".")
            self.follow_global(variables, DottedName(root, tuple(attributes), False))

    def follow_global(self, variables: dict[str, Any], chain: DottedName) -> None:
        """Send the variables along a dotted name that starts at a global."""
        self.variable(variables, chain.root)
        self.follow_chain(variables.get(chain.root), chain, imports_libraries=True)

    def follow_chain(self, start: object, chain: DottedName, *, imports_libraries: bool = False) -> None:
        """Send the variables along a dotted name, if `start` is a module."""
        variables = namespace(start)
        for name in chain.attributes:
            if not variables:
                return
            inner = f"{variables.get('__name__')}.{name}"
            if name in LOCATIONS:
                self.reach.readers.add(inner.partition(".")[0])
            if self.way(variables) is not TransferMode.LIBRARY:
                self.variable(variables, name if name in variables else "__getattr__")
            elif self._is_patch(variables, name):
                self.reach.patches.add(f"{variables['__name__']}:{name}")
            elif imports_libraries and inner in sys.modules:
                # `scipy.optimize` may rely on an import that some other module has made.
                self.code_steps.append(OwnedStep(self.owner, self.home(namespace(sys.modules[inner]))))
            variables = namespace(variables.get(name))
        if variables and chain.escapes and not str(variables.get("__name__")).startswith("noria"):
            self.whole(variables)

    def _is_patch(self, variables: dict[str, Any], name: str) -> bool:
        """Whether a library's variable holds the user's function, a mock, or a class made for the user."""
        self.reach.looked_up.setdefault(id(variables), (variables, {}))[1][name] = None
        value = variables.get(name)
        if type(value) is FunctionType:
            return self.way(value.__globals__) is TransferMode.COPY
        if is_made_class(value):
            return True
        return module_of(type(value)) == "unittest.mock" and variables["__name__"] != "unittest.mock"

    # ------------------------------------------------------------ imports

    def _follow_imports(self, uses: BytecodeUses, module: str) -> None:
        if not LOCATIONS.isdisjoint(uses.names):
            self.reach.readers.add(module.partition(".")[0])
        self.reach.names |= uses.names
        self.reach.texts |= uses.texts
        for name in uses.imports:
            self.follow_import(name)
        for chain in uses.imported:
            self.follow_chain(sys.modules.get(chain.root), chain)
        if not IMPORTERS.isdisjoint(uses.names):
            for text in sorted(uses.texts):
                self.follow_computed(text)

    def follow_import(self, name: str) -> None:
        """Make a module importable in the jail, if it exists."""
        if name in self.reach.imports:
            return
        self.reach.imports.add(name)
        top = name.partition(".")[0]
        if self.plan.way(top) in (TransferMode.LIBRARY, TransferMode.NORIA):
            self.reach.libraries.add(top)
            return
        for module in imports.with_packages(name):
            if self.plan.way(module) is TransferMode.COPY:
                self.code_steps.append(OwnedStep(self.owner, self.in_place_of(sys.modules[module])))  # type: ignore[arg-type]
            elif module not in self.reach.running and (text := read_compiled(module) or imports.read(module)):
                self._follow_source(module, text)

    def _follow_source(self, module: str, text: imports.ParsedModule) -> None:
        self.reach.running[module] = text
        self._follow_imports(text.uses, module)
        variables = namespace(sys.modules.get(module))
        if module in self.plan.again:
            for name in sorted(text.uses.names & variables.keys()):
                self.variable(variables, name)
        self.update_compiled(module)

    def update_compiled(self, module: str) -> None:
        """Send all variables of a module if it is compiled, because nothing shows which of them it reads."""
        variables = namespace(sys.modules.get(module)) if is_compiled(module) else {}
        for name in sorted(name for name in variables if not name.startswith("__")):
            self.variable(variables, name)

    def follow_package(self, package: str) -> None:
        """Send a module with all its variables, and all modules below it."""
        if self.plan.way(package) in (TransferMode.LIBRARY, TransferMode.NORIA):
            self.follow_import(package)
            return
        for module in imports.submodules(package):
            if (
                module == package
                or self.plan.way(module) is TransferMode.COPY
                or imports.read_quietly(module)
            ):
                self.follow_import(module)
                if variables := namespace(sys.modules.get(module)):
                    self.whole(variables)

    def follow_notes(self) -> None:
        """Send the modules that the pickled objects name, and the user's classes in returned objects."""
        notes = self.reach.notes
        for name in sorted(notes.imports - self.reach.imports):
            self.follow_import(name)
        while notes.pickles:
            content = notes.pickles.pop()
            for module in content.packages:
                is_library = self.plan.way(module) is TransferMode.LIBRARY
                if is_library or module.encode() in content.data:
                    self.follow_import(module)
                    variables = {} if is_library else namespace(sys.modules.get(module))
                    for name in [name for name in variables if name.encode() in content.data]:
                        self.variable(variables, name)

    def follow_computed(self, text: str) -> None:
        """Send what a string such as ``lab.models.Net`` or ``lab.models.`` names, if that is the user's."""
        name = text.replace(":", ".").removesuffix(".")
        top = name.partition(".")[0]
        if (
            not IDENTIFIERS.fullmatch(name)
            or top == SCRIPT
            or self.plan.way(top) in (TransferMode.LIBRARY, TransferMode.NORIA)
        ):
            return
        modules = [
            one for one in imports.with_packages(name) if one in sys.modules or imports.read_quietly(one)
        ]
        if not modules:
            return
        if text.endswith(".") and modules[-1] == name:
            self.follow_package(name)
            return
        self.follow_import(modules[-1])
        rest = tuple(name.split(".")[modules[-1].count(".") + 1 :])
        self.follow_chain(sys.modules.get(modules[-1]), DottedName(modules[-1], rest, True))


def is_light(value: Any) -> bool:
    """Return whether a value is rebuilt without running the user's code."""
    kind = type(value)
    if kind is tuple:
        return len(value) <= 64 and all(map(is_light, value))
    if kind is BuiltinFunctionType:
        return is_light(value.__self__)
    if kind in ATOMS or kind in DESCRIPTORS or kind is RebuildStep:
        return True
    return issubclass(kind, (*CODE, ModuleType)) or is_type_variable(value)


def texts_in(value: Any) -> list[str]:
    """Return a string, or the first strings in a plain container."""
    kind = type(value)
    items = value.values() if kind is dict else value if kind is list or kind is tuple else [value]
    return [one for one in islice(items, ITEMS_MAX) if type(one) is str]


def _has_pickle(value: object) -> bool:
    with suppress(Exception):
        pickle.Pickler(NOWHERE, 5).dump(value)
        return True
    return False


def is_ipythons_open(value: FunctionType) -> bool:
    """Return whether a function is the wrapper of `open` that IPython puts among a notebook's variables."""
    return vars(value).get("__wrapped__") is open and str(value.__globals__.get("__name__")).startswith(
        "IPython"
    )
