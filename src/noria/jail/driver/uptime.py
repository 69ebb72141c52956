"""Measures how much of the recent time a node has been on, so that an owner can choose a host that stays."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from noria.primitives.disk.files import write_atomically

SLOT_SECONDS: Final = 600
SLOTS: Final = 14 * 86_400 // SLOT_SECONDS
"""Two weeks, so that two weekends count."""
MARK_SECONDS: Final = 120
"""Each slot has several marks, so a node that is only late misses none."""


class _Marks(msgspec.Struct):
    """The first slot that was ever marked, and the recent ones. A slot's number counts from 1970."""

    first: int
    slots: list[int]


class Uptime:
    """The slots of time in which the node has run. Those in which the machine was off or asleep are missing.

    Its methods block. A missing or damaged file starts the measurement anew.
    """

    def __init__(self, file: Path) -> None:
        self._file = file
        self._marks: _Marks | None = None
        with suppress(OSError, msgspec.DecodeError):
            self._marks = msgspec.json.decode(file.read_bytes(), type=_Marks)

    def mark(self, now: float) -> None:
        """Note that the node is on."""
        slot = int(now) // SLOT_SECONDS
        marks = self._marks or _Marks(slot, [])
        if slot in marks.slots:
            return
        # Slots in the future come from a wrong clock.
        recent = [each for each in marks.slots if slot - SLOTS < each < slot]
        self._marks = _Marks(min(marks.first, slot), [*recent, slot])
        with suppress(OSError):
            write_atomically(self._file, msgspec.json.encode(self._marks), sync="file")

    def measure(self) -> tuple[int, int]:
        """Return the percentage of the time in which the node was on, and the hours that this covers."""
        if (marks := self._marks) is None or not marks.slots:
            return 0, 0
        observed = max(1, min(SLOTS, marks.slots[-1] - marks.first + 1))
        return min(100, 100 * len(marks.slots) // observed), (observed - 1) * SLOT_SECONDS // 3600
