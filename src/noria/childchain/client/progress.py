"""Progress reports: the current step, the reason for a wait, and when it ends."""

from __future__ import annotations

import time
from dataclasses import dataclass

from noria.primitives.text import mask_unprintable
from noria.primitives.times import DAY_SECONDS, format_duration
from noria.primitives.voice import show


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


def print_step(step: Step) -> None:
    """Print a step on standard error. It may quote an operator, so control characters are replaced."""
    show(mask_unprintable(str(step)))
