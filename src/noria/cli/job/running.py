"""The steps of ``noria job run``, once its options are parsed."""

from __future__ import annotations

import asyncio
import json
import sys
import warnings
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any, TypeVar

from noria.batch.folder import UnitFolder, file_errors
from noria.batch.inputs.parameters import read_parameters
from noria.batch.inputs.reading import InputFormat
from noria.batch.job.audit import run_audited
from noria.batch.job.confidential import protected_results
from noria.batch.job.map import ExecutorRunner
from noria.batch.job.outputs import OutputNotes
from noria.batch.job.program import run_inputs
from noria.batch.map import MapRunner, map_lines
from noria.batch.tasks import plan_tasks
from noria.cli.job.files import Files
from noria.cli.shared.errors import show_warning
from noria.cli.shared.paid_chain import name_chain
from noria.client.base_executor import FUEL_LIMIT_LONG
from noria.client.job.handle import JobHandle
from noria.client.job.programs import ProgramUnknown
from noria.client.job.settings import JobOptions
from noria.client.job.warnings import ResultsCorrected
from noria.client.network_executor import Executor
from noria.client.program_executor import ProgramExecutor
from noria.client.providers.local_network import NoNode
from noria.market.enclaves.rule import protection_of
from noria.market.requester.errors import OPENING_MAY_COME
from noria.market.requester.status import (
    JobView,
    audit_lines,
    confidentiality,
    native_lines,
    refund_lines,
    shortfalls,
)
from noria.node.logs import configure_logging
from noria.primitives.errors import BadArgument, InvalidOption
from noria.primitives.formatting import count_of, short_amount
from noria.work.capture.scripts import read_script

if TYPE_CHECKING:
    from noria.native.client.executor import NativeExecutor

E = TypeVar("E", Executor, ProgramExecutor, "NativeExecutor")


def run_job(
    files: Files,
    budget: int,
    options: JobOptions,
    input_format: InputFormat,
    developer: str | None,
    *,
    for_programs: bool,
    as_json: bool,
) -> None:
    """Run a script or a program on miners, pursue the job's disputes, and print its costs."""
    if files.receipts is not None:
        files.receipts.mkdir(parents=True, exist_ok=True)
    # Standard output is reserved for results, and the final summary replaces informational logs.
    configure_logging("warning")
    warnings.showwarning = show_warning
    # This command applies the corrections itself.
    warnings.simplefilter("ignore", ResultsCorrected)
    jobs: list[JobHandle] = []
    try:
        with file_errors():
            if for_programs:
                _run_program(files, budget, options, developer, as_json, jobs)
            else:
                _run_script(files, budget, options, input_format, jobs)
    finally:
        for job in jobs:
            view = job.view()
            job.dispute(is_interrupted=isinstance(sys.exception(), KeyboardInterrupt))
            print(json.dumps(costs(view)) if as_json else summary(view), file=sys.stderr)


def _run_script(
    files: Files, budget: int, options: JobOptions, input_format: InputFormat, jobs: list[JobHandle]
) -> None:
    script = files.path
    function = files.function
    output = files.output
    source = read_script(script)
    folder = UnitFolder(
        files.names or (),
        files.output_dir,
        output,
        files.receipts,
        script,
        is_confidential=options.get("confidential") is not None,
    )
    called = folder.function(source, function)

    def connect() -> Executor:
        try:
            return Executor(budget, runtime=called.runtime, progress=False, **options)
        except ProgramUnknown as error:
            if not source.libraries:
                raise
            raise ProgramUnknown(f"{script.name} imports {', '.join(source.libraries)}, so {error}") from None

    @contextmanager
    def opened() -> Iterator[MapRunner]:
        options["title"] = f"{script.name} {function}"[:100]
        with managed_executor(connect, options, folder, jobs) as executor:
            limit = options.get("fuel_limit") or FUEL_LIMIT_LONG
            with closing(OutputNotes(executor.job, output)) as notes:
                yield ExecutorRunner(executor, called, files.receipts, limit, notes, folder)

    with protected_results(output, protection_of(options.get("confidential"))):
        parameters = read_parameters(script, function)
        audited = run_audited if options.get("audit") else None
        map_lines(script.name, called, opened(), files.map_file, output, parameters, input_format, audited)


def _run_program(
    files: Files,
    budget: int,
    options: JobOptions,
    developer: str | None,
    as_json: bool,
    jobs: list[JobHandle],
) -> None:
    folder = UnitFolder(files.names or (), files.output_dir, files.output, files.receipts)
    tasks = plan_tasks(files.inputs or [], files.output, files.output_dir, has_files=bool(files.names))
    with (
        managed_executor(
            lambda: ProgramExecutor(files.path, budget, progress=False, developer=developer, **options),
            options,
            folder,
            jobs,
        ) as executor,
        closing(OutputNotes(executor.job, files.output_dir or files.output)) as notes,
    ):
        run_inputs(executor, tasks, files.receipts, notes, folder, as_json=as_json)


@contextmanager
def managed_executor(
    make: Callable[[], E], options: JobOptions, folder: UnitFolder, jobs: list[JobHandle]
) -> Iterator[E]:
    """Create an executor, name its chain, shut it down on exit, and append its job to `jobs`."""
    try:
        executor = make()
    except NoNode:
        raise
    except ValueError as error:
        raise BadArgument(error.for_flag() if isinstance(error, InvalidOption) else str(error)) from None
    if folder.source is not None:
        executor._files.fix(folder.source)
    # A dispute takes minutes or hours, so it follows the output.
    executor.job.disputes_at_shutdown = False
    jobs.append(executor.job)
    try:
        asyncio.run(name_chain(options.get("node"), *executor.job.connection()))
        yield executor
    except BaseException:
        executor.shutdown(stop_running=True)
        raise
    else:
        executor.shutdown()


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
            for assignment in view.places
        ],
    } | ({"verified": False} if view.is_native else {})


def summary(view: JobView) -> str:
    """Return a one-line summary of a job's costs."""
    if view.job is None:
        is_opening = view.state == "opening"
        return OPENING_MAY_COME if is_opening else "no job was opened, and nothing was spent"
    worked = sum(assignment.done > 0 for assignment in view.places)
    line = (
        f"job {view.job} is {view.state}: {count_of(view.done, 'unit')} by {count_of(worked, 'miner')}, "
        f"{view.fuel:,} fuel, {short_amount(int(view.spent))} of {short_amount(int(view.budget))} spent"
    )
    notes = [*shortfalls(view), *audit_lines(view), *refund_lines(view), *confidentiality(view.confidential)]
    return "; ".join([line, *notes, *native_lines(view)])
