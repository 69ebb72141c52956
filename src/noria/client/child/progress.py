"""Progress reports: the current step, the reason for a wait, and when it ends."""

from __future__ import annotations

import math
import sys
import time
from dataclasses import dataclass
from typing import Final

DAY_SECONDS: Final = 86_400
_UNITS: Final = ((DAY_SECONDS, "d"), (3600, "h"), (60, "min"), (1, "s"))


@dataclass(frozen=True, slots=True)
class Step:
    """One step of an operation. `seconds` is the expected wait, or None if the step is complete."""

    action: str
    reason: str = ""
    seconds: float | None = None

    def __str__(self) -> str:
        text = f"{self.action}: {self.reason}" if self.reason else self.action
        if self.seconds is None:
            return text
        form = "%H:%M:%S" if self.seconds < DAY_SECONDS / 4 else "%Y-%m-%d %H:%M"
        end = time.strftime(form, time.localtime(time.time() + self.seconds))
        return f"{text}; until about {end} ({format_duration(self.seconds)})"


def format_duration(seconds: float) -> str:
    """Format a duration in its two largest units, such as ``3 h 12 min``."""
    left, parts = max(math.ceil(seconds), 0), list[tuple[int, str]]()
    for size, unit in _UNITS:
        count, left = divmod(left, size)
        if count or parts:
            parts.append((count, unit))
    return " ".join(f"{count} {unit}" for count, unit in parts[:2] if count) or "0 s"


def print_step(step: Step) -> None:
    """Print a step on standard error. It may quote an operator, so control characters are replaced."""
    print("".join(each if each.isprintable() else "?" for each in str(step)), file=sys.stderr, flush=True)
