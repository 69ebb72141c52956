"""Lets the wrapper wait for the processes that a script has left running, as with ``nohup … &``.

Some never end, such as a database or ``tail -f``, and the owner pays for the wait. So it lasts only while
they *work*: they compute, change a file, or are in one long sleep, after which they will go on. A program
that waits for its calls changes a file too, namely its journal of jobs.
"""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

IDLE_SECONDS: Final = 600.0
"""The period over which work is judged. To end a quiet program too early costs more than these minutes."""
BUSY_SHARE: Final = 0.01
"""An idle server's timers take less than this part of a core."""
SLEEP_SECONDS: Final = 5.0
"""A program that sleeps for less only polls."""
NAMES_SHOWN: Final = 5


def processes() -> list[psutil.Process]:
    """Return all that is left of the script. The wrapper adopts the processes whose parents have ended."""
    return list(psutil.Process().children(recursive=True))


def names() -> str:
    """Return the commands of the first few `processes`."""
    found = []
    for process in processes()[:NAMES_SHOWN]:
        with suppress(psutil.Error):
            found.append(f"{shlex.join(process.cmdline()) or process.name()!r:.120}")
    return ", ".join(found)


class WorkPeriod:
    """Observes from now on whether the `processes` work. `folders` are all in which they can write."""

    def __init__(self, folders: Sequence[str]) -> None:
        self.ends_at = time.monotonic() + IDLE_SECONDS
        self._folders = folders
        self._began_ns = time.time_ns()
        self._processor_seconds = _processor_seconds()

    def has_worked(self) -> bool:
        """Return whether they have worked since. This may take `SLEEP_SECONDS`."""
        if _processor_seconds() - self._processor_seconds > BUSY_SHARE * IDLE_SECONDS:
            return True
        for folder, _, files in (step for top in self._folders for step in os.walk(top)):
            for name in ".", *files:
                with suppress(OSError):
                    if os.lstat(f"{folder}/{name}").st_ctime_ns > self._began_ns:
                        return True
        if sleepers := _sleepers():
            time.sleep(SLEEP_SECONDS)
        # A sleep that has just ended may have started the work.
        later = _sleepers()
        return any(later.get(pid, count) == count for pid, count in sleepers.items())


def _processor_seconds() -> float:
    """Return the time of the living processes, and of all that have ended."""
    own = os.times()
    seconds = own.children_user + own.children_system
    for process in processes():
        with suppress(psutil.Error):
            seconds += sum(process.cpu_times()[:4])
    return seconds


def _sleepers() -> dict[int, int]:
    """Return how often each sleeping process has woken so far."""
    found = {}
    for process in processes():
        with suppress(psutil.Error, OSError):
            if "nanosleep" in Path(f"/proc/{process.pid}/wchan").read_text():
                found[process.pid] = process.num_ctx_switches().voluntary
    return found
