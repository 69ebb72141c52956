"""Runs sandbox units on an agent."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Final

from noria.cluster.agent.task import AgentTask
from noria.cluster.messages import (
    INLINE_BYTES_MAX,
    UNIT_ORDERS,
    File,
    Offer,
    ProgramRefused,
    Prompts,
    UnitOrder,
    UnitResult,
    decode,
    encode,
)
from noria.cluster.run_unit import run_unit
from noria.primitives.types import Hash32
from noria.work.errors import NodeFault
from noria.work.folders import cache_folder
from noria.work.pool.prompts import PromptReuse
from noria.work.units.ids import PROGRAM_TAG, ProgramId, blob_id
from noria.work.workers import (
    CacheFailure,
    InvalidProgram,
    MachineFailure,
    Outcome,
    ProgramSource,
    UnitFuture,
    UnitPool,
)

NOTE_SECONDS: Final = 1.0


def agent_cache() -> Path:
    """Return the agents' folder of compiled code. A node must never load machine code that they wrote."""
    return cache_folder() / "compiled-by-agents"


class SandboxRunner:
    """The `AgentTaskRunner` for sandbox units. Its pool needs a worker for each of the offer's cores."""

    def __init__(self, pool: UnitPool, offer: Offer) -> None:
        self._pool = pool
        self._offer = offer

    async def run(self, task: AgentTask) -> bytes:
        """Fetch a unit's files, run it, and send a long output ahead of the result."""
        unit = await self._prepare(task, decode(UNIT_ORDERS, task.body))
        notes = asyncio.create_task(self._note_loading(task))
        try:
            outcome = await run_unit(self._pool, unit)
        except InvalidProgram:
            return encode(ProgramRefused())
        except CacheFailure as error:
            # The error names a path on this machine, which is not for the requester.
            raise NodeFault("an agent cannot write its cache of compiled code") from error
        finally:
            notes.cancel()
        output: bytes | File = outcome.output
        if len(outcome.output) > INLINE_BYTES_MAX:
            output = File(await asyncio.to_thread(blob_id, outcome.output), len(outcome.output))
            await task.put(outcome.output)
        return encode(
            UnitResult(
                outcome.status, output, outcome.log, outcome.fuel, outcome.seconds, outcome.reused_tokens
            )
        )

    async def _prepare(self, task: AgentTask, order: UnitOrder) -> UnitFuture[Outcome]:
        module = await task.fetch(order.program.id, order.program.size, PROGRAM_TAG)
        blobs = None
        if order.blobs is not None:
            blobs = await task.fetch_all({blob.id: blob.size for blob in order.blobs})
        folder = None
        if order.manifest is not None:
            folder = await task.folder(order.manifest.id, order.manifest.size)
        return UnitFuture(
            ProgramSource(ProgramId(Hash32(order.program.id)), module, blobs),
            await _read_input(task, order.input),
            order.fuel_limit,
            lambda outcome: outcome,
            on_output=task.write if order.is_streamed else None,
            on_log=task.log if order.is_logged else None,
            folder=folder,
            reuse=None if order.prompts is None else self._reuse(order.prompts),
        )

    def _reuse(self, prompts: Prompts) -> PromptReuse:
        """Fit the caches into the quarter of this machine's memory that the miner leaves to them."""
        memory_bytes = self._offer.memory_bytes
        total = max(0, min(memory_bytes // 4, memory_bytes - prompts.model_bytes))
        each = min(total, prompts.cache_bytes)
        caches = min(self._offer.cores, total // each) if each else 0
        return PromptReuse(prompts.requester, caches, each, prompts.marks)

    async def _note_loading(self, task: AgentTask) -> None:
        while True:
            await asyncio.sleep(NOTE_SECONDS)
            load = self._pool.loading()
            task.note = "" if load is None else load.stage
            if load is None:
                return


async def _read_input(task: AgentTask, input: bytes | File) -> bytes:
    if isinstance(input, bytes):
        return input
    data = await task.read(input.id, input.size)
    if await asyncio.to_thread(blob_id, data) != input.id:
        raise MachineFailure("the input arrived damaged from the miner")
    return data
