"""Finds a juror's answer by running a unit on two engines."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

from noria.bindings.court.run_time import run_seconds_max
from noria.bindings.court.values import Answer
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.errors import Error
from noria.work.pool.fresh_worker import CANNOT_RUN, compile_program, fresh_worker
from noria.work.pool.meter import POLL_SECONDS, WorkerMeter
from noria.work.units.ids import ProgramId, blob_id
from noria.work.workers import ProgramSource

FIRST: Final = "wasmtime"
SECOND: Final = "baseline"
WALL_FACTOR: Final = 60
"""A run counts as hung after this multiple of its processor time."""
LOCAL_WAIT_SECONDS: Final = 10.0
"""How long a case on a local network waits for the second engine's compiler."""


class NoAnswer(Error):
    """The juror cannot vouch for any result of a unit. The message gives the reason."""


class Engines(Protocol):
    """Runs the units of cases. Both methods raise `NoAnswer`."""

    async def prepare(self, program: ProgramId) -> None:
        """Wait until `answer` needs no compilation for this program."""

    async def answer(self, program: ProgramId, input: bytes, fuel_limit: int) -> Answer:
        """Return the result on which both runs of a unit agree."""


class WorkerEngines:
    """The `Engines` of a real juror. Each run gets a fresh process, so an idle juror has none.

    Parameters
    ----------
    programs
        The module file of each pinned program.
    cache
        The folder of compiled code.
    is_local
        Whether all miners run on this machine. The first engine then stands in for the second while that
        compiles. The second engine exposes results that depend on the processor, and these miners share one.
    """

    def __init__(self, programs: Mapping[ProgramId, Path], cache: Path, *, is_local: bool) -> None:
        self._programs = programs
        self._cache = cache
        self._is_local = is_local
        self._compilations: dict[tuple[ProgramId, str], asyncio.Task[None]] = {}
        self._tasks = BackgroundTasks("jury compiler", expected=CANNOT_RUN)

    async def close(self) -> None:
        """Stop all compilations."""
        await self._tasks.stop()

    async def prepare(self, program: ProgramId) -> None:
        """Compile a program for both engines. A compilation outlives its callers, and serves the next."""
        try:
            await asyncio.shield(self._compilation(program, FIRST))
            with suppress(TimeoutError):
                async with asyncio.timeout(LOCAL_WAIT_SECONDS if self._is_local else None):
                    await asyncio.shield(self._compilation(program, SECOND))
        except CANNOT_RUN as error:
            raise NoAnswer(f"its program cannot be compiled here: {error}") from error

    async def answer(self, program: ProgramId, input: bytes, fuel_limit: int) -> Answer:
        """Return the result on which both runs of a unit agree."""
        source = self._source(program)
        second = FIRST if self._is_local and not self._compilation(program, SECOND).done() else SECOND
        try:
            answers = {await self._run(engine, source, input, fuel_limit) for engine in (FIRST, second)}
        except CANNOT_RUN as error:
            raise NoAnswer(str(error)) from error
        if len(answers) > 1:
            raise NoAnswer("two runs of its unit differ: test this machine's memory, and update Noria")
        return answers.pop()

    async def _run(self, engine: str, source: ProgramSource, input: bytes, fuel_limit: int) -> Answer:
        seconds = run_seconds_max(fuel_limit)
        async with fresh_worker(source, self._cache, engine, WALL_FACTOR * seconds) as pool:
            # Processor time excludes the wait for a core, so a busy miner still answers.
            meter = WorkerMeter(pool)
            running = asyncio.wrap_future(pool.submit(source, input, fuel_limit))
            try:
                while (await asyncio.wait([running], timeout=POLL_SECONDS))[1]:
                    if sum(each.processor_seconds for each in meter.read()) > seconds:
                        raise NoAnswer(f"its unit needs more than {seconds:.1f} s of processor time")
            finally:
                running.cancel()
        outcome = running.result()
        return Answer(outcome.status, await asyncio.to_thread(blob_id, outcome.output), outcome.fuel)

    def _compilation(self, program: ProgramId, engine: str) -> asyncio.Task[None]:
        task = self._compilations.get((program, engine))
        if task is None or (task.done() and task.exception() is not None):
            task = self._tasks.spawn(compile_program(self._source(program), self._cache, engine))
            self._compilations[program, engine] = task
        return task

    def _source(self, program: ProgramId) -> ProgramSource:
        if program not in self._programs:
            raise NoAnswer(f"program 0x{program.hex()} is not on this machine")
        return ProgramSource(program, self._programs[program])
