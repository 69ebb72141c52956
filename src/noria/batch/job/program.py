"""``noria job run program.wasm``: runs a WebAssembly program on miners, once per input."""

from __future__ import annotations

import json
import sys
from collections import deque
from collections.abc import Iterator, Sequence
from concurrent.futures import wait
from pathlib import Path
from typing import Any, Final

from noria.batch.folder import UnitFolder
from noria.batch.job.map import stage_of
from noria.batch.job.outputs import OutputNotes
from noria.batch.tasks import ProgramTask
from noria.cli.run.display import (
    REFRESH_SECONDS,
    STATUS_NAMES,
    ProgressDisplay,
    UnitNotOk,
    read_input,
    show_log,
    summary,
    writer,
)
from noria.cli.run.program import output_fields
from noria.client.errors import UnitFailed
from noria.client.network_futures import NetworkFuture
from noria.client.program_executor import ProgramExecutor
from noria.client.random_streams import TooFewStreams
from noria.market.messages import BLOB_BYTES_MAX
from noria.market.requester.errors import JobError, NoAgreement, NoMachine, UnitRefused
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import OperationError, bad_argument
from noria.primitives.text import one_line
from noria.work.units.receipts import Status

IN_FLIGHT_MAX: Final = 64
"""Most inputs queued or running at once."""


def run_inputs(
    executor: ProgramExecutor,
    tasks: Sequence[ProgramTask],
    receipts: Path | None,
    notes: OutputNotes,
    folder: UnitFolder,
    *,
    as_json: bool,
) -> None:
    """Run the program once per input and write the outputs in order. With audits, it writes them last.

    Parameters
    ----------
    executor
        Executor that runs the program on miners.
    tasks
        The inputs and their output files.
    receipts
        Folder for receipt files, or None to save none.
    notes
        Receives the file of each output.
    folder
        Saves the files that the units return.
    as_json
        Print one line of JSON per input to standard output.

    Raises
    ------
    UnitNotOk
        If there is a single unit and its status is not ok.
    OperationError
        If a unit could not run, or one of several failed.
    """
    failed: list[OperationError] = []
    with ProgressDisplay("units", len(tasks)) as display:
        futures = _audited(executor, tasks, display) if executor.choice.audit else _futures(executor, tasks)
        for done, (task, future) in enumerate(futures):
            while not wait([future], REFRESH_SECONDS).done:
                display.update(done, f"{done:,} of {len(tasks):,}", stage_of(executor.job))
            problem = _write_result(task, future, receipts, folder, as_json=as_json)
            if problem is None:
                notes.note(future.receipt.unit_id, task.output)
            else:
                failed.append(problem)
                if len(tasks) > 1:
                    print(one_line(str(problem)), file=sys.stderr)
    if failed and len(tasks) == 1:
        raise failed[0]
    if failed:
        raise OperationError(f"{len(failed)} of {len(tasks)} inputs failed: see above")


def _futures(
    executor: ProgramExecutor, tasks: Sequence[ProgramTask]
) -> Iterator[tuple[ProgramTask, NetworkFuture[bytes]]]:
    """Submit the inputs, at most `IN_FLIGHT_MAX` ahead, and yield their futures in order."""
    ahead: deque[tuple[ProgramTask, NetworkFuture[bytes]]] = deque()
    for task in tasks:
        with bad_argument(TooFewStreams, prefix="--fuel: "):
            data = read_input(task.input, BLOB_BYTES_MAX)
            ahead.append((task, executor.submit_input(data, label=task.name)))
        if len(ahead) >= IN_FLIGHT_MAX:
            yield ahead.popleft()
    while ahead:
        yield ahead.popleft()


def _audited(
    executor: ProgramExecutor, tasks: Sequence[ProgramTask], display: ProgressDisplay
) -> Iterator[tuple[ProgramTask, NetworkFuture[bytes]]]:
    """Run all inputs and their corrections, then yield the final futures. Those without a result are last."""
    reruns: list[NetworkFuture[bytes]] = []
    executor.job.watch_reruns(reruns.append)
    futures: list[NetworkFuture[bytes]] = []
    for _, future in _futures(executor, tasks):
        while not wait([future], REFRESH_SECONDS).done:
            display.update(len(futures), f"{len(futures):,} of {len(tasks):,}", stage_of(executor.job))
        futures.append(future)
    while not executor.job.wait(REFRESH_SECONDS):
        display.update(len(tasks), "checking earlier results", executor.job.state)
    latest = {each.submission: each for each in reruns if each.settled}
    futures = [latest.get(number, each) for number, each in enumerate(futures)]
    for correction in executor.job.corrections:
        if isinstance(correction.error, JobError):
            unknown = futures[correction.submission] = NetworkFuture(correction.function, lambda _: b"")
            unknown.fail(correction.error)
    yield from sorted(zip(tasks, futures, strict=True), key=lambda pair: pair[1].settled is None)


def _write_result(
    task: ProgramTask,
    future: NetworkFuture[bytes],
    receipts: Path | None,
    folder: UnitFolder,
    *,
    as_json: bool,
) -> OperationError | None:
    """Write a unit's output, receipt and summary. Return an error if the unit failed."""
    status = Status.OK
    output = b""
    try:
        output = future.result()
    except UnitFailed as error:
        status = error.status
    except (NoAgreement, NoMachine, UnitRefused) as error:
        return OperationError(f"{task.name}: not run: {error}")
    if status is Status.OK and (task.output is not None or not as_json):
        with writer(task.output) as write:
            write(output)
    if receipts is not None:
        future.receipt.save(receipts / f"{future.receipt.unit_id.hex()}.json")
    if as_json:
        print(json.dumps(_report(task, future, status, output)), flush=True)
    else:
        show_log(future.log.encode())
        line = f"{summary(status, future.fuel, future.seconds)}, {len(future.receipt.miners)} miners"
        print(one_line(f"{task.name}: {line}"), file=sys.stderr)
    try:
        folder.save(future.files, future.receipt.unit_id, task.files)
    except FileExistsError as error:
        return OperationError(f"{task.name}: {error}")
    return None if status is Status.OK else UnitNotOk.of(f"{task.name}: the unit", status)


def _report(task: ProgramTask, future: NetworkFuture[bytes], status: Status, output: bytes) -> dict[str, Any]:
    receipt = future.receipt
    report: dict[str, Any] = {
        "input": task.input,
        "output_file": None if task.output is None else str(task.output),
        "status": int(status),
        "ending": STATUS_NAMES[status],
        "fuel": future.fuel,
        "unit": receipt.unit_id.hex(),
        "output_id": receipt.output_id.hex(),
        "log": future.log,
        "cost_wei": str(future.cost),
        "miners": [checksum_address(miner) for miner in receipt.miners],
    }
    if future.files:
        report["files"] = sorted(future.files)
    return report | (output_fields(output) if task.output is None and status is Status.OK else {})
