"""A logger for modules that scripts import, because importing structlog takes a tenth of a second."""

from __future__ import annotations

import sys
from typing import Any, Final

from noria.primitives.global_generators import prepare_rich

LEVELS: Final = ("debug", "info", "warning", "error")


class LazyLogger:
    """A stand-in for ``structlog.get_logger(name)`` that imports structlog only for the first message."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._logger: Any = None

    def __getattr__(self, method: str) -> Any:
        if self._logger is None:
            prepare_rich()
            import structlog

            if not structlog.is_configured():
                # By default it would write among a script's results, on standard output.
                return getattr(structlog.wrap_logger(structlog.PrintLogger(sys.stderr)), method)
            self._logger = structlog.get_logger(self._name)
        return getattr(self._logger, method)
