"""Let a worker that holds a model keep the memory that the model's steps free."""

from __future__ import annotations

import ctypes
import os
from contextlib import suppress
from functools import cache
from typing import Final

MALLOC_THRESHOLDS: Final = {"MALLOC_MMAP_THRESHOLD_": str(32 << 20), "MALLOC_TRIM_THRESHOLD_": str(64 << 20)}
"""The highest values that glibc chooses by itself. With lower ones, each step of a model gives its arrays'
memory back to the kernel, and the next step pays a page fault for every page."""
_PARAMETERS: Final = {"MALLOC_MMAP_THRESHOLD_": -3, "MALLOC_TRIM_THRESHOLD_": -1}
"""Their numbers in ``malloc.h``."""


@cache
def keep_freed_memory() -> None:
    """Raise the thresholds, unless the user has set one.

    Smaller arrays then lie on the heap, where a later one keeps the freed ones from returning to the kernel.
    That can add half to a call's peak memory, so workers without a model do not call this.
    """
    if MALLOC_THRESHOLDS.keys().isdisjoint(os.environ) and "GLIBC_TUNABLES" not in os.environ:
        # Other C libraries lack this function.
        with suppress(AttributeError):
            for name, value in MALLOC_THRESHOLDS.items():
                ctypes.CDLL(None).mallopt(_PARAMETERS[name], int(value))
