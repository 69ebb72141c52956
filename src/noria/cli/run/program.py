"""One run of a WebAssembly program: stdin is the input, stdout the output, stderr the log."""

from __future__ import annotations

import sys
from pathlib import Path

from noria.batch.folder import UnitFolder
from noria.batch.program import program_unit, unit_report
from noria.batch.tasks import ProgramTask
from noria.batch.units import UnitLimits, require_ok, run_unit
from noria.cli.run.display import TERMINAL, print_record, show_log, summary, writer
from noria.client.logs.publisher import LogPublisher
from noria.client.random_streams import RandomStreams
from noria.work.units.receipts import Status


def run_program(
    path: Path,
    task: ProgramTask,
    folder: UnitFolder,
    limits: UnitLimits,
    *,
    as_json: bool,
    streams: RandomStreams | None = None,
    logs: LogPublisher | None = None,
) -> None:
    """Run a program once and write its output. With `logs`, its log appears while it runs.

    Raises
    ------
    UnitNotOk
        If the unit's status is not ok.
    InvalidProgram, MachineFailure, CacheFailure
        If the program could not run.
    """
    future = program_unit(path, task.input, folder, limits, streams)
    if logs is not None:
        future.watch(logs.open(task.name))
    output = task.output
    with writer(output) as write:
        run_unit(path.name, lambda pool: pool.put(future), limits.seconds, TERMINAL)
        outcome = future.result()
        if outcome.status == Status.OK and (output is not None or not as_json):
            write(outcome.output)
    if as_json:
        files = {"files": sorted(future.files)} if future.files else {}
        print_record(unit_report(future, outcome, with_output=output is None) | files)
    else:
        if logs is None:
            show_log(outcome.log)
        print(summary(outcome.status, outcome.fuel, outcome.seconds), file=sys.stderr)
    folder.save(future.unit_files, future.receipt.unit_id, task.files)
    folder.close()
    require_ok(path.name, outcome.status)
