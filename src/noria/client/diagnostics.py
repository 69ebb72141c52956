"""Give calls the script's warning filters, and give the script's log handlers the calls' records.

A forked worker inherits both. A handler cannot travel, so the call prints each record to its log in a fixed
form, and this process hands it to the handlers when the result arrives. A miner can write anything into that
log, so a record is only ever text. `noria.work.carried.diagnostics_guest` is the call's side.

A script with only the usual filters and a terminal sends nothing, so its units keep their ids and fuel.
"""

from __future__ import annotations

import json
import logging
import re
import sys
import time
import warnings
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

from noria.primitives.text import printable
from noria.primitives.voice import warn
from noria.work.carried.diagnostics_guest import CONTINUED, FIELDS, LEVELS, LOGURU
from noria.work.units.logs import CUT, GAP, SEALED_LOG_BYTES_MAX

IGNORED_ANYWAY: Final = (DeprecationWarning, PendingDeprecationWarning, ImportWarning, ResourceWarning)
DEVICE_FOLDERS: Final = (Path("/dev"), Path("/dev/fd"), Path("/dev/pts"))
"""Where devices and streams have their names. Other folders in /dev, such as shm, hold ordinary files."""
FLOATING_POINT: Final = (
    "divide by zero encountered in divide",
    "overflow encountered in exp",
    "invalid value encountered in divide",
)
NUMBERS: Final = {name: number for number, name in LEVELS.items()}
_FIELD: Final = r"([^|\]\n]{1,200})"
RECORD: Final = re.compile(
    rf"\[({'|'.join(NUMBERS)}|[0-9]{{1,3}})\|{_FIELD}\|{_FIELD}:([0-9]{{1,9}})\|{_FIELD}"
    r"(?:\|([0-9]{1,10}\.[0-9]{3}))?\] "
    rf"(.*(?:{re.escape(CONTINUED)}.*)*)(?:{re.escape(FIELDS)}(.*))?"
)
"""Matches a record such as ``[INFO|study.fits|run.py:12|fit] converged``. A native one has its time."""

Filter = tuple[str, str, str, str, str, int]
"""An action, a message's pattern, the module and the name of a class, a module's pattern, and a line."""


class FilterNotApplied(UserWarning):
    """A filter turns NumPy's floating-point warnings into errors, but the sandbox cannot give those."""


class Diagnostics(NamedTuple):
    """What a call needs of the script: the loggers whose records return, and the warning filters."""

    loggers: tuple[str, ...] = ()
    filters: tuple[Filter, ...] = ()

    @classmethod
    def of_script(cls) -> Diagnostics:
        """Read both from this process."""
        known = [logging.root, *logging.root.manager.loggerDict.copy().values()]
        loggers = (one for one in known if isinstance(one, logging.Logger) and one.handlers)
        names = sorted(one.name for one in loggers if any(map(_is_beyond_terminal, one.handlers)))
        return cls((*names, *[LOGURU] * _has_loguru_file()), script_filters())

    def warn_of_floats(self) -> None:
        """Warn if the filters would raise a warning that NumPy gives only outside the sandbox."""
        for text in FLOATING_POINT:
            covering = (
                action
                for action, message, _, name, _, _ in self.filters
                if name in ("Warning", "RuntimeWarning") and re.match(message, text, re.IGNORECASE)
            )
            if next(covering, "") == "error":
                message = (
                    "the filter 'error' for RuntimeWarning has no effect on floating-point arithmetic in the "
                    "sandbox, which returns inf or nan silently: test the values with np.isfinite"
                )
                # The same filter must not cost the user a result that may be right.
                warn(message, FilterNotApplied, may_raise=False)
                return

    def forward(self, log: bytes) -> None:
        """Hand the records in a call's log to the script's handlers, except those that print the log too."""
        if not (self.loggers and log):
            return
        for found in RECORD.finditer(log.decode(errors="replace")):
            level, name, file, line, function, when, text, fields = map(printable, found.groups(""))
            place = file, int(line), function
            # A miner's clock may be ahead.
            created = min(float(when or "inf"), time.time())
            text = text.replace(CONTINUED, "\n")
            _handle(name, NUMBERS.get(level) or int(level), place, created, text, _extra(fields))
        if GAP.search(log) or CUT in log or len(log) == SEALED_LOG_BYTES_MAX:
            text = "records may be missing here, because a unit keeps only 64 KiB of its log: lower chunksize"
            for name in self.loggers:
                _handle(name, logging.WARNING, ("noria", 0, "noria"), time.time(), text, {}, propagates=False)


NO_DIAGNOSTICS: Final = Diagnostics()


def script_filters() -> tuple[Filter, ...]:
    """Return this process's filters, if one of them raises a warning or hides a whole built-in class.

    Libraries add other filters when they are imported, and do that in a call too.
    """
    present: list[Any] = [one for one in warnings.filters if one[2].__module__.partition(".")[0] != "noria"]
    if not any(
        action == "error"
        or (
            action == "ignore"
            and not message
            and kind.__module__ == "builtins"
            and kind not in IGNORED_ANYWAY
        )
        for action, message, kind, _, _ in present
    ):
        return ()
    return tuple(
        (action, _pattern(message), kind.__module__, kind.__qualname__, _pattern(module), line)
        for action, message, kind, module, line in present
    )


def _pattern(given: re.Pattern[str] | str | None) -> str:
    # Python's default filters have a plain string, which must match as a whole.
    return rf"{re.escape(given)}\Z" if isinstance(given, str) else given.pattern if given else ""


def _extra(text: str) -> dict[str, Any]:
    """Read the untrusted extra fields of a record."""
    try:
        fields = json.loads(text or "{}").items()
    except (ValueError, RecursionError, AttributeError):
        return {}
    return {printable(name): printable(value) if type(value) is str else value for name, value in fields}


def _handle(
    name: str,
    level: int,
    place: tuple[str, int, str],
    created: float,
    text: str,
    extra: dict[str, Any],
    *,
    propagates: bool = True,
) -> None:
    file, line, function = place
    if name == LOGURU:

        def restore(record: Any) -> None:
            when = record["time"].fromtimestamp(created, record["time"].tzinfo)
            record.update(function=function, line=line, time=when, extra=record["extra"] | extra)

        if _has_loguru_file():
            sys.modules["loguru"].logger.patch(restore).log(LEVELS.get(level, level), text)
        return
    record = logging.getLogRecordFactory()(name, level, file, line, text, (), None, function)
    record.relativeCreated += (created - record.created) * 1000
    record.created = created
    record.msecs = min(round(created % 1 * 1000), 999)
    # No field may replace a usual one, and a format may name a field that was not plain enough to return.
    fields = {key: value for key, value in extra.items() if not hasattr(record, key)}
    record.__dict__ = defaultdict(lambda: "?", fields | vars(record))
    for logger in _loggers_from(name):
        for handler in filter(_is_beyond_terminal, logger.handlers.copy()):
            try:
                if level >= handler.level:
                    handler.handle(record)
            except Exception:
                # The user's handler or filter may need such a field too, and must not cost the result.
                handler.handleError(record)
        if not (propagates and logger.propagate):
            return


def _loggers_from(name: str) -> Iterator[logging.Logger]:
    """Yield the existing loggers from this name upwards. `getLogger` would create one for any name."""
    while name:
        if isinstance(logger := logging.root.manager.loggerDict.get(name), logging.Logger):
            yield logger
        name = name.rpartition(".")[0]
    yield logging.root


def _is_beyond_terminal(handler: logging.Handler) -> bool:
    if isinstance(handler, logging.FileHandler):
        return _is_file(handler.baseFilename)
    if isinstance(handler, logging.StreamHandler):
        return _is_file(getattr(handler.stream, "name", None))
    return not isinstance(handler, logging.NullHandler)


def _has_loguru_file() -> bool:
    """Read loguru's handlers, which have no public interface."""
    core = getattr(getattr(sys.modules.get("loguru"), "logger", None), "_core", None)
    sinks = [handler._sink for handler in list(core.handlers.values())] if core else []
    streams = (getattr(getattr(sink, "_stream", None), "name", None) for sink in sinks)
    return any(hasattr(sink, "_path") for sink in sinks) or any(map(_is_file, streams))


def _is_file(name: object) -> bool:
    """Return False for the name of a standard stream or of a device."""
    return isinstance(name, str) and not name.startswith("<") and Path(name).parent not in DEVICE_FOLDERS
