"""The future of a unit that was submitted to a pool."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import CancelledError, Future
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

from noria.work.files.manifest import folder_program
from noria.work.files.source import FolderSource
from noria.work.pool.handle import OnOutput, Outcome, ProgramSource, Worker
from noria.work.pool.prompts import PromptReuse
from noria.work.units.ids import BlobId, UnitId, blob_id, unit_id
from noria.work.units.logs import OnLog
from noria.work.units.receipts import Status
from noria.work.units.sealing import JobKey

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class UnitRecord:
    """The metadata of a finished unit.

    Parameters
    ----------
    unit_id
        The hash of the program, folder, input and fuel limit.
    output_id
        The blob id of the output.
    status
        How the unit ended.
    fuel
        The fuel that it burned.
    seconds
        Its running time on this machine.
    log
        Its standard error, without the middle if that exceeds 64 KiB.
    """

    unit_id: UnitId
    output_id: BlobId
    status: Status
    fuel: int
    seconds: float
    log: bytes


class UnitOwner(Protocol):
    """The part of a pool that a unit needs."""

    def forget(self, unit: UnitFuture[T]) -> None:
        """Remove a cancelled unit from the queue."""

    def stop(self, unit: UnitFuture[T]) -> bool:
        """Kill the worker that runs the unit."""


class UnitFuture(Future[T], Generic[T]):
    """The future of one unit, created by `WorkerPool.submit` or by an executor.

    Parameters
    ----------
    program, input, fuel_limit
        The unit to run.
    conclude
        Converts the outcome to the future's result, or raises its exception. It runs in a pool thread.
    job
        For an `EnclavePool`: the job whose key opens the sealed input.
    job_key
        For a `WorkerPool`: the key that opens the sealed input.
    on_output
        For a `WorkerPool`: a pool thread calls it once for each part of the output, in order, while the unit
        runs. The parts may end before the output does. An exception in it stops and fails the unit.
    on_log
        For a `WorkerPool`: a pool thread calls it with the newest bytes of the log, a few times a second. A
        short unit's log may come only with its outcome. It excludes `job`, `job_key` and `on_output`.
    folder
        For a `WorkerPool`: the unit's files. The outcome's output then includes the changed files; see
        `noria.work.files.output`. It excludes `job`, `job_key` and `on_output`.
    reuse
        For a model's unit in a `WorkerPool`: its access to the prompt caches.

    Attributes
    ----------
    record, input_id
        The unit's metadata and its input's id, or None unless the unit has finished running.
    account
        Its requester, for a pool that limits each account.
    ticket
        The ticket of the agent that ran it, or None. It is set before `conclude` runs.
    """

    def __init__(
        self,
        program: ProgramSource,
        input: bytes,
        fuel_limit: int,
        conclude: Callable[[Outcome], T],
        *,
        job: int | None = None,
        job_key: JobKey | None = None,
        on_output: OnOutput | None = None,
        on_log: OnLog | None = None,
        folder: FolderSource | None = None,
        reuse: PromptReuse | None = None,
    ) -> None:
        if folder is not None and (job, job_key, on_output) != (None, None, None):
            raise ValueError("a unit with a folder can be neither sealed nor streamed")
        if on_log is not None and (job, job_key, on_output) != (None, None, None):
            raise ValueError("a sealed or streamed unit has no live log")
        super().__init__()
        self.program = program
        self.input = input
        self.fuel_limit = fuel_limit
        self.folder = folder
        self.job = job
        self.job_key = job_key
        self.on_output = on_output
        self.on_log = on_log
        self.reuse = reuse
        self.streamed_bytes = 0
        self.account = b""
        self.ticket: str | None = None
        self.input_id: BlobId | None = None
        self.record: UnitRecord | None = None
        self.conclude: Callable[[Outcome], T] | None = conclude
        # The pool's lock guards the following fields.
        self.pool: UnitOwner | None = None
        self.is_queued = False
        self.is_stopping = False
        self.is_finished = False
        self.process: Worker | None = None

    def cancel(self) -> bool:
        """Cancel the unit if it has not started, and return whether it is cancelled.

        Use `stop` for a running unit.
        """
        cancelled = super().cancel()
        if cancelled and self.pool is not None:
            self.pool.forget(self)
        return cancelled

    def stop(self) -> bool:
        """Cancel the unit even if it is running, by killing and replacing its worker.

        Return True if the unit is or will be cancelled, and False if it has already finished.
        """
        return self.cancel() or (self.pool is not None and self.pool.stop(self))

    def cancelled(self) -> bool:
        """Whether the unit was cancelled before it ran, or stopped while it did."""
        return super().cancelled() or (self.is_stopping and self.done())

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Return the unit's exception, or raise `CancelledError` if it was cancelled or stopped."""
        error = super().exception(timeout)
        if isinstance(error, CancelledError) and self.is_stopping:
            raise error
        return error

    def begin(self) -> bool:
        """Mark the unit as running, or return False if it shall not run now. Only the pool calls this."""
        return self.set_running_or_notify_cancel()

    def on_skipped(self) -> None:
        """Learn, in a pool thread, that the pool has dropped the unit because `begin` returned False."""

    def repeats(self, outcome: Outcome) -> bool:
        """Return whether the unit runs again instead of ending. A subclass may change `folder` for that."""
        return False

    def settle(self, outcome: Outcome) -> None:
        """Complete the future from an outcome. Only the pool calls this."""
        conclude = self.conclude
        self.conclude = None
        assert conclude is not None
        program = self.program.id
        if self.folder is not None:
            program = folder_program(program, self.folder.folder.id)
        self.input_id = blob_id(self.input)
        self.record = UnitRecord(
            unit_id=unit_id(program, self.input_id, self.fuel_limit),
            output_id=blob_id(outcome.output),
            status=outcome.status,
            fuel=outcome.fuel,
            seconds=outcome.seconds,
            log=outcome.log,
        )
        self.input = b""
        self.on_output = None
        self.on_log = None
        self.folder = None
        try:
            result = conclude(outcome)
        except Exception as error:
            # The pool's frames are of no use to the caller.
            self.set_exception(error.with_traceback(None))
        else:
            self.set_result(result)

    def fail(self, error: BaseException) -> None:
        """Complete the future with an error. Only the pool calls this."""
        self.input = b""
        self.conclude = None
        self.on_output = None
        self.folder = None
        self.set_exception(error)
