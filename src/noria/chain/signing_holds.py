"""Reasons for a running miner to sign neither votes nor blocks, such as a wrong clock."""

from __future__ import annotations

from collections.abc import Callable

import structlog

_log = structlog.get_logger(__name__)


class SigningHolds:
    """The checks that can hold a miner's votes and blocks. Belongs to the chain's event loop.

    A hold ends by itself as soon as its check no longer gives a reason.
    """

    def __init__(self) -> None:
        self._checks: list[Callable[[int], str | None]] = []
        self._logged = ""

    def add(self, check: Callable[[int], str | None]) -> None:
        """Add a check, which returns why the miner must not sign in a slot, with the remedy, or `None`.

        The check must be quick. Its text should stay the same while the cause does: each new one is logged.
        """
        self._checks.append(check)

    def reason(self, slot: int) -> str:
        """Return why the miner must not sign in a slot, or an empty string. Log each change."""
        reason = next(filter(None, (check(slot) for check in self._checks)), "")
        if reason and reason != self._logged:
            _log.error("signing_held", reason=reason)
        elif self._logged and not reason:
            _log.info("signing_resumed")
        self._logged = reason
        return reason
