"""Give a call the script's warning filters, and print its log records so that the client can forward them.

Both tiers run this code. The sandbox gets it in compiled form, so after a change, run
``python -m noria.functions.preludes.patch_code``.
"""

import re
import sys
import warnings
from functools import cache
from typing import Any

LEVELS = {10: "DEBUG", 20: "INFO", 30: "WARNING", 40: "ERROR", 50: "CRITICAL"}
CONTINUED = "\n\t| "
"""Replaces each line break within a record."""
FIELDS = "\n\t= "
"""Precedes the JSON of a record's extra fields, after its text."""
LOGURU = "<loguru>"
"""Stands for loguru's only logger."""

_watched: list[Any] = []


class _ByName(type):
    """The type of a stand-in for a class of warnings whose module the call may import later."""

    def __subclasscheck__(cls, other: Any) -> bool:
        wanted = cls.__module__, cls.__qualname__
        return any((base.__module__, base.__qualname__) == wanted for base in other.__mro__)


def install(loggers: Any, filters: Any) -> None:
    """As a step in the sandbox, do both for the rest of the unit."""
    print_records(loggers)
    add_filters(filters_from(filters))


def filters_from(rows: Any) -> list[Any]:
    """Return entries for ``warnings.filters``."""
    return [
        (action, _pattern(message, re.IGNORECASE), _category(home, name), _pattern(module, 0), line)
        for action, message, home, name, module, line in rows
    ]


def add_filters(entries: list[Any]) -> None:
    """Put entries before all present filters."""
    module: Any = warnings
    module.filters[:0] = entries
    module._filters_mutated()


def remove_filters(entries: list[Any]) -> None:
    """Undo `add_filters`, and keep the filters that were added since."""
    module: Any = warnings
    for entry in entries:
        if entry in module.filters:
            module.filters.remove(entry)
    module._filters_mutated()


def _pattern(text: str, flags: int) -> Any:
    return re.compile(text, flags) if text else None


def _category(home: str, name: str) -> Any:
    found = getattr(sys.modules.get(home), "__dict__", {}).get(name)
    return found or _ByName(name, (Warning,), {"__module__": home})


def print_records(names: Any) -> None:
    """Print the records that reach the loggers with these names, and no longer those of any others."""
    while _watched:
        handler = _watched.pop()
        handler.logger.removeHandler(handler)
    for name in names:
        if name == LOGURU:
            _watch_loguru()
        else:
            _watched.append(_printer()(name))


@cache
def _printer() -> Any:
    import logging

    usual = {*vars(logging.LogRecord("", 0, "", 0, "", (), None)), "message", "asctime", "_is_printed"}

    class Printer(logging.Handler):
        def __init__(self, name: str) -> None:
            super().__init__()
            self.logger = logging.getLogger(name)
            self.logger.addHandler(self)

        def emit(self, record: Any) -> None:
            # A native call repeats the `basicConfig` of a module, and then writes that file itself.
            has_file = any(isinstance(one, logging.FileHandler) for one in self.logger.handlers)
            # A record comes once for each watched logger above it.
            if "_is_printed" in vars(record) or has_file:
                return
            record._is_printed = True
            try:
                text = self.format(record)
                place = record.name, record.filename, record.lineno, record.funcName
                extra = {name: value for name, value in vars(record).items() if name not in usual}
                _print(record.levelno, place, record.created, text, extra)
            except Exception:
                self.handleError(record)

    return Printer


@cache
def _watch_loguru() -> None:
    def sink(text: Any) -> None:
        record = text.record
        place = LOGURU, record["file"].name, record["line"], record["function"]
        _print(
            record["level"].no, place, record["time"].timestamp(), text.removesuffix("\n"), record["extra"]
        )

    try:
        logger = __import__("loguru").logger
        logger.add(sink, level=0, format="{message}")
        # The handler with this number is loguru's default, which would print each record once more.
        logger.remove(0)
    except (ImportError, ValueError):
        return


def _print(level: int, place: tuple[str, str, int, str], created: float, text: str, extra: Any) -> None:
    stream: Any = sys.__stderr__
    name, file, line, function = place
    # The sandbox's clock counts fuel, so the time of arrival is nearer to the truth.
    when = "" if sys.platform == "wasi" else f"|{created:.3f}"
    head = f"[{LEVELS.get(level, level)}|{name}|{file}:{line}|{function}{when}] "
    fields = ", ".join(filter(None, map(_field, extra.items())))
    stream.write(head + text.replace("\n", CONTINUED) + (fields and f"{FIELDS}{{{fields}}}") + "\n")


def _field(item: tuple[str, Any]) -> str:
    """Return a name and its value as they stand in a JSON object, or nothing unless the value is plain."""
    import json

    try:
        return json.dumps(dict([item]))[1:-1]
    except (TypeError, ValueError, RecursionError):
        return ""
