"""The clock that sets block timestamps on a development chain."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from noria.execution.errors import InvalidTimestamp

TIMESTAMP_MAX: Final = 2**40
"""Maximum block time in Unix seconds: beyond any real use, and too small to overflow."""


class DevClock:
    """The wall clock plus an offset that a developer can increase, in whole seconds.

    Parameters
    ----------
    wall
        Returns the wall-clock time in Unix seconds.
    """

    __slots__ = ("_next", "_offset", "_wall")

    def __init__(self, wall: Callable[[], float] = time.time) -> None:
        self._wall = wall
        self._offset = 0
        self._next: int | None = None

    @property
    def offset(self) -> int:
        """Seconds by which the chain's clock is ahead of the wall clock."""
        return self._offset

    def now(self) -> int:
        """Return the chain's time in Unix seconds."""
        return int(self._wall()) + self._offset

    def increase(self, seconds: int) -> int:
        """Advance the clock and return the total offset in seconds.

        Raises
        ------
        InvalidTimestamp
            If ``seconds`` is negative or moves the clock past `TIMESTAMP_MAX`.
        """
        if seconds < 0:
            raise InvalidTimestamp(f"cannot go back by {-seconds} s: time on a chain only increases")
        if self.now() + seconds > TIMESTAMP_MAX:
            raise InvalidTimestamp(f"{seconds} s is too far: block times end at {TIMESTAMP_MAX}")
        self._offset += seconds
        return self._offset

    def set_next(self, timestamp: int, *, parent: int) -> None:
        """Set the next block's timestamp. The clock continues from there.

        Raises
        ------
        InvalidTimestamp
            If the timestamp is not later than ``parent``, or exceeds `TIMESTAMP_MAX`.
        """
        self._next = _checked(timestamp, parent)

    def next_timestamp(self, parent: int, requested: int | None = None) -> int:
        """Return the timestamp for the child of a block with time ``parent``, without changing the clock.

        Raises
        ------
        InvalidTimestamp
            If ``requested`` is not later than ``parent``, or exceeds `TIMESTAMP_MAX`.
        """
        if requested is not None:
            return _checked(requested, parent)
        if self._next is not None and self._next > parent:
            return self._next
        # Timestamps must increase even if several blocks are mined within a second.
        return max(self.now(), parent + 1)

    def record_block(self, timestamp: int, *, requested: bool) -> None:
        """Record a stored block's timestamp. ``requested`` means that the caller chose it."""
        if requested or self._next is not None:
            self._offset = timestamp - int(self._wall())
        self._next = None


def _checked(timestamp: int, parent: int) -> int:
    if timestamp <= parent:
        raise InvalidTimestamp(f"timestamp {timestamp} is not later than the parent block's, {parent}")
    if timestamp > TIMESTAMP_MAX:
        raise InvalidTimestamp(f"timestamp {timestamp} is too far: block times end at {TIMESTAMP_MAX}")
    return timestamp
