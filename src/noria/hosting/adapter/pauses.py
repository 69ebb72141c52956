"""Sleeping takes no time here, so work that should follow a response much later would come early."""

import time
from typing import Final

from .advice import advise

SECONDS_NOTICED: Final = 3
SECONDS_MAX: Final = 60
"""How long a request's tasks may sleep after its response."""
REMEDY: Final = "store the time at which the work is due, and do it in a later request"

_sleep: Final = time.sleep
_slept: float | None = None
"""The seconds since the response was complete."""


class TooLate(BaseException):
    """Ends a function that sleeps too long after the response."""


def reset() -> None:
    """Stop counting."""
    global _slept
    _slept = None


def begin() -> None:
    """Count the sleep from now on, because the response is complete."""
    global _slept
    _slept = 0.0


def sleep(seconds: float, /) -> None:
    """Stand for `time.sleep`."""
    global _slept
    _sleep(seconds)
    if _slept is None:
        return
    _slept += seconds
    if _slept > SECONDS_MAX:
        warn_of_dropped("a function")
        raise TooLate
    if _slept > SECONDS_NOTICED:
        warn_of_early("a function")


def warn_of_early(task: str) -> None:
    """Log that a task has gone on at once."""
    advise(f"{task} sleeps after the response, but has continued before the response left; {REMEDY}")


def warn_of_dropped(task: str) -> None:
    """Log that a task never ends."""
    advise(f"{task} waits over {SECONDS_MAX} s after the response, so the rest of it never runs; {REMEDY}")
