"""`NativeExecutor`: any Python package or installed program on a group's machines, without verification.

::

    with NativeExecutor(cores_per_call=4, memory="16 GiB", time_limit="6h") as executor:
        scores = list(executor.map(train_xgboost, Path("parts").glob("*.parquet")))

See `docs/guide/native.md`.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent import futures
from contextlib import contextmanager, nullcontext
from copy import copy
from dataclasses import replace
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Literal, ParamSpec, Self, TypeVar

from msgspec.structs import replace as replace_fields

from noria.account.machines.choosing import listed_labels
from noria.account.wallet import Wallet
from noria.client.dispatch.dispatcher import CallDispatcher, dispatcher_for
from noria.client.dispatch.interrupts import leave_block
from noria.client.dispatch.options import (
    ExecutorKind,
    check_options,
    refuse_in_view,
)
from noria.client.dispatch.workers import (
    CALLS_AT_ONCE,
    BudgetFirst,
    local_workers,
    worker_count,
)
from noria.client.files.executor_files import AnyPath
from noria.client.files.inputs.selection import FileRule
from noria.client.files.outside import OutsideNames
from noria.client.integrations.dask_graphs import shuffle_in_tasks
from noria.client.job.corrections import Corrections
from noria.client.job.exit import finish_at_exit
from noria.client.job.handle import JobHandle
from noria.client.job.lifetime import JobLifetime
from noria.client.job.settings import JobOptions, JobThreadSettings, amount_of, settings_of
from noria.client.linger.option import linger_of
from noria.client.logs.standard_output import Logs
from noria.client.progress import console_for
from noria.client.resume.option import Changed, run_of
from noria.functions.preludes.call_setup import call_setup
from noria.market.requester.closing_report import closing_lines
from noria.market.requester.inside import current_grant
from noria.market.requester.scheduling.timeouts import PATIENCE_SECONDS
from noria.market.requester.status import JobView
from noria.market.requester.verification.policy import VerificationPolicy
from noria.native.backend import NativeBackend
from noria.native.conda import CondaChoice, CondaLocks, CondaOption, source_of
from noria.native.connections.option import Entries, owner_list, require_narrower, user_entries
from noria.native.detached.option import detach_seconds, refuse_prepaid
from noria.native.functions import PYTHON
from noria.native.future import NativeFuture
from noria.native.image.origins import ModuleTransferPolicy
from noria.native.job.installations import line_receiver
from noria.native.job.limit import check_limit
from noria.native.limits import NativeCallOptions, kept_paths
from noria.native.local import LocalJob, calls_at_once, local_summary
from noria.native.matchmaking.sizes import MachineSize
from noria.native.matchmaking.view_wish import view_wish
from noria.native.native_calls import NativeCalls
from noria.native.project.choice import choose_project
from noria.native.thread import NativeJobThread
from noria.primitives.differences import AllowOption
from noria.primitives.errors import InvalidOption
from noria.primitives.system import require_linux
from noria.primitives.system.limits import total_cores, total_memory_bytes
from noria.primitives.types import Address
from noria.work.files.source import FolderSource

if TYPE_CHECKING:
    from noria.client.estimates.local import Estimate
    from noria.client.resume.record import ResultRecord
    from noria.client.resume.run import ResumeSession
    from noria.native.detached.thread import DetachedThread

P = ParamSpec("P")
T = TypeVar("T")

MINERS: Final = 16
BUDGET: Final = "10000 NOR"


class NativeExecutor(BudgetFirst, futures.Executor):
    """Runs functions and commands in jails on the machines of your group, and **verifies nothing**.

    A miner reads the data, can return any result, and can charge a call's whole time limit. Calls reach only
    the servers in `connect`. The methods and the other options are those of `Executor`.

    Parameters
    ----------
    budget
        Maximum total cost, by default 10,000 NOR. It must cover the whole time limit of each running call.
        The job locks it, but a detached job without a `budget` locks only what its calls reserve.
        In a group, a job without a `budget` tops itself up.
    max_running
        The most calls that run at once, such as the number of your licences. Each replica counts. So does a
        call on a machine that is out of reach, until that answers or the call's time limit has passed.
    cores_per_call
        Cores that each call reserves and pays for; one by default.
    memory
        Each call's memory, such as ``"16 GiB"``, or bytes; by default 2 GiB for each core,
        and at least 4 GiB with GPUs.
    time_limit
        Each call's time, such as ``"6h"``, or seconds; one hour by default.
    gpus, gpu_memory
        Whole GPUs for each call, and the least memory of each, such as ``"24 GB"``. They are experimental:
        see `docs/operate/native.md`.
    gpu_price
        What you pay for a GPU, as a number of cores; by default the least that a suitable miner asks.
    retries
        How often to repeat a call that raises, crashes, or runs out of time or memory. Each attempt is paid.
    checkpoint
        A file or folder in which a call saves its progress, and which its next attempt finds again. A final
        slash, as in ``"run/"``, declares a folder and creates it. A folder's files return with the result.
    keep_on_failure
        Files and folders that return from a failed call too, such as ``["logs/"]``. They arrive in a new
        folder outside your project, which the error and ``future.kept`` name.
    signal
        A signal and the time before the limit at which a call gets it, such as ``"USR1@60"``.
    replicas
        Number of miners that run each call; one by default. Results that differ raise `NoAgreement`.
    miners
        Highest number of members to hire, by default 16, and 64 in a group. A list chooses machines, as for
        `Executor`: ``["ws1", "ws3"]``.
    labels
        Calls run only on machines whose owners have given them all these labels, such as ``["avx512"]``.
    patience
        Seconds without a running call after which the waiting ones raise `JobStalled`. By default that is
        300, but calls wait a week for their turn at busy miners, and for a group's sleeping machines.
        If such a machine has slept ever since the job began, its calls then raise `NoMachine`.
    packages
        Installed packages that the miners install beside those that a call imports. A command gets these
        alone: their programs, and a ``python3`` that imports them.
    conda
        An ``environment.yml``, an explicit lock, or a list of conda-forge's packages. Their programs come
        first on the ``PATH``, but a function keeps its own Python. Only miners that allow the channels get
        the calls. The solved versions stay in a lock beside the file, or for a list in `resume`.
    seed
        Makes the numbers of `random`, NumPy and PyTorch repeatable. By default each run draws others.
    files
        Paths that every call gets in advance. ``"hf://owner/name"`` sends a model from Hugging Face's cache,
        and ``"torch://name"`` one from PyTorch's. ``"hidden://.zarray"`` sends such hidden files too.
    output
        The folder for the files that calls write. With it or `writes`, nothing else enters your project.
    writes
        The files and folders that calls write. They return to the same paths, and replace older files.
    mirror
        By default calls see your project, and their changes return: locally, and in a group once you have run
        ``noria network project on``. False gives them only named files, in ``/job``. With True they work
        under the current folder's own name even then, and execute bits in `writes` return.
    fresh
        Your modules and packages that calls import from their files, like libraries. Of all others, calls get
        a copy as they are at `submit`.
    resume
        A folder that keeps finished calls, so that the next run of the script reuses them. See
        `docs/guide/resuming.md`.
    changed
        ``"rerun"`` or ``"keep"`` the results of a changed function. By default it raises `RunChanged`.
    detach
        Prepays all calls, so that they go on without this process for a time such as ``"3d"``. It needs
        `resume`. A miner could take its share without working. See `docs/guide/long-jobs.md`.
    initializer, initargs
        A function and its arguments, which each of a miner's processes calls before its first call.
    max_tasks_per_child
        The most calls, or chunks of a given ``chunksize``, that one process of a jail runs.
    env
        Environment variables for calls and commands. They get none of this process's.
    connect
        The servers that calls may reach, such as ``["*.hf.co", "db.lab.example:5432"]``; the default port is
        443. Only miners that allow them all get the calls. See `docs/guide/packages.md`.
    secrets
        Further variables, whose values Noria stores only in a detached job's orders. Miners can read them.
    join
        Whether waiting calls of a short function or program may share a unit, and so its receipt.

    Raises
    ------
    ValueError
        If an argument is out of range, or needs the sandbox, such as ``audit`` and ``confidential``.
    NoNode, WalletError, ChainAccessError, CannotTravel
        As for `Executor`.
    """

    _detached: DetachedThread | None = None
    _hired_for: tuple[str, ...] = ()
    _workers_shown: int | None = None

    def __init__(
        self,
        budget: str | int | None = None,
        *,
        max_workers: int | None = None,
        max_running: int | None = None,
        cores_per_call: int | None = None,
        memory: str | int | None = None,
        time_limit: str | float | None = None,
        gpus: int = 0,
        gpu_memory: str | int | None = None,
        gpu_price: int | None = None,
        retries: int = 0,
        checkpoint: AnyPath | None = None,
        keep_on_failure: Iterable[AnyPath] | None = None,
        signal: str | None = None,
        node: str | None = None,
        replicas: int | None = None,
        max_price: str | int | None = None,
        miners: int | Sequence[Address | str] | None = None,
        labels: Iterable[str] | None = None,
        deadline: float | None = None,
        detach: str | float | None = None,
        patience: float | None = None,
        linger: str | float | None = None,
        packages: Iterable[str] = (),
        conda: CondaOption | None = None,
        progress: bool | None = None,
        logs: Logs = None,
        wallet: Wallet | None = None,
        title: str = "",
        seed: int | None = None,
        files: Iterable[AnyPath] | None = None,
        output: AnyPath | None = None,
        writes: Iterable[AnyPath] | None = None,
        mirror: bool | None = None,
        resume: AnyPath | None = None,
        changed: Changed = None,
        trust_results: bool = False,
        fresh: Iterable[str] = (),
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[object] = (),
        mp_context: object = None,
        max_tasks_per_child: int | None = None,
        env: Mapping[str, str] | None = None,
        connect: Entries | None = None,
        secrets: Mapping[str, str] | None = None,
        join: bool = True,
        allow: AllowOption = (),
        **refused: object,
    ) -> None:
        check_options(ExecutorKind.NATIVE, refused)
        self._workers_shown = worker_count(max_workers)
        per_call = NativeCallOptions(
            cores_per_call,
            memory,
            time_limit,
            retries,
            checkpoint,
            replicas,
            gpus=gpus,
            gpu_memory=gpu_memory,
            gpu_price=gpu_price,
            signal=signal,
            connect=user_entries(connect),
            keep_on_failure=kept_paths(keep_on_failure),
        )
        self._conda = CondaChoice(CondaLocks.for_resume(resume, is_local=False), source_of(conda))
        per_call = self._conda.applied_to(per_call)
        files = self._conda.with_files(files, per_call)
        setup = call_setup(env, initializer, initargs, allow).with_variables(None, secrets)
        origins = ModuleTransferPolicy(packages, fresh)
        options = JobOptions(
            node=node,
            replicas=1 if replicas is None else replicas,
            sample=0,
            max_price=max_price,
            miners=MINERS if miners is None else miners,
            deadline=deadline,
            patience=PATIENCE_SECONDS if patience is None else patience,
            wallet=wallet,
            public=False,
            title=title,
            max_running=max_running,
            logs=logs,
        )
        console = console_for(progress)
        settings = settings_of(BUDGET if budget is None else budget, options, warns_of_waits=console is None)
        settings = replace(settings, may_grow=not miners, may_lower_budget=budget is None and not detach)
        settings = replace(settings, has_default_budget=budget is None, max_workers=max_workers)
        check_limit(settings.max_running, settings.choice.replicas, is_detached=detach is not None)
        linger_seconds = linger_of(linger, settings, is_detached=detach is not None)
        settings = replace(settings, labels=listed_labels(labels), linger_seconds=linger_seconds)
        header = per_call.header()
        seconds = detach_seconds(detach, resume, header.seconds, replicas, deadline)
        project = choose_project(mirror, self._saw_project(resume))
        connect_job = partial(NativeJobThread, settings, patience, connect=per_call.connect)
        # The network decides whether calls see the project, and so how their files are named.
        job = connect_job() if project.source else None
        with _closed_on_error(job):
            project = project.in_job(job, replace_fields(header, python=PYTHON)) if job else project
            native = NativeCalls(
                per_call, origins, setup, seed, files, output, trust_results, writes, mirror, project
            )
            native.take(max_tasks_per_child, join, logs)
            run = self._run_of(resume, changed, native, settings.choice)
            native.send_initargs(run.folder if run else None)
            self._detached = self._detached_thread(settings, run, seconds, per_call.connect)
        if self._detached is None:
            job = job or connect_job()
            job.download_for(native.files)
        else:
            if job is not None:
                job.close(wait=True, cancel_queued=True, stop_running=True)
            job = self._detached
        is_silent = progress is False and logs is False
        job.on_installation = line_receiver(prints=console is None and not is_silent)
        native.wish = job.wish
        native.executor_wish = job.wish
        self._open(native, job, JobLifetime(job, native.files, console, closing_lines), CALLS_AT_ONCE, run)
        if self._detached is not None:
            self._backend.detach(self._detached)
        self._hired_for = per_call.connect
        self.job = JobHandle(job, Corrections(), self._backend.calls.graph)

    @staticmethod
    def _saw_project(resume: AnyPath | None) -> bool | None:
        """Return whether the resume folder's calls have seen the project; None if it has none."""
        if resume is None:
            return None
        from noria.native.resume.project import saw_project

        return saw_project(resume)

    @staticmethod
    def _run_of(
        resume: AnyPath | None, changed: Changed, native: NativeCalls, policy: VerificationPolicy | None
    ) -> ResumeSession | None:
        """Open the resume folder, if there is one. No job has been opened or adopted yet."""
        return run_of(resume, changed, native.files, native.streams, policy)

    def _detached_thread(
        self, settings: JobThreadSettings, run: ResumeSession | None, seconds: float, connect: tuple[str, ...]
    ) -> DetachedThread | None:
        """Adopt or prepare the resume folder's detached job, if the calls detach for some `seconds`."""
        if not seconds or run is None:
            refuse_prepaid(run)
            return None
        from noria.native.detached.thread import DetachedThread

        locks_budget = not settings.has_default_budget
        thread = DetachedThread(
            settings, run.folder.path, seconds, locks_budget=locks_budget, connect=connect
        )
        run.withdraw = thread.withdraw
        return thread

    @classmethod
    def local(
        cls,
        max_workers: int | None = None,
        *,
        max_running: int | None = None,
        cores_per_call: int | None = None,
        memory: str | int | None = None,
        time_limit: str | float | None = None,
        gpus: int = 0,
        gpu_memory: str | int | None = None,
        retries: int = 0,
        checkpoint: AnyPath | None = None,
        keep_on_failure: Iterable[AnyPath] | None = None,
        signal: str | None = None,
        packages: Iterable[str] = (),
        conda: CondaOption | None = None,
        progress: bool | None = None,
        logs: Logs = None,
        seed: int | None = None,
        files: Iterable[AnyPath] | None = None,
        output: AnyPath | None = None,
        writes: Iterable[AnyPath] | None = None,
        mirror: bool | None = None,
        resume: AnyPath | None = None,
        changed: Changed = None,
        trust_results: bool = False,
        fresh: Iterable[str] = (),
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[object] = (),
        mp_context: object = None,
        max_tasks_per_child: int | None = None,
        env: Mapping[str, str] | None = None,
        connect: Entries | None = None,
        secrets: Mapping[str, str] | None = None,
        join: bool = True,
        allow: AllowOption = (),
        **refused: object,
    ) -> Self:
        """Return an executor that uses this machine's jail and this process's packages, and has no ``job``.

        It needs no node and costs nothing. It runs as many calls at once as the cores, memory and GPUs allow,
        and at most `max_workers` and `max_running`. An entry of `connect` may have a pin, as in
        ``db.lab.example=10.0.0.5``.

        Raises
        ------
        NeedsLinux
            On macOS.
        JailUnavailable
            If the jail does not work; the message gives the remedy.
        ValueError
            If an argument is out of range, or one call does not fit in this machine.
        """
        require_linux("NativeExecutor.local()")
        check_options(ExecutorKind.LOCAL_NATIVE, refused)
        if max_workers is not None and (type(max_workers) is not int or max_workers < 1):
            raise InvalidOption("max_workers", f"must be an integer above 0, not {max_workers!r:.40}")
        max_workers = local_workers(max_workers or total_cores(), max_running)
        allowed = owner_list(connect)
        per_call = NativeCallOptions(
            cores_per_call,
            memory,
            time_limit,
            retries,
            checkpoint,
            machine_bytes=total_memory_bytes(),
            gpus=gpus,
            gpu_memory=gpu_memory,
            signal=signal,
            connect=tuple(map(str, allowed.entries)),
            keep_on_failure=kept_paths(keep_on_failure),
        )
        workers = calls_at_once(per_call.header(), max_workers)
        choice = CondaChoice(CondaLocks.for_resume(resume, is_local=True), source_of(conda))
        per_call = choice.applied_to(per_call)
        files = choice.with_files(files, per_call)
        setup = call_setup(env, initializer, initargs, allow).with_variables(None, secrets)
        origins = ModuleTransferPolicy(packages, fresh, is_local=True)
        # A fingerprint would not notice that such a package has been rebuilt.
        origins.uses_own_builds = resume is None
        project = choose_project(mirror, cls._saw_project(resume))
        start_job = partial(LocalJob, max_workers, logs=logs, allowed=allowed)
        job = start_job() if project.source else None
        with _closed_on_error(job):
            project = project.on_this_machine(job) if job else project
            native = NativeCalls(
                per_call, origins, setup, seed, files, output, trust_results, writes, mirror, project
            )
            native.take(max_tasks_per_child, join, logs)
            run = cls._run_of(resume, changed, native, None)
            native.send_initargs(run.folder if run else None)
            refuse_prepaid(run)
        job = job or start_job()
        self = cls.__new__(cls)
        self._conda = choice
        self._open(
            native, job, JobLifetime(job, native.files, console_for(progress), local_summary), workers, run
        )
        return self

    def _open(
        self,
        native: NativeCalls,
        job: NativeJobThread | LocalJob,
        lifetime: JobLifetime,
        workers: int,
        run: ResumeSession | None,
    ) -> None:
        self._job = job
        self._lifetime = lifetime
        lifetime.calls.run = run
        with _closed_on_error(job):
            self._backend = NativeBackend(native, job, lifetime, workers)
        self._dispatcher: CallDispatcher[NativeFuture[Any]] = dispatcher_for(self._backend)
        finish_at_exit(lifetime)
        shuffle_in_tasks()

    @property
    def _max_workers(self) -> int:
        """The worker count that libraries see. Dask reads it just before it plans a table's graph."""
        shuffle_in_tasks()
        return self._workers_shown or self._backend.workers

    # ------------------------------------------------------------ concurrent.futures

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> NativeFuture[T]:
        """Schedule ``fn(*args, **kwargs)``. See `Executor.submit`."""
        return self._dispatcher.submit(fn, args, kwargs)

    def submit_command(
        self, argv: Sequence[AnyPath], *, label: str = "", record: ResultRecord | None = None
    ) -> NativeFuture[bytes]:
        """Schedule a program of the miners or of ``packages``. The future's value is its standard output.

        Parameters
        ----------
        argv
            The program and its arguments, which no shell reads. A `pathlib.Path` travels with the call.
            If it fails, the error's ``stdout`` has its standard output.
        label
            Names the unit in `noria web`.
        record
            For `noria job run`: the place in the resume folder of a line that it has looked up itself.

        Raises
        ------
        TypeError, ValueError
            If the command is no list of strings and paths, or is empty or too long.
        """
        self._dispatcher.check_open()
        if isinstance(argv, str | bytes | os.PathLike):
            raise TypeError(f'a command is a list, such as ["ls", "-l"], not {argv!r:.80}')
        future = self._backend.calls.start(self._backend.start_command, argv, label, record)
        self._backend.calls.name(future, label or " ".join(map(str, argv))[:200])
        return self._dispatcher.track(self._backend.calls.errors.watch(future))

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int | None = None,
        buffersize: int | None = None,
    ) -> Iterator[T]:
        """Apply ``fn`` to the items and yield the results in order. See `Executor.map`.

        By default very short calls share a unit, which begins no call after its first second. If it fails,
        its calls run again one by one, each with the whole time limit. The calls of an explicit `chunksize`
        share one time limit, and an error replaces their whole chunk. With ``detach`` or ``connect``, each
        call is a unit of its own by default.
        """
        if self._detached is not None and chunksize is None:
            chunksize = 1
        with self._detached.mapping(buffersize) if self._detached else nullcontext():
            return self._dispatcher.map(
                fn, iterables, timeout=timeout, chunksize=chunksize, buffersize=buffersize
            )

    def options(
        self,
        *,
        cores_per_call: int | None = None,
        memory: str | int | None = None,
        time_limit: str | float | None = None,
        gpus: int | None = None,
        gpu_memory: str | int | None = None,
        gpu_price: int | None = None,
        retries: int | None = None,
        checkpoint: AnyPath | None = None,
        keep_on_failure: Iterable[AnyPath] | None = None,
        signal: str | None = None,
        env: Mapping[str, str] | None = None,
        connect: Entries | None = None,
        secrets: Mapping[str, str] | None = None,
        miners: Sequence[Address | str] | None = None,
        labels: Iterable[str] | None = None,
        conda: CondaOption | None = None,
        files: Iterable[AnyPath] | None = None,
        outputs: Iterable[AnyPath] | None = None,
        join: bool | None = None,
        **refused: object,
    ) -> Self:
        """Return a view: an executor with the same job and budget, whose calls have other options.

        An option that is left out keeps its value. `env` and `secrets` add to the variables, and ``""``
        removes the checkpoint, the signal, the destinations or `conda`. The view's `shutdown`, and so its
        ``with`` block, ends only its own calls. `miners` chooses among the executor's machines, and `labels`
        adds to its labels. A resume folder tells results apart by these two, as it does by `env`.

        `files` adds to the executor's files. `outputs` names the paths that a call must make, such as
        ``["fit.py", "plots/"]``. Only they return, whole and in place. See `docs/guide/files.md`.

        Raises
        ------
        ValueError
            If an option is out of range, or cannot differ between calls, or if a name or a label is unknown.
        """
        given: dict[str, Any] = {
            "cores_per_call": cores_per_call,
            "memory": memory,
            "time_limit": time_limit,
            "gpus": gpus,
            "gpu_memory": gpu_memory,
            "gpu_price": gpu_price,
            "retries": retries,
            "checkpoint": checkpoint,
            "keep_on_failure": None if keep_on_failure is None else kept_paths(keep_on_failure),
            "signal": signal,
            "connect": None if connect is None else user_entries(connect),
        }
        others = "env", "secrets", "miners", "labels", "conda", "files", "outputs", "join"
        refuse_in_view(self._backend.kind, refused, [*given, *others])
        changes = {name: value for name, value in given.items() if value is not None}
        if gpus == 0:
            changes = {"gpu_memory": None, "gpu_price": None} | changes
        wish = self._backend.native.wish
        if isinstance(self._job, LocalJob):
            for_miners = {"gpu_price": gpu_price, "miners": miners, "labels": labels}
            used = [name for name, value in for_miners.items() if value is not None]
            check_options(ExecutorKind.LOCAL_NATIVE, used)
        else:
            require_narrower(changes.get("connect", ()), self._hired_for)
            if miners is not None or labels is not None:
                # The names are looked up in the job's thread.
                self._lifetime.check_open()
                wish = view_wish(self._job, wish, miners, labels)
        view = copy(self)
        view._conda = self._conda.for_view(conda)
        base = self._backend.native.files.outside.base
        options = view._conda.applied_to(replace(self._backend.native.options, **changes), base)
        if options.conda_variables != self._backend.native.options.conda_variables:
            files = view._conda.with_files(files, options, base)
        view._backend = self._backend.with_options(options, env, secrets)
        view._backend.native.wish = wish
        if join is not None:
            view._backend.native.allow_joining(join)
        view._backend.use_files(files, outputs)
        view._dispatcher = self._dispatcher.for_view(view._backend)
        view._dispatcher.files = view._backend.native.files
        return view

    def shutdown(
        self, wait: bool = True, *, cancel_futures: bool = False, stop_running: bool = False
    ) -> None:
        """Refuse new calls and close the job when the submitted calls have ended. See `Executor.shutdown`."""
        if (view := self._dispatcher.view) is not None:
            view.shutdown(wait=wait, cancel_futures=cancel_futures, stop_running=stop_running)
            return
        self._lifetime.shutdown(wait=wait, cancel_futures=cancel_futures, stop_running=stop_running)
        self._backend.clear()

    def _repr_html_(self) -> str:
        from noria.client.notebook.views import executor_html

        job = None if isinstance(self._job, LocalJob) else self.stats()
        return executor_html("NativeExecutor", self._backend.calls, job)

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc_val: BaseException | None,
        exc_tb: TracebackType | None,
    ) -> Literal[False]:
        """Shut down: immediately after an interrupt such as Ctrl-C, otherwise after the last call."""
        leave_block(self.shutdown, self._backend.calls, exc_type)
        return False

    # ------------------------------------------------------------ extensions

    def leave(self, timeout: float | None = None) -> None:
        """Wait until the calls of a detached job need this process no more, and shut down. They go on.

        Raises
        ------
        TimeoutError
            After `timeout` seconds, with the reason. The executor stays open.
        JobError
            If the job has failed, or no miner can take one of its calls.
        RuntimeError
            Without ``detach``, after `shutdown`, or in a submitted script.
        """
        if current_grant() is not None:
            raise RuntimeError("a submitted script's calls end with it: read their results, and drop leave()")
        if self._detached is None:
            raise RuntimeError('only a detached job goes on alone: pass resume="sweep" and detach="3d"')
        self._lifetime.check_open()
        self._detached.wait_to_leave(timeout)
        self._lifetime.shutdown(wait=True, cancel_futures=True, stop_running=True)

    def use_folder(self, source: FolderSource, outside: OutsideNames | None = None) -> None:
        """Give every call a folder that is already hashed, in place of ``files=``. Call this first."""
        self._backend.calls.files.fix(source, outside)

    @property
    def _project_problem(self) -> str:
        """The sentence that says why calls do not see the project; empty if they do."""
        return self._backend.native.project.problem

    def _machine_sizes(self) -> list[MachineSize]:
        """Return the sizes of the machines that may run this executor's functions; none if none is known."""
        if isinstance(self._job, LocalJob):
            return [MachineSize(total_cores(), total_memory_bytes())]
        return self._job.machine_sizes(self._backend.native.limits, PYTHON)

    def _name_only(self, names: Iterable[str]) -> None:
        """Let only these paths count as named by the user, in a view whose files a program has chosen."""
        named = self._backend.native.files.named
        named.rule = FileRule(named.rule.project).naming(named.outside.base / name for name in names)

    def _is_refused(self) -> bool:
        """Return whether all miners that answer refuse the conda channels. Ask this before anything else."""
        return not isinstance(self._job, LocalJob) and self._job.is_refused(self._backend.native.limits)

    def _payable_core_seconds(self) -> int | None:
        """See `NativeJobThread.payable_core_seconds`. This machine's jail has no budget."""
        return None if isinstance(self._job, LocalJob) else self._job.payable_core_seconds()

    def estimate(self, *arguments: Any, compare: bool = False, **named: Any) -> Estimate:
        """Run a sample in one process of this machine's jail, and report results that differ outside it.

        This is free, and writes nothing to ``output`` or ``resume``. The calls get this process's packages.
        The arguments are ``fn`` and ``sample``, as for `LocalExecutor.estimate`. The times give no price.

        Raises
        ------
        ValueError
            Without `compare`, or if the sample is empty.
        UnitFailed
            If a call has crashed or reached a limit.
        NeedsLinux, JailUnavailable
            As for `local`.
        """
        if not compare:
            raise ValueError(
                "a native call has no estimate, because it pays for the time that its miner needs: submit "
                "one and read future.cost, or pass compare=True to check and time a sample on this machine"
            )
        from noria.native.estimates import compare_in_jail

        self._dispatcher.check_open()
        return compare_in_jail(self._backend.native, self._job, *arguments, **named)

    def stats(self) -> JobView:
        """Return a snapshot of the job's units, fuel, money and assignments."""
        return self._job.view()

    def top_up(self, amount: str | int) -> None:
        """Add to the budget. See `Executor.top_up`."""
        self._job.top_up(amount_of("amount", amount))


@contextmanager
def _closed_on_error(job: NativeJobThread | LocalJob | None) -> Iterator[None]:
    try:
        yield
    except BaseException:
        if job is not None:
            job.close(wait=True, cancel_queued=True, stop_running=True)
        raise
