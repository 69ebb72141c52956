"""Capture what a function's body refers to: its globals, the modules' attributes and its imports."""

from __future__ import annotations

import errno
import importlib.util
import sys
from contextlib import suppress
from functools import partial
from types import FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, Final

from noria.functions.capture import source
from noria.functions.capture.analysis.uses import BodyImport
from noria.functions.capture.origins import (
    CannotTravel,
    Origin,
    check_origin,
    is_sent_as_source,
    not_included,
    origin_of,
    runtime_has,
    science_packages,
)
from noria.functions.capture.recipes import StepRef
from noria.functions.capture.source import FunctionSource
from noria.functions.capture.state.own_packages import mounted
from noria.functions.capture.state.survey import SentFunction, attempt
from noria.functions.capture.state.worker_process import bind_multiprocessing
from noria.primitives.global_generators import import_for_call
from noria.work.guest import container
from noria.work.guest.encoder import WRITERS, is_data
from noria.work.guest.preload import PRELOADED

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture
LOADED_SUBMODULES: Final = frozenset(
    {*PRELOADED, "html.entities", "importlib.machinery", "importlib.util", "json.decoder", "json.encoder"}
)
INITIALIZED_BYTES_MAX: Final = 8 << 20
LISTING_NAMES: Final = frozenset({"vars", "dir", "__dict__"})
"""Names with which code can list a whole module."""

IMPLICIT_GLOBALS: Final = frozenset(
    {
        *("__annotate__", "__annotations__", "__builtins__", "__cached__", "__conditional_annotations__"),
        *("__file__", "__loader__", "__module__", "__name__", "__package__", "__path__"),
        *("__qualname__", "__spec__"),
    }
)  # fmt: skip
"""Globals that the sandbox sets itself."""


PLAIN_MODULES: Final = frozenset(
    {
        *("abc", "array", "base64", "binascii", "bisect", "builtins", "cmath", "collections", "contextlib"),
        *("copy", "copyreg", "csv", "dataclasses", "enum", "fractions", "functools", "hashlib"),
        *(
            "heapq",
            "itertools",
            "json",
            "logging",
            "math",
            "numbers",
            "operator",
            "random",
            "re",
            "statistics",
        ),
        *("string", "struct", "sys", "textwrap", "time", "typing", "uuid", "zlib"),
    }
)
"""Modules whose objects and exceptions do not need `results_guest`."""


def is_users(module: str, graph: FunctionCapture) -> bool:
    """Return whether a module is the user's own, and not a library or one of Noria's helpers."""
    return module != "noria_calls" and origin_of(module, graph.guest) is Origin.PROJECT


def bind_dependencies(
    graph: FunctionCapture, extract: FunctionSource, names: dict[str, Any], home: str, needed_by: str
) -> None:
    """Bind the globals and imports that a function uses."""
    is_own = is_users(home, graph)
    if home != "noria_calls":
        is_needed = not graph.lenient
        graph.sources.append(
            SentFunction(extract.text, needed_by, extract.uses, names, home, is_own, is_needed, graph.method)
        )
    if extract.uses.searches_globals:
        refusal = CannotTravel(
            f"the globals of module {home}",
            "only the globals that the code names are sent, but this code searches them at run time",
            "put the candidates in a dictionary and search that",
            needed_by,
        )
        _refuse_search(graph, home, refusal)
    # Noria's helpers have several namespaces, and all but the first get a number after their name.
    is_helper = names.get("__name__") == "noria_calls"
    for risk in extract.uses.risks if is_own and not is_helper else ():
        risk.check(needed_by, graph.options.setup.allowed)
    called = [
        name
        for name in extract.uses.formula_calls
        if name not in extract.uses.names
        and (isinstance(names.get(name), ModuleType) or callable(names.get(name)))
    ]
    for name in (*extract.uses.names, *called):
        value = names.get(name)
        is_multiprocessing = value is not None and value is sys.modules.get("multiprocessing")
        if is_own and is_multiprocessing and bind_multiprocessing(graph, extract, home, name, needed_by):
            continue
        bind(graph, names, home, name, needed_by)
        if isinstance(value, ModuleType):
            _follow_attributes(graph, value, name, extract, needed_by)
    for statement in extract.uses.imports:
        if not statement.optional or _check_guarded_import(graph, statement, names, extract, needed_by):
            # An omitted import raises its own `ImportError` in the sandbox.
            with graph.omit_if_lenient():
                _body_import(graph, statement, names, extract, needed_by)


def _refuse_search(graph: FunctionCapture, module: str, refusal: CannotTravel) -> None:
    """Refuse code that searches a module, unless ``packages=`` allows sending all of it."""
    if module.partition(".")[0] in graph.guest.own:
        graph.searches_packages = True
    elif not graph.lenient:
        raise refusal


def _check_guarded_import(
    graph: FunctionCapture,
    statement: BodyImport,
    names: dict[str, Any],
    extract: FunctionSource,
    needed_by: str,
) -> bool:
    """Return whether a guarded import is of the user's own module, which is sent like any other.

    An installed one may be impossible to send, so it waits in `guarded_imports` for the end of the walk.
    """
    if graph.lenient:
        return False
    try:
        written = "." * statement.level + statement.module
        module = import_for_call(importlib.util.resolve_name(written, names.get("__package__")))
        if statement.name is not None and not hasattr(module, statement.name):
            import_for_call(f"{module.__name__}.{statement.name}")
    except Exception:
        return False
    origin = origin_of(module.__name__, graph.guest)
    if origin not in (Origin.PROJECT, Origin.RUNTIME):
        send = partial(_body_import, graph, statement, names, extract, needed_by)
        graph.guarded_imports[statement, needed_by] = send
    return origin is Origin.PROJECT


def bind(graph: FunctionCapture, names: dict[str, Any], home: str, name: str, needed_by: str) -> None:
    """Send one global. An undefined name is skipped, and fails in the sandbox as it would locally."""
    if name not in names or name in IMPLICIT_GLOBALS or (home, name) in graph.bound:
        return
    if graph.options.initializes(names, name):
        # The initializer replaces the value, which may be this process's own connection or model.
        attempt(
            graph,
            partial(_bind_value, graph, names, home, name, needed_by),
            INITIALIZED_BYTES_MAX,
            drains=False,
        )
        graph.bound[(home, name)] = names
    else:
        _bind_value(graph, names, home, name, needed_by)


def _bind_value(graph: FunctionCapture, names: dict[str, Any], home: str, name: str, needed_by: str) -> None:
    graph.bound[(home, name)] = names
    value = mounted(names[name], graph.guest) if graph.guest.own else names[name]
    if isinstance(value, ModuleType) and is_sent_as_source(value.__name__, graph.guest):
        graph.user_module(value.__name__, needed_by)
    elif type(value) not in WRITERS:
        _import_global(graph, value, name, names)
        if isinstance(value, FunctionType | type) or not (is_data(value) or graph.guest.defines(type(value))):
            with graph.omit_if_lenient():
                graph.visit(value, needed_by, name=name)
    if type(value) is int and hasattr(errno, name) and _is_from_errno(names, name):
        # Error numbers differ in the sandbox.
        value = StepRef(graph.add((container.IMPORT, "errno", name)))
    data = graph.encode_or_omit(value, f"global {name!r}", needed_by)
    graph.locations.setdefault(id(value), (value, graph.user_module(home, needed_by), name))
    graph.add((container.GLOBAL, graph.user_module(home, needed_by), name, data))


def _is_from_errno(names: dict[str, Any], name: str) -> bool:
    file = names.get("__file__")
    return isinstance(file, str) and source.imported_names(file, names).get(name) == ("errno", name)


def _import_global(graph: FunctionCapture, value: object, name: str, names: dict[str, Any]) -> None:
    """Import a global by name if the user's file imported it from a module that the runtime has."""
    file = names.get("__file__")
    if id(value) in graph.numbers or not isinstance(file, str) or is_data(value):
        return
    found = source.imported_names(file, names).get(name)
    if isinstance(value, ModuleType) and _needs_own_import(value.__name__):
        return
    if found is not None and runtime_has(*found, value, graph.guest):
        if isinstance(value, type):
            graph.register_class(value, f"{value.__module__}:{value.__qualname__}")
        graph.add((container.IMPORT, *found), value)


def _needs_own_import(module: str) -> bool:
    """Whether a submodule becomes an attribute of its package only when the sandbox imports it."""
    root, dot, _ = module.partition(".")
    return bool(dot) and root not in science_packages() and module not in LOADED_SUBMODULES


def _use_as_value(
    graph: FunctionCapture, module: ModuleType, extract: FunctionSource, needed_by: str
) -> None:
    """Note that code passes on one of the user's modules."""
    if not LISTING_NAMES.isdisjoint(extract.uses.all_names):
        refusal = CannotTravel(
            f"module {module.__name__} as a value",
            "only the attributes that the code names are sent, but this code lists them all",
            "name the attributes that you need",
            needed_by,
        )
        _refuse_search(graph, module.__name__, refusal)
    graph.module_values.append((module, needed_by))


def _follow_attributes(
    graph: FunctionCapture, module: ModuleType, name: str, extract: FunctionSource, needed_by: str
) -> None:
    """Follow attribute chains from a module: import runtime submodules and bind the user's globals."""
    if is_sent_as_source(module.__name__, graph.guest) and name in extract.uses.bare:
        _use_as_value(graph, module, extract, needed_by)
    for chain in extract.uses.chains.get(name, ()):
        holder = module
        for part in chain:
            value = getattr(holder, part, None)
            if is_sent_as_source(holder.__name__, graph.guest):
                graph.user_module(holder.__name__, needed_by)
                # A module's `__getattr__` may provide the value.
                is_lazy = not part.startswith("__") and part not in vars(holder) and hasattr(holder, part)
                bind(graph, {part: value} if is_lazy else vars(holder), holder.__name__, part, needed_by)
            elif isinstance(value, ModuleType) and value.__name__ == f"{holder.__name__}.{part}":
                with graph.omit_if_lenient():
                    graph.visit(value, needed_by)
            if not isinstance(value, ModuleType):
                break
            holder = value
        # The chain ends at a module, as in `getattr(package.module, name)`, or at its dictionary.
        if (holder is value or part == "__dict__") and is_users(holder.__name__, graph):
            graph.module_values.append((holder, needed_by))


def _body_import(
    graph: FunctionCapture,
    statement: BodyImport,
    names: dict[str, Any],
    extract: FunctionSource,
    needed_by: str,
) -> None:
    """Send the objects that an import statement inside a function needs."""
    written = "." * statement.level + statement.module
    root = written.partition(".")[0]
    if graph.guest.is_science and root in graph.guest.packages:
        # This machine need not have the package.
        graph.imported.add(root)
        graph.needs_extended_results = True
        return
    try:
        package = names.get("__package__") or ""
        full = importlib.util.resolve_name(written, package) if statement.level else written
        module = import_for_call(full)
    except ImportError as error:
        is_absent = graph.guest.is_science and error.name == root
        reason = f"{error}, and {not_included(root)}" if is_absent else str(error)
        raise CannotTravel(f"import of {written}", reason, "correct the import", needed_by) from None
    check_origin(f"import of {full}", full, graph.guest, needed_by)
    graph.needs_extended_results |= full.partition(".")[0] not in PLAIN_MODULES
    if not is_sent_as_source(full, graph.guest):
        return
    graph.user_module(full, needed_by)
    if (name := statement.name) is not None:
        if not hasattr(module, name):
            with suppress(ImportError):
                import_for_call(f"{full}.{name}")
        bind(graph, vars(module), full, name, needed_by)
        value = getattr(module, name, None)
        if isinstance(value, ModuleType):
            _follow_attributes(graph, value, statement.bound, extract, needed_by)
    elif statement.bound == full.partition(".")[0]:
        _follow_attributes(graph, sys.modules[statement.bound], statement.bound, extract, needed_by)
    else:
        _follow_attributes(graph, module, statement.bound, extract, needed_by)
