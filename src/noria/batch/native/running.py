"""Joins an installed command, its stored lines and its executor."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, cast

import msgspec

from noria.batch.folder import file_errors, hash_files
from noria.batch.halt import Halt
from noria.batch.job.batch_job import BatchJob
from noria.batch.native.command import NativeCommand
from noria.batch.native.detached import read_run
from noria.batch.native.lines import Line
from noria.batch.native.map import IN_FLIGHT_MAX, CommandMap
from noria.batch.native.record import Ending
from noria.batch.native.store import LineStore
from noria.client.dispatch.options import ExecutorKind, options_of
from noria.market.requester.errors import BudgetSpent, TopUpRefused
from noria.market.requester.inside import current_grant
from noria.native.detached.option import detach_seconds
from noria.native.executor import NativeExecutor
from noria.native.job.installations import drop_line, lines_to
from noria.native.limits import limits_of
from noria.primitives.errors import BadArgument, InvalidOption, OperationError
from noria.primitives.system import require_linux

if TYPE_CHECKING:
    from noria.client.job.settings import JobThreadSettings
    from noria.client.resume.run import ResumeSession
    from noria.market.requester.verification.policy import VerificationPolicy
    from noria.native.detached.thread import DetachedThread
    from noria.native.native_calls import NativeCalls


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
    seconds = _detach_seconds(job, command)
    if command.is_local:
        require_linux("--native with --local")
    # A seed reaches only Python's generators.
    lacking = (job.options.keys() - options_of(ExecutorKind.NATIVE)) | {"seed"}
    for name in sorted(lacking):
        if job.options.get(name) is not None:
            raise BadArgument(f"{name} does not work with a native command: remove the option")
    output_dir = command.output_dir
    if command.options.checkpoint and not (command.options.retries or output_dir):
        raise BadArgument("no attempt would get the checkpoint: add --retries, or --output-dir to resume")
    jobs = job.options.get("max_running")
    halt = Halt(command.halt, jobs and jobs // _replicas(job, command))
    with file_errors(), ExitStack() as stack:
        store = None if output_dir is None else stack.enter_context(LineStore(job, command, seconds))
        calls = stack.enter_context(CommandMap(command, store, on_ending, job.reporter, halt))
        try:
            _run_due(job, command, calls, store)
            calls.finish()
            run = read_run(output_dir) if output_dir and seconds else None
            if output_dir and run and (calls.is_complete or (calls.has_left and not calls.has_fatal_error)):
                msgspec.structs.replace(run, stage="done" if calls.is_complete else "left").save(output_dir)
            calls.check()
        except KeyboardInterrupt:
            job.reporter.note(f"interrupted{'; run the same command again to resume' if store else ''}")
            raise
        except BudgetSpent as error:
            advice = "the same command resumes" if store else "only runs with --output-dir resume"
            option = "" if isinstance(error, TopUpRefused) else "set --budget; "
            raise OperationError(f"{error} ({option}{advice})") from error
        finally:
            if calls.is_planned:
                calls.finish()
                on_finished(calls)


def _run_due(job: BatchJob, command: NativeCommand, calls: CommandMap, store: LineStore | None) -> None:
    if store is not None and store.may_be_complete():
        store.open_alone()
        if calls.plan(needs_all=True):
            return
    with command_executor(job, command, store) as executor:
        calls.plan()
        if store is None or not store.detach_seconds:
            calls.run(executor)
            return
        run = read_run(store.output_dir)
        calls.holds_back = run is not None and run.stage == "new"
        # The miners must get all calls before the user can leave.
        can_leave = executor.can_leave if calls.holds_back else bool
        calls.run(executor, window=len(calls.due), can_leave=can_leave)
        if calls.has_left:
            executor.leave()


class CommandExecutor(NativeExecutor):
    """The executor of ``noria job run``. Its option ``resume`` is a `LineStore`, if the run has one."""

    def __init__(self, *, resume: LineStore | None, **options: Any) -> None:
        self._store = resume
        super().__init__(resume=resume, **options)

    @staticmethod
    def _saw_project(resume: object) -> bool | None:
        return resume.saw_project if isinstance(resume, LineStore) else None

    @staticmethod
    def _run_of(
        resume: object, _changed: object, native: NativeCalls, policy: VerificationPolicy | None
    ) -> ResumeSession | None:
        return resume.open_for(native, policy) if isinstance(resume, LineStore) else None

    def _detached_thread(
        self, settings: JobThreadSettings, run: ResumeSession | None, seconds: float, connect: tuple[str, ...]
    ) -> DetachedThread | None:
        store = self._store
        if store is None or run is None or not store.detach_seconds:
            return None
        from noria.native.detached.thread import DetachedThread

        thread = DetachedThread(
            replace(settings, may_lower_budget=False),
            store,
            store.detach_seconds,
            collects=store.collects,
            locks_budget=not settings.has_default_budget,
            connect=connect,
            output_dir=store.output_dir,
        )
        run.withdraw = thread.withdraw
        return thread

    def can_leave(self) -> bool:
        """Return whether the miners have calls, and need this process no more."""
        held = self.stats().detached
        return held is not None and held.can_leave and held.calls > 0


@contextmanager
def command_executor(
    job: BatchJob, command: NativeCommand, store: LineStore | None
) -> Iterator[CommandExecutor]:
    """Connect an executor whose calls get the command's files. Its job opens with the first of them."""
    with job.executor(partial(_connect, job, command, store)) as executor:
        backend = executor._backend
        backend.command_line = command.check
        files = backend.native.files
        if store is not None:
            backend.zone = store.zone
            store.save_through(backend)
        elif files.project is None and (unit := hash_files(files, job.reporter)).source is not None:
            files.fix(unit.source, details=unit.details)
        yield cast("CommandExecutor", executor)


def _detach_seconds(job: BatchJob, command: NativeCommand) -> float:
    """Return the time for which a command detaches, or 0 if it does not, or raise `BadArgument`."""
    # The end of a submitted script closes its jobs, so its commands wait for their results.
    if command.detach is None or current_grant() is not None:
        return 0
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
        return detach_seconds(command.detach, command.output_dir, limit, None, None)
    except InvalidOption as error:
        raise BadArgument(error.for_flag().replace("time_limit", "--time-limit")) from None


def _replicas(job: BatchJob, command: NativeCommand) -> int:
    return 1 if command.is_local else job.options.get("replicas") or 1


def _connect(job: BatchJob, command: NativeCommand, store: LineStore | None) -> NativeExecutor:
    # Without a limit, a job orders short calls ahead. A halt could then not tell which of them have begun.
    least_limit = IN_FLIGHT_MAX * _replicas(job, command) if command.halt else None
    of_calls: dict[str, Any] = {
        **command.options.keywords(),
        "files": command.files or None,
        "output": command.output_dir,
        "resume": store,
        "writes": command.writes or None,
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
    if command.is_local:
        if of_calls["gpu_price"] is None:
            del of_calls["gpu_price"]  # The local executor refuses this keyword, whatever its value.
        return CommandExecutor.local(**of_calls)
    options = job.options
    with lines_to(drop_line if job.reporter.shows_progress else job.reporter.note):
        return CommandExecutor(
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
