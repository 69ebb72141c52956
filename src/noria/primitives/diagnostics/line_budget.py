"""Rate limiting for log lines, so that repeated bad input cannot flood the log."""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass
from typing import Final

AT_ONCE: Final = 8
"""Burst size for each kind of line."""
SECONDS_EACH: Final = 10.0
"""Interval between lines of one kind after the burst."""
KINDS_MAX: Final = 256


@dataclass(slots=True)
class _LineAllowance:
    """The token bucket of one kind of line: the lines that it allowed at time `at`, and those suppressed."""

    lines: float
    at: float
    left_out: int = 0


class LineBudget:
    """A token bucket for each kind of log line."""

    def __init__(self) -> None:
        self._kinds: OrderedDict[str, _LineAllowance] = OrderedDict()

    def take(self, kind: str, now: float) -> int | None:
        """Decide whether to log a line.

        Parameters
        ----------
        kind
            Category of the line. Above `KINDS_MAX` categories, the least recently used one is evicted.
        now
            Current time in seconds, on any clock.

        Returns
        -------
        int or None
            `None` to suppress the line, or the number of lines of this kind suppressed since the last logged
            one.
        """
        known = self._kinds.setdefault(kind, _LineAllowance(AT_ONCE, now))
        self._kinds.move_to_end(kind)
        while len(self._kinds) > KINDS_MAX:
            self._kinds.popitem(last=False)
        known.lines = min(AT_ONCE, known.lines + max(0.0, now - known.at) / SECONDS_EACH)
        known.at = max(known.at, now)
        if known.lines < 1:
            known.left_out += 1
            return None
        known.lines -= 1
        left_out = known.left_out
        known.left_out = 0
        return left_out
