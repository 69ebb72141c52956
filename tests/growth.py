"""Measure how CPU time grows with input size. Unlike a time limit, the ratio holds on a busy machine."""

from __future__ import annotations

import gc
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

SMALL = 1_000
LARGE = 10 * SMALL
# Linear work grows tenfold, sorting slightly more, and quadratic work a hundredfold.
NEARLY_LINEAR = 40.0
REPEATS = 5


class Stopwatch:
    """Records the current thread's CPU seconds for each named part."""

    def __init__(self) -> None:
        self.seconds: dict[str, float] = {}

    @contextmanager
    def part(self, name: str) -> Iterator[None]:
        began = time.thread_time()
        yield
        self.seconds[name] = time.thread_time() - began


def least_seconds(work: Callable[[int, Stopwatch], None], size: int) -> dict[str, float]:
    """Return each part's best time, with garbage collection off so that other tests do not affect it."""
    runs = []
    enabled = gc.isenabled()
    gc.disable()
    try:
        for _ in range(REPEATS):
            watch = Stopwatch()
            work(size, watch)
            runs.append(watch.seconds)
    finally:
        if enabled:
            gc.enable()
    return {part: min(run[part] for run in runs) for part in runs[0]}


def growth(work: Callable[[int, Stopwatch], None]) -> dict[str, float]:
    """Return the factor by which each part of `work` slows down at ten times the size."""
    small, large = least_seconds(work, SMALL), least_seconds(work, LARGE)
    return {part: large[part] / small[part] for part in small}
