"""Asks the kernel to vouch that no process can write to a file."""

from __future__ import annotations

import fcntl
import signal
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def read_lease(descriptor: int) -> Iterator[None]:
    """Hold new writers back from a file that is open for reading.

    Raise `OSError` if a process has it open or mapped for writing, or if the disk has no leases.
    """
    # A waiting writer causes a signal. The usual one would end this process, and this one is ignored.
    fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)  # type: ignore[attr-defined, unused-ignore]
    fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_RDLCK)
    try:
        yield
    finally:
        # A fork of this process may hold the descriptor too.
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)
