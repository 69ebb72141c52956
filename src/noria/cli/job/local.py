"""``noria job run --local``: the same command on this machine, without a job."""

from __future__ import annotations

import warnings
from dataclasses import asdict

from noria.batch.folder import UnitFolder, file_errors
from noria.batch.halt import Halt, When
from noria.batch.inputs.reading import InputFormat
from noria.batch.map import ScriptMap, run_map
from noria.batch.tasks import plan_tasks
from noria.batch.units import WALL_SECONDS, UnitLimits, UnitNotOk
from noria.cli.job.files import Files
from noria.cli.job.terms import JobTermOptions
from noria.cli.run.display import TERMINAL, print_record
from noria.cli.run.program import run_program
from noria.cli.shared.errors import show_warning
from noria.cli.shared.output import note
from noria.client.dispatch.workers import local_workers
from noria.client.job.settings import JobOptions
from noria.client.logs.publisher import LogPublisher
from noria.client.random_streams import RandomStreams, TooFewStreams
from noria.primitives.differences import Allowed
from noria.primitives.errors import BadArgument, OperationError, bad_argument
from noria.primitives.system.limits import total_cores
from noria.primitives.text import one_line
from noria.primitives.types import FUEL_MAX


def check_local(files: Files, terms: JobTermOptions, **others: object) -> None:
    """Refuse the options that promise what only miners give, and name those that have no effect."""
    if files.receipts is not None:
        raise BadArgument("--receipts needs miners, who sign them: remove it, or remove --local")
    if terms.confidential is not None:
        raise BadArgument("--confidential needs miners with enclaves: remove it, or remove --local")
    given = others | asdict(terms)
    # The node may come from the environment.
    unused = [name for name, value in given.items() if value is not None and name not in ("fuel", "node")]
    if unused:
        flags = ", ".join(f"--{name.replace('_', '-')}" for name in unused)
        note(f"--local hires no miner, so it ignores {flags}")


def run_here(
    files: Files,
    options: JobOptions,
    input_format: InputFormat,
    *,
    halt: When | None = None,
    for_programs: bool,
    as_json: bool,
) -> None:
    """Run a script or a program in this machine's sandbox."""
    warnings.showwarning = show_warning
    limits = UnitLimits(options.get("fuel_limit") or FUEL_MAX, WALL_SECONDS, options.get("seed"))
    logs = LogPublisher(True) if options.get("logs") else None
    script = None if for_programs else files.path
    with file_errors():
        folder = UnitFolder(
            files.names or (),
            files.output_dir,
            files.output,
            None,
            script,
            writes=files.writes or (),
            reporter=TERMINAL,
            allowed=Allowed.of(options.get("allow")),
        )
        if for_programs:
            _run_inputs(files, folder, limits, logs, Halt(halt), as_json=as_json)
        else:
            results = files.output or print_record
            request = ScriptMap(files.path, files.map_file, results, files.function, input_format, halt)
            workers = local_workers(total_cores(), options.get("max_running"))
            run_map(request, folder, limits, workers, reporter=TERMINAL, logs=logs)


def _run_inputs(
    files: Files,
    folder: UnitFolder,
    limits: UnitLimits,
    logs: LogPublisher | None,
    halt: Halt,
    *,
    as_json: bool,
) -> None:
    tasks = plan_tasks(
        files.inputs or [], files.output, files.output_dir, has_files=bool(files.names or files.writes)
    )
    streams = RandomStreams(limits.seed)
    failed = 0
    for task in tasks:
        if halt.cause:
            halt.unbegun += 1
            continue
        try:
            with bad_argument(TooFewStreams, prefix="--fuel: "):
                run_program(files.path, task, folder, limits, as_json=as_json, streams=streams, logs=logs)
        except UnitNotOk as error:
            if len(tasks) == 1:
                raise
            note(one_line(f"{task.name}: {error}"))
            failed += 1
            halt.on_failure(task.name)
    if halt.has_cut_short:
        raise halt.error(len(tasks) - failed - halt.unbegun, failed)
    if failed:
        raise OperationError(f"{failed} of {len(tasks)} inputs failed: see above")
