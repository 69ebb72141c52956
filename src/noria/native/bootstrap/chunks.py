"""Run the calls of an automatic chunk, so that a long one among them does not have to run again."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from noria.native.bootstrap.misses import REPORTS

LAST: Final = "noria: last call of the unit: "
"""Begins a line of the log with the position of a long call, and the milliseconds before its start."""
LONG_NS: Final = 200_000_000
"""A shorter call that raises is repeated, which is cheaper than to repeat those before it."""


def call_some(
    function: Callable[..., Any],
    calls: Sequence[Any],
    nanoseconds: int,
    mark: str = LAST,
    long_ns: int = LONG_NS,
    reports: str = REPORTS,
) -> tuple[list[Any], bool]:
    """Act like `CALL_SOME`, but fail with a long call, and name its position.

    The client then keeps that error, and repeats only the short calls before it. This function uses no
    globals, because joblib's batches send a copy of it under the name of their task.
    """
    import contextlib
    import posix
    import threading
    import time

    results: list[Any] = []
    start = began = time.monotonic_ns()

    def name_last() -> None:
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            pipe = posix.open(reports, posix.O_WRONLY) if posix.access(reports, posix.F_OK) else posix.dup(2)
            stack.callback(posix.close, pipe)
            posix.write(pipe, f"\n{mark}{len(results)} {(began - start) // 10**6}\n".encode())

    # No call begins after that time, and the jail may end the last one without warning.
    timer = threading.Timer(1.05 * nanoseconds / 1e9, name_last)
    timer.daemon = True
    if len(calls) > 1:
        timer.start()
    try:
        for call in calls:
            began = time.monotonic_ns()
            try:
                results.append(function(*call))
            except Exception:
                if not results:
                    raise
                if time.monotonic_ns() - began < long_ns:
                    return results, True
                name_last()
                raise
            if time.monotonic_ns() - start > nanoseconds:
                break
    finally:
        timer.cancel()
        if timer.is_alive():
            timer.join()
    return results, False
