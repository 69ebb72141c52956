"""Tell the user what the preludes `gap_guest` and `tie_guest` have observed in a call."""

from __future__ import annotations

import logging
import sys
from functools import cache
from typing import Final

GAP: Final = "gap: "
LOGGER: Final = logging.getLogger("noria.jobs")
NATIVE: Final = "use NativeExecutor or Pool(native=True)"


def warning_of_gap(notice: str) -> str:
    """Return the warning for an untrusted notice, or an empty text if it deserves none."""
    match notice.removeprefix(GAP).split(" | "):
        case ["name", name, *_] if _is_missing_here(name):
            return ""
        case ["name" | "error", what, place, *_]:
            return (
                f"the sandbox lacks {what}, and a call has caught the error, so its result may differ from "
                f"this machine's: do without it, or {NATIVE} [used by {place}]"
            )
        case ["clock", _, place, *_]:
            return (
                "a call keeps reading the clock, which counts fuel in the sandbox. Durations are much longer "
                "than real ones, so a time budget buys far fewer steps: count the steps instead, or "
                f"{NATIVE} [used by {place}]"
            )
        case ["ties", _, place, *_]:
            return (
                "a call sorts equal numbers, which the sandbox may leave in another order than this machine: "
                f'pass kind="stable" to get the same order everywhere [used by {place}]'
            )
        case ["draw", *_]:
            _tell_of_repeats()
            return ""
    return notice


def _is_missing_here(name: str) -> bool:
    """Return whether this interpreter would raise the same error. A miner's word imports nothing."""
    module, _, attribute = name.partition(".")
    return module in sys.modules and attribute not in dir(sys.modules[module])


@cache
def _tell_of_repeats() -> None:
    # This is only printed: the results are right, and a filter must not turn them into errors.
    LOGGER.warning(
        "The pool's calls draw random numbers, and a second run of this program repeats them. For new "
        "samples, give Pool another seed= in each run, such as seed=time.time_ns()."
    )
