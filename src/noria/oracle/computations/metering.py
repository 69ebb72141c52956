"""Stops a unit that takes too much of this machine. Fuel bounds its instructions, but not their speed."""

from __future__ import annotations

import asyncio
import math
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.primitives.errors import Error
from noria.work.workers import Outcome, ProgramSource, WorkerPool

POLL_SECONDS: Final = 0.05


class OverLimit(Error):
    """A unit was stopped."""


def allowed_seconds(fuel_limit: int) -> float:
    """Return the processor time that a reporter gives a computation."""
    return 0.2 + 0.5e-9 * fuel_limit


async def run_within(
    pool: WorkerPool,
    program: ProgramSource,
    data: bytes,
    fuel: int,
    seconds: float = math.inf,
    memory_bytes: float = math.inf,
) -> Outcome:
    """Run a unit alone in a pool, and raise `OverLimit` above a processor time or a resident memory."""
    before = _usage(pool)
    unit = pool.submit(program, data, fuel, wait_seconds=0)
    done = asyncio.wrap_future(unit)
    try:
        while (await asyncio.wait([done], timeout=POLL_SECONDS))[1]:
            for pid, (used, resident) in _usage(pool).items():
                if used - before.get(pid, (0, 0))[0] > seconds:
                    raise OverLimit(f"more than {seconds:.2g} s of processor time")
                if resident > memory_bytes:
                    raise OverLimit(f"more than {memory_bytes / 2**20:.0f} MiB of memory")
        return done.result()
    finally:
        done.cancel()
        unit.stop()


def _usage(pool: WorkerPool) -> dict[int, tuple[float, int]]:
    """Return each worker's processor seconds and resident bytes."""
    usage = {}
    for pid in pool.process_ids():
        with suppress(OSError):
            fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
            seconds = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
            usage[pid] = seconds, int(fields[21]) * os.sysconf("SC_PAGE_SIZE")
    return usage
