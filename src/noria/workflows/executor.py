"""The executor that Snakemake's scheduler uses: one `NativeExecutor`, and one view of it for each job."""

from __future__ import annotations

import shutil
import warnings
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, Final

import msgspec
from snakemake_interface_common.exceptions import ApiError, WorkflowError
from snakemake_interface_executor_plugins.executors.base import AbstractExecutor, SubmittedJobInfo
from snakemake_interface_executor_plugins.settings import SharedFSUsage

from noria.client.files.errors import FileNotSent, FileNotWritten
from noria.jail.frames import LOST
from noria.native.future import NativeFuture
from noria.native.job.installations import lines_to
from noria.primitives.errors import Error
from noria.primitives.text import printable
from noria.primitives.voice import Once, show
from noria.workflows.caching import fetch_cached, hash_environments, store_cached
from noria.workflows.calls import CallPlanner, JobCall
from noria.workflows.errors import RuleRefused
from noria.workflows.jail.guest import run_job
from noria.workflows.jail.orders import Measure
from noria.workflows.limits import JobLimits, members_of
from noria.workflows.opening import OpenRun, open_run
from noria.workflows.results import (
    NO_MODULE,
    clear_products,
    hints_for,
    in_rules_terms,
    place_logs,
    reason_of,
    side_logs,
    write_benchmark,
)
from noria.workflows.software.activated import JobEnvironment, activated_with, pin_file_of
from noria.workflows.software.created import remedy_for
from noria.workflows.software.environments import (
    lock_note,
    uses_conda,
)
from noria.workflows.software.reruns import common_hash, record_common
from noria.workflows.software.session import locale_variables

ON_THIS_MACHINE: Final = frozenset(
    {SharedFSUsage.INPUT_OUTPUT, SharedFSUsage.PERSISTENCE, SharedFSUsage.STORAGE_LOCAL_COPIES}
)
"""Outputs arrive on this disk, so Snakemake must check, protect and store them as it does a local job's."""
CARRIED: Final = "no index gives miners your {names}, so jobs get the files of your installation"
VARIABLES: Final = "jobs get these of your variables: {names}"
ACTIVATED: Final = (
    "a job lacks your {names}, so rules that miss it run again with the packages of {prefix}. Pass "
    "--noria-conda {prefix} to give them to all rules from the start, or --noria-without {prefix}/bin to "
    "accept the miners' programs"
)


class RuleExecutor(AbstractExecutor):  # type: ignore[misc]
    """Runs a workflow's jobs as native calls. The job on the network opens with the first of them."""

    def __init__(self, workflow: Any, logger: Any) -> None:
        super().__init__(workflow, logger)
        if workflow.remote_execution_settings.immediate_submit:
            raise WorkflowError("Noria has no --immediate-submit: use `noria job submit snakemake ...`")
        workflow.storage_settings.shared_fs_usage = ON_THIS_MACHINE
        _prepare_local_conda(workflow)
        hash_environments(workflow)
        self._secrets = dict(workflow.spawned_job_args_factory.envvars())
        for name in workflow.spawned_job_args_factory.get_storage_provider_envvars():
            # Only this machine reaches a storage.
            self._secrets.pop(name)
        common_hash()
        self._activated: dict[str, JobEnvironment] = {}
        """The activated environment for each rule that has missed one of its programs."""
        self._planner = CallPlanner(workflow, {*self._secrets, *locale_variables()})
        self._run: OpenRun | None = None
        # The scheduler's lock may be held for long, and must not stop the thread that serves the miners.
        self._reporter = ThreadPoolExecutor(1, "noria-rules")
        self._is_cancelled = False
        self._warned = Once()
        self._limits = JobLimits(
            lambda: self._opened().executor, self._warn_once, is_local=workflow.executor_settings.local
        )

    def run_job(self, job: Any) -> None:
        """Start a job, or report why it cannot run."""
        self._opened()
        info = SubmittedJobInfo(job)
        self.report_job_submission(info)
        self._start(info)

    def shutdown(self) -> None:
        """Close the job. Snakemake has waited for all that it wants."""
        self.cancel()

    def cancel(self) -> None:
        """Stop the calls, and close the job."""
        self._is_cancelled = True
        if self._run is not None:
            self._run.executor.shutdown(cancel_futures=True, stop_running=True)
        self._reporter.shutdown(wait=False, cancel_futures=True)

    def handle_job_success(self, job: Any) -> None:
        """Do nothing, since the outputs are in place."""

    def handle_job_error(self, job: Any) -> None:
        """Do nothing, since the logs are in place."""

    def _opened(self) -> OpenRun:
        if self._run is None:
            try:
                with lines_to(lambda line: self.logger.info(f"noria: {line}")):
                    self._run = open_run(self.workflow, self._secrets, partial(self._warn_once, "opening"))
            except (Error, OSError, ValueError) as error:
                raise ApiError(f"Noria cannot start: {error}") from error
            warnings.showwarning = partial(self._show_warning, warnings.showwarning)
        return self._run

    def _start(self, info: SubmittedJobInfo) -> None:
        """Make a job's first call, or a repeat."""
        job = info.job
        limits: dict[str, Any] = {}
        try:
            self.workflow.async_run(clear_products(members_of(job)))
            # After a crash, Snakemake then distrusts any output that has already arrived.
            job.register()
            if self.workflow.async_run(fetch_cached(members_of(job))):
                self.report_job_success(info)
                return
            limits = self._limits.fit(job)
            run = self._opened()
            call = self._planner.plan(job, limits, run, run.common or self._activated.get(job.name))
            self._announce(call)
            self._submit(info, call)
        except Exception as error:
            remedy = remedy_for(error, members_of(job)[0], has_gpus=bool(limits.get("gpus")))
            self._fail(info, f"Noria cannot run {job.name}: {reason_of(error)}\n{remedy}".strip())

    def _submit(self, info: SubmittedJobInfo, call: JobCall) -> None:
        view = self._opened().executor.options(**call.options)
        view._name_only(call.named)
        future = view.submit(run_job, call.order)
        if (file := call.options["conda"]) and str(file) not in self._warned:
            is_local = self.workflow.executor_settings.local
            if note := lock_note(file, has_gpus=bool(call.options["gpus"]), is_local=is_local):
                self._warn_once(str(file), note)
        future.add_done_callback(lambda _: self._report_later(info, call, future))

    def _has_remedy(self, job: Any, call: JobCall, error: BaseException, *, lacks_module: bool) -> bool:
        """Return whether a failed job should run again, because its next call gets what this one lacked."""
        # A miner chooses this value.
        lacked = vars(error).get("programs")
        programs = [name for name in lacked if isinstance(name, str)] if isinstance(lacked, list) else []
        # Only a shell starts the ``python`` of the activated environment, which may have the module.
        pythons = ["python"] if lacks_module and all(one.is_shell for one in members_of(job)) else []
        return self._activate(job, call, programs or pythons) or self._limits.widen(job, error)

    def _activate(self, job: Any, call: JobCall, programs: list[str]) -> bool:
        """Give a rule the activated environment if that has a program that it lacked. Return whether so."""
        prefix = None if call.order["has_conda"] else activated_with(programs)
        if prefix is None or prefix / "bin" in self._planner.programs.without:
            return False
        self._warn_once(
            str(prefix), ACTIVATED.format(names=", ".join(map(repr, programs[:5])), prefix=prefix)
        )
        try:
            if job.name not in self._activated:
                self._activated[job.name] = JobEnvironment(pin_file_of(prefix), prefix)
        except (RuleRefused, OSError) as refusal:
            self.logger.error(printable(f"Noria cannot use the activated environment: {refusal}"))
            return False
        return True

    def _report_later(self, info: SubmittedJobInfo, call: JobCall, future: NativeFuture[Any]) -> None:
        # The reporter refuses work after `cancel`.
        with suppress(RuntimeError):
            if not self._is_cancelled:
                self._reporter.submit(self._report, info, call, future)

    def _report(self, info: SubmittedJobInfo, call: JobCall, future: NativeFuture[Any]) -> None:
        """Tell the scheduler of a call's end. It waits for ever otherwise, so no error may escape."""
        try:
            self._finish(info, call, future)
        except Exception as error:
            self.workflow.scheduler.executor_error_callback(
                WorkflowError(f"Noria cannot finish {info.job.name}: {reason_of(error)}")
            )

    def _finish(self, info: SubmittedJobInfo, call: JobCall, future: NativeFuture[Any]) -> None:
        members = members_of(info.job)
        error = future.exception()
        lines: list[str] = []
        with suppress(Error, RuntimeError, OSError):
            lines = printable(future.log).splitlines()
        ends = place_logs(members, future.kept) if error is not None and future.kept else []
        hints = hints_for([*lines, *ends])
        if error is not None and self._has_remedy(info.job, call, error, lacks_module=NO_MODULE in hints):
            self._start(info)
            return
        if shown := [line for line in lines if line and not line.startswith(LOST)]:
            show("\n".join(shown))
        if error is not None:
            reason = f"{info.job.name} failed on Noria: {reason_of(error)}"
            self._fail(info, "\n".join([reason, *ends, *side_logs(error, members), *hints]))
            return
        try:
            self._accept(members, msgspec.convert(future.result(), list[list[Measure]]))
        except Exception as problem:
            # A miner chooses every value of the report, and must not end the other jobs by that.
            self._fail(info, f"{info.job.name} failed on Noria: {reason_of(problem)}")
        else:
            self.report_job_success(info)

    def _accept(self, members: list[Any], measured: list[list[Measure]]) -> None:
        """Do what Snakemake does after a local job, whose outputs have arrived."""
        for member, measures in zip(members, measured, strict=True):
            record_common(member)
            if member.benchmark:
                write_benchmark(member, measures)
        self.workflow.async_run(store_cached(members))

    def _announce(self, call: JobCall) -> None:
        """Name, once, the variables and packages that leave this machine without being declared."""
        if names := ", ".join(name for name in call.order["variables"] if self._warned.claim(f"${name}")):
            self.logger.warning(f"noria: {VARIABLES.format(names=names)}")
        for one in call.carried:
            self._warn_once(str(one.names), CARRIED.format(names=", ".join(one.names)))

    def _show_warning(self, usual: Callable[..., None], message: Warning | str, *rest: Any) -> None:
        if isinstance(message, FileNotSent | FileNotWritten):
            self.logger.warning(printable(f"noria: {in_rules_terms(str(message))}"))
        else:
            usual(message, *rest)

    def _warn_once(self, topic: str, message: str) -> None:
        if self._warned.claim(topic):
            self.logger.warning(f"noria: {message}")

    def _fail(self, info: SubmittedJobInfo, message: str) -> None:
        self.logger.error(printable(message))
        self.report_job_error(info)


def _prepare_local_conda(workflow: Any) -> None:
    """Let local rules run without a conda program, unless one has an environment of its own."""
    if not uses_conda(workflow):
        return
    if shutil.which("conda"):
        # The graph knows only the environments of local rules, and nothing else would create them.
        workflow.dag.create_conda_envs()
        return
    # Snakemake would ask conda for this folder before any local rule, such as `all`.
    workflow.deployment_settings.conda_base_path = workflow.deployment_settings.conda_base_path or "/"
    for job in workflow.dag.needrun_jobs():
        if job.is_local and job.conda_env_spec:
            raise WorkflowError(
                f"the local rule {job.name} has a conda environment, but this machine has no conda: install "
                "that, or let the rule run on Noria, with --noria-connect if it downloads"
            )
