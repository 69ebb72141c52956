"""The thread that adds batches to saved receipts.

A batch can have thousands of receipts, and its miner waits only a few blocks for the approval. The job's
event loop must therefore not rewrite their files itself.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final

_WRITERS: Final[dict[int, ThreadPoolExecutor]] = {}
"""By process id, because a forked process lacks its parent's thread."""


def update_soon(update: Callable[[], None]) -> None:
    """Run an update in the background. The process does not exit before it ends."""
    writer = _WRITERS.setdefault(os.getpid(), ThreadPoolExecutor(1, "noria-receipts"))
    try:
        writer.submit(update)
    except RuntimeError:
        update()  # Python is exiting, and its pools take no more work.


def finish_updates() -> None:
    """Wait for the updates so far."""
    if (writer := _WRITERS.get(os.getpid())) is not None:
        with suppress(RuntimeError):  # Python is exiting, and waits for them itself.
            writer.submit(lambda: None).result()
