"""Durations and points in time, as text."""

from __future__ import annotations

import math
import re
import time
from datetime import timedelta
from fractions import Fraction
from typing import Final

DAY_SECONDS: Final = 86_400
_UNITS: Final = ((DAY_SECONDS, "d"), (3600, "h"), (60, "min"), (1, "s"))
TIME_UNITS: Final[dict[str, int | Fraction]] = {
    "ms": Fraction(1, 1000),
    **dict.fromkeys(("", "s", "sec", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hour", "hours"), 3600),
    **dict.fromkeys(("d", "day", "days"), DAY_SECONDS),
}


def duration_seconds(value: object) -> float:
    """Read seconds, a `timedelta`, or a text such as ``"3 days"``. Anything else gives NaN."""
    if isinstance(value, timedelta):
        return value.total_seconds()
    found = re.fullmatch(r"((?:[0-9]{0,80}\.)?[0-9]{1,80}) *([a-z]*)", str(value).strip().lower())
    if found is None or found[2] not in TIME_UNITS:
        return math.nan
    # In floats, 1.1 hours would be no whole number of seconds.
    return float(Fraction(found[1]) * TIME_UNITS[found[2]])


def format_duration(seconds: float) -> str:
    """Format a duration in its two largest units, such as ``3 h 12 min``."""
    left = max(math.ceil(seconds), 0)
    parts = list[tuple[int, str]]()
    for size, unit in _UNITS:
        count, left = divmod(left, size)
        if count or parts:
            parts.append((count, unit))
    return " ".join(f"{count} {unit}" for count, unit in parts[:2] if count) or "0 s"


def format_time(seconds: float) -> str:
    """Format Unix seconds for people, such as ``2025-07-01 14:30:00 UTC``."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(seconds))


def format_untrusted_time(seconds: int) -> str:
    """Format Unix seconds from a peer. A huge number would raise an error, so it shows as the year 4147."""
    return format_time(min(seconds, 1 << 36))


def format_iso_time(seconds: float) -> str:
    """Format Unix seconds as in ISO 8601, such as ``2025-07-01T14:30:00Z``."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))
