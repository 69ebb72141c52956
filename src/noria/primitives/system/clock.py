"""A clock for leases."""

from __future__ import annotations

import time
from typing import Final

from noria.primitives.system import is_linux

_CLOCK_BOOTTIME: Final = 7
"""Linux's number, because conda's Python lacks the name."""


def uptime_seconds() -> float:
    """Return the seconds since the boot. Unlike `time.monotonic`, they also pass while the machine sleeps."""
    # On macOS, CLOCK_MONOTONIC counts sleep, and `time.monotonic` reads another clock.
    return time.clock_gettime(_CLOCK_BOOTTIME if is_linux() else time.CLOCK_MONOTONIC)
