"""A pool of processes that run units. A faulty unit can crash at most one process.

::

    with WorkerPool(2, cache=compiled_folder()) as pool:
        future = pool.submit(ProgramSource(program_id(module), path), b"input", 10**9)
        outcome = future.result()

Each worker keeps its programs loaded and runs one unit at a time in a fresh instance. If a worker dies, hangs
or runs out of memory, the pool retries the unit once in a new process and then reports `MachineFailure`.
Other units are not affected.
"""

from __future__ import annotations

import sys
import threading
import weakref
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Protocol, Self, TypeVar

from noria._core import CacheFailure, InvalidProgram, MachineFailure
from noria.work.files.source import FolderSource
from noria.work.pool.handle import (
    Loading,
    OnOutput,
    Outcome,
    ProgramMissing,
    ProgramSource,
    WorkerProcess,
    WorkerSettings,
)
from noria.work.pool.prompts import PromptReuse
from noria.work.pool.threads import (
    QUEUE_BYTES,
    QUEUE_UNITS,
    InputTooLarge,
    PoolClosed,
    PoolForked,
    PoolState,
    PoolStats,
    QueueFull,
)
from noria.work.pool.unit_future import UnitFuture, UnitRecord
from noria.work.units.sealing import JobKey

__all__ = [
    "CacheFailure",
    "InputTooLarge",
    "InvalidProgram",
    "Loading",
    "MachineFailure",
    "Outcome",
    "PoolClosed",
    "PoolForked",
    "PoolStats",
    "ProgramMissing",
    "ProgramSource",
    "QueueFull",
    "UnitFuture",
    "UnitPool",
    "UnitRecord",
    "WorkerPool",
]

_Unit = TypeVar("_Unit", bound=UnitFuture[Any])

ENGINES: Final = ("wasmtime", "baseline", "sgx", "pulley")
"""`wasmi` is excluded: it serves only for differential tests, and has crashed a process."""
MEMORY_BYTES: Final = 3 << 30
"""Covers a unit's 1 GiB of memory, plus its stack, input, output and the process itself."""
MEMORY_BYTES_MIN: Final = 2 << 30
"""With less, a unit could hit the worker's memory limit before the protocol's."""


class UnitPool(Protocol):
    """What `WorkerPool` and `noria.work.pool.enclave_pool.EnclavePool` have in common."""

    def put(self, unit: _Unit, *, is_bounded: bool = False) -> _Unit:
        """Queue a unit."""

    def stats(self) -> PoolStats:
        """Return the pool's current counters."""

    def loading(self) -> Loading | None:
        """Return the loading progress of a program, if there is any."""

    def close(self, *, wait: bool = True, cancel_queued: bool = False, stop_running: bool = False) -> None:
        """Stop accepting units and release the workers."""


class WorkerPool:
    """A thread-safe pool of processes that run units.

    Parameters
    ----------
    workers
        The number of processes, and so of concurrent units. Processes start on demand.
    cache
        The folder of compiled code, usually `noria.work.folders.compiled_folder`.
    engine
        The WebAssembly engine: one of `ENGINES`.
    queue_limit, queue_bytes
        Maximum number of queued units, and maximum total size of their inputs.
    wall_seconds
        The wall-clock timeout for a unit. Fuel bounds every unit, so this only detects a hung machine.
    load_seconds
        The timeout for starting a worker and compiling a program.
    memory_bytes
        The limit on a worker's private memory while a unit runs, at least `MEMORY_BYTES_MIN`. A model's
        context and the prompt cache are added to it.
    niceness
        Lowers the priority of the workers and their sessions; 0 keeps that of this process.

    Raises
    ------
    ValueError
        If a number is out of range or the engine is unknown.
    """

    def __init__(
        self,
        workers: int,
        *,
        cache: Path,
        engine: str = "wasmtime",
        queue_limit: int = QUEUE_UNITS,
        queue_bytes: int = QUEUE_BYTES,
        wall_seconds: float = 3600.0,
        load_seconds: float = 1800.0,
        memory_bytes: int = MEMORY_BYTES,
        niceness: int = 0,
    ) -> None:
        for name, value, least in (
            ("workers", workers, 1),
            ("queue_limit", queue_limit, 1),
            ("queue_bytes", queue_bytes, 1),
            ("memory_bytes", memory_bytes, MEMORY_BYTES_MIN),
            ("niceness", niceness, 0),
        ):
            if value < least:
                raise ValueError(f"{name} must be at least {least}, not {value}")
        for name, seconds in (("wall_seconds", wall_seconds), ("load_seconds", load_seconds)):
            if not 0 < seconds <= threading.TIMEOUT_MAX:
                raise ValueError(f"{name} must be above 0, not {seconds:g}")
        if engine not in ENGINES:
            raise ValueError(f"{engine!r} is not an engine; choose one of {', '.join(ENGINES)}")
        if not sys.executable:
            raise ValueError("sys.executable is empty: a pool needs to know which Python starts its workers")
        settings = WorkerSettings(
            Path(cache).absolute(), engine, memory_bytes, wall_seconds, load_seconds, niceness
        )
        self._state = PoolState(workers, lambda: WorkerProcess(settings), queue_limit, queue_bytes)
        # A garbage-collected pool finishes its units and shuts down.
        weakref.finalize(self, self._state.close).atexit = False

    def submit(
        self,
        program: ProgramSource,
        input: bytes,
        fuel_limit: int,
        *,
        priority: int = 0,
        wait_seconds: float | None = None,
        job_key: JobKey | None = None,
        on_output: OnOutput | None = None,
        folder: FolderSource | None = None,
        reuse: PromptReuse | None = None,
    ) -> UnitFuture[Outcome]:
        """Queue a unit.

        Parameters
        ----------
        program
            The program's id and module file.
        input
            The unit's standard input, at most 256 MiB.
        fuel_limit
            The maximum fuel that it may burn, 64 bits.
        priority
            Higher values run first, and equal ones in submission order. Running units are never pre-empted.
        wait_seconds
            How long to wait if the queue is full. The default is no limit.
        job_key
            The key of a sealed input. The outcome then equals an enclave's, without the signature. The unit
            fails with `SealBroken` if the key does not open it.
        on_output
            Receives the output while the unit runs; see `UnitFuture`.
        folder
            The unit's files, which the worker reads itself. If it cannot read a chunk, the unit fails at once
            with `ChunkUnavailable`.
        reuse
            Lets a model's unit use the prompt caches, and take as long as its fuel limit needs.

        Returns
        -------
        UnitFuture
            Fails with `MachineFailure` if this machine could not run the unit, and with `InvalidProgram`,
            `ProgramMissing` or `CacheFailure` if it cannot run the program.

        Raises
        ------
        QueueFull
            If the queue is still full after `wait_seconds`.
        PoolClosed, PoolForked
            If the pool is closed or belongs to another process.
        InputTooLarge, InvalidFuelLimit
            If the input or the fuel limit is out of range.
        """
        return self.put(
            UnitFuture(
                program,
                input,
                fuel_limit,
                _identity,
                job_key=job_key,
                on_output=on_output,
                folder=folder,
                reuse=reuse,
            ),
            priority=priority,
            wait_seconds=wait_seconds,
        )

    def put(
        self,
        unit: _Unit,
        *,
        priority: int = 0,
        wait_seconds: float | None = None,
        is_bounded: bool = False,
    ) -> _Unit:
        """Queue a unit like `submit`, with a future that the caller created.

        A call from a pool thread, such as a future's callback, never waits and may exceed the queue's limits.

        Set `is_bounded` if the caller limits its own queued units. Such a unit never waits for space, and a
        pool thread may add it even during shutdown.
        """
        if unit.job is not None:
            raise ValueError(f"only an enclave has the key of job {unit.job}; use an EnclavePool")
        self._state.add(unit, priority, wait_seconds, is_bounded)
        return unit

    def stats(self) -> PoolStats:
        """Return the pool's current counters."""
        return self._state.stats()

    def is_own_thread(self) -> bool:
        """Return whether the caller runs in a pool thread, as a future's callback does."""
        return threading.current_thread() in self._state.threads

    def process_ids(self) -> list[int]:
        """Return the ids of the live worker processes."""
        return self._state.process_ids()

    def loading(self) -> Loading | None:
        """Return the loading progress of a program, or None if no worker is loading one."""
        return self._state.loading()

    def close(self, *, wait: bool = True, cancel_queued: bool = False, stop_running: bool = False) -> None:
        """Stop accepting units, finish the pending ones and stop the workers.

        Parameters
        ----------
        wait
            Block until all workers have exited.
        cancel_queued
            Cancel the units that have not started.
        stop_running
            Stop the running units.
        """
        self._state.close(wait=wait, cancel_queued=cancel_queued, stop_running=stop_running)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, frames: TracebackType | None
    ) -> None:
        hurry = kind is not None
        self.close(cancel_queued=hurry, stop_running=hurry)


def _identity(outcome: Outcome) -> Outcome:
    return outcome
