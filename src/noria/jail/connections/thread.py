"""The one thread that relays for all jails of a process, and what they share in it."""

from __future__ import annotations

import asyncio
import os
import signal
import threading
from typing import Final

from noria.primitives.concurrency.background import serve_in_thread
from noria.primitives.system.limits import allow_open_files
from noria.primitives.system.tcp import SpliceBuffer

BUFFER_BYTES: Final = 256 << 10
"""The most that the relay itself holds for each direction of a connection."""
OPEN_FILES_WANTED: Final = 16_384
"""With this limit, about fifteen jails can have all their connections at once."""
ALL_LOOKUPS_MAX: Final = 128
"""A stalled lookup keeps its thread after its jail has closed, so the limit of each jail is not enough."""


class RelayThread:
    """The thread and event loop that run all relays of a process.

    They are separate from the node's own loop, so that no jail's traffic delays the work on the blockchain.

    Attributes
    ----------
    files_max, files
        The open files that the relay may have, which are half of the process's, and those that it has.
    lookups
        The places for lookups.
    buffer
        Every read goes here first. Only what cannot be written at once is copied.
    """

    def __init__(self) -> None:
        self.files_max = allow_open_files(OPEN_FILES_WANTED) // 2
        self.files = 0
        self.lookups = asyncio.Semaphore(ALL_LOOKUPS_MAX)
        self.buffer = SpliceBuffer(BUFFER_BYTES)
        self.loop = asyncio.SelectorEventLoop()
        # A write to a reset socket must not end a program that has restored this signal's default action.
        self.loop.call_soon(signal.pthread_sigmask, signal.SIG_BLOCK, [signal.SIGPIPE])
        serve_in_thread(self.loop, "relay", joins_executor=False)


_starting: Final = threading.Lock()
_threads: Final[dict[int, RelayThread]] = {}
"""By process id, because a forked process inherits this table but no thread."""


def shared_thread() -> RelayThread:
    """Return this process's relay thread, which starts at the first use."""
    with _starting:
        if os.getpid() not in _threads:
            _threads[os.getpid()] = RelayThread()
        return _threads[os.getpid()]
