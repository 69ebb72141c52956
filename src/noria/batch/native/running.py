"""Joins the files, the record and the job of an installed command."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from noria.batch.folder import UnitFolder, file_errors
from noria.batch.halt import Halt, When
from noria.batch.job.batch_job import BatchJob
from noria.batch.native.lines import Line
from noria.batch.native.map import IN_FLIGHT_MAX, CommandMap
from noria.batch.native.record import NAME, Ending, opened_record
from noria.client.dispatch.options import (
    ExecutorKind,
    options_of,
)
from noria.client.files.hub.cache import is_model
from noria.market.requester.errors import BudgetSpent, TopUpRefused
from noria.native.calls import FOLDER_BYTES_MAX
from noria.native.client.commands.packages import pinned_versions
from noria.native.client.connections.option import owner_list
from noria.native.client.executor import NativeExecutor
from noria.native.client.limits import NativeCallOptions
from noria.native.client.requirements import PackageResolver
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.system import require_linux


@dataclass(frozen=True, slots=True)
class NativeCommand:
    """An installed command and its calls.

    Attributes
    ----------
    template
        The program and its arguments, in which a line replaces ``{}``.
    lines
        The calls, from `plan_lines`.
    files
        Files and folders that every call can open.
    output_dir
        Folder for the files that calls write. Only a run with such a folder resumes.
    writes
        Files and folders whose returned files keep their paths.
    mirror
        Whether the calls work under the current folder's own name. See `NativeExecutor`.
    packages
        The Python packages whose programs and modules the command gets.
    labels
        The labels that a miner's machine must have.
    options
        The limits, retries and destinations of each call.
    is_local
        Whether the calls run in this machine's jail, so that the job never begins.
    halt
        Whether and how the first failure ends the run.
    """

    template: Sequence[str]
    lines: Sequence[Line]
    files: Sequence[str] = ()
    output_dir: Path | None = None
    writes: Sequence[str] = field(default=(), kw_only=True)
    mirror: bool = field(default=False, kw_only=True)
    packages: Sequence[str] = field(default=(), kw_only=True)
    labels: Sequence[str] = field(default=(), kw_only=True)
    options: NativeCallOptions = field(default_factory=NativeCallOptions)
    is_local: bool = False
    halt: When | None = field(default=None, kw_only=True)


def run_lines(
    job: BatchJob,
    command: NativeCommand,
    on_ending: Callable[[Line, Ending], None],
    on_finished: Callable[[CommandMap], None] = lambda _: None,
) -> None:
    """Run each line that the output folder lacks. If it lacks none, the job does not begin.

    Parameters
    ----------
    on_ending
        Receives the endings in the order of the lines, also those of earlier runs.
    on_finished
        Receives the map after the last ending, also if an error or Ctrl-C has stopped it.

    Raises
    ------
    BadArgument
        If the job has an option that needs the sandbox.
    OperationError
        If a line has failed, the budget is spent, or the folder belongs to another run.
    NeedsLinux
        If the calls are local, on any other system.
    """
    if command.is_local:
        require_linux("--native with --local")
    # A seed reaches only Python's generators. `public` is left alone, because a native job never is.
    lacking = (job.options.keys() - options_of(ExecutorKind.NATIVE) - {"public"}) | {"seed"}
    for name in sorted(lacking):
        if job.options.get(name) is not None:
            raise BadArgument(f"{name} does not work with a native command: remove the option")
    output_dir = command.output_dir
    is_resumable = output_dir is not None
    if command.options.checkpoint and not (command.options.retries or is_resumable):
        raise BadArgument("no attempt would get the checkpoint: add --retries, or --output-dir to resume")
    connect = tuple(map(str, owner_list(command.options.connect).entries))
    keeps_attempts = is_resumable and bool(command.options.retries or command.options.checkpoint or connect)
    with file_errors(), ExitStack() as stack:
        folder = UnitFolder(
            command.files,
            output_dir,
            writes=command.writes,
            mirror=command.mirror,
            native_bytes=FOLDER_BYTES_MAX,
            reporter=job.reporter,
        )
        place = output_dir or Path(stack.enter_context(TemporaryDirectory()))
        if is_resumable:
            folder.log_edits(place / NAME / "edits")
        files_id = folder.inputs_id + folder.models_digest
        mirrored = str(Path.cwd()) if command.mirror else ""
        pins = pinned_versions(PackageResolver(command.packages)) if command.packages else ()
        record = stack.enter_context(
            opened_record(place, command.template, files_id, connect, mirrored, pins)
        )
        if folder.places is not None:
            folder.give_folders(record.steady_folders(folder.places.folders()))
        jobs = job.options.get("max_running")
        halt = Halt(command.halt, jobs and jobs // _replicas(job, command))
        calls = CommandMap(command.template, command.lines, record, folder, on_ending, job.reporter, halt)
        try:
            calls.deliver_ready()
            if calls.due:
                with job.executor(partial(_connect, job, command), folder) as executor:
                    executor._serve_command_line()
                    executor._use_zone(record.zone)
                    executor._use_details(folder.details)
                    if folder.line is not None:
                        executor._use_line(folder.line)
                    calls.run(executor, is_resumable=is_resumable, keeps_attempts=keeps_attempts)
            calls.check(is_resumable=is_resumable)
        except KeyboardInterrupt:
            again = "; run the same command again to resume" if is_resumable else ""
            job.reporter.note(f"interrupted{again}")
            raise
        except BudgetSpent as error:
            advice = "the same command resumes" if is_resumable else "only runs with --output-dir resume"
            option = "" if isinstance(error, TopUpRefused) else "set --budget; "
            raise OperationError(f"{error} ({option}{advice})") from error
        finally:
            calls.finish(is_resumable=is_resumable)
            on_finished(calls)


def _replicas(job: BatchJob, command: NativeCommand) -> int:
    return 1 if command.is_local else job.options.get("replicas") or 1


def _connect(job: BatchJob, command: NativeCommand) -> NativeExecutor:
    # Without a limit, a job orders short calls ahead. A halt could then not tell which of them have begun.
    least_limit = IN_FLIGHT_MAX * _replicas(job, command) if command.halt else None
    of_calls: dict[str, Any] = {
        **command.options.keywords(),
        "files": list(filter(is_model, command.files)) or None,
        "output": command.output_dir,
        # The places follow, once they know the files of the lines that earlier runs have finished.
        "writes": [] if command.writes else None,
        "mirror": command.mirror,
        "packages": command.packages,
        "max_running": job.options.get("max_running") or least_limit,
        "progress": False,
        "logs": job.options.get("logs", False),
    }
    if command.is_local:
        return NativeExecutor.local(**of_calls)
    options = job.options
    return NativeExecutor(
        budget=job.budget,
        node=options.get("node"),
        replicas=options.get("replicas"),
        max_price=options.get("max_price"),
        miners=options.get("miners"),
        labels=command.labels,
        deadline=options.get("deadline"),
        patience=options.get("patience"),
        wallet=options.get("wallet"),
        title=options.get("title") or " ".join(command.template)[:100],
        **of_calls,
    )
