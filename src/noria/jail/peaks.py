"""Finds the peak memory and the processor time of each of a jail's calls."""

from __future__ import annotations

import time
from typing import Final

from noria.jail.usage import PAUSE_FACTOR, Meter
from noria.jail.worker import USAGE
from noria.market.call_usage import CallUsage

TOLERANCE: Final = 1.1
"""Sizes within this factor count as equal. Nobody chooses a memory limit more finely."""


class UsageRecorder:
    """Joins the worker's exact figures for single processes with samples of all processes together.

    Attributes
    ----------
    excess_bytes
        The count that has exceeded the memory limit, or 0. It replaces the peak, which includes mapped files.
    """

    def __init__(self, meter: Meter) -> None:
        self._meter = meter
        self._earlier_seconds = 0.0
        self._peak_bytes = 0
        self._counted_rough_bytes = 0
        self._count_due = 0.0
        self._is_reliable = True
        self.excess_bytes = 0

    def sample(self, rough_bytes: int, unnamed_bytes: int) -> None:
        """Note the present memory. `rough_bytes` is the quick count, which repeats shared pages."""
        self._peak_bytes = max(self._peak_bytes, self._meter.largest_peak_bytes())
        has_grown = rough_bytes > TOLERANCE * self._counted_rough_bytes
        if rough_bytes > self._peak_bytes and (has_grown or time.monotonic() >= self._count_due):
            began = time.thread_time()
            exact_bytes = self._meter.threads_and_memory(unnamed_bytes, is_exact=True)[1]
            self._count_due = time.monotonic() + PAUSE_FACTOR * (time.thread_time() - began)
            self._counted_rough_bytes = max(self._counted_rough_bytes, rough_bytes)
            self._peak_bytes = max(self._peak_bytes, exact_bytes)

    def finish(self, used: bytes) -> CallUsage:
        """Return the usage of a call that has ended with this data of USED, and begin the next call's."""
        if not used:
            self._is_reliable = False
            return CallUsage()
        microseconds, largest_bytes, hidden_bytes = USAGE.unpack(used)
        peak_bytes = max(self._peak_bytes, largest_bytes)
        is_known = hidden_bytes <= TOLERANCE * peak_bytes
        self._peak_bytes = self._counted_rough_bytes = 0
        return CallUsage(peak_bytes if is_known else None, self._own_seconds(microseconds / 1e6))

    def interrupt(self) -> CallUsage:
        """Return the usage so far of a call that a limit is about to end, together with its jail."""
        seconds = self._meter.cpu_seconds()
        if seconds is None or not self._is_reliable:
            return CallUsage()
        peak_bytes = self.excess_bytes or max(self._peak_bytes, self._meter.largest_peak_bytes())
        return CallUsage(peak_bytes or None, self._own_seconds(seconds))

    def _own_seconds(self, total_seconds: float) -> float:
        seconds = max(0, total_seconds - self._earlier_seconds)
        self._earlier_seconds = total_seconds
        return seconds
