"""What a worker process asks of the system about itself. Each worker imports this, so keep imports few."""

from __future__ import annotations

import resource
import select
import time
from contextlib import suppress
from typing import Final

from noria.primitives.machine.priority import RETRY_SECONDS, lower_session
from noria.primitives.system import is_linux, is_macos

OUT_OF_MEMORY_SCORE: Final = b"500"


def die_first_without_memory() -> None:
    """Make Linux's OOM killer choose this process before the program that started it."""
    if is_linux():
        with suppress(OSError), open("/proc/self/oom_score_adj", "wb") as file:  # noqa: PTH123
            file.write(OUT_OF_MEMORY_SCORE)


def lower_own_session(niceness: int) -> None:
    """Give this process's session a niceness, where Linux shares the processor between sessions."""
    if is_linux():
        with suppress(OSError), open("/proc/self/autogroup", "wb") as file:  # noqa: PTH123
            while not lower_session(file.fileno(), niceness):
                time.sleep(RETRY_SECONDS)


def hang_up_event() -> int:
    """Return the event for `select.poll` that tells of a socket's closed peer, but not of data.

    After data has arrived, macOS reports the event only to the next call, so poll with a short timeout.
    """
    return getattr(select, "POLLRDHUP", select.POLLHUP)


def limit_memory(most_bytes: int | None) -> None:
    """Limit private writable memory on Linux. None lifts the limit.

    An address space limit would not work, because engines reserve far more than they use. macOS has only
    that kind, also under the name ``RLIMIT_DATA``, so there the sandbox alone bounds a unit.
    """
    if not is_linux():
        return
    _, hard = resource.getrlimit(resource.RLIMIT_DATA)
    soft = hard if most_bytes is None else most_bytes
    if hard != resource.RLIM_INFINITY:
        soft = min(soft, hard)
    resource.setrlimit(resource.RLIMIT_DATA, (soft, hard))


def peak_memory_bytes() -> int:
    """Return this process's peak resident memory, or 0."""
    if is_macos():
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss  # In bytes, unlike on Linux.
    # Linux's `ru_maxrss` survives `exec`, so it would include the parent's peak.
    with suppress(OSError, ValueError), open("/proc/self/status", "rb") as file:  # noqa: PTH123
        for line in file:
            if line.startswith(b"VmHWM:"):
                return int(line.split()[1]) << 10
    return 0
