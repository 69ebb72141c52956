"""Runs a sample of a miner's units again, to find a faulty machine before the court does."""

from __future__ import annotations

import asyncio
import random
from typing import Final

from noria.bindings.court.values import Answer
from noria.market.miner.pause import Pause, describe_result
from noria.market.miner.units import FinishedUnit
from noria.primitives.concurrency.background import BackgroundTasks
from noria.work.files.source import FolderSource
from noria.work.pool.fresh_worker import CANNOT_RUN
from noria.work.units.ids import blob_id
from noria.work.workers import Outcome, PoolClosed, ProgramSource, UnitFuture, WorkerPool

SHARE: Final = 0.01
CHECKS_MAX: Final = 4
"""Most sampled units whose inputs are in memory."""
MILLISECONDS_MAX: Final = 5_000
"""Longest unit to repeat. Paid units wait behind it."""

_PRIVATE: Final = random.SystemRandom()


class SelfCheck:
    """Repeats units in the workers that ran them, and pauses the miner after a difference."""

    def __init__(self, pool: WorkerPool, pause: Pause) -> None:
        self._pool = pool
        self._pause = pause
        self._tasks = BackgroundTasks("self-check", expected=(*CANNOT_RUN, PoolClosed))

    def draw(self) -> bool:
        """Decide whether to repeat a unit. Only then must the caller keep its input."""
        return _PRIVATE.random() < SHARE

    def repeat(
        self,
        source: ProgramSource,
        data: bytes,
        fuel_limit: int,
        first: FinishedUnit,
        folder: FolderSource | None = None,
    ) -> None:
        """Start the second run of a unit. Neither the first result nor the folder's pins wait for it."""
        if len(self._tasks) < CHECKS_MAX and first.milliseconds <= MILLISECONDS_MAX:
            self._tasks.spawn(
                self._compare(UnitFuture(source, data, fuel_limit, answer_of, folder=folder), first)
            )

    async def close(self) -> None:
        """Abandon the pending checks."""
        await self._tasks.stop()

    async def _compare(self, unit: UnitFuture[Answer], finished: FinishedUnit) -> None:
        first = Answer(finished.status, finished.output_id, finished.fuel)
        second = await asyncio.wrap_future(self._pool.put(unit, is_bounded=True))
        if second != first:
            self._pause.begin(describe_difference(finished.unit, first, second))


def describe_difference(unit: bytes, first: Answer, second: Answer) -> str:
    """Describe two runs on this machine that disagree."""
    return (
        f"this miner ran unit 0x{unit.hex()} twice, and got {describe_result(first)} and"
        f" then {describe_result(second)}"
    )


def answer_of(outcome: Outcome) -> Answer:
    """Return the part of an outcome that two runs must share."""
    return Answer(outcome.status, blob_id(outcome.output), outcome.fuel)
