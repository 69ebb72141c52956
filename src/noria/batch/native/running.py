"""Joins the files, the record and the job of an installed command."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, cast

import msgspec

from noria.batch.folder import UnitFolder, file_errors
from noria.batch.halt import Halt, When
from noria.batch.job.batch_job import BatchJob
from noria.batch.native.detached import (
    DetachedCommandExecutor,
    DetachedRun,
    Detachment,
    RunTerms,
    forget_run,
    has_prepaid,
    unfinished_run,
)
from noria.batch.native.lines import Line
from noria.batch.native.map import IN_FLIGHT_MAX, CommandMap
from noria.batch.native.observed import ObservedLines
from noria.batch.native.record import NAME, Ending, RunRecord, opened_record, saw_project
from noria.client.dispatch.options import (
    ExecutorKind,
    options_of,
)
from noria.client.files.errors import FileNotSent
from noria.client.files.hub.cache import is_model
from noria.client.files.inputs.hidden import is_hidden_entry
from noria.client.files.places import versions_in
from noria.client.files.turns import DETACHED
from noria.jail.protocol.calls import FOLDER_BYTES_MAX
from noria.market.requester.errors import BudgetSpent, TopUpRefused
from noria.market.requester.inside import current_grant
from noria.native.commands.packages import pinned_versions
from noria.native.commands.variables import CommandVariables
from noria.native.conda.lock_files import LockedEnvironment
from noria.native.connections.option import owner_list
from noria.native.dependencies.requirements import PackageResolver
from noria.native.detached.option import detach_seconds
from noria.native.executor import NativeExecutor
from noria.native.job.installations import drop_line, lines_to
from noria.native.limits import NativeCallOptions, limits_of
from noria.native.project.choice import choose_project, continuing, may_see_project
from noria.native.project.source import ProjectSource
from noria.primitives.differences import Allowed
from noria.primitives.errors import BadArgument, InvalidOption, OperationError
from noria.primitives.system import require_linux


@dataclass(frozen=True)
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
        See `NativeExecutor`.
    packages
        The Python packages whose programs and modules the command gets.
    conda
        The conda environment whose programs the command gets.
    variables
        The variables of ``--env``.
    labels
        The labels that a miner's machine must have.
    options
        The limits, retries and destinations of each call.
    is_local
        Whether the calls run in this machine's jail, so that the job never begins.
    halt
        Whether and how the first failure ends the run.
    detach
        The time for which the calls go on without the command, such as ``"3d"``.
    saw_project
        Whether the output folder's calls have seen the project; None while it has none.
    lacks_view
        Whether the network has turned out to give no project view.
    """

    template: Sequence[str]
    lines: Sequence[Line]
    files: Sequence[str] = ()
    output_dir: Path | None = None
    writes: Sequence[str] = field(default=(), kw_only=True)
    mirror: bool | None = field(default=None, kw_only=True)
    packages: Sequence[str] = field(default=(), kw_only=True)
    conda: LockedEnvironment = field(default_factory=LockedEnvironment, kw_only=True)
    variables: CommandVariables = field(default_factory=CommandVariables, kw_only=True)
    labels: Sequence[str] = field(default=(), kw_only=True)
    options: NativeCallOptions = field(default_factory=NativeCallOptions)
    is_local: bool = False
    halt: When | None = field(default=None, kw_only=True)
    detach: str | None = field(default=None, kw_only=True)
    saw_project: bool | None = field(default=None, kw_only=True)
    lacks_view: bool = field(default=False, kw_only=True)

    @property
    def connect(self) -> tuple[str, ...]:
        """The destinations in their canonical form."""
        return tuple(map(str, owner_list(self.options.connect).entries))

    @property
    def environment_id(self) -> str:
        """What tells the results of another conda environment or other variables apart."""
        return self.conda.digest + self.variables.digest

    @cached_property
    def sees_project(self) -> bool:
        """Whether the calls may see the project. Their executor then takes the files as they are named."""
        is_possible = self.saw_project is not False and not self.lacks_view
        return is_possible and may_see_project(self.mirror, is_local=self.is_local)

    @property
    def keeps_attempts(self) -> bool:
        """Whether each line has an `AttemptRecord` in the output folder."""
        needs_record = self.options.retries or self.options.checkpoint or self.connect or self.sees_project
        return self.output_dir is not None and bool(needs_record)


def run_lines(
    job: BatchJob,
    command: NativeCommand,
    on_ending: Callable[[Line, Ending], None],
    on_finished: Callable[[CommandMap], None] = lambda _: None,
) -> None:
    """Run each line that the output folder lacks. If it lacks none, the job does not begin.

    A detached run returns once its calls need it no more. When it is repeated, it waits for their results.

    Parameters
    ----------
    on_ending
        Receives the endings in the order of the lines, also those of earlier runs.
    on_finished
        Receives the map after the last ending, also if an error or Ctrl-C has stopped it.

    Raises
    ------
    BadArgument
        If the job has an option that needs the sandbox, or one that cannot detach.
    OperationError
        If a line has failed, the budget is spent, or the folder belongs to another run.
    NeedsLinux
        If the calls are local, on any other system.
    """
    try:
        _run_lines(job, _with_history(command), on_ending, on_finished)
    except _ViewMissing:
        _run_lines(job, replace(command, lacks_view=True), on_ending, on_finished)


class _ViewMissing(OperationError):
    """A command has expected the project view, but its network does not give it. No call has been ordered."""


def _with_history(command: NativeCommand) -> NativeCommand:
    """Return a command that knows whether the calls in its output folder have seen the project."""
    if (folder := command.output_dir) is None:
        return command
    return replace(command, saw_project=saw_project(folder, is_prepaid=has_prepaid(folder)))


def _run_lines(
    job: BatchJob,
    command: NativeCommand,
    on_ending: Callable[[Line, Ending], None],
    on_finished: Callable[[CommandMap], None],
) -> None:
    detachment = _detachment(job, command)
    if command.is_local:
        require_linux("--native with --local")
    # A seed reaches only Python's generators.
    lacking = (job.options.keys() - options_of(ExecutorKind.NATIVE)) | {"seed"}
    for name in sorted(lacking):
        if job.options.get(name) is not None:
            raise BadArgument(f"{name} does not work with a native command: remove the option")
    output_dir = command.output_dir
    is_resumable = output_dir is not None
    if command.options.checkpoint and not (command.options.retries or is_resumable):
        raise BadArgument("no attempt would get the checkpoint: add --retries, or --output-dir to resume")
    with file_errors(), ExitStack() as stack:
        folder = unit_folder(job, command)
        files_id = files_id_of(job, command, folder)
        pins = pinned_versions(PackageResolver(command.packages)) if command.packages else ()
        terms = None if detachment is None else _terms(command, folder, files_id, pins)
        # This comes first, because opening the record adopts a changed command if no line has succeeded.
        run = None if output_dir is None else unfinished_run(output_dir, terms)
        place = output_dir or Path(stack.enter_context(TemporaryDirectory()))
        record = stack.enter_context(
            open_run(
                place,
                command,
                folder,
                files_id,
                pins,
                command.environment_id,
                is_prepaid=terms is not None,
                may_miss=FileNotSent.__name__ in Allowed.of(job.options.get("allow")),
            )
        )
        jobs = job.options.get("max_running")
        halt = Halt(command.halt, jobs and jobs // _replicas(job, command))
        earlier = None if run is None else run.first_attempts
        calls = CommandMap(
            command.template, command.lines, record, folder, on_ending, job.reporter, halt, earlier
        )
        if terms is None:
            forget_run(place)
        elif run is None:
            attempts = {line.key: attempt for line, attempt in calls.due if attempt}
            run = DetachedRun(terms, attempts, allow=tuple(sorted(Allowed.of(job.options.get("allow")))))
            run.save(place)
        calls.holds_back = run is not None and run.stage == "new"
        is_begun = True
        try:
            calls.deliver_ready()
            if calls.due:
                with command_executor(job, command, folder, record, detachment) as executor:
                    _run_due(calls, executor, command)
            calls.finish(is_resumable=is_resumable)
            if run is not None and (calls.is_complete or (calls.has_left and not calls.has_fatal_error)):
                msgspec.structs.replace(run, stage="done" if calls.is_complete else "left").save(place)
            calls.check(is_resumable=is_resumable)
        except KeyboardInterrupt:
            again = "; run the same command again to resume" if is_resumable else ""
            job.reporter.note(f"interrupted{again}")
            raise
        except BudgetSpent as error:
            advice = "the same command resumes" if is_resumable else "only runs with --output-dir resume"
            option = "" if isinstance(error, TopUpRefused) else "set --budget; "
            raise OperationError(f"{error} ({option}{advice})") from error
        except _ViewMissing:
            is_begun = False
            raise
        finally:
            if is_begun:
                calls.finish(is_resumable=is_resumable)
                on_finished(calls)


def _run_due(calls: CommandMap, executor: NativeExecutor, command: NativeCommand) -> None:
    is_resumable = command.output_dir is not None
    run = partial(calls.run, executor, is_resumable=is_resumable, keeps_attempts=command.keeps_attempts)
    if not isinstance(executor, DetachedCommandExecutor):
        run()
        return
    # The miners must get all calls before the user can leave.
    run(window=len(calls.due), can_leave=executor.can_leave if calls.holds_back else bool)
    if calls.has_left:
        executor.leave()


def unit_folder(job: BatchJob, command: NativeCommand) -> UnitFolder:
    """List and hash a command's files."""
    if command.sees_project:
        return UnitFolder()
    folder = UnitFolder(
        command.files,
        command.output_dir,
        writes=command.writes,
        mirror=bool(command.mirror),
        native_bytes=FOLDER_BYTES_MAX,
        reporter=job.reporter,
    )
    if command.output_dir is not None:
        folder.log_edits(command.output_dir / NAME / "edits")
    return folder


def files_id_of(job: BatchJob, command: NativeCommand, folder: UnitFolder) -> bytes:
    """Identify a command's files. With the view, leave out those that its calls' observations cover."""
    if command.sees_project and command.output_dir is not None:
        source = _source_of(command)
        places = ((name, source.locate(Path(name).expanduser(), source.disk.roots)) for name in command.files)
        others = [
            name for name, path in places if is_model(name) or not path or source.standing(path) != "served"
        ]
        if any(not is_hidden_entry(name) for name in others):
            folder = UnitFolder(others, mirror=True, native_bytes=FOLDER_BYTES_MAX, reporter=job.reporter)
    return folder.inputs_id + folder.models_digest


def _source_of(command: NativeCommand) -> ProjectSource:
    source = choose_project(command.mirror).source
    assert source is not None
    for name in command.files:
        source.admit(Path(name).expanduser())
    return source


@contextmanager
def open_run(
    place: Path,
    command: NativeCommand,
    folder: UnitFolder,
    files_id: bytes,
    pins: tuple[str, ...],
    conda: str,
    *,
    is_prepaid: bool,
    collects: bool = False,
    may_miss: bool = False,
) -> Iterator[RunRecord]:
    """Lock a command's record, and give the calls the folders that they had in earlier runs."""
    mirrored = str(Path.cwd()) if command.mirror else ""
    has_view = command.sees_project and command.output_dir is not None
    terms = command.template, files_id, command.connect, mirrored, pins, conda
    with opened_record(place, *terms, has_view=has_view) as record, ExitStack() as stack:
        if has_view:
            lines = ObservedLines(
                place, _source_of(command), is_prepaid=is_prepaid, collects=collects, may_miss=may_miss
            )
            record.project = stack.enter_context(closing(lines))
        if folder.places is not None:
            folder.give_folders(record.steady_folders(folder.places.folders()))
        yield record


@contextmanager
def command_executor(
    job: BatchJob,
    command: NativeCommand,
    folder: UnitFolder,
    record: RunRecord,
    detachment: Detachment | None,
) -> Iterator[NativeExecutor]:
    """Begin the job, and give its executor the command's files."""

    def connect() -> NativeExecutor:
        with continuing(command.saw_project):
            executor = _connect(job, command, detachment)
        problem = executor._project_problem
        if command.output_dir is None or (record.project is None) == bool(problem):
            return executor
        executor.shutdown()
        if not problem:
            raise OperationError("the machines that can show calls your project have just changed: try again")
        if command.saw_project:
            raise OperationError(f"the calls in {command.output_dir} have seen the project, but {problem}")
        raise _ViewMissing(problem)

    with job.executor(connect, folder) as executor:
        executor._serve_command_line()
        executor._use_zone(record.zone)
        executor._use_details(folder.details)
        if folder.line is not None:
            if detachment is not None:
                folder.line.refusal = DETACHED
            executor._use_line(folder.line)
        yield executor


def _detachment(job: BatchJob, command: NativeCommand) -> Detachment | None:
    """Return how a command detaches, if it does, or raise `BadArgument`."""
    # The end of a submitted script closes its jobs, so its commands wait for their results.
    if command.detach is None or current_grant() is not None:
        return None
    if command.output_dir is None:
        raise BadArgument("--detach needs a folder for its orders and results: add --output-dir FOLDER")
    conflicts = {
        "--local": (command.is_local, "runs the calls in this command"),
        "--jobs": (job.options.get("max_running"), "needs this command to begin each call"),
        "--halt": (command.halt, "needs this command to see the first failure"),
        "--retries": (command.options.retries, "needs this command to order each further attempt"),
        "--replicas": (_replicas(job, command) > 1, "needs this command to compare the results"),
        "--deadline": (job.options.get("deadline"), "follows from --detach"),
    }
    for option, (is_given, reason) in conflicts.items():
        if is_given:
            raise BadArgument(f"{option} {reason}: remove it, or remove --detach")
    try:
        limit = limits_of(None, None, command.options.time_limit).seconds
        seconds = detach_seconds(command.detach, command.output_dir, limit, None, None)
    except InvalidOption as error:
        raise BadArgument(error.for_flag().replace("time_limit", "--time-limit")) from None
    return Detachment(command.output_dir, seconds)


def _terms(command: NativeCommand, folder: UnitFolder, files_id: bytes, pins: tuple[str, ...]) -> RunTerms:
    """Return the terms of a detached command, or raise `BadArgument` if its lines may have to take turns."""
    if len(command.lines) > 1 and folder.places is not None and folder.inputs is not None:
        for name in filter(folder.places.covers, versions_in(folder.inputs.folder)):
            raise BadArgument(
                f"--writes lets each line edit {name!r} of --files, so this command would have to run the "
                "lines in turn: keep --writes and --files apart, or remove --detach"
            )
    return RunTerms(
        os.fsencode(Path.cwd()),
        tuple(command.template),
        tuple(command.lines),
        tuple(command.files),
        files_id,
        tuple(command.writes),
        bool(command.mirror),
        pins,
        tuple(command.labels),
        cast("dict[str, Any]", command.options.keywords()),
        command.environment_id,
    )


def _replicas(job: BatchJob, command: NativeCommand) -> int:
    return 1 if command.is_local else job.options.get("replicas") or 1


def _connect(job: BatchJob, command: NativeCommand, detachment: Detachment | None) -> NativeExecutor:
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
        "conda": command.conda,
        "env": command.variables.env,
        "secrets": command.variables.secrets,
        "max_running": job.options.get("max_running") or least_limit,
        "join": not command.halt,
        "allow": job.options.get("allow", ()),
        "progress": False,
        "logs": job.options.get("logs", False),
    }
    if command.sees_project:
        of_calls |= {"files": command.files or None, "writes": command.writes or None}
    if command.is_local:
        if of_calls["gpu_price"] is None:
            del of_calls["gpu_price"]  # The local executor refuses this keyword, whatever its value.
        return NativeExecutor.local(**of_calls)
    options = job.options
    make = NativeExecutor if detachment is None else partial(DetachedCommandExecutor, detachment)
    with lines_to(drop_line if job.reporter.shows_progress else job.reporter.note):
        return make(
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
