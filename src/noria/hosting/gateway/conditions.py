"""The headers with which a visitor asks for a file on a condition, in part or compressed (RFC 9110)."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

_RANGE: Final = re.compile(rb" *(?:([0-9]{1,19}) *- *([0-9]{0,19})|-([0-9]{1,19})) *")
_GZIP: Final = re.compile(rb"gzip *(; *q=(1|0\.0*[1-9])[0-9.]*)?", re.IGNORECASE)


def failed_condition(headers: Mapping[bytes, bytes], tag: bytes) -> int | None:
    """Return 412 or 304 if a file with this strong tag must not be sent. Files have no dates."""
    if b"if-match" in headers and not _lists(headers[b"if-match"], tag):
        return 412
    return 304 if _lists(headers.get(b"if-none-match", b"").replace(b"W/", b""), tag) else None


def asked_range(headers: Mapping[bytes, bytes], tag: bytes, size: int) -> range | None:
    """Return the bytes that a visitor asks for: None for the whole file, and no bytes if it lacks them.

    Several ranges give the whole file.
    """
    unit, _, listed = headers.get(b"range", b"").partition(b"=")
    if unit.lower() != b"bytes" or not listed or headers.get(b"if-range", tag) != tag:
        return None
    found = []
    for text in listed.split(b","):
        if not (match := _RANGE.fullmatch(text)):
            return range(0)
        first, last, suffix = match.groups()
        start = max(0, size - int(suffix)) if suffix else int(first)
        if part := range(start, min(size, int(last) + 1) if last else size):
            found.append(part)
        elif start == 0:
            return None
    if len(found) > 1:
        return None
    return found[0] if found else range(0)


def accepts_gzip(headers: Mapping[bytes, bytes]) -> bool:
    """Return whether a visitor names gzip, with a weight above 0."""
    return any(_GZIP.fullmatch(each.strip()) for each in headers.get(b"accept-encoding", b"").split(b","))


def _lists(value: bytes, tag: bytes) -> bool:
    return value.strip() == b"*" or tag in map(bytes.strip, value.split(b","))
