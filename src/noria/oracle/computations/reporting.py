"""A reporter's computations: only the chain's programs, one at a time, and each once."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final
from weakref import WeakValueDictionary

from noria.oracle.computations.units import needs_clock
from noria.oracle.observer import Reading, observe_computation
from noria.oracle.observer_sandbox import CannotObserve, Declined, FunctionSandbox, runtime_name
from noria.oracle.sources.document import SourceDocument
from noria.work.units.ids import ProgramId

KEEP_SECONDS: Final = 110.0
"""A request's last try ends this long after its block."""
RUNS_MAX: Final = 512


class Computations:
    """Runs computations in a timed `sandbox` that nothing else uses.

    `pinned` and `listed` are the specification's ``programs`` and ``reporter_programs``.
    """

    def __init__(
        self, sandbox: FunctionSandbox, pinned: Sequence[bytes], listed: Sequence[ProgramId]
    ) -> None:
        self._sandbox = sandbox
        self._served = {*pinned, *listed}
        self._listed = listed
        self._turn = asyncio.Lock()
        self._source_turns = WeakValueDictionary[bytes, asyncio.Lock]()
        self._runs: dict[tuple[object, ...], tuple[float, asyncio.Task[Reading | CannotObserve]]] = {}

    async def observe(self, source: SourceDocument, data: bytes, time: int | None = None) -> Reading:
        """Return the result that all tries of a request share, or raise `CannotObserve`."""
        assert source.computation is not None
        if source.computation.program not in (None, *self._served):
            raise Declined("the chain's specification does not list the source's program")
        # Requests with equal inputs share a run, unless their times may matter.
        time = time if time is not None and needs_clock(source.computation) else None
        key = (source.name, data, time)
        now = asyncio.get_running_loop().time()
        self._runs = {
            each: (start, run)
            for each, (start, run) in self._runs.items()
            if now < start + KEEP_SECONDS or not run.done()
        }
        if key not in self._runs:
            self._make_room()
            self._runs[key] = now, asyncio.create_task(self._run(source, data, time))
        # A try that ends must not stop the run, because the next try needs it.
        if isinstance(result := await asyncio.shield(self._runs[key][1]), CannotObserve):
            raise result
        return result

    async def lacking(self) -> str | None:
        """Say which listed program this machine lacks, and how to get it."""
        for program in self._listed:
            try:
                await asyncio.to_thread(self._sandbox.find, program)
            except CannotObserve:
                name = runtime_name(program)
                remedy = f"runtime install {name}" if name else f"model install 0x{program.hex()}"
                return f"the chain's reporters need a program that this machine lacks: run `noria {remedy}`"
        return None

    async def close(self) -> None:
        """Stop the runs and the workers."""
        runs = [run for _, run in self._runs.values() if run.cancel()]
        await asyncio.gather(*runs, return_exceptions=True)
        await asyncio.to_thread(self._sandbox.close)

    def _make_room(self) -> None:
        if len(self._runs) >= RUNS_MAX:
            if (oldest := next((key for key, (_, run) in self._runs.items() if run.done()), None)) is None:
                raise Declined("too many computations are waiting")
            del self._runs[oldest]

    async def _run(self, source: SourceDocument, data: bytes, time: int | None) -> Reading | CannotObserve:
        # Sources take turns, because a request's price ignores the time that its module takes to compile.
        source_turn = self._source_turns.setdefault(source.name, asyncio.Lock())
        try:
            async with asyncio.timeout(KEEP_SECONDS), source_turn, self._turn:
                return await observe_computation(source, data, self._sandbox, time)
        except TimeoutError:
            return Declined("other computations took all the time")
        except CannotObserve as error:
            return error
