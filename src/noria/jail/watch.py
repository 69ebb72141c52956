"""Ends the calls that take too much memory, too many processes or too much of the disk."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from noria._core import MachineFailure
from noria.jail.exchange import LimitReached
from noria.jail.frames import USAGE
from noria.jail.inputs import Inputs
from noria.jail.links import LinkedFiles
from noria.jail.process import THREADS_MAX, TICK_SECONDS, Jail
from noria.jail.project.cache import ProjectCache
from noria.jail.salvage.checkpoints import COPIES
from noria.jail.usage import PAUSE_FACTOR, TOO_MUCH, Meter, disk_bytes
from noria.market.call_usage import CallUsage
from noria.work.errors import NodeFault
from noria.work.units.receipts import Status

FREE_BYTES_MIN: Final = 2 << 30
"""Stays free on a miner's disk, for the chain."""
BLAMED_BYTES_MIN: Final = 64 << 20
"""A smaller call is not the reason why a disk is full."""
HOME_SHARE: Final = 8
"""A warm jail's home may keep one part in this many of the storage, so that running calls still have room."""
MEMORY_PAUSE_SECONDS_MAX: Final = 5
RECOUNT_BYTES: Final = 256 << 20
"""A jail with a share of its own is counted again when the disk has lost this much room."""
DISK_REASON: Final = "it wrote more files or bytes than the miner allows"


def out_of_memory(limit: int) -> LimitReached:
    """Return the end of a call that has exceeded `limit` bytes."""
    size = f"{limit >> 30} GiB" if limit % (1 << 30) == 0 else f"{limit >> 20:,} MiB"
    return LimitReached(Status.MEMORY_LIMIT, f"it used more than {size} of memory")


def reserve_without_chain(folder: Path) -> int:
    """Return the bytes to keep free on the disk of an agent or a local executor.

    No chain needs room there, and the temporary disks of clusters are often small. A quarter of the free
    space leaves room for the half that calls get by default, and for their fetched files.
    """
    return max(BLAMED_BYTES_MIN, min(FREE_BYTES_MIN, shutil.disk_usage(folder).free // 4))


class Storage:
    """The disk space that all jails share with the files of their calls."""

    def __init__(self, folder: Path, bytes_max: int, reserve_bytes: int | None = None) -> None:
        self.folder = folder
        self._reserve_bytes = reserve_bytes
        self.bytes_max = bytes_max
        self.inputs = Inputs(folder / "files", bytes_max // 2)
        self.projects = ProjectCache(folder / "projects", bytes_max // 4)
        self.used: dict[Jail, int] = {}
        self.idle: set[Jail] = set()
        """These jails end when room gets short, so the copies that they keep count against no call."""
        self.small_files: dict[Jail, int] = {}
        self.lasting_bytes: Callable[[], int] = lambda: 0
        """Returns the size of the submitted scripts' files, which `used` leaves out."""

    @property
    def reserve_bytes(self) -> int:
        """What must stay free on the disk."""
        return self._reserve_bytes or FREE_BYTES_MIN

    def free_bytes(self) -> int:
        """Return how much may be written before the disk is too full."""
        return shutil.disk_usage(self.folder).free - self.reserve_bytes

    def usage(self, *, counts_idle: bool) -> list[int]:
        """Return the bytes that each jail has written."""
        return [size for jail, size in self.used.copy().items() if counts_idle or jail not in self.idle]

    @property
    def size_bytes(self) -> int:
        """What all jails take, with the files that they share."""
        own = sum(self.usage(counts_idle=True)) + sum(self.small_files.copy().values())
        return own + self.inputs.trim(self.bytes_max) + self.projects.size_bytes

    def room(self, *, counts_idle: bool = False) -> int:
        """Return the bytes that remain, having dropped unused files if necessary."""
        used = sum(self.usage(counts_idle=counts_idle))
        left = self.bytes_max - used - sum(self.small_files.copy().values()) - self.lasting_bytes()
        allowed = left if self.free_bytes() >= 0 else 0
        kept = self.inputs.trim(allowed)
        self.projects.trim(allowed - kept)
        return min(left - kept - self.projects.size_bytes, self.free_bytes())

    def forget(self, jail: Jail) -> None:
        """Note that a jail's folder is gone."""
        self.used.pop(jail, None)
        self.idle.discard(jail)
        self.small_files.pop(jail, None)


class Watch:
    """Enforces one jail's limits on memory, threads and disk space.

    A slow count is followed by a long pause, unless a quick one shows danger. A submitted script has a share
    of its own, so that no call can crowd it out: `on_size` gets its bytes, and may raise `LimitReached`.
    """

    def __init__(
        self,
        jail: Jail,
        storage: Storage,
        memory_bytes: int,
        linked: LinkedFiles | None = None,
        on_size: Callable[[int], int | None] | None = None,
    ) -> None:
        self.usage = UsageRecorder(jail.meter)
        self._jail = jail
        self._storage = storage
        self._linked = linked
        self._on_size = on_size
        self._memory_bytes = memory_bytes
        self._device = jail.folder.stat().st_dev
        self._due = time.monotonic() + TICK_SECONDS
        self._disk_due = self._memory_due = 0.0
        self._scratch_bytes = self._safe_free_bytes = self._safe_memory_bytes = 0

    def check(self, spooled_bytes: int = 0, allowed_bytes: int = 0) -> None:
        """Raise `LimitReached` if the jail must end. Most calls of this method only read the clock.

        If the disk has no room for a call within its `allowed_bytes`, raise `MachineFailure` instead.
        """
        self._storage.idle.discard(self._jail)
        self._check(spooled_bytes, allowed_bytes)

    def check_idle(self) -> None:
        """Like `check`, between two calls. The jail must also end if others need its room."""
        self._storage.idle.add(self._jail)
        self._check(0, 0)
        if self._storage.room(counts_idle=True) < 0:
            raise LimitReached(Status.OUTPUT_LIMIT, DISK_REASON)

    def _check(self, spooled_bytes: int, allowed_bytes: int) -> None:
        if (now := time.monotonic()) >= self._due:
            self._due = now + 0.9 * TICK_SECONDS
            deleted_bytes, unnamed_bytes = self._jail.meter.unnamed_files(self._device)
            self._check_memory(now, unnamed_bytes)
            self._check_disk(now, deleted_bytes, spooled_bytes, allowed_bytes)

    def rest(self) -> bool:
        """Note that a call has ended, and return whether the jail's home is small enough to keep."""
        self._disk_due = self._memory_due = 0
        self._storage.used.pop(self._jail, None)
        return disk_bytes([self._jail.folder / "home"]) < self._storage.bytes_max // HOME_SHARE

    def _check_memory(self, now: float, unnamed_bytes: int) -> None:
        threads, rough = self._jail.meter.threads_and_memory(unnamed_bytes, is_exact=False)
        if threads > THREADS_MAX:
            raise LimitReached(Status.FAILED, "it started too many processes or threads")
        # The quick count includes shared pages several times. Only the slow, exact one may end a call.
        if rough > self._memory_bytes and (now >= self._memory_due or rough > self._safe_memory_bytes):
            began = time.thread_time()
            exact = self._jail.meter.threads_and_memory(unnamed_bytes, is_exact=True)[1]
            self._memory_due = now + min(
                MEMORY_PAUSE_SECONDS_MAX, PAUSE_FACTOR * (time.thread_time() - began)
            )
            self._safe_memory_bytes = rough + self._memory_bytes - exact
            if exact > self._memory_bytes:
                self.usage.excess_bytes = exact
                raise out_of_memory(self._memory_bytes)
        self.usage.sample(rough, unnamed_bytes)

    def _written_bytes(self) -> int:
        folders = [*self._jail.writable, self._jail.folder / COPIES]
        if self._linked is None:
            return disk_bytes(folders)
        return disk_bytes(folders, self._linked.inodes) + self._linked.grown_bytes()

    def _check_disk(self, now: float, deleted_bytes: int, spooled_bytes: int, allowed_bytes: int) -> None:
        storage = self._storage
        free = self._storage.free_bytes()
        if is_counting := now >= self._disk_due or free < self._safe_free_bytes:
            began = time.thread_time()
            self._scratch_bytes = self._written_bytes()
            self._disk_due = now + PAUSE_FACTOR * (time.thread_time() - began)
            if self._scratch_bytes >= TOO_MUCH:
                raise LimitReached(Status.OUTPUT_LIMIT, DISK_REASON)
        # The spool is a copy of files that are about to go, so only the larger of the two counts.
        used = max(self._scratch_bytes + deleted_bytes, spooled_bytes)
        if self._on_size is not None:
            # The next count may be far off, and deleted files must not end the jail meanwhile.
            self._scratch_bytes -= self._on_size(used) or 0
            if is_counting:
                self._safe_free_bytes = max(0, free - RECOUNT_BYTES)
            # A larger call ends first, which may make room.
            if free < 0 and used >= max(storage.usage(counts_idle=False), default=0):
                raise NodeFault("the miner's disk is full")
            return
        storage.used[self._jail] = used
        room = storage.room()
        if is_counting:
            self._safe_free_bytes = free - max(0, room)
        # Only the call that uses most of the disk is ended.
        if room < 0 and used >= max(storage.usage(counts_idle=False), default=0):
            if used < min(BLAMED_BYTES_MIN, storage.bytes_max // 2):
                raise NodeFault("the miner's disk is full: free some space, or raise --native-storage")
            if used <= allowed_bytes:
                # Any call can cause this, so it gets neither the attempts nor the jobs of a `NodeFault`.
                raise MachineFailure(
                    f"an agent has no room for the call's {used >> 20:,} MiB of files: "
                    "write less, or its owner gives it a larger --dir or --native-storage"
                )
            raise LimitReached(Status.OUTPUT_LIMIT, DISK_REASON)


# Finds the peak memory and the processor time of each of a jail's calls.


TOLERANCE: Final = 1.1
"""Sizes within this factor count as equal. Nobody chooses a memory limit more finely."""


class UsageRecorder:
    """Joins the worker's exact figures for single processes with samples of all processes together.

    Attributes
    ----------
    excess_bytes
        The count that has exceeded the memory limit, or 0. It replaces the peak, which includes mapped files.
    """

    def __init__(self, meter: Meter) -> None:
        self._meter = meter
        self._earlier_seconds = 0.0
        self._peak_bytes = 0
        self._counted_rough_bytes = 0
        self._count_due = 0.0
        self._is_reliable = True
        self.excess_bytes = 0

    def sample(self, rough_bytes: int, unnamed_bytes: int) -> None:
        """Note the present memory. `rough_bytes` is the quick count, which repeats shared pages."""
        self._peak_bytes = max(self._peak_bytes, self._meter.largest_peak_bytes())
        has_grown = rough_bytes > TOLERANCE * self._counted_rough_bytes
        if rough_bytes > self._peak_bytes and (has_grown or time.monotonic() >= self._count_due):
            began = time.thread_time()
            exact_bytes = self._meter.threads_and_memory(unnamed_bytes, is_exact=True)[1]
            self._count_due = time.monotonic() + PAUSE_FACTOR * (time.thread_time() - began)
            self._counted_rough_bytes = max(self._counted_rough_bytes, rough_bytes)
            self._peak_bytes = max(self._peak_bytes, exact_bytes)

    def finish(self, used: bytes) -> CallUsage:
        """Return the usage of a call that has ended with this data of USED, and begin the next call's."""
        if not used:
            self._is_reliable = False
            return CallUsage()
        microseconds, largest_bytes, hidden_bytes = USAGE.unpack(used)
        peak_bytes = max(self._peak_bytes, largest_bytes)
        is_known = hidden_bytes <= TOLERANCE * peak_bytes
        self._peak_bytes = self._counted_rough_bytes = 0
        return CallUsage(peak_bytes if is_known else None, self._own_seconds(microseconds / 1e6))

    def interrupt(self) -> CallUsage:
        """Return the usage so far of a call that a limit is about to end, together with its jail."""
        seconds = self._meter.cpu_seconds()
        if seconds is None or not self._is_reliable:
            return CallUsage()
        peak_bytes = self.excess_bytes or max(self._peak_bytes, self._meter.largest_peak_bytes())
        return CallUsage(peak_bytes or None, self._own_seconds(seconds))

    def _own_seconds(self, total_seconds: float) -> float:
        seconds = max(0, total_seconds - self._earlier_seconds)
        self._earlier_seconds = total_seconds
        return seconds
