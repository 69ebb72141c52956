"""Warn if what a call logs would have reached one of the script's log files in a forked worker.

Handlers are not sent. A call's messages go to its log instead, where nothing tells them from printed text.
So the warning needs three signs: the call's log is not empty, its code names a method that logs, and a logger
that this code can reach would hand a message of that level to a file.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import FunctionType
from typing import Any, Final

from noria.client.survey import is_own, uses, variables_of
from noria.functions.results.notices import SandboxWarning
from noria.primitives.voice import warn

LEVELS: Final = {
    "trace": 5,
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "success": 25,
    "warning": logging.WARNING,
    "error": logging.ERROR,
    "exception": logging.ERROR,
    "critical": logging.CRITICAL,
    "fatal": logging.CRITICAL,
}
"""The methods of `logging` and loguru, with the levels of their messages."""
DEVICE_FOLDERS: Final = (Path("/dev"), Path("/dev/fd"), Path("/dev/pts"))
"""Where devices and streams have their names. Other folders in /dev, such as shm, hold ordinary files."""


def warn_of_handlers(name: str, code: Iterable[object], log: bytes) -> None:
    """Check the `log` of a call of the function `name`. `code` has the functions that were sent with it."""
    if not log.strip():
        return
    for function in code:
        if type(function) is FunctionType and is_own(function):
            for place in _missed_places(function):
                warn(
                    f"what {name} logs does not reach {place}, because handlers stay in this process: read "
                    "standard error or future.log, or let the call write a file of its own",
                    SandboxWarning,
                )


def _missed_places(function: FunctionType) -> Iterator[str]:
    """Yield the places outside the terminal to which a function's messages would go in this process."""
    names, texts = uses(function.__code__)
    levels = [LEVELS[name] for name in names if name in LEVELS]
    if not levels and "log" not in names:
        return
    values = list(variables_of(function, names))
    loggers = _loggers(values, "getLogger" in names, [*texts, function.__module__])
    loguru = getattr(sys.modules.get("loguru"), "logger", None)
    has_loguru = loguru is not None and ("loguru" in names or type(loguru) in map(type, values))
    # `log` takes any level, but is also the logarithm, so it counts only beside a logger.
    if not levels and not (loggers or has_loguru):
        return
    level = max(levels, default=logging.CRITICAL)
    if has_loguru:
        yield from _places_of_loguru(loguru, level)
    # Without a logger among its variables, the function gets one from an argument or an attribute.
    for logger in loggers if loggers or has_loguru else _all_loggers():
        yield from _places_of(logger, level)


def _loggers(values: list[Any], looks_up: bool, texts: list[str]) -> list[logging.Logger]:
    """Return the loggers among a function's variables, and those that its code may ask `logging` for."""
    found = []
    for value in values:
        kind = type(value)
        if issubclass(kind, logging.LoggerAdapter):
            found.append(value.logger)
        elif issubclass(kind, logging.Logger):
            found.append(value)
        elif value is logging or (kind is FunctionType and value.__module__ == "logging"):
            named = [one for one in _all_loggers() if looks_up and one.name in texts]
            found += named or [logging.root]
    return found


def _all_loggers() -> list[logging.Logger]:
    known = logging.root.manager.loggerDict.copy().values()
    return [logging.root, *(one for one in known if isinstance(one, logging.Logger))]


def _places_of(logger: logging.Logger, level: int) -> Iterator[str]:
    current = logger if logger.isEnabledFor(level) else None
    while current is not None:
        for handler in current.handlers:
            if level >= handler.level:
                yield from _place_of(handler)
        current = current.parent if current.propagate else None


def _place_of(handler: logging.Handler) -> Iterator[str]:
    if isinstance(handler, logging.FileHandler):
        yield from _file(handler.baseFilename)
    elif isinstance(handler, logging.StreamHandler):
        yield from _file(getattr(handler.stream, "name", None))
    elif any(base.__module__ == "logging.handlers" for base in type(handler).__mro__):
        yield f"the script's {type(handler).__name__}"


def _places_of_loguru(logger: Any, level: int) -> Iterator[str]:
    """Read loguru's handlers, which have no public interface."""
    for handler in list(logger._core.handlers.values()):
        sink = handler._sink
        if level >= handler.levelno:
            stream = getattr(sink, "_stream", None)
            yield from _file(getattr(sink, "_path", None) or getattr(stream, "name", None))


def _file(name: object) -> Iterator[str]:
    """Yield a file's description, unless the name is that of a standard stream or of a device."""
    if isinstance(name, str) and not name.startswith("<") and Path(name).parent not in DEVICE_FOLDERS:
        yield f"the file {name!r}"
