"""The last part of a walk: add the script's state, and the watchers for the state that cannot be foreseen."""

from __future__ import annotations

import ast
import gc
import os
import sys
from enum import Enum
from functools import partial
from importlib.util import find_spec
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, Final

from noria.functions.capture.analysis.state import ENVIRONMENT, CodeBehaviour
from noria.functions.capture.analysis.warnings import callee
from noria.functions.capture.dependencies import bind
from noria.functions.capture.origins import ImportNotSent, NeedsScience, science_packages
from noria.functions.capture.secret_values import SecretSearch
from noria.functions.capture.source import SourceMissing, function_source
from noria.functions.capture.state.computed_names import (
    LABEL,
    computed_lookups,
    send_computed_names,
    send_lazy_attributes,
)
from noria.functions.capture.state.library_state import send_library_state
from noria.functions.capture.state.own_packages import loaded_modules, locate_modules
from noria.functions.capture.state.settings import send_arguments, send_dask_arrays, send_loggers
from noria.functions.capture.state.survey import GUEST, CaptureSummary, attempt, is_new
from noria.functions.capture.versions import compare_versions, without_idle_plotting, words_in
from noria.functions.results.misses import UnsentState
from noria.functions.results.tables import own_tables
from noria.primitives.syntax import parse_quietly
from noria.work.carried import import_guest, state_guest
from noria.work.guest.encoder import SCALARS

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture


READERS: Final = (os.environ, os.getenv, os.path.expandvars, os.path.expanduser)
LOADERS: Final = frozenset({"pickle", "joblib", "pkgutil"})
"""The modules that import others by the names in their data."""
GUARDED_BYTES_MAX: Final = 8 << 20
"""The most that an import inside ``try`` may add to a unit, whose call may never use it."""
Watcher = tuple[object, ...]


def send_state(graph: FunctionCapture, data: bytes) -> list[Watcher]:
    """Add the steps for the state that the code may read. Return the watchers to call, with their arguments.

    `data` is the walk's encoded entry or call.
    """
    if not (graph.steps or graph.guest.is_science or graph.caches or graph.has_lookups):
        # These are plain arguments, which add nothing to what the function's walk has seen.
        return []
    count = -1
    # Sent state can hold further functions, which may read further state. So repeat until none is added.
    while count < len(graph.sources):
        count = len(graph.sources)
        _send_guarded_imports(graph)
        summary = CaptureSummary(graph, data)
        if graph.guest.own and _searches_packages(summary):
            _send_whole_packages(graph)
        if graph.module_values:
            send_lazy_attributes(summary)
        if summary.behaviours:
            send_computed_names(summary)
        if graph.caches:
            send_caches(summary)
        libraries = summary.libraries()
        # A map encodes its calls late, and they must not see what the script has changed since.
        if is_new(graph, "libraries", frozenset(libraries), count):
            send_library_state(summary, libraries)
    graph.libraries = frozenset(libraries | graph.imported | graph.seen.packages)
    if summary.behaviours:
        send_arguments(summary)
    if "entry_points" in summary.names:
        _warn_of_plugins(summary)
    if "dask" in libraries:
        send_dask_arrays(summary)
    if "logging" in libraries and graph.steps:
        send_loggers(summary)
    if graph.options.setup.initializer is not None and not graph.first:
        warn_of_seeds(summary)
    if graph.guest.own:
        locate_modules(graph)
    if lookups := computed_lookups(summary) if summary.behaviours else set():
        graph.has_lookups = True
        graph.texts = graph.texts if graph.first else frozenset(summary.texts)
    if graph.guest.is_science:
        _enable_table_results(graph)
        _note_versions(summary)
    is_reading = any(one.uses.reads.behaviours or one.uses.reads.variables for one in graph.sources)
    return _watchers(summary, lookups) if is_reading or graph.modules_used or _seeks_modules(graph) else []


def _send_guarded_imports(graph: FunctionCapture) -> None:
    """Send what the code imports inside ``try``, or else a placeholder that fails a call which uses it."""
    for (statement, needed_by), send in list(graph.guarded_imports.items()):
        if not is_new(graph, "import", statement, needed_by) or not attempt(graph, send, GUARDED_BYTES_MAX):
            continue
        if ImportNotSent.__name__ in graph.options.setup.allowed:
            continue
        if not graph.guest.is_science and statement.module.partition(".")[0] in science_packages():
            raise NeedsScience(statement.module)
        graph.add_call("the imports", "", GUEST(import_guest.stand_in), [statement.module])


def _note_versions(summary: CaptureSummary) -> None:
    graph = summary.graph
    used = set(graph.libraries)
    if not graph.used_names.isdisjoint(("import_module", "__import__")):
        used.update(text.partition(".")[0] for text in summary.texts)
    code = " ".join(source.text for source in summary.sources if source.is_users)
    words = words_in(code)
    used |= without_idle_plotting(graph.options.bundle_imports, words)
    graph.versions = compare_versions(used, graph.options.bundled, words)


def _warn_of_plugins(summary: CaptureSummary) -> None:
    """Warn of the entry points that stay behind, if the code names their group or may compute its name."""
    from noria.functions.package_metadata import installed_plugins, missing_plugins, package_of

    graph = summary.graph
    available = {*graph.guest.packages, *graph.guest.own, *sys.stdlib_module_names, "noria"}
    homes = {one.home.partition(".")[0] for one in summary.sources if "entry_points" in one.uses.all_names}
    plugins = installed_plugins()
    asked = [one for one in plugins if one.group in summary.texts]
    asked = asked or [one for one in plugins if one.group.partition(".")[0] in homes]
    if missing := [one for one in asked if package_of(one) not in available]:
        graph.notices[missing_plugins(missing)] = None


def _enable_table_results(graph: FunctionCapture) -> None:
    tables = own_tables(graph.classes)
    if [name for name in tables if is_new(graph, "table", name)]:
        graph.add_call("results", "", GUEST(state_guest.return_tables), list(tables.items()))


def _searches_packages(summary: CaptureSummary) -> bool:
    """Whether the code may reach any part of the user's named packages, so that they must be sent whole."""
    is_loading = not LOADERS.isdisjoint(summary.names)
    return summary.graph.searches_packages or is_loading or bool(computed_lookups(summary))


def _send_whole_packages(graph: FunctionCapture) -> None:
    graph.lenient = False
    first = len(graph.steps)
    for module in loaded_modules(graph.guest):
        graph.user_module(module.__name__, LABEL)
        for name in sorted(name for name in vars(module) if name != "__doc__"):
            graph.may_lock = True
            bind(graph, vars(module), module.__name__, name, LABEL)
    graph.may_lock = False
    graph.drain()
    graph.complete_modules()
    # No code asks for these globals, so after a refusal at this point the call imports the packages afresh.
    data = (part for step in graph.steps[first:] for part in step if type(part) is bytes)
    SecretSearch(graph.options.setup).refuse("a global", data)


def _watchers(summary: CaptureSummary, lookups: set[CodeBehaviour]) -> list[Watcher]:
    """Return the watchers that this walk needs and that no earlier walk has added."""
    graph = summary.graph
    found = list[Watcher]()
    behaviours = {each for source in graph.sources for each in source.uses.reads.behaviours}
    given = [name for name, _ in graph.options.setup.env]
    if _may_miss_variable(summary, behaviours, given) and is_new(graph, "environment"):
        found.append((GUEST(state_guest.watch_environment), given))
    may_parse = not behaviours.isdisjoint(
        (CodeBehaviour.ARGUMENTS, CodeBehaviour.PARSES, CodeBehaviour.MAY_PARSE)
    )
    if may_parse and len(sys.argv) > 1 and ("arguments",) not in graph.carried and is_new(graph, "parser"):
        found.append((GUEST(state_guest.watch_arguments),))
    # A miss that nothing catches arrives as the call's error, without a watcher.
    if CodeBehaviour.LISTING in lookups or (lookups and CodeBehaviour.CATCHES in behaviours):
        names = sorted(name for name in graph.module_steps if name in sys.modules)
        if modules := [name for name in names if is_new(graph, "watched", name)]:
            found.append((GUEST(state_guest.watch_names), modules))
    if _seeks_modules(graph):
        modules = [name for name in sorted(graph.module_steps) if name in sys.modules]
        if is_new(graph, "specs", *modules):
            found.append((GUEST(import_guest.watch_specs), modules))
    if found and is_new(graph, "report"):
        found.insert(0, (GUEST(state_guest.report),))
    return found


def _seeks_modules(graph: FunctionCapture) -> bool:
    """Return whether the user's code may ask whether a module is installed, also under another name."""
    is_sent = id(find_spec) in graph.numbers
    return any(one.is_users and (is_sent or "find_spec" in one.text) for one in graph.sources)


def _may_miss_variable(summary: CaptureSummary, behaviours: set[CodeBehaviour], given: list[str]) -> bool:
    graph = summary.graph
    named = (name for source in graph.sources for name in source.uses.reads.variables)
    if CodeBehaviour.ANY_VARIABLE in behaviours or any(
        name in os.environ and name not in given for name in named
    ):
        return True
    # The code may know a reader under another name.
    return any(id(reader) in graph.numbers for reader in READERS) and ENVIRONMENT.isdisjoint(summary.names)


def _own_variables(walks: list[FunctionCapture]) -> frozenset[str]:
    """Return the variables that count. Their watcher cannot tell a sent library from the user's code."""
    readers = [
        (one.is_users, one.uses.reads)
        for walk in walks
        for one in walk.sources
        if one.uses.reads.variables or CodeBehaviour.ANY_VARIABLE in one.uses.reads.behaviours
    ]
    own = [reads for is_users, reads in readers if is_users]
    names = walks[0].environment or frozenset(os.environ)
    if len(own) == len(readers) or any(CodeBehaviour.ANY_VARIABLE in one.behaviours for one in own):
        # A call has a home folder of its own, and what it misses there counts as a file.
        return names - {"HOME"}
    return frozenset(name for one in own for name in one.variables if name in names)


def unsent_of(function: FunctionCapture, arguments: list[FunctionCapture]) -> UnsentState:
    """Return what the client must remember of a unit's finished walks to judge its misses."""
    walks = [function, *(walk for walk in arguments if walk.steps or walk.refusals)]
    is_watched = any(("environment",) in walk.carried for walk in walks)
    given = [name for name, _ in function.options.setup.env]
    return UnsentState(
        _own_variables(walks).difference(given) if is_watched else frozenset(),
        [(walk.bound, walk.module_steps, walk.refusals) for walk in walks],
        {
            one.home
            for walk in walks
            if walk.has_lookups
            for one in walk.sources
            if CodeBehaviour.GLOBAL in one.uses.reads.behaviours
        },
        {name: file for walk in walks for file, name in walk.cells.items()},
        {name for walk in walks for name in science_packages().keys() & walk.module_steps.keys()},
        present=function.present,
        whole_packages=function.options.bundled - function.guest.own,
        versions=function.versions.union(*(walk.versions for walk in arguments)),
    )


# Send the entries of a function's `lru_cache`, unless the sandbox would compute the same.


BYTES_MAX: Final = 1 << 20
ENTRIES_MAX: Final = 1 << 16
PURE_MODULES: Final = frozenset({"math", "cmath", "operator", "itertools", "functools", "fractions", "re"})
IMPURE_BUILTINS: Final = frozenset({"open", "input", "id", "eval", "exec", "globals", "__import__"})

Entry = tuple[tuple[Any, ...], dict[str, Any], object]
"""The positional and named arguments of a call, and its result."""


def send_caches(summary: CaptureSummary) -> None:
    """Fill the caches that the walk has met."""
    graph = summary.graph
    is_counted = "cache_info" in summary.names
    for cached in list(graph.caches):
        is_first = is_new(graph, "cache", id(cached))
        size = cached.cache_info().currsize
        function = cached.__wrapped__
        if not size or (not is_first and ("keyed by objects", id(cached)) not in graph.carried):
            continue
        entries = _entries(cached)
        is_plain = entries is not None and all(
            _is_immutable((key, tuple(named.values()), value)) for key, named, value in entries
        )
        # The sandbox computes the same values again, and no code can tell that the cache was empty.
        if is_plain and not is_counted and _is_pure(function, cached):
            continue
        if entries is None or size > ENTRIES_MAX or type(function) is not FunctionType:
            reason = "it is too large" if size > ENTRIES_MAX else "its entries cannot be read"
        else:
            hits = min(cached.cache_info().hits, ENTRIES_MAX) if is_counted and is_first else 0
            reason = _fill(graph, cached, entries, hits)
        if why := reason.partition("; ")[0]:
            graph.notices[
                f"the cache of {getattr(function, '__qualname__', 'a function')} stays behind ({why}), so "
                "a call computes its values again, from today's state: if that is right, call cache_clear() "
                "before you submit"
            ] = None


def _fill(graph: FunctionCapture, cached: Any, entries: list[Entry], hits: int) -> str:
    """Add the entries that a call can hit, and return the refusal, if any.

    An entry whose key is an object is left out until that object is sent.
    """
    chosen = []
    for number, entry in enumerate(entries):
        if not all(_can_be_hit(graph, value) for value in (*entry[0], *entry[1].values())):
            is_new(graph, "keyed by objects", id(cached))
        elif is_new(graph, "entry", id(cached), number):
            chosen.append(entry)
    fill = partial(graph.add_call, "its entries", "", GUEST(state_guest.fill_cache), cached, chosen, hits)
    return attempt(graph, fill, BYTES_MAX) if chosen else ""


def _can_be_hit(graph: FunctionCapture, key: object) -> bool:
    """Whether the sandbox can have an equal key: it compares by value, or that very object is sent."""
    is_compared_by_value = type(key).__eq__ is not object.__eq__ or key is None
    is_sent = id(key) in graph.numbers or id(key) in graph.seen.met
    return is_compared_by_value or is_sent or isinstance(key, Enum | type)


def _is_immutable(value: Any) -> bool:
    return all(map(_is_immutable, value)) if type(value) in (tuple, frozenset) else type(value) in SCALARS


def _is_pure(function: object, cached: object) -> bool:
    """Whether a function's result depends only on its arguments."""
    if not isinstance(function, FunctionType):
        return getattr(function, "__module__", None) in PURE_MODULES
    try:
        uses = function_source(function).uses
        values = [cell.cell_contents for cell in function.__closure__ or ()]
    except (SourceMissing, ValueError):
        return False
    names = function.__globals__
    values += [names[name] for name in uses.names if name in names]
    defaults = (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values())
    return (
        IMPURE_BUILTINS.isdisjoint(uses.names)
        and all(one.module in PURE_MODULES for one in uses.imports)
        and _is_immutable(defaults)
        and all(value is cached or _is_pure_library(value) for value in values)
    )


def _is_pure_library(value: object) -> bool:
    if isinstance(value, ModuleType):
        return value.__name__ in PURE_MODULES
    return isinstance(value, type | BuiltinFunctionType) and str(value.__module__).lstrip("_") in PURE_MODULES


def _entries(cached: Any) -> list[Entry] | None:
    """Read a cache, oldest first, through the garbage collector. Return None if its layout is unknown."""
    parts = gc.get_referents(cached)
    options = cached.cache_parameters()
    size = cached.cache_info().currsize
    pairs: list[tuple[object, object]] = []
    if options["maxsize"] is not None:
        # Each link of a bounded cache shows its key, its result and its type.
        ends = [
            at for at, part in enumerate(parts) if type(part) is type and part.__name__ == "_lru_list_elem"
        ]
        pairs = [(parts[at - 2], parts[at - 1]) for at in ends[:size]]
        parts = parts[ends[size - 1] :] if len(ends) >= size else []
    tables = [part for part in parts if type(part) is dict and part is not vars(cached)]
    marks = [part for part in parts if type(part) is object]
    if len(tables) != 1 or len(marks) != 1 or not all(key in tables[0] for key, _ in pairs):
        return None
    pairs = pairs or list(tables[0].items())
    return [(*_arguments(key, marks[0], is_typed=options["typed"]), value) for key, value in pairs]


def _arguments(key: Any, mark: object, *, is_typed: bool) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Take a key apart: the positional arguments, the mark, names and values in turn, and then the types."""
    if type(key) is not tuple:
        return (key,), {}
    count = next((at for at, part in enumerate(key) if part is mark), None)
    if count is None:
        return key[: len(key) // 2 if is_typed else None], {}
    named = key[count + 1 :]
    if is_typed:
        named = named[: (len(named) - count) // 3 * 2]
    return key[:count], dict(zip(named[::2], named[1::2], strict=True))


# Warn of an initializer that sets a seed. A pool runs it once in a worker, and the sandbox in each unit.


SEEDS: Final = (
    "the initializer sets a seed and runs again in each unit, so calls may draw the same numbers: "
    "leave the seed out, and pass seed= to the executor"
)


def warn_of_seeds(summary: CaptureSummary) -> None:
    """Warn if the initializer seeds a library's generator. The calls observe those in their globals."""
    setup = summary.graph.options.setup
    name = getattr(setup.initializer, "__name__", "")
    trees = (parse_quietly(one.text) for one in summary.sources if one.is_users and one.uses.name == name)
    calls = (node for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Call) and node.args)
    if (name == "seed" and setup.initargs) or "seed" in map(callee, calls):
        summary.graph.notices[SEEDS] = None
