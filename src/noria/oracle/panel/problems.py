"""A reporter's recent problems, for its status and its log."""

from __future__ import annotations

import asyncio
from typing import Final

import structlog

from noria.primitives.text import mask_unprintable

SHOWN_SECONDS: Final = 120.0
CHARACTERS_MAX: Final = 400

_log = structlog.get_logger(__name__)


class Problems:
    """Shows one problem of each kind for two minutes, so that a flood of failures fills no log."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._kinds: dict[str, tuple[float, str]] = {}

    def add(self, kind: str, text: str) -> None:
        """Record a problem. `kind` must be a constant, while `text` may quote a website."""
        now = self._loop.time()
        if now >= self._kinds.get(kind, (now, ""))[0]:
            text = mask_unprintable(text[:CHARACTERS_MAX])
            self._kinds[kind] = (now + SHOWN_SECONDS, text)
            _log.warning("oracle_problem", kind=kind, reason=text)

    def clear(self, kind: str) -> None:
        """Withdraw a problem."""
        self._kinds.pop(kind, None)

    def lines(self) -> list[str]:
        """Return the current problems."""
        return [text for until, text in self._kinds.values() if self._loop.time() < until]
