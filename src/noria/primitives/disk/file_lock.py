"""Exclusive locks between processes. A lock lasts until its file is closed or its process dies."""

import fcntl
import os
import time
from collections.abc import Callable
from typing import IO


def try_lock(file: IO[str] | int) -> bool:
    """Lock a file or a descriptor, and return False if it has another holder."""
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def release_lock(file: IO[str] | int) -> None:
    """End a lock. Closing the file would not do that while a forked child has it open."""
    fcntl.flock(file, fcntl.LOCK_UN)


def wait_for_lock(
    file: IO[str],
    limit_seconds: float,
    waiting: Callable[[], object] = lambda: None,
    pause_seconds: float = 0.2,
) -> bool:
    """Lock a file, and return False if that takes too long. Call `waiting` before each pause."""
    ends = time.monotonic() + limit_seconds
    while not try_lock(file):
        if time.monotonic() > ends:
            return False
        waiting()
        time.sleep(pause_seconds)
    return True


def lock_as_owner(file: IO[str]) -> str | None:
    """Lock a file opened with ``a+`` and write this process's id into it.

    If that fails, close the file and return the id of its holder, or ``?``.
    """
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        with file:
            file.seek(0)
            return file.read(20).strip() or "?"
    file.truncate(0)
    file.write(str(os.getpid()))
    file.flush()
    return None
