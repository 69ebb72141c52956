"""The clock that sets block timestamps on a development chain."""

from __future__ import annotations

import copy
import time
from collections.abc import Callable
from typing import Final

from noria.execution.errors import InvalidTimestamp

TIMESTAMP_MAX: Final = 2**40
"""Maximum block time in Unix seconds: beyond any real use, and too small to overflow."""


class DevClock:
    """The wall clock plus an offset that a developer can change, in whole seconds.

    Parameters
    ----------
    wall
        Returns the wall-clock time in Unix seconds.

    Attributes
    ----------
    interval
        The fixed number of seconds from each block to the next, or ``None`` to follow the clock.
    """

    __slots__ = ("_is_set", "_next", "_offset", "_wall", "interval")

    def __init__(self, wall: Callable[[], float] = time.time) -> None:
        self._wall = wall
        self._offset = 0
        self._next: int | None = None
        self._is_set = False
        self.interval: int | None = None

    def now(self) -> int:
        """Return the chain's time in Unix seconds."""
        return int(self._wall()) + self._offset

    def increase(self, seconds: int, *, parent: int = 0) -> int:
        """Advance the clock and return the total offset in seconds.

        Quick blocks run ahead of the clock, so the jump starts no earlier than ``parent``, the head's time.

        Raises
        ------
        InvalidTimestamp
            If ``seconds`` is negative or moves the clock past `TIMESTAMP_MAX`.
        """
        if seconds < 0:
            raise InvalidTimestamp(f"cannot go back by {-seconds} s: use evm_setTime")
        if seconds:
            target = (self.now() if self._is_set else max(self.now(), parent)) + seconds
            if target > TIMESTAMP_MAX:
                raise InvalidTimestamp(f"{seconds} s is too far: block times end at {TIMESTAMP_MAX}")
            self.continue_from(target)
        return self._offset

    def continue_from(self, timestamp: int) -> None:
        """Move the clock to this time. Block times still increase."""
        self._offset = timestamp - int(self._wall())

    def set(self, timestamp: int) -> None:
        """Move the clock, and with it the next block, to this time, even into the past.

        Raises
        ------
        InvalidTimestamp
            If the timestamp exceeds `TIMESTAMP_MAX`.
        """
        self.continue_from(checked_timestamp(timestamp, 0))
        self._next = None
        self._is_set = True

    def set_next(self, timestamp: int, *, parent: int) -> None:
        """Set the next block's timestamp. The clock continues from there.

        Raises
        ------
        InvalidTimestamp
            If the timestamp is earlier than ``parent``, or exceeds `TIMESTAMP_MAX`.
        """
        self._next = checked_timestamp(timestamp, 0 if self._is_set else parent)

    def next_timestamp(self, parent: int, requested: int | None = None, *, jump: int | None = None) -> int:
        """Return the timestamp for the child of a block with time ``parent``, without changing the clock.

        ``jump`` adds seconds to the present, unless the next timestamp is set.

        Raises
        ------
        InvalidTimestamp
            If ``requested`` is earlier than ``parent``, or the result exceeds `TIMESTAMP_MAX`.
        """
        earliest = 0 if self._is_set else parent
        if requested is not None:
            found = requested
        elif self._next is not None and self._next >= earliest:
            found = self._next
        elif self.interval is not None and not self._is_set:
            found = parent + (jump or self.interval)
        elif jump is not None:
            found = max(self.now(), earliest) + jump
        else:
            # Timestamps increase even if several blocks are mined within a second.
            found = max(self.now(), earliest + 1)
        return checked_timestamp(found, earliest)

    def record_block(self, timestamp: int, *, requested: bool) -> None:
        """Record a stored block's timestamp. ``requested`` means that the caller chose it."""
        if requested or self._next == timestamp:
            self.continue_from(timestamp)
            self._next = None
        self._is_set = False

    def save(self) -> Callable[[], DevClock]:
        """Return a function that gives a clock with the present time and settings, however late it runs."""
        saved = copy.copy(self)
        now = self.now()

        def restore() -> DevClock:
            saved.continue_from(now)
            return saved

        return restore


def checked_timestamp(timestamp: int, parent: int) -> int:
    """Return the timestamp; raise `InvalidTimestamp` if it is before ``parent`` or above `TIMESTAMP_MAX`."""
    if timestamp < parent:
        raise InvalidTimestamp(f"timestamp {timestamp} is lower than previous block's timestamp, {parent}")
    if timestamp > TIMESTAMP_MAX:
        raise InvalidTimestamp(
            f"timestamp {timestamp} is too far: give seconds, not milliseconds, up to {TIMESTAMP_MAX}"
        )
    return timestamp
