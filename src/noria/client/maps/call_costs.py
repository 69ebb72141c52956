"""What the calls of a function have cost lately. An executor keeps this from map to map."""

from __future__ import annotations

import threading
from collections import deque
from typing import Final

from noria.client.maps.input_meter import CHUNK_BYTES

SECONDS_MIN: Final = 0.001
"""Miners measure whole milliseconds."""
UNITS_REMEMBERED: Final = 8
"""After this many units, a worker's first imports no longer count as the time of a call."""
SLOWDOWN: Final = 2
"""A unit replaces the earlier times if both it and its calls took this many times as long as usual."""
GROWTH: Final = 2
"""A unit with this many times the calls of all earlier ones together is a better sample than they are."""
DECAY: Final = 0.7
"""The share of a peak that remains after each further unit."""


class CallCosts:
    """The time, fuel and output of one call, as a function's latest units show them. Thread-safe.

    Attributes
    ----------
    calls
        The number of all measured calls.
    seconds
        The mean time of a call, with its share of a unit's start; 0 until a unit has ended.
    """

    def __init__(self) -> None:
        self.calls = 0
        self.seconds = 0.0
        self._lock = threading.Lock()
        self._units: deque[tuple[int, float]] = deque(maxlen=UNITS_REMEMBERED)
        self._unit_seconds = 0.0
        self._peak_fuel = 1.0
        self._peak_bytes = 1.0

    def note(self, calls: int, seconds: float, output_bytes: int, fuel: int = 0) -> None:
        """Record a unit that has ended."""
        calls = max(1, calls)
        seconds = max(SECONDS_MIN, seconds)
        with self._lock:
            # In the mean, thousands of earlier short calls would hide that the calls have become long.
            if seconds > SLOWDOWN * max(self._unit_seconds, calls * self.seconds):
                self._units.clear()
            elif calls > GROWTH * self.calls and self._unit_seconds < SLOWDOWN * seconds:
                # So many more calls in about the same time show that the earlier units measured their start.
                self._units.clear()
                self._peak_fuel = 1.0
            self._units.append((calls, seconds))
            spent = sum(each for _, each in self._units)
            self._unit_seconds = spent / len(self._units)
            self._peak_fuel = max(DECAY * self._peak_fuel, fuel / calls, 1.0)
            self._peak_bytes = max(DECAY * self._peak_bytes, output_bytes / calls, 1.0)
            self.seconds = spent / sum(each for each, _ in self._units)
            self.calls += calls

    def calls_in(self, seconds: float, fuel: int) -> int:
        """Return how many calls fit in this time and fuel and in `CHUNK_BYTES` of output, but at least 1."""
        if not self.calls:
            return 1
        # Fuel and output have hard limits, so the calls must fit even if all are like the recent worst.
        return max(
            1, int(min(seconds / self.seconds, fuel / self._peak_fuel, CHUNK_BYTES / self._peak_bytes))
        )
