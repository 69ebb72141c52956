"""Send the command line, the levels of loggers, and the well-known settings of libraries."""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable
from pathlib import Path
from types import MethodType
from typing import Any, Final

from noria.functions.capture.analysis.libraries import (
    FIELD_SIZE,
    PRINT_OPTIONS,
    has_changed_dask_arrays,
    pandas_options,
    sklearn_defaults,
)
from noria.functions.capture.analysis.state import CodeBehaviour
from noria.functions.capture.origins import attribute_of
from noria.functions.capture.state.survey import GUEST, CaptureSummary, SentFunction, is_new
from noria.work.carried import state_guest
from noria.work.guest import container

RECURSION_LIMIT: Final = 1000
"""The sandbox's own limit."""
READS_ARGUMENTS: Final = frozenset({CodeBehaviour.ARGUMENTS, CodeBehaviour.PARSES})
CONSTRUCTORS: Final = frozenset({"__init__", "__new__", "__post_init__"})


def send_arguments(summary: CaptureSummary) -> None:
    """Send `sys.argv`, without the script's folder, if the user's code reads it."""
    readers = (one for one in summary.sources if one.is_users and READS_ARGUMENTS & one.uses.reads.behaviours)
    behaviours = {each for one in readers if _may_run(summary, one) for each in one.uses.reads.behaviours}
    is_read = CodeBehaviour.ARGUMENTS in behaviours or (
        CodeBehaviour.PARSES in behaviours and len(sys.argv) > 1
    )
    if is_read and is_new(summary.graph, "arguments"):
        words = [*(Path(str(script)).name for script in sys.argv[:1]), *sys.argv[1:]]
        summary.graph.add_call("sys.argv", "", setattr, sys, "argv", words)


def _may_run(summary: CaptureSummary, source: SentFunction) -> bool:
    """Return False for a method that was only sent with its class. A watcher reports it if it runs."""
    *owners, name = source.label.partition(", ")[0].split(".")
    if not owners or owners[-1] == "<locals>" or len(sys.argv) < 2:
        return True
    if name in CONSTRUCTORS:
        name = owners[-1]
    elif name.startswith("__"):
        return True
    others = (one.uses for one in summary.sources if one is not source)
    bound = (attribute_of(one, "__name__") for one in summary.graph.kept if type(one) is MethodType)
    return name in bound or any(name in uses.all_names or name in uses.reads.texts for uses in others)


def send_loggers(summary: CaptureSummary) -> None:
    """Send the levels of the loggers that the call has or may ask for, and of those above them."""
    graph = summary.graph
    root = logging.getLogger()
    names = {one.name for one in graph.kept if type(one) is logging.Logger}
    if "getLogger" in summary.names:
        names.update(summary.texts, graph.module_steps)
    names.update([name[:at] for name in names for at, sign in enumerate(name) if sign == "."])
    known = map(root.manager.loggerDict.get, sorted(names))
    loggers = [root, *(one for one in known if isinstance(one, logging.Logger))]
    states = [
        (logger.name, logger.level, logger.propagate, logger.disabled)
        for logger in loggers
        if logger.level != (logging.WARNING if logger is root else 0)
        or logger.disabled
        or not logger.propagate
    ]
    states = [state for state in states if is_new(graph, "logger", state[0])]
    is_disabled = bool(root.manager.disable) and is_new(graph, "disabled loggers")
    if states or is_disabled:
        has_handler = any(
            type(one) is not logging.NullHandler for logger in loggers for one in logger.handlers
        )
        set_loggers = GUEST(state_guest.set_loggers)
        graph.add_call("the loggers", "", set_loggers, states, root.manager.disable, has_handler)


def send_dask_arrays(summary: CaptureSummary) -> None:
    """Send Dask's array settings to a call that imports it. The chunk size decides a seeded array."""
    if "dask" in summary.graph.guest.packages and is_new(summary.graph, "dask") and has_changed_dask_arrays():
        config = sys.modules["dask.config"]
        _call(summary, config.set, array=config.get("array"))


def _call(summary: CaptureSummary, function: Any, *positional: object, **named: object) -> None:
    graph = summary.graph
    graph.add((container.CALL, graph.encode_call(function, positional, named, "its value", "")))


def _recursion_limit(summary: CaptureSummary) -> None:
    is_needed = CodeBehaviour.RECURSES in summary.behaviours or "getrecursionlimit" in summary.names
    if is_needed and sys.getrecursionlimit() != RECURSION_LIMIT:
        _call(summary, sys.setrecursionlimit, sys.getrecursionlimit())


def _digits(summary: CaptureSummary) -> None:
    converts = CodeBehaviour.FORMATS in summary.behaviours or not summary.names.isdisjoint(
        ("int", "get_int_max_str_digits")
    )
    if converts and sys.get_int_max_str_digits() != sys.int_info.default_max_str_digits:
        _call(summary, sys.set_int_max_str_digits, sys.get_int_max_str_digits())


def _field_size(summary: CaptureSummary) -> None:
    limit = sys.modules["csv"].field_size_limit
    if limit() != FIELD_SIZE:
        # The limit is a C `long`, which has 32 bits in the sandbox.
        _call(summary, limit, min(limit(), (1 << 31) - 1))


def _print_options(summary: CaptureSummary) -> None:
    numpy = sys.modules["numpy"]
    now = numpy.get_printoptions()
    changed = {
        name: now[name] for name, default in PRINT_OPTIONS.items() if now.get(name, default) != default
    }
    if changed and CodeBehaviour.FORMATS in summary.behaviours:
        _call(summary, numpy.set_printoptions, **changed)


def _pandas_options(summary: CaptureSummary) -> None:
    formats = CodeBehaviour.FORMATS in summary.behaviours
    changed = [
        pair for pair in pandas_options() if formats or not pair[0].startswith(("display.", "styler."))
    ]
    if changed:
        _call(summary, GUEST(state_guest.set_options), sys.modules["pandas"].set_option, changed)


def _sklearn_config(summary: CaptureSummary) -> None:
    sklearn = sys.modules["sklearn"]
    defaults = sklearn_defaults()
    changed = {name: value for name, value in sklearn.get_config().items() if value != defaults.get(name)}
    changed.pop("display", None)
    if changed:
        _call(summary, sklearn.set_config, **changed)


def _sent_anyway(summary: CaptureSummary) -> None:
    """Do nothing: `FunctionCapture.send_library_settings` has sent it."""


SENDERS: Final[dict[str, Callable[[CaptureSummary], None]]] = {
    "sys.setrecursionlimit": _recursion_limit,
    "sys.set_int_max_str_digits": _digits,
    "csv.field_size_limit": _field_size,
    "numpy.set_printoptions": _print_options,
    "pandas.set_option": _pandas_options,
    "sklearn.set_config": _sklearn_config,
    "decimal.setcontext": _sent_anyway,
    "calendar.setfirstweekday": _sent_anyway,
    "numpy.seterr": _sent_anyway,
}
"""For each setting's setter, the function that sends its value if the call can see it. These steps are part
of unit ids. A setting without such a function is sent as its attributes.
"""
