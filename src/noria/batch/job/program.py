"""Runs a WebAssembly program on miners, once per input."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, wait
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from noria.batch.folder import UnitFolder
from noria.batch.halt import Halt, When
from noria.batch.job.batch_job import BatchJob, stage_of
from noria.batch.job.outputs import OutputNotes
from noria.batch.reporting import REFRESH_SECONDS, BatchProgress, BatchReporter
from noria.batch.tasks import ProgramTask
from noria.batch.unit_io import file_writer, read_input
from noria.batch.units import UnitNotOk
from noria.client.errors import UnitFailed
from noria.client.network_futures import NetworkFuture
from noria.client.program_executor import ProgramExecutor
from noria.client.random_streams import TooFewStreams
from noria.market.messages import BLOB_BYTES_MAX
from noria.market.requester.errors import CallCancelled, JobError, NoAgreement, NoMachine, UnitRefused
from noria.primitives.errors import OperationError, bad_argument
from noria.primitives.text import one_line
from noria.work.units.receipts import Status

IN_FLIGHT_MAX: Final = 64
"""Most inputs queued or running at once."""


@dataclass(frozen=True, slots=True)
class ProgramResult:
    """The settled unit of one input. Its output is empty unless its status is ok."""

    task: ProgramTask
    future: NetworkFuture[bytes]
    status: Status
    output: bytes


@dataclass(frozen=True, slots=True)
class ProgramMap:
    """A program, its inputs, and the places for its results.

    Attributes
    ----------
    tasks
        The inputs and their output files, from `plan_tasks`.
    on_result
        Receives each result, after its output and its receipt are written.
    on_output
        Receives the output of a task that has no output file.
    results
        The file or folder that holds the outputs, for `noria web`.
    receipts
        An existing folder for receipt files, or None to save none.
    developer
        The address that gets the program's royalty.
    halt
        Whether and how the first failure ends the run.
    """

    program: Path
    tasks: Sequence[ProgramTask]
    on_result: Callable[[ProgramResult], None]
    on_output: Callable[[bytes], None] | None = None
    results: Path | None = None
    receipts: Path | None = None
    developer: str | None = None
    halt: When | None = None


def run_inputs(job: BatchJob, request: ProgramMap, folder: UnitFolder) -> None:
    """Run the program once per input and write the outputs in order. With audits, it writes them last.

    Raises
    ------
    UnitNotOk
        If there is a single unit and its status is not ok.
    OperationError
        If a unit could not run, or one of several failed.
    ResultsCorrected
        If a miner was caught after some of its outputs were written. The void output files are removed.
    """

    def connect() -> ProgramExecutor:
        return ProgramExecutor(
            request.program, job.budget, progress=False, developer=request.developer, **job.options
        )

    written: dict[Path, bytes] = {}

    def on_result(result: ProgramResult) -> None:
        if result.task.output is not None and result.status is Status.OK:
            written[result.task.output] = result.future.receipt.unit_id
        request.on_result(result)

    try:
        with (
            job.executor(connect, folder) as executor,
            closing(OutputNotes(executor.job, request.results, job.reporter)) as notes,
        ):
            halt = Halt(request.halt, job.options.get("max_running"))
            _run_tasks(executor, replace(request, on_result=on_result), notes, folder, job.reporter, halt)
    finally:
        void = frozenset() if job.handle is None else job.handle.void_units()
        for path, unit in written.items():
            if unit in void and path.is_file():
                path.unlink()
                job.reporter.note(one_line(f"the void output {path} is removed"))


def _run_tasks(
    executor: ProgramExecutor,
    request: ProgramMap,
    notes: OutputNotes,
    folder: UnitFolder,
    reporter: BatchReporter,
    halt: Halt,
) -> None:
    tasks = request.tasks
    failed: list[OperationError] = []
    with reporter.progress("units", len(tasks)) as progress:
        is_audited = bool(executor.choice.audit)
        ended = _audited(executor, tasks, progress) if is_audited else _ended(executor, tasks, progress, halt)
        for task, future in ended:
            if halt.has_ended(future):
                continue
            problem = _write_result(task, future, request, folder)
            if problem is None:
                notes.note(future.receipt.unit_id, task.output)
            else:
                failed.append(problem)
                if not isinstance(future.exception(), CallCancelled):
                    halt.on_failure(task.name)
                if len(tasks) > 1:
                    reporter.note(one_line(str(problem)))
    if halt.has_cut_short:
        raise halt.error(len(tasks) - len(failed) - halt.stopped - halt.unbegun, len(failed))
    if failed and len(tasks) == 1:
        raise failed[0]
    if failed:
        raise OperationError(f"{len(failed)} of {len(tasks)} inputs failed: see above")


def _ended(
    executor: ProgramExecutor, tasks: Sequence[ProgramTask], progress: BatchProgress, halt: Halt
) -> Iterator[tuple[ProgramTask, NetworkFuture[bytes]]]:
    """Submit the inputs, at most `IN_FLIGHT_MAX` ahead, and yield their futures in order as they end."""
    due = deque(tasks)
    ahead: deque[tuple[ProgramTask, NetworkFuture[bytes]]] = deque()
    while ahead or (due and not halt.cause):
        # This list comes first, so that a unit cannot make room before its failure is seen.
        unfinished = [future for _, future in ahead if not future.done()]
        for task, future in ahead if halt.when else ():
            error = future.exception() if future.done() and not future.cancelled() else None
            if error is not None and not isinstance(error, CallCancelled):
                halt.on_failure(task.name)
        # The caller may have found the failure, when it saved a unit's files.
        if halt.cause:
            halt.end_calls(unfinished)
        if due and not halt.cause and len(ahead) < IN_FLIGHT_MAX and len(unfinished) < halt.window:
            task = due.popleft()
            with bad_argument(TooFewStreams, prefix="--fuel: "):
                data = read_input(task.input, BLOB_BYTES_MAX)
                ahead.append((task, executor.submit_input(data, label=task.name)))
        elif ahead[0][1].done():
            yield ahead.popleft()
        else:
            wait(unfinished, REFRESH_SECONDS, FIRST_COMPLETED)
            done = len(tasks) - len(due) - len(ahead)
            progress.update(done, f"{done:,} of {len(tasks):,}", stage_of(executor.job))
    halt.unbegun += len(due)


def _audited(
    executor: ProgramExecutor, tasks: Sequence[ProgramTask], progress: BatchProgress
) -> Iterator[tuple[ProgramTask, NetworkFuture[bytes]]]:
    """Run all inputs and their corrections, then yield the final futures. Those without a result are last."""
    reruns: list[NetworkFuture[bytes]] = []
    executor.job.watch_reruns(reruns.append)
    futures = [future for _, future in _ended(executor, tasks, progress, Halt())]
    while not executor.job.wait(REFRESH_SECONDS):
        progress.update(len(tasks), "checking earlier results", executor.job.state)
    latest = {each.submission: each for each in reruns if each.settled}
    futures = [latest.get(number, each) for number, each in enumerate(futures)]
    for correction in executor.job.corrections:
        if isinstance(correction.error, JobError):
            unknown = futures[correction.submission] = NetworkFuture(correction.function, lambda _: b"")
            unknown.fail(correction.error)
    yield from sorted(zip(tasks, futures, strict=True), key=lambda pair: pair[1].settled is None)


def _write_result(
    task: ProgramTask, future: NetworkFuture[bytes], request: ProgramMap, folder: UnitFolder
) -> OperationError | None:
    """Write a unit's output, receipt and files. Return an error if the unit failed."""
    status = Status.OK
    output = b""
    try:
        output = future.result()
    except UnitFailed as error:
        status = error.status
    except (NoAgreement, NoMachine, UnitRefused, CallCancelled) as error:
        return OperationError(f"{task.name}: not run: {error}")
    if status is Status.OK:
        if task.output is not None:
            with file_writer(task.output) as write:
                write(output)
        elif request.on_output is not None:
            request.on_output(output)
    if request.receipts is not None:
        future.receipt.save(request.receipts / f"{future.receipt.unit_id.hex()}.json")
    request.on_result(ProgramResult(task, future, status, output))
    try:
        folder.save(future.unit_files, future.receipt.unit_id, task.files)
    except FileExistsError as error:
        return OperationError(f"{task.name}: {error}")
    return None if status is Status.OK else UnitNotOk.of(f"{task.name}: the unit", status)
