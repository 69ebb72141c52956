"""The sandbox in which a source's function runs."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Final, Self

from noria.work.folders import compiled_folder
from noria.work.ids import ProgramId
from noria.work.runtimes import RuntimeProblem, ensure_installed, installed, pinned
from noria.work.workers import (
    CacheFailure,
    InvalidProgram,
    MachineFailure,
    Outcome,
    PoolClosed,
    ProgramMissing,
    ProgramSource,
    QueueFull,
    WorkerPool,
)

QUEUE_UNITS: Final = 256
WALL_SECONDS: Final = 60.0
"""Fuel ends a function long before this. The limit only detects a hung worker."""

_FAULTS: Final = (
    RuntimeProblem,
    CacheFailure,
    MachineFailure,
    InvalidProgram,
    ProgramMissing,
    PoolClosed,
    QueueFull,
)


class CannotObserve(RuntimeError):
    """The fault lies with this machine. A reporter signs nothing, because others may get a value."""


class SandboxUnavailable(CannotObserve):
    """The runtime is missing, or its workers are broken or overloaded."""


class FunctionSandbox:
    """Runs records in worker processes, which start when the first record arrives.

    Parameters
    ----------
    workers
        The number of records that run at once.
    install
        Install a missing runtime. This blocks the event loop, so only commands should ask for it.
    programs
        A node's pinned programs. A runtime that came from peers is among them, but is not installed.
    """

    def __init__(
        self, workers: int = 1, *, install: bool = False, programs: Mapping[ProgramId, Path] | None = None
    ) -> None:
        self._install = install
        python = pinned("python").program_id
        self._program = ProgramSource(python, programs[python]) if programs and python in programs else None
        self._pool = WorkerPool(
            workers, cache=compiled_folder(), queue_limit=QUEUE_UNITS, wall_seconds=WALL_SECONDS
        )

    async def run(self, record: bytes, fuel_limit: int) -> Outcome:
        """Run a record, or raise `SandboxUnavailable`."""
        try:
            if self._program is None:
                runtime = ensure_installed() if self._install else await asyncio.to_thread(installed)
                self._program = ProgramSource(runtime.program_id, runtime.path)
            unit = self._pool.submit(self._program, record, fuel_limit, wait_seconds=0)
            return await asyncio.wrap_future(unit)
        except _FAULTS as error:
            raise SandboxUnavailable(f"this machine cannot run the source's function: {error}") from None

    def close(self) -> None:
        """Stop the workers."""
        self._pool.close(cancel_queued=True, stop_running=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
