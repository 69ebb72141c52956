"""What has happened in this run, and when."""

import contextvars
from dataclasses import dataclass, field

EPOCH = 1_750_000_000
"""The Unix time at which each run begins. The tests' chains have their genesis then."""
RUNNING = contextvars.ContextVar("process", default=None)
"""The simulated process to which the running callback belongs. The story itself has none."""


class Broken(Exception):
    """An invariant does not hold. Shrinking keeps a change only if the same `invariant` still breaks."""

    def __init__(self, invariant: str, details: str = "") -> None:
        super().__init__(f"{invariant}: {details}" if details else invariant)
        self.invariant = invariant


@dataclass
class Trace:
    seconds: float = 0.0
    lines: list[str] = field(default_factory=list)
    failure: Broken | None = None


TRACE = Trace()


def now() -> float:
    """Return the seconds since the run began, which no computer's wrong clock changes."""
    return TRACE.seconds


def say(*words: object) -> None:
    """Add a line to the trace."""
    process = RUNNING.get()
    TRACE.lines.append(f"{now():8.3f} {process.name if process else '-':10} {' '.join(map(str, words))}")


def fail(failure: Broken) -> None:
    """End the run. Raising would not do inside a process, because Noria's code might catch the error."""
    say("BROKEN", failure)
    TRACE.failure = TRACE.failure or failure
