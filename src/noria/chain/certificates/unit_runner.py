"""Re-executes a certificate's unit in a worker, or in a fresh process on the second engine."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Final, Protocol

from noria.work.pool.fresh_worker import fresh_worker
from noria.work.units.ids import ProgramId
from noria.work.workers import Outcome, ProgramMissing, ProgramSource, WorkerPool

SECOND_ENGINE: Final = "pulley"
"""It must differ from the pool's engine."""
CONFIRM_SECONDS: Final = 3600.0
"""Time limit on the second engine, an interpreter: twice the worst case for the largest unit."""
CHECK_WORKERS: Final = 2
"""One for quick units and one for slow ones. With more, a unit could miss the worker that has its program."""


class UnitRunner(Protocol):
    """The interface through which the certificate checker runs units.

    All methods raise `MachineFailure`, `ProgramMissing` or `CacheFailure` if this machine cannot produce a
    result.
    """

    async def run(self, program: ProgramId, input: bytes, fuel_limit: int, *, priority: int = 0) -> Outcome:
        """Run a unit. Cancelling the call stops it."""
        ...

    async def confirm(self, program: ProgramId, input: bytes, fuel_limit: int) -> Outcome:
        """Run a unit in a fresh process on the second engine."""
        ...


class PoolRunner:
    """Runs units in a pool of worker processes.

    Parameters
    ----------
    pool
        The workers; the checker needs `CHECK_WORKERS`. The caller closes the pool.
    programs
        The module file of each pinned program.
    cache
        The folder for compiled code.
    """

    def __init__(self, pool: WorkerPool, programs: Mapping[ProgramId, Path], *, cache: Path) -> None:
        self._pool = pool
        self._programs = dict(programs)
        self._cache = cache

    async def run(self, program: ProgramId, input: bytes, fuel_limit: int, *, priority: int = 0) -> Outcome:
        """Run a unit. Cancelling the call stops it."""
        source = self._source(program)
        future = self._pool.submit(source, input, fuel_limit, priority=priority, wait_seconds=0)
        try:
            return await asyncio.wrap_future(future)
        except asyncio.CancelledError:
            future.stop()
            raise

    async def confirm(self, program: ProgramId, input: bytes, fuel_limit: int) -> Outcome:
        """Run a unit in a fresh process on the second engine."""
        source = self._source(program)
        async with fresh_worker(source, self._cache, SECOND_ENGINE, CONFIRM_SECONDS) as pool:
            return await asyncio.wrap_future(pool.submit(source, input, fuel_limit))

    def _source(self, program: ProgramId) -> ProgramSource:
        path = self._programs.get(program)
        if path is None:
            raise ProgramMissing(f"pinned program {program.hex()} is not on this machine: install it")
        return ProgramSource(program, path)
