"""The bounds of a unit's log, and the one way in which a log is shortened.

This module also runs in the jail, with only the standard library.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

LOG_BYTES_MAX: Final = 64 << 10
SEALED_LOG_BYTES_MAX: Final = 60 << 10
GAP: Final = re.compile(rb"\[noria: (at least )?([0-9][0-9,]{0,18}) bytes are missing here\]\n?")
"""Stands for the missing bytes. It ends its line, unless it lies within a very long one."""
CUT: Final = b"[noria: the rest of the log was not kept]\n"
NOTE_BYTES: Final = 80
"""The room that a shortened log needs for either of these notes."""

OnLog = Callable[[int, bytes], object]
"""Receives an offset in a running unit's log, and the bytes from there. It must neither block nor raise."""


def gap_note(size_bytes: int, *, is_exact: bool = True) -> bytes:
    """Return the `GAP` for so many bytes, without a line break."""
    return f"[noria: {'' if is_exact else 'at least '}{size_bytes:,} bytes are missing here]".encode()


def gap_bytes(gap: re.Match[bytes]) -> int:
    """Return the number of bytes for which a `GAP` stands."""
    return int(gap[2].replace(b",", b""))


def clip(log: bytes, limit: int = LOG_BYTES_MAX) -> bytes:
    """Return a log that is shorter than the limit: all of it, or its first and last lines around a `GAP`.

    The gap includes those that it replaces, so its number stays right however often a log is clipped.
    """
    if len(log) < limit:
        return log
    half = limit // 2
    start = _line_start_before(log, half, limit)
    stop = len(log) - half + NOTE_BYTES
    stop = log.find(b"\n", stop - 1, stop + limit // 8) + 1 or stop
    hidden_bytes = 0
    is_exact = True
    for gap in GAP.finditer(log, half - limit // 8, stop + NOTE_BYTES):
        start = min(start, gap.start())
        stop = max(stop, gap.end())
        hidden_bytes += gap_bytes(gap) - len(gap[0])
        is_exact &= not gap[1]
    note = gap_note(stop - start + hidden_bytes, is_exact=is_exact)
    return log[:start] + note + b"\n" * log.endswith(b"\n", 0, stop) + log[stop:]


def marked(log: bytes, limit: int) -> bytes:
    """End a log with whole lines and `CUT` if it has the length at which its end was dropped.

    An enclave and an application's sandbox keep only the start of a log. So did the journals and resume
    folders up to release 0.8.0.
    """
    return log[: _line_start_before(log, limit - NOTE_BYTES, limit)] + CUT if len(log) == limit else log


def _line_start_before(log: bytes, position: int, limit: int) -> int:
    # A line is split only if leaving it out would waste more than an eighth of the room.
    return log.rfind(b"\n", position - limit // 8, position) + 1 or position


class LogBuffer:
    """The last `capacity` bytes of a running unit's log. One thread writes, and any may read."""

    __slots__ = ("_capacity", "_kept")

    def __init__(self, capacity: int = LOG_BYTES_MAX) -> None:
        self._capacity = capacity
        self._kept = (0, b"")
        """The offset of the bytes, and the bytes. A write replaces both at once."""

    @property
    def end(self) -> int:
        """The length of the whole log so far."""
        offset, data = self._kept
        return offset + len(data)

    def write(self, offset: int, data: bytes) -> None:
        """Add the bytes that are new. After a gap, the earlier ones are dropped."""
        end = offset + len(data)
        if end <= self.end:
            return
        if offset <= self.end:
            data = self._kept[1] + data[self.end - offset :]
        data = data[-self._capacity :]
        self._kept = (end - len(data), data)

    def read(self, position: int, most: int | None = None) -> tuple[int, bytes]:
        """Return the offset and bytes of what follows a position, or of the last `most` bytes of that."""
        offset, data = self._kept
        skipped = max(0, position - offset, len(data) - (most or self._capacity))
        return offset + skipped, data[skipped:]
