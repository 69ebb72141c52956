"""The steps of ``noria job run``, once its options are parsed."""

from __future__ import annotations

import sys
import warnings
from functools import partial
from typing import Any

from noria.batch.folder import UnitFolder, file_errors
from noria.batch.halt import When
from noria.batch.inputs.reading import InputFormat
from noria.batch.job.batch_job import BatchJob
from noria.batch.job.program import ProgramMap, ProgramResult, run_inputs
from noria.batch.job.script import map_on_miners
from noria.batch.map import ScriptMap
from noria.batch.program import output_fields
from noria.batch.tasks import plan_tasks
from noria.batch.units import STATUS_NAMES
from noria.cli.job.files import Files
from noria.cli.run.display import TERMINAL, print_output, print_record, show_log
from noria.cli.run.display import summary as unit_summary
from noria.cli.shared.errors import show_warning
from noria.cli.shared.output import json_text
from noria.cli.shared.paid_chain import note_chain
from noria.client.job.handle import JobHandle
from noria.client.job.settings import JobOptions
from noria.market.requester.closing_report import audit_lines, refund_lines, shortfalls
from noria.market.requester.errors import NOT_OPENED, OPENING_MAY_COME
from noria.market.requester.lifecycle.warnings import ResultsCorrected
from noria.market.requester.status import JobView, confidentiality, native_lines, usage_words
from noria.node.logs import configure_logging
from noria.primitives.addresses import checksum_address
from noria.primitives.formatting import count_of, short_amount
from noria.primitives.text import one_line
from noria.work.units.receipts import Status


def run_job(
    files: Files,
    budget: int | None,
    options: JobOptions,
    input_format: InputFormat,
    developer: str | None,
    *,
    halt: When | None = None,
    for_programs: bool,
    as_json: bool,
) -> None:
    """Run a script or a program on miners, pursue the job's disputes, and print its costs."""
    if files.receipts is not None:
        files.receipts.mkdir(parents=True, exist_ok=True)
    # Standard output is reserved for results, and the final summary replaces informational logs.
    configure_logging("warning")
    warnings.showwarning = show_warning
    if options.get("audit"):
        # This command applies the corrections itself.
        warnings.simplefilter("ignore", ResultsCorrected)
    job = terminal_job(budget, options)
    try:
        with file_errors():
            if for_programs:
                _run_program(job, files, developer, halt, as_json=as_json)
            else:
                _run_script(job, files, input_format, halt)
    finally:
        if job.handle is not None:
            view = job.handle.view()
            job.handle.dispute(is_interrupted=isinstance(sys.exception(), KeyboardInterrupt))
            for warning in job.warnings:
                show_warning(warning)
            print_costs(view, as_json=as_json)


def terminal_job(budget: int | None, options: JobOptions) -> BatchJob:
    """Return a job that reports on standard error, and names its chain there."""

    def announce(job: JobHandle) -> None:
        note_chain(*job.connection())

    return BatchJob(budget, options, TERMINAL, announce)


def advise_saving(option: str) -> None:
    """Tell a user at a terminal that a map cannot be resumed, while starting again is still free."""
    if sys.stderr.isatty():
        TERMINAL.note(f"without {option}, this job cannot be resumed: a second run pays for every line again")


def _run_script(job: BatchJob, files: Files, input_format: InputFormat, halt: When | None) -> None:
    if files.map_file is not None and files.output is None:
        advise_saving("--output")
    request = ScriptMap(
        files.path, files.map_file, files.output or print_record, files.function, input_format, halt
    )
    map_on_miners(
        job,
        request,
        files=files.names or (),
        output_dir=files.output_dir,
        writes=files.writes or (),
        receipts=files.receipts,
    )


def _run_program(
    job: BatchJob, files: Files, developer: str | None, halt: When | None, *, as_json: bool
) -> None:
    folder = UnitFolder(
        files.names or (),
        files.output_dir,
        files.output,
        files.receipts,
        writes=files.writes or (),
        reporter=TERMINAL,
    )
    request = ProgramMap(
        files.path,
        plan_tasks(
            files.inputs or [], files.output, files.output_dir, has_files=bool(files.names or files.writes)
        ),
        on_result=_print_report if as_json else partial(_print_ending, with_log=not job.options.get("logs")),
        on_output=None if as_json else print_output,
        results=files.output_dir or files.output,
        receipts=files.receipts,
        developer=developer,
        halt=halt,
    )
    run_inputs(job, request, folder)


def _print_ending(result: ProgramResult, *, with_log: bool) -> None:
    future = result.future
    if with_log:
        show_log(future.log.encode())
    ending = unit_summary(result.status, future.fuel, future.seconds)
    TERMINAL.note(one_line(f"{result.task.name}: {ending}, {count_of(len(future.receipt.miners), 'miner')}"))


def _print_report(result: ProgramResult) -> None:
    task = result.task
    future = result.future
    status = result.status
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
    if task.output is None and status is Status.OK:
        report |= output_fields(result.output)
    print_record(report)


def print_costs(view: JobView, *, as_json: bool) -> None:
    """Print a job's costs on standard error."""
    TERMINAL.note(json_text(costs(view)) if as_json else summary(view))


def costs(view: JobView) -> dict[str, Any]:
    """Return a job's costs as JSON values."""
    return {
        "job": view.job,
        "state": view.state,
        "confidential": view.confidential,
        "units": view.units,
        "done": view.done,
        "failed": view.failed,
        "stopped": view.stopped,
        "substituted": view.substituted,
        "audited": view.audited,
        "replicated": view.replicated,
        "invalid": view.invalid,
        "rerun": view.rerun,
        "corrected": view.corrected,
        "unchecked": view.unchecked,
        "fuel": view.fuel,
        "spent_wei": view.spent,
        "budget_wei": view.budget,
        "refund_seconds": view.refund_seconds,
        "miners": [
            {
                "miner": assignment.miner,
                "units": assignment.done,
                "fuel": assignment.fuel,
                "earned_wei": assignment.earned,
            }
            for assignment in view.assignments
        ],
    } | ({"verified": False} if view.is_native else {})


def summary(view: JobView) -> str:
    """Return a one-line summary of a job's costs."""
    if view.job is None:
        is_opening = view.state == "opening" and not view.is_asking
        return OPENING_MAY_COME if is_opening else NOT_OPENED
    worked = sum(assignment.done > 0 for assignment in view.assignments)
    line = (
        f"job {view.job} is {view.state}: {count_of(view.done, 'unit')} by {count_of(worked, 'miner')}, "
        f"{usage_words(view)}{view.fuel:,} fuel, "
        f"{short_amount(int(view.spent))} of {short_amount(int(view.budget))} spent"
    )
    notes = [*shortfalls(view), *audit_lines(view), *refund_lines(view), *confidentiality(view.confidential)]
    return "; ".join([line, *notes, *native_lines(view)])
