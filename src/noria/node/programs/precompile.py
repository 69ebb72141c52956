"""Compiles a chain's runtimes ahead of their first unit."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from noria.primitives.diagnostics.lazy_log import LazyLogger
from noria.primitives.errors import NodeError
from noria.work.pool.fresh_worker import CANNOT_RUN, compile_program
from noria.work.runtimes.catalogue import pinned
from noria.work.units.ids import ProgramId
from noria.work.workers import ProgramSource

PROGRESS_SECONDS: Final = 20.0

_log = LazyLogger(__name__)


class RuntimeNotCompiled(NodeError):
    """The machine cannot compile a pinned runtime."""


async def compile_python(programs: Mapping[ProgramId, Path], cache: Path) -> None:
    """Compile the runtime ``python`` if it is among `programs`. A failure is only logged."""
    program = pinned("python").program_id
    if program in programs:
        try:
            await compile_runtime("python", ProgramSource(program, programs[program]), cache)
        except RuntimeNotCompiled as error:
            _log.warning("runtime_not_compiled", runtime="python", reason=str(error))


async def compile_runtime(
    name: str, source: ProgramSource, cache: Path, progress: Callable[[str], None] = lambda line: None
) -> None:
    """Compile a runtime into the shared cache, or raise `RuntimeNotCompiled`.

    A separate process compiles, so no unit waits for a worker, and cancellation ends the work at once. The
    cache's lock makes other nodes on this machine wait for the same compilation.
    """
    loaded = asyncio.create_task(compile_program(source, cache, "wasmtime"))
    seconds = 0.0
    try:
        while (await asyncio.wait([loaded], timeout=PROGRESS_SECONDS))[1]:
            seconds += PROGRESS_SECONDS
            progress(f"compiling {name}: {seconds:g} s of a few minutes (first use only)")
        loaded.result()
        _log.info("runtime_ready", runtime=name)
    except CANNOT_RUN as error:
        raise RuntimeNotCompiled(f"the chain pins {name}, which cannot be compiled here: {error}") from error
    finally:
        loaded.cancel()
        await asyncio.wait([loaded])
