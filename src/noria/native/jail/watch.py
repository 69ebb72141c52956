"""Ends the calls that take too much memory, too many processes or too much of the disk."""

from __future__ import annotations

import shutil
import time
from pathlib import Path
from typing import Final

from noria._core import MachineFailure
from noria.native.jail.exchange import Exchange, LimitReached
from noria.native.jail.inputs import Inputs
from noria.native.jail.process import THREADS_MAX, TICK_SECONDS, Jail
from noria.native.jail.usage import TOO_MUCH, disk_bytes
from noria.native.jail.view import SCRATCH
from noria.work.receipts import Status

FREE_BYTES_MIN: Final = 2 << 30
BLAMED_BYTES_MIN: Final = 64 << 20
"""A smaller call is not the reason why a disk is full."""
PAUSE_FACTOR: Final = 200
"""A count of the files is followed by a pause this many times as long, unless the disk fills."""
DISK_REASON: Final = "it wrote more files or bytes than the miner allows"


def out_of_memory(limit: int) -> LimitReached:
    """Return the end of a call that has exceeded `limit` bytes."""
    size = f"{limit >> 30} GiB" if limit % (1 << 30) == 0 else f"{limit >> 20:,} MiB"
    return LimitReached(Status.MEMORY_LIMIT, f"it used more than {size} of memory")


class Storage:
    """The disk space that all jails share with the files of their calls."""

    def __init__(self, folder: Path, bytes_max: int) -> None:
        self.folder = folder
        self.bytes_max = bytes_max
        self.inputs = Inputs(folder / "files", bytes_max // 2)
        self.used: dict[Jail, int] = {}

    def free_bytes(self) -> int:
        """Return how much may be written before the disk is too full."""
        return shutil.disk_usage(self.folder).free - FREE_BYTES_MIN

    def room(self, wanted: int = 0) -> int:
        """Return the bytes that remain after `wanted` more, having dropped unused files if necessary."""
        left = self.bytes_max - sum(self.used.copy().values()) - wanted
        kept = self.inputs.trim(left if self.free_bytes() >= wanted else 0)
        return min(left - kept, self.free_bytes() - wanted)


class Watch:
    """Checks one jail."""

    def __init__(self, jail: Jail, storage: Storage, memory_bytes: int) -> None:
        self._jail = jail
        self._storage = storage
        self._memory_bytes = memory_bytes
        self._device = jail.folder.stat().st_dev
        self._due = self._count_due = time.monotonic() + TICK_SECONDS
        self._scratch_bytes = self._unnamed_bytes = self._count_below = 0

    def check(self, exchange: Exchange) -> None:
        """Raise `LimitReached` if the call must end. Most calls of this method only read the clock."""
        exchange.check_time()
        if (now := time.monotonic()) < self._due:
            return
        self._due = now + 0.9 * TICK_SECONDS
        meter, storage = self._jail.meter, self._storage
        is_counting = now >= self._count_due or storage.free_bytes() < self._count_below
        if is_counting:
            began = time.thread_time()
            deleted, self._unnamed_bytes = meter.unnamed_files(self._device)
            self._scratch_bytes = deleted + disk_bytes([self._jail.folder / name for name in SCRATCH])
            self._count_due = now + PAUSE_FACTOR * (time.thread_time() - began)
        threads, memory = meter.threads_and_memory(self._unnamed_bytes, self._memory_bytes)
        if threads > THREADS_MAX:
            raise LimitReached(Status.FAILED, "it started too many processes or threads")
        if memory > self._memory_bytes:
            raise out_of_memory(self._memory_bytes)
        if self._scratch_bytes >= TOO_MUCH:
            raise LimitReached(Status.OUTPUT_LIMIT, DISK_REASON)
        # The spool is a copy of files that are about to go, so only the larger of the two counts.
        used = storage.used[self._jail] = max(self._scratch_bytes, exchange.spooled_bytes)
        room = storage.room()
        if is_counting:
            self._count_below = storage.free_bytes() - max(0, room)
        if room < 0 and used >= max(storage.used.copy().values()):
            if used < min(BLAMED_BYTES_MIN, storage.bytes_max // 2):
                raise MachineFailure("the miner's disk is full: free some space, or raise --native-storage")
            raise LimitReached(Status.OUTPUT_LIMIT, DISK_REASON)

    def rest(self) -> bool:
        """Note that a call has ended, and return whether the jail's home is small enough to keep."""
        self._scratch_bytes = self._unnamed_bytes = 0
        self._count_due = 0
        self._storage.used.pop(self._jail, None)
        return disk_bytes([self._jail.folder / "home"]) < min(BLAMED_BYTES_MIN, self._storage.bytes_max // 8)
