"""Send the modules and globals whose names a call computes, as with `getattr`, `globals` or `import_module`.

A name is sent only if a string in the code or the data suggests it, because an input may become public. If
the call needs another name, it fails: see `noria.functions.results.misses`.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from functools import partial
from types import FunctionType, ModuleType
from typing import Any, Final, TypeAlias

from noria.functions.capture.analysis.state import CodeBehaviour
from noria.functions.capture.dependencies import bind, is_users
from noria.functions.capture.origins import CannotTravel, Origin, origin_of, science_packages
from noria.functions.capture.state.survey import CaptureSummary, attempt, is_new

BYTES_MAX: Final = 8 << 20
CASES: Final = frozenset({"lower", "upper"})
LABEL: Final = "a computed name"

NamedGlobals: TypeAlias = dict[tuple[str, str], dict[str, Any]]
"""The dictionary that holds each (module, name)."""


def computed_lookups(summary: CaptureSummary) -> set[CodeBehaviour]:
    """Return the kinds of lookups in the code that may reach the user's modules."""
    on_modules = {CodeBehaviour.ATTRIBUTE, CodeBehaviour.LISTING} if summary.graph.module_values else set()
    return summary.behaviours & {CodeBehaviour.GLOBAL, CodeBehaviour.IMPORT, *on_modules}


def send_computed_names(summary: CaptureSummary) -> None:
    """Send the modules and globals that the strings suggest, as far as they can be sent."""
    graph = summary.graph
    behaviours = computed_lookups(summary)
    if not behaviours:
        return
    texts = {part for text in summary.texts for part in (text, *text.split(":"), *text.rsplit(".", 1))}
    for method in CASES & summary.names:
        texts.update([getattr(text, method)() for text in texts])
    for name in _modules(summary, texts) if CodeBehaviour.IMPORT in behaviours else ():
        if is_new(graph, "module", name):
            _send(summary, name, partial(graph.module, sys.modules[name], LABEL))
    homes = {
        one.home: one.names for one in summary.sources if CodeBehaviour.GLOBAL in one.uses.reads.behaviours
    }
    if CodeBehaviour.ATTRIBUTE in summary.behaviours:
        homes |= {module.__name__: vars(module) for module, _ in graph.module_values}
    for home, names in homes.items():
        for name in _suggested(names, texts):
            is_wanted = (home, name) not in graph.bound and not graph.was_absent(home, name)
            if is_wanted and is_new(graph, "global", home, name):
                _send(summary, f"{home}.{name}", partial(_bind, summary, names, home, name))


def send_lazy_attributes(summary: CaptureSummary) -> None:
    """Send the ``__getattr__`` of the user's modules that are used as values."""
    graph = summary.graph
    for module, _ in list(graph.module_values):
        home = module.__name__
        names = vars(module)
        if "__getattr__" in names and is_users(home, graph) and is_new(graph, "lazy", home):
            attempt(graph, partial(bind, graph, names, home, "__getattr__", LABEL), BYTES_MAX)


def _bind(summary: CaptureSummary, names: dict[str, Any], home: str, name: str) -> None:
    bind(summary.graph, names, home, name, LABEL)
    if isinstance(names[name], ModuleType):
        summary.graph.module(names[name], LABEL)


def _send(summary: CaptureSummary, what: str, action: partial[Any]) -> None:
    graph = summary.graph
    if reason := attempt(graph, action, BYTES_MAX):
        # If the scientific runtime may accept the object, raise, so that the capture starts again for that
        # runtime.
        if not graph.guest.is_science and not science_packages().keys().isdisjoint(
            re.findall(r"\w+", reason)
        ):
            raise CannotTravel(what, reason, "use the scientific runtime", LABEL)
        graph.refusals[what] = reason


def _suggested(names: dict[str, Any], texts: set[str]) -> list[str]:
    """Return the names that occur among the strings.

    The name of a function or class also counts if it differs in case, or is joined from two of the strings.
    """
    folded = {text.casefold().strip("_") for text in texts} - {""}

    def is_spelled(name: str) -> bool:
        name = name.casefold().strip("_")
        return name in folded or any(
            name[:at].rstrip("_") in folded and (name[at:].lstrip("_") in folded or name[at:].isdigit())
            for at in range(1, len(name))
        )

    return sorted(
        name
        for name, value in names.copy().items()
        if isinstance(name, str)
        and not name.startswith("__")
        and (name in texts or (issubclass(type(value), FunctionType | type) and is_spelled(name)))
    )


def _modules(summary: CaptureSummary, texts: set[str]) -> Iterator[str]:
    """Yield the user's loaded modules that a string names, alone or after the name of their package."""
    guest = summary.graph.guest
    packages = {text.rstrip(".") for text in texts} | summary.graph.module_steps.keys()
    packages = {name for name in packages if "__path__" in getattr(sys.modules.get(name), "__dict__", ())}
    inner = (f"{package}.{text.lstrip('.')}" for package in packages for text in texts)
    for name in sorted(sys.modules.keys() & {*texts, *inner}):
        if type(sys.modules[name]) is ModuleType and origin_of(name, guest) is Origin.PROJECT:
            yield name
