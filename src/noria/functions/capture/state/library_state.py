"""Send what the script has set or patched inside the runtime's libraries, and warn of the rest."""

from __future__ import annotations

import locale
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import partial, reduce
from operator import attrgetter
from pathlib import PurePath
from types import FunctionType, ModuleType
from typing import Any, Final

from noria.functions.capture.analysis.changes import (
    REMEDY,
    SEED_REMEDY,
    ChangeKind,
    LibraryChange,
    is_made_again,
    last_module,
    written_changes,
)
from noria.functions.capture.analysis.libraries import SANDBOX, LibrarySetting, settings_in
from noria.functions.capture.analysis.progress import ScriptPosition
from noria.functions.capture.analysis.statements import StatementForm
from noria.functions.capture.analysis.variables import variable_warnings
from noria.functions.capture.origins import CannotTravel, Origin, attribute_of, origin_of
from noria.functions.capture.recipes import StepRef
from noria.functions.capture.state.settings import SENDERS
from noria.functions.capture.state.survey import CaptureSummary, attempt, is_new
from noria.work.guest import container

BYTES_MAX: Final = 8 << 20
PROCESS_ATTRIBUTES: Final = re.compile(r"sys\.(argv|path\w*|modules|meta_path|_*std\w+|\w*hook)|os\.environ")
"""The attributes that the sandbox must keep, or that have their own rules."""
LOCAL_FORMATS: Final = frozenset({"strftime", "strptime", "month_name", "month_abbr", "day_name", "day_abbr"})
OWN_GENERATORS: Final = re.compile(r"[A-Z].*|default_rng")
ABSENT: Final = object()
CHANGES_LIBRARY: Final = ("the initializer may change a library",)
"""A key of `FunctionCapture.carried`. The calls of a scientific group share their libraries, so each call
whose initializer changes one needs a unit of its own.
"""


def send_library_state(summary: CaptureSummary, libraries: set[str]) -> None:
    """Send each change to the libraries that a call uses, or warn that it is not sent."""
    graph = summary.graph
    implied = {"sys", "builtins"}
    if any(not LOCAL_FORMATS.isdisjoint(source.uses.all_names) for source in summary.sources):
        implied.add("locale")
    if "matplotlib" in libraries:
        implied.add("seaborn")
    position = ScriptPosition()
    for change in written_changes(libraries | implied):
        if origin_of(change.module.__name__, graph.guest) is Origin.RUNTIME:
            _send_or_warn(summary, change, position)
    # A decorator or another library may have changed a setting, without a statement that names it.
    for setting in settings_in(libraries):
        if SANDBOX in setting.tiers and (why := _send_changed(summary, setting).partition("; ")[0]):
            graph.notices[f"{setting.title} stays behind ({why}): {REMEDY}"] = None
    given = [name for name, _ in graph.options.setup.env]
    for message in variable_warnings(libraries, given, partial(_is_sent, summary), position):
        graph.notices[message] = None
    for module, name in _patched(summary):
        if why := _send_attribute(summary, module, (name,), vars(module)[name]).partition("; ")[0]:
            text = f"{module.__name__}.{name} is patched only in this process ({why})"
            graph.notices[f"{text}, and not in a call: {REMEDY}"] = None


def _send_or_warn(summary: CaptureSummary, change: LibraryChange, position: ScriptPosition) -> None:
    """Send one change if that is possible and necessary. Warn if it has run and the call will lack it."""
    graph = summary.graph
    name = change.name
    remedy = REMEDY
    initializer = graph.options.setup.initializer
    if attribute_of(initializer, "__name__") == change.path[-1]:
        return
    setting = change.setting if change.setting and SANDBOX in change.setting.tiers else None
    is_known = change.verdict is not ChangeKind.UNKNOWN
    if initializer is not None and setting is None and is_known and _is_sent(summary, change):
        is_new(graph, *CHANGES_LIBRARY)
    if setting is not None and setting.setter in SENDERS:
        is_unsent = bool(_send_once(summary, SENDERS[setting.setter]))
    elif change.statement.form is StatementForm.ASSIGNMENT:
        is_unsent = _attribute_stays_unsent(summary, change, position)
    elif setting is not None:
        # `_send_changed` follows.
        is_unsent = False
    elif name in ("random.seed", "numpy.random.seed"):
        is_unsent = (
            not graph.options.is_seeded and "seed" not in summary.names and _draws(summary, change.module)
        )
        remedy = SEED_REMEDY
    elif name == "locale.setlocale":
        is_unsent = "setlocale" not in summary.names and not _has_plain_locale()
    elif change.verdict is ChangeKind.HARMLESS or name == "time.tzset":
        is_unsent = False
    else:
        is_unsent = not is_made_again(change, partial(_is_sent, summary), initializer)
    if is_unsent and change.has_run(position) and is_new(graph, "warning", name):
        if change.home.__name__.partition(".")[0] in graph.guest.own and is_known and remedy is REMEDY:
            raise CannotTravel(change.home.__name__, f"its import changes {name}", REMEDY, "")
        graph.notices[change.message(remedy)] = None


def _send_changed(summary: CaptureSummary, setting: LibrarySetting) -> str:
    """Send a setting if it is not at its default. Return the reason if that is impossible."""
    graph = summary.graph
    keys: Iterable[Any] = graph.carried
    sent = [".".join(key[2]) for key in keys if key[:2] == ("attribute", setting.library)]
    attributes = setting.changed_attributes(sent)
    if not (attributes or setting.is_changed()):
        return ""
    if origin_of(setting.library, graph.guest) is not Origin.RUNTIME:
        return ""
    if setting.setter in SENDERS:
        return _send_once(summary, SENDERS[setting.setter])
    module = sys.modules[setting.library]
    for name in attributes:
        if why := _send_attribute(summary, module, tuple(name.split(".")), attrgetter(name)(module)):
            return why
    return ""


def _send_once(summary: CaptureSummary, send: Callable[[CaptureSummary], None]) -> str:
    """Call one of the `SENDERS`, unless it has added steps before. Return the reason if it fails."""
    graph = summary.graph
    steps = len(graph.steps)
    why = "" if (send,) in graph.carried else attempt(graph, partial(send, summary), BYTES_MAX)
    if len(graph.steps) > steps:
        is_new(graph, send)
    return why


def _is_sent(summary: CaptureSummary, change: LibraryChange) -> bool:
    function = change.statement.function
    names = vars(change.home)
    return any(source.uses.name == function and source.names is names for source in summary.sources)


def _attribute_stays_unsent(summary: CaptureSummary, change: LibraryChange, position: ScriptPosition) -> bool:
    """Send an attribute that the script assigns, if that may matter. Return whether the call lacks it."""
    name = change.path[-1]
    if (change.statement.block_end or _is_sent(summary, change)) and not change.has_run(position):
        return False
    value: object = reduce(lambda owner, part: attribute_of(owner, part, ABSENT), change.path, change.module)
    is_own = _is_own(summary, value)
    is_original = attribute_of(value, "__name__") == name and attribute_of(value, "__module__") != "builtins"
    if value is ABSENT or (is_original and not is_own) or PROCESS_ATTRIBUTES.fullmatch(change.name):
        return False
    # The library itself may read an attribute that the call does not name. Such an attribute is sent only if
    # it is a number, a flag, None or the user's own object, because a string may be a secret or a local path.
    if name not in summary.names:
        is_harmless = change.verdict is ChangeKind.HARMLESS or change.module.__name__ == "builtins"
        if is_harmless or not change.has_run(position):
            return False
        if not is_own and type(value) not in (bool, int, float, type(None)):
            return True
    elif not is_own and isinstance(value, str | bytes | PurePath) and not _reads(summary, change):
        # The value is there, whatever `has_run` guesses.
        summary.graph.notices[change.message()] = None
        return False
    return bool(_send_attribute(summary, change.module, change.path, value))


def _reads(summary: CaptureSummary, change: LibraryChange) -> bool:
    """Return False if the code only uses the same name for something else, such as ``config.token``."""
    name = change.path[-1]
    if len(change.path) > 1 or (change.module, name) in ((one, chain[0]) for one, chain in _chains(summary)):
        return True
    return any(
        (not source.is_users and name in source.uses.all_names)
        or any(source.names.get(one) is change.module for one in source.uses.bare)
        or (change.module.__name__ == "builtins" and name in source.uses.names)
        or any((one.module, one.name) == (change.module.__name__, name) for one in source.uses.imports)
        for source in summary.sources
    )


def _send_attribute(summary: CaptureSummary, module: ModuleType, path: tuple[str, ...], value: object) -> str:
    """Add the steps that set an attribute, once. Return the reason if that is impossible."""
    graph = summary.graph

    def send() -> None:
        owner = StepRef(graph.add((container.IMPORT, module.__name__, ".".join(path[:-1]))))
        # The value must be complete, and may refer to the original, before it takes effect.
        graph.encode(value, path[-1], "")
        graph.drain()
        graph.add_call(path[-1], "", setattr, owner, path[-1], value)

    return attempt(graph, send, BYTES_MAX) if is_new(graph, "attribute", module.__name__, path) else ""


def _patched(summary: CaptureSummary) -> Iterator[tuple[ModuleType, str]]:
    """Yield the attributes of libraries that the code names and that hold the user's code or a mock."""
    for module, (name, *_) in _chains(summary):
        is_patch = _is_own(summary, vars(module).get(name))
        is_library = is_patch and origin_of(module.__name__, summary.graph.guest) is Origin.RUNTIME
        if is_library and not PROCESS_ATTRIBUTES.fullmatch(f"{module.__name__}.{name}"):
            yield module, name


def _chains(summary: CaptureSummary) -> Iterator[tuple[ModuleType, tuple[str, ...]]]:
    """Yield each module that the user's code names, with the attributes that follow it."""
    for source in summary.sources:
        inner = {one.bound: one.module for one in source.uses.imports if one.name is None}
        for name, chains in source.uses.chains.items() if source.is_users else ():
            module = source.names.get(name)
            if name in inner:
                module = sys.modules.get(name if inner[name].startswith(f"{name}.") else inner[name])
            if type(module) is ModuleType:
                yield from (last_module(module, chain) for chain in chains)


def _is_own(summary: CaptureSummary, value: Any) -> bool:
    """Whether a value is a function, class or instance of the user's, or a mock."""
    value = value.func if type(value) is partial else value
    if type(value) is FunctionType:
        home = value.__globals__.get("__name__")
    else:
        home = (value if issubclass(type(value), type) else type(value)).__module__
    if not isinstance(home, str):
        return False
    if home == "unittest.mock":
        return not issubclass(type(value), type | FunctionType) and callable(value)
    return (
        home not in sys.stdlib_module_names
        and home in sys.modules
        and origin_of(home, summary.graph.guest) is Origin.PROJECT
    )


def _draws(summary: CaptureSummary, generator: ModuleType) -> bool:
    """Whether the user's code draws from the global generator of this module."""
    for module, (name, *_) in _chains(summary):
        if module is generator and not OWN_GENERATORS.fullmatch(name):
            return True
    methods = (one.names.get(name) for one in summary.sources if one.is_users for name in one.uses.names)
    shared = attribute_of(generator.random, "__self__", ABSENT)
    return any(attribute_of(method, "__self__") is shared for method in methods)


def _has_plain_locale() -> bool:
    categories = locale.LC_NUMERIC, locale.LC_TIME, locale.LC_COLLATE, locale.LC_MONETARY
    return all(locale.setlocale(one).partition(".")[0] in ("C", "POSIX") for one in categories)
