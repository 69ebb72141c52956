"""Looks up processes: whether they live, when they started, and what they use.

An id and a start time identify a process, because ids are reused. A process that cannot be looked up may
well be running, so never treat `ProcessLiveness.UNKNOWN` as `ProcessLiveness.GONE`.
"""

from __future__ import annotations

import math
import os
import re
import sys
import time
from collections.abc import Collection
from contextlib import suppress
from datetime import UTC, datetime
from enum import Enum
from pathlib import Path
from typing import Final, NamedTuple

from noria.primitives.system import is_macos
from noria.primitives.system.clock import uptime_seconds
from noria.primitives.system.commands import output_of

ENDED: Final = 0
UNKNOWN_START: Final = -1
"""Answers of `start_of`. Journals and pid files store them."""
PS_SECONDS: Final = 0.5
"""The least time between two equal questions to ``ps``."""
_MONTHS: Final = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_PS_START: Final = re.compile(r"\s*\S+ +\w{3} (\w{3}) +(\d+) (\d+):(\d+):(\d+) (\d{4})\s*")
# Places in /proc/PID/stat, counted after the command's name.
_STATE: Final = 0
_START_TICKS: Final = 19


class ProcessLiveness(Enum):
    """Whether a process still runs, as far as this machine can tell. A zombie counts as gone."""

    ALIVE = "alive"
    GONE = "gone"
    UNKNOWN = "unknown"


class Usage(NamedTuple):
    """A process's user and system time so far, and its present memory."""

    processor_seconds: float
    resident_bytes: int


def state_of(pid: int, start: int) -> ProcessLiveness:
    """Return the state of the process for which `start_of` gave `start`."""
    if start == ENDED or (found := start_of(pid)) == ENDED:
        return ProcessLiveness.GONE
    if UNKNOWN_START in (start, found):
        return ProcessLiveness.UNKNOWN
    return ProcessLiveness.ALIVE if found == start else ProcessLiveness.GONE


def start_of(pid: int) -> int:
    """Return a process's start time, `ENDED` or `UNKNOWN_START`.

    The time is in clock ticks since the boot on Linux, and in Unix seconds on macOS. It does not come from
    psutil, whose answer changes when the clock is set, so that a living process would seem gone.
    """
    if not _exists(pid):
        return ENDED
    start = _start_from_ps(pid) if is_macos() else _start_from_proc(pid)
    # The lookup also fails if the process has ended since the first test.
    return ENDED if start == UNKNOWN_START and not _exists(pid) else start


def own_start_ns() -> int:
    """Return the Unix time at which this process started, or 0. On macOS it is up to a second early."""
    start = start_of(os.getpid())
    if start == UNKNOWN_START:
        return 0
    if is_macos():
        return start * 10**9
    age_seconds = uptime_seconds() - (start + 1) / os.sysconf("SC_CLK_TCK")
    return time.time_ns() - int(age_seconds * 10**9)


def has_mapped_earlier(file: Path) -> bool:
    """Return whether this process is known to have mapped a file of this name that was removed since."""
    with suppress(OSError):
        return bytes(file.resolve()) + b" (deleted)\n" in Path("/proc/self/maps").read_bytes()
    return False


def mapped_inodes() -> set[int]:
    """Return the inodes that this process shares through mappings, if its system tells."""
    with suppress(OSError):
        return set(map(int, re.findall(rb"s \w+ \w+:\w+ (\d+) ", Path("/proc/self/maps").read_bytes())))
    return set()


def may_work_in(pid: int, folder: Path) -> bool:
    """Return False if a living process is known to have another working folder, or none any more."""
    if is_macos():
        return True
    try:
        return folder.samefile(f"/proc/{pid}/cwd")
    except OSError as error:
        return not isinstance(error, FileNotFoundError | ProcessLookupError)


def usage_of(pids: Collection[int]) -> dict[int, Usage] | None:
    """Return the usage of those processes that still exist, or None if the system does not answer."""
    import psutil

    found = {}
    for pid in pids:
        try:
            process = psutil.Process(pid)
            times = process.cpu_times()
            found[pid] = Usage(times.user + times.system, process.memory_info().rss)
        except psutil.ZombieProcess:
            continue
        except (psutil.Error, OSError):
            # psutil also reports a process that ``/proc`` hides as ended.
            if _exists(pid):
                return None
    return found


def parse_ps_start(text: str) -> int:
    """Read the columns ``stat`` and ``lstart``, as in ``Ss   Mon Dec  7 09:05:01 2026``."""
    if text.lstrip().startswith(("Z", "X")):
        return ENDED
    if found := _PS_START.fullmatch(text):
        day, hour, minute, second, year = map(int, found.groups()[1:])
        with suppress(ValueError):
            month = _MONTHS.index(found[1]) + 1
            seconds = int(datetime(year, month, day, hour, minute, second, tzinfo=UTC).timestamp())
            return seconds if seconds > 0 else UNKNOWN_START
    return UNKNOWN_START


def _exists(pid: int) -> bool:
    if pid <= 0:
        return False
    try:
        os.kill(pid, 0)
    except (ProcessLookupError, OverflowError):
        return False
    except OSError:
        # Another error, such as a lack of permission, does not show that the process has ended.
        return True
    return True


def _start_from_ps(pid: int) -> int:
    keep_seconds = math.inf if pid == os.getpid() else PS_SECONDS
    # Each column needs its own -o, because BSD's ps takes all that follows "=" for the heading.
    text = output_of("ps", "-o", "stat=", "-o", "lstart=", "-p", str(pid), keep_seconds=keep_seconds)
    return parse_ps_start(text or "")


def _start_from_proc(pid: int) -> int:
    if not (fields := _stat_fields(pid)):
        return UNKNOWN_START
    if fields[_STATE] in (b"Z", b"X"):
        return ENDED
    # Some emulations of Linux give every process the start time 0.
    return int(fields[_START_TICKS]) or UNKNOWN_START


def _stat_fields(pid: int) -> list[bytes]:
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return []
    return fields if len(fields) > _START_TICKS else []


def input_held_by_caller(status: os.stat_result) -> set[int] | None:
    """Return the descriptors in which this process's caller also has its input; None if unknown."""
    import psutil

    with suppress(psutil.Error, OSError):
        caller = psutil.Process().parent()
        # A program such as `timeout` or `uv run` only passes its arguments and its input on.
        while caller and sys.argv[1:] and caller.cmdline()[1 - len(sys.argv) :] == sys.argv[1:]:
            caller = caller.parent()
        if caller and not is_macos():
            held = set()
            for link in Path(f"/proc/{caller.pid}/fd").iterdir():
                with suppress(FileNotFoundError):
                    held |= {int(link.name)} if os.path.samestat(link.stat(), status) else set()
            return held
        if caller:
            own, other = (output_of("lsof", f"-ap{pid}", "-d0", "-Fdi") for pid in (os.getpid(), caller.pid))
            if own and other:
                return {0} if own.split()[1:] == other.split()[1:] else set()
    return None
