"""A unit's limits and endings, and the run of a single unit on this machine."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import wait
from dataclasses import dataclass
from typing import Final, Self, TypeVar

from noria.batch.reporting import QUIET, REFRESH_SECONDS, BatchProgress, BatchReporter
from noria.primitives.errors import OperationError
from noria.work.folders import compiled_folder
from noria.work.units.receipts import Status
from noria.work.workers import UnitFuture, WorkerPool

T = TypeVar("T")

WALL_SECONDS: Final = 3600.0
FIRST_EXIT_CODE: Final = 10
"""A failed unit's exit code is this value plus its status."""

STATUS_NAMES: Final = {
    Status.OK: "ok",
    Status.FAILED: "failed",
    Status.OUT_OF_FUEL: "out of fuel",
    Status.MEMORY_LIMIT: "too large at the start",
    Status.STACK_LIMIT: "stack limit",
    Status.OUTPUT_LIMIT: "output limit",
}
ADVICE: Final = {
    Status.FAILED: "the program exited with an error or trapped; check its log",
    Status.OUT_OF_FUEL: "look for an endless loop, or raise --fuel to let it run longer",
    Status.MEMORY_LIMIT: "a program begins with at most 1 GiB of memory and 1,000,000 table entries",
    Status.STACK_LIMIT: "its calls are nested too deeply: look for infinite recursion",
    Status.OUTPUT_LIMIT: "a program writes at most 64 MiB: split the work",
}


@dataclass(frozen=True, slots=True)
class UnitLimits:
    """A unit's fuel limit and wall-clock limit, and the seed of its random numbers."""

    fuel: int
    seconds: float
    seed: int | None = None


class UnitNotOk(OperationError):
    """A unit ended with a status other than ok."""

    def __init__(self, status: Status, message: str) -> None:
        super().__init__(message)
        self.exit_code = FIRST_EXIT_CODE + status

    @classmethod
    def of(cls, name: str, status: Status) -> Self:
        """Return the error that names the status and its remedy."""
        return cls(status, f"{name} ended with status {status:d} ({STATUS_NAMES[status]}): {ADVICE[status]}")


def require_ok(name: str, status: Status) -> None:
    """Raise `UnitNotOk` for any other status."""
    if status != Status.OK:
        raise UnitNotOk.of(name, status)


def run_unit(
    title: str,
    submit: Callable[[WorkerPool], UnitFuture[T]],
    seconds: float = WALL_SECONDS,
    reporter: BatchReporter = QUIET,
) -> UnitFuture[T]:
    """Run one unit in a pool of its own, and return its finished future. The pool's limits bound the wait."""
    with (
        WorkerPool(1, cache=compiled_folder(), wall_seconds=seconds) as pool,
        reporter.progress(title) as progress,
    ):
        future = submit(pool)
        while not wait([future], REFRESH_SECONDS).done:
            if reporter.shows_progress:
                show_pool(pool, progress)
    return future


def show_pool(pool: WorkerPool, progress: BatchProgress, done: int = 0, note: str = "") -> None:
    """Report the progress of the compilation if one is running, otherwise of the units."""
    load = pool.loading()
    if load is not None and load.functions:
        count = f"{load.functions_done}/{load.functions} functions"
        progress.update(load.functions_done, count, load.stage, load.functions)
    else:
        progress.update(done, note, "" if load is None else load.stage)
