"""HTTP's ``Retry-After`` header."""

from __future__ import annotations

import time
from email.utils import mktime_tz, parsedate_tz


def retry_after_seconds(value: str | None, default: float) -> float:
    """Return the pause that a server asks for, as seconds or as a date; `default` if it is unreadable."""
    text = (value or "").strip()
    if text.isascii() and text.isdigit():
        return float(text)
    try:
        date = parsedate_tz(text)
        return default if date is None else max(0.0, mktime_tz(date) - time.time())
    except (ValueError, OverflowError):
        return default
