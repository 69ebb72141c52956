"""Mark the place where the sandbox has cut a unit's log."""

from __future__ import annotations

from typing import Final

LOG_BYTES_MAX: Final = 64 << 10
CUT: Final = b"\n[noria: the log ends here, because a unit keeps only its first 64 KiB; print less]\n"
GAP: Final = b"\n[...]\n"
"""A native call's log keeps its end, and has this in its middle."""


def marked(log: bytes) -> bytes:
    """Return a log, with a last line that says so if it is full."""
    is_cut = len(log) == LOG_BYTES_MAX and not log.startswith(GAP, LOG_BYTES_MAX // 2)
    return log + CUT if is_cut else log
