"""Points in time, as people type them."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

from noria.primitives.errors import BadArgument

_YEAR_10000: Final = 253_402_300_800
_DATES: Final = ("%Y-%m-%d", "%Y/%m/%d", "%d %B %Y", "%d %b %Y", "%B %d %Y", "%b %d %Y")
_CLOCKS: Final = ("", " %H:%M", " %H:%M:%S")


def parse_time(text: str) -> int | None:
    """Return Unix seconds, or `None` for "now". A time without an offset is UTC.

    Raises
    ------
    BadArgument
        If the text is not a time, or is ambiguous like ``01/07/2025``.
    """
    cleaned = re.sub(r" ?(UTC|GMT)$", "", " ".join(text.upper().replace(", ", " ").split()))
    if cleaned == "NOW":
        return None
    # Fewer digits are a year or a date, and more are milliseconds.
    if re.fullmatch(r"[0-9]{9,11}(\.[0-9]+)?|@[0-9]{1,11}", cleaned):
        return int(cleaned.removeprefix("@").partition(".")[0])
    date = _parse_date(cleaned)
    if date is not None:
        seconds = int(date.replace(tzinfo=date.tzinfo or UTC).timestamp())
        if 0 <= seconds < _YEAR_10000:
            return seconds
    raise BadArgument(
        f"cannot read {text[:40]!r} as a time since 1970: write 2025-07-01, '2025-07-01 14:30', "
        "2025-07-01T14:30+02:00, Unix seconds or now"
    )


def _parse_date(text: str) -> datetime | None:
    with suppress(ValueError):
        return datetime.fromisoformat(text)
    for layout in (date + clock for date in _DATES for clock in _CLOCKS):
        with suppress(ValueError):
            return datetime.strptime(text, layout)
    return None
