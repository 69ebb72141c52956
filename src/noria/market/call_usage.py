"""The memory and processor time of a native call, which its miner reports in a line of the log.

The log reaches the client from agents and from kept results too, and replicas need not agree on it.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from noria.work.units.ids import ProgramId

MARK: Final = "noria: looked for usage "
"""Stored results have lines with these words, so they cannot change."""
JOINED_MARK: Final = "noria: earlier calls of the unit: "
"""Begins the first line in the log of a unit with joined calls. See `noria.jail.protocol.joined`."""
_LINE: Final = re.compile(rf"\n{MARK}([0-9]{{1,15}}) ([0-9]{{1,15}})\n".encode())


@dataclass(frozen=True, slots=True)
class CallUsage:
    """What a call has used, according to its miner. None means unknown."""

    peak_memory_bytes: int | None = None
    cpu_seconds: float | None = None

    def line(self) -> bytes:
        """Return the line for the end of the log, with bytes and microseconds. An unknown peak is 0."""
        if self.cpu_seconds is None:
            return b""
        return f"\n{MARK}{self.peak_memory_bytes or 0} {round(self.cpu_seconds * 1e6)}\n".encode()


def usage_in(log: bytes, program: ProgramId | None = None) -> CallUsage:
    """Return the usage in a unit's log. The miner's line follows any that the call has printed."""
    from noria.market.messages import NATIVE_PROGRAM  # Slow to import, and every executor loads this module.

    if program not in (None, NATIVE_PROGRAM) or not (lines := _LINE.findall(log)):
        return CallUsage()
    peak_bytes, microseconds = map(int, lines[-1])
    return CallUsage(peak_bytes or None, microseconds / 1e6)


def without_usage(log: bytes) -> bytes:
    """Return a log without the lines of its usage."""
    return _LINE.sub(b"", log)


def without_last_usage(log: bytes) -> bytes:
    """Return the log of a unit's last call without the usage of the whole unit."""
    lines = list(_LINE.finditer(log))
    return log[: lines[-1].start()] + log[lines[-1].end() :] if lines else log
