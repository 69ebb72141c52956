"""Compiles a chain's runtimes ahead of a miner's first job."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path

import structlog

from noria.work.ids import ProgramId
from noria.work.runtimes.catalogue import NAMES, pinned
from noria.work.workers import (
    CacheFailure,
    InvalidProgram,
    MachineFailure,
    ProgramMissing,
    ProgramSource,
    WorkerPool,
)

_log = structlog.get_logger(__name__)


async def compile_runtimes(programs: Mapping[ProgramId, Path], cache: Path) -> None:
    """Compile the runtimes among `programs` into the shared cache.

    A separate process compiles, so no unit waits for a worker, and cancellation ends the work at once.
    """
    for name in NAMES:
        program = pinned(name).program_id
        if program not in programs:
            continue
        pool = WorkerPool(1, cache=cache)
        try:
            # A unit without fuel loads the program and ends.
            await asyncio.wrap_future(pool.submit(ProgramSource(program, programs[program]), b"", 0))
            _log.info("runtime_ready", runtime=name)
        except (CacheFailure, InvalidProgram, MachineFailure, ProgramMissing) as error:
            _log.warning("runtime_not_compiled", runtime=name, reason=str(error))
        finally:
            await asyncio.to_thread(pool.close, cancel_queued=True, stop_running=True)
