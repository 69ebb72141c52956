"""Stops a unit that takes too much of this machine. Fuel bounds its instructions, but not their speed."""

from __future__ import annotations

import asyncio
import math

from noria.primitives.errors import Error
from noria.work.pool.meter import POLL_SECONDS, WorkerMeter
from noria.work.workers import Outcome, ProgramSource, WorkerPool


class OverLimit(Error):
    """A unit was stopped."""


def allowed_seconds(fuel_limit: int) -> float:
    """Return the processor time that a reporter gives a function or a computation."""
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
    meter = WorkerMeter(pool)
    unit = pool.submit(program, data, fuel, wait_seconds=0)
    done = asyncio.wrap_future(unit)
    try:
        while (await asyncio.wait([done], timeout=POLL_SECONDS))[1]:
            for used, resident in meter.read():
                if used > seconds:
                    raise OverLimit(f"more than {seconds:.2g} s of processor time")
                if resident > memory_bytes:
                    raise OverLimit(f"more than {memory_bytes / 2**20:.0f} MiB of memory")
        return done.result()
    finally:
        done.cancel()
        unit.stop()
