"""The node's logs: one line per event, as text or JSON, and the stacks at a crash."""

from __future__ import annotations

import faulthandler
import logging
import os
import re
import sys
from collections.abc import MutableMapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, TextIO

import structlog

from noria._core import StoreError
from noria.primitives.diagnostics.lazy_log import LEVELS
from noria.primitives.disk.storage_faults import StorageFault, is_disk_full
from noria.primitives.text import mask_unprintable

CRASH_LOG: Final = "crash.log"
CRASH_LOG_BYTES_MAX: Final = 1 << 20
"""Room for about a hundred crashes. A service manager may restart a crashing node for ever."""
_SECRETS: Final = re.compile("private_key|secret|password|passphrase|mnemonic|seed|token|authorization")
_LONGEST: Final = 500
"""Maximum characters per value, so that untrusted input cannot flood the log."""


def configure_logging(level: str = "info", *, json: bool = False, stream: TextIO | None = None) -> None:
    """Send this process's log to a stream.

    Parameters
    ----------
    level
        The lowest level to log: ``"debug"``, ``"info"``, ``"warning"`` or ``"error"``.
    json
        Write one JSON object per line instead of text.
    stream
        The destination. Defaults to standard error.

    Raises
    ------
    ValueError
        If the level is unknown.
    """
    if level not in LEVELS:
        raise ValueError(f"log level {level!r} is not one of {', '.join(LEVELS)}")
    target = stream or sys.stderr
    renderer: Any = (
        structlog.processors.JSONRenderer()
        if json
        else structlog.dev.ConsoleRenderer(
            colors=target.isatty(), exception_formatter=structlog.dev.plain_traceback
        )
    )
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            _name_storage_fault,
            structlog.processors.format_exc_info,
            sanitise,
            renderer,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(getattr(logging, level.upper())),
        logger_factory=lambda *_: _LossyLogger(target),
        cache_logger_on_first_use=False,
    )


def record_crashes(folder: Path) -> None:
    """Append each thread's Python stack to the folder's `CRASH_LOG` at a fatal signal, such as SIGSEGV.

    Call this before the process runs any WebAssembly. Its traps are signals too, and the handler that was
    installed last gets them first.
    """
    path = folder / CRASH_LOG
    # The node itself explains a folder that cannot be written.
    with suppress(OSError):
        folder.mkdir(parents=True, exist_ok=True)
        if path.exists() and path.stat().st_size > CRASH_LOG_BYTES_MAX:
            rotate_crash_log(folder)
        # The file stays open, because the interpreter can also crash while it shuts down.
        faulthandler.enable(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600))


def rotate_crash_log(folder: Path) -> None:
    """Rename the folder's `CRASH_LOG` to ``crash.log.1``, unless it is empty or missing."""
    path = folder / CRASH_LOG
    with suppress(FileNotFoundError):
        if path.stat().st_size:
            path.replace(f"{path}.1")


class _LossyLogger(structlog.WriteLogger):
    """A logger that drops a line if it cannot be written, so that a full disk ends no task that logs."""

    def msg(self, message: str) -> None:
        with suppress(OSError):
            super().msg(message)

    debug = info = warning = error = exception = critical = msg


def _name_storage_fault(_: Any, __: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    """Replace the traceback of a full disk or a damaged file by its message."""
    error = sys.exception() if event.get("exc_info") is True else event.get("exc_info")
    if isinstance(error, StoreError | StorageFault) or (isinstance(error, OSError) and is_disk_full(error)):
        del event["exc_info"]
        event.pop("error", None)
        event["reason"] = str(error)
    return event


def sanitise(_: Any, __: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    """Hide secrets, format bytes as hexadecimal, truncate long values and replace control characters."""
    for key, value in event.items():
        if _SECRETS.search(key.lower()):
            event[key] = "(hidden)"
        elif isinstance(value, bytes | bytearray):
            event[key] = "0x" + value[: _LONGEST // 2].hex()
        elif isinstance(value, str) and key != "exception":
            cut = value if len(value) <= _LONGEST else value[:_LONGEST] + "…"
            event[key] = mask_unprintable(cut)
    return event
