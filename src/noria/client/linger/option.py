"""The option ``linger``, its default, and the options that exclude it."""

from __future__ import annotations

import builtins
import os
from typing import TYPE_CHECKING, Final

from noria.market.requester.lifecycle.unlocking import CLOSE_BLOCKS_MAX
from noria.primitives.errors import InvalidOption
from noria.primitives.times import duration_seconds

if TYPE_CHECKING:
    from noria.client.job.settings import JobThreadSettings

LINGER_VARIABLE: Final = "NORIA_LINGER"
"""Environment variable that replaces the default: seconds, or ``off``."""
DEFAULT_SECONDS: Final = 600.0
AGE_SECONDS_MAX: Final = 3_600.0
"""A job lingers only until so long after its opening. This bounds how many scripts rely on one draw."""


def linger_of(linger: object, settings: JobThreadSettings, *, is_detached: bool = False) -> float | None:
    """Return `JobThreadSettings.linger_seconds`, or raise `InvalidOption`."""
    exclusion = "detach, whose job belongs to its folder" if is_detached else _exclusion(settings)
    if linger is not None:
        seconds = _checked("linger", linger)
        if seconds and exclusion:
            raise InvalidOption("linger", f"cannot work with {exclusion}: remove one of the two")
        return seconds
    text = os.environ.get(LINGER_VARIABLE, "")
    if exclusion or text == "off":
        return 0.0
    if text:
        return _checked(LINGER_VARIABLE, text)
    # Hired miners can keep a job from lingering, so colluders could keep a job that has hired many of them.
    # A requested confidence does not allow for that.
    return None if _is_interactive() and not settings.has_confidence else 0.0


def seconds_on(close_blocks: int, linger_seconds: float | None) -> float:
    """Return how long a job lingers on a chain with this ``T_CLOSE``."""
    if linger_seconds is not None:
        return linger_seconds
    # A lingering job locks money. By default that happens only where a payment can wait for the refund.
    return DEFAULT_SECONDS if close_blocks <= CLOSE_BLOCKS_MAX else 0.0


def _checked(name: str, value: object) -> float:
    seconds = 0.0 if value is False else duration_seconds(value)
    if not 0 <= seconds <= AGE_SECONDS_MAX:
        raise InvalidOption(name, f"must be 0 to {AGE_SECONDS_MAX:.0f} seconds, not {value!r:.40}")
    return seconds


def _exclusion(settings: JobThreadSettings) -> str:
    from noria.client.job.guard import GUARD_VARIABLE

    if settings.choice.audit:
        return "audit, whose corrections end with the job"
    if settings.rule is not None:
        return "confidential, whose key is never stored"
    if settings.deadline_seconds is not None:
        return "a deadline, which the next program would inherit"
    if os.environ.get(GUARD_VARIABLE) == "off":
        return f"{GUARD_VARIABLE}=off, because the guard closes the job"
    return ""


def _is_interactive() -> bool:
    is_notebook = hasattr(getattr(builtins, "get_ipython", object)(), "kernel")
    # The end of a container's first process would kill the guard.
    return (is_notebook or os.isatty(2)) and os.getpid() != 1
