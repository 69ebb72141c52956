"""`LocalExecutor`: the interface of `concurrent.futures` over the sandbox, on this machine's cores.

A trivial unit was measured at 2 ms of CPU time, over half of it in the sandboxed interpreter. Short calls
therefore need chunks: two workers ran 900 single calls a second, and 80,000 in chunks of 500.

::

    from noria import LocalExecutor

    with LocalExecutor() as executor:
        for area in executor.map(simulate, grids):
            print(area)

It runs ordinary functions. `docs/guide/executor.md` lists the differences from the standard library.
"""

from __future__ import annotations

import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Executor
from copy import copy
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Literal, Never, ParamSpec, Self, TypeVar, Unpack

from noria.client.calls import PreparedFunction
from noria.client.dispatch.dispatcher import CallDispatcher, dispatcher_for
from noria.client.dispatch.interrupts import leave_block
from noria.client.dispatch.local_backend import LocalBackend
from noria.client.dispatch.options import (
    ExecutorKind,
    check_options,
)
from noria.client.dispatch.sandbox import SandboxCalls
from noria.client.dispatch.workers import local_workers
from noria.client.estimates.comparison import Comparison, compare_calls, sample_call
from noria.client.estimates.local import Estimate, Spread
from noria.client.files.executor_files import AnyPath, ExecutorFiles
from noria.client.files.unit_files import UnitFiles
from noria.client.futures import CallFuture
from noria.client.logs.standard_output import STDOUT, Logs
from noria.client.maps.call_counter import CallCounter
from noria.client.progress import ProgressBar, ProgressState, console_for
from noria.client.random_streams import RandomStreams
from noria.client.resume.option import Changed, run_of
from noria.functions.preludes.call_setup import call_setup
from noria.primitives.differences import AllowOption
from noria.primitives.system.limits import total_cores
from noria.primitives.types import FUEL_MAX
from noria.work.folders import compiled_folder
from noria.work.runtimes import Runtime
from noria.work.workers import PoolStats, WorkerPool

if TYPE_CHECKING:
    from noria.inference.local_prompt import Prompt, Sampling

P = ParamSpec("P")
T = TypeVar("T")

FUEL_LIMIT: Final = FUEL_MAX
"""Enough for a Python loop that takes eight minutes outside the sandbox."""


class LocalExecutor(Executor):
    """Runs plain Python functions in the sandbox, with a receipt for each call.

    Parameters
    ----------
    max_workers
        Number of worker processes; defaults to the number of cores available to this process.
    max_running
        The most calls that run at once, as for `Executor`.
    fuel_limit
        Maximum fuel per call.
    progress
        Whether to show a progress bar; by default only in terminals and notebooks.
    logs
        The calls' prints and warnings appear on standard error while they run, unless this is False.
        With ``"stdout"``, each call's standard output goes to the script's instead, when the call ends.
    runtime
        ``"python"``, ``"python-science"`` or an installed runtime. By default each call gets what it needs.
    packages
        Installed pure Python packages to send whole, with their requirements, such as ``["dask"]``.
    cache
        Folder of compiled code; defaults to the user's cache.
    engine
        Name of the WebAssembly engine; see `noria._core.Sandbox`.
    wall_seconds
        Wall-clock limit per call. Exceeding it counts as a machine failure.
    seed
        Gives the same random numbers in every run. Equal calls still get independent ones.
    files
        Files and folders that every call gets under these names, which may also be absolute. A
        `pathlib.Path` argument is sent without this. See `docs/guide/files.md`.
    output
        The folder for the files that calls write. No existing file is overwritten.
    writes
        The files and folders that calls write. They return to the same paths, and replace older files.
    allow
        The differences from this process that do not fail a call, such as ``["FileNotSent"]``.
    trust_results
        Unpickle each returned object at once, instead of keeping it closed in a `Remote`.
    resume
        A folder that keeps finished calls, so that the next run of the script reuses them. See
        `docs/guide/resuming.md`.
    changed
        ``"rerun"`` or ``"keep"`` the results of a changed function. By default it raises `RunChanged`.
    initializer, initargs
        A function that each unit calls with these arguments before its first call, which sees the globals
        that it sets.
    mp_context, max_tasks_per_child
        Accepted as in a process pool. They have no effect, because each unit starts afresh.
    env
        The environment variables of the calls. They get none of this process's.

    Raises
    ------
    ValueError
        If an argument is out of range.
    RuntimeProblem
        If the runtime is missing. Only ``python`` is installed automatically.
    CannotTravel
        If a package or a file cannot be sent.
    """

    def __init__(
        self,
        max_workers: int | None = None,
        *,
        max_running: int | None = None,
        fuel_limit: int = FUEL_LIMIT,
        progress: bool | None = None,
        logs: Logs = None,
        runtime: Runtime | str | None = None,
        packages: Iterable[str] = (),
        cache: Path | None = None,
        engine: str = "wasmtime",
        wall_seconds: float = 3600.0,
        seed: int | None = None,
        files: Iterable[AnyPath] | None = None,
        output: AnyPath | None = None,
        writes: Iterable[AnyPath] | None = None,
        resume: AnyPath | None = None,
        changed: Changed = None,
        trust_results: bool = False,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[object] = (),
        mp_context: object = None,
        max_tasks_per_child: int | None = None,
        env: Mapping[str, str] | None = None,
        allow: AllowOption = (),
        **refused: Never,
    ) -> None:
        check_options(ExecutorKind.LOCAL, refused)
        workers = total_cores() if max_workers is None else max_workers
        if workers <= 0:
            raise ValueError("max_workers must be greater than 0")
        workers = local_workers(workers, max_running)
        if not 0 < fuel_limit <= FUEL_MAX:
            raise ValueError(f"fuel_limit must be 1 to {FUEL_MAX}, not {fuel_limit}")
        sandbox = SandboxCalls.from_options(
            call_setup(env, initializer, initargs, allow),
            runtime=runtime,
            packages=packages,
            seed=seed,
            files=files,
            output=output,
            writes=writes,
            trust_results=trust_results,
            returns_prints=logs == STDOUT,
        )
        run = run_of(resume, changed, sandbox.files, sandbox.streams, clock=sandbox.clock)
        self._backend = LocalBackend(
            sandbox,
            workers,
            fuel_limit=fuel_limit,
            runtime=runtime,
            cache=cache or compiled_folder(),
            engine=engine,
            wall_seconds=wall_seconds,
            logs=logs,
        )
        self._backend.calls.run = run
        self._dispatcher: CallDispatcher[CallFuture[Any]] = dispatcher_for(self._backend)
        self._calls = self._backend.calls
        self._pool = self._backend.pool
        # Dask and other libraries read this attribute of the standard executors.
        self._max_workers = workers
        if (console := console_for(progress)) is not None:
            bar = ProgressBar(_progress_reader(self._calls.counter, self._pool), console)
            self._calls.show(bar)
            weakref.finalize(self._backend, bar.stop)

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> CallFuture[T]:
        """Schedule ``fn(*args, **kwargs)``.

        Function and arguments are copied now. For many calls of one function use `map`, which copies the
        function once.

        A future of this executor stands for its value, also inside a list, tuple or dictionary. The call then
        starts when the values have arrived, and fails with the error of a future that fails.

        Returns
        -------
        CallFuture

        Raises
        ------
        CannotTravel, UnencodableValue
            If the function or an argument cannot be sent to the sandbox.
        ValueError
            If a future belongs to another executor.
        RuntimeError
            After `shutdown`.
        """
        return self._dispatcher.submit(fn, args, kwargs)

    def submit_prompt(self, model: str, prompt: Prompt, **sampling: Unpack[Sampling]) -> CallFuture[str]:
        """Schedule a language model's answer. Any miner gives the same text for the same options.

        Parameters
        ----------
        model
            The name or id of an installed model. A built-in one is downloaded at its first use.
        prompt
            A user's message, or pairs of role and content.
        sampling
            ``max_tokens``, ``seed`` (0), ``temperature`` (1), ``top_p`` (1) and ``stop``.

        Raises
        ------
        ModelProblem, InvalidRequest
            If the model is unknown, or the prompt or an option is invalid.
        RuntimeError
            After `shutdown`.
        """
        from noria.inference.local_prompt import LocalPrompt

        self._dispatcher.check_open()
        self._calls.refuse_resume("submit_prompt")
        local = LocalPrompt(model, prompt, **sampling)
        future = self._calls.start(
            self._backend.start_unit, local.installed.source, local.unit.input, local.conclude
        )
        return self._dispatcher.track(future)

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int | None = 1,
        buffersize: int | None = None,
    ) -> Iterator[T]:
        """Apply ``fn`` to the items and yield the results in order, like the builtin ``map``.

        The function is serialised once. Calls start immediately, but only a few are queued at a time.
        Abandoning the iterator, or a timeout, stops the remaining calls.

        Parameters
        ----------
        fn
            Called with one item from each iterable.
        iterables
            Consumed immediately, unless `buffersize` is set.
        timeout
            Seconds from now after which a missing result raises `TimeoutError`.
        chunksize
            Calls per unit. Use more for calls shorter than a few tens of milliseconds. An exception then
            replaces its whole chunk, and each receipt covers a chunk. None means 1.
        buffersize
            Maximum number of units with unread results. Items are then consumed as results are read.

        Raises
        ------
        CannotTravel
            If the function or a file cannot be sent. An unserialisable item raises in place of its result.
        TypeError
            If a size is not an integer or `timeout` is not a number.
        ValueError
            If a size is below 1.
        """
        chunksize = 1 if chunksize is None else chunksize
        return self._dispatcher.map(
            fn, iterables, timeout=timeout, chunksize=chunksize, buffersize=buffersize
        )

    def estimate(self, fn: Callable[..., Any], sample: Iterable[Any], *, compare: bool = False) -> Estimate:
        """Run ``fn`` on a sample and return the fuel and time per call. Nothing is written to ``output``.

        Parameters
        ----------
        fn
            A function of one argument.
        sample
            Representative arguments; about ten are enough if the calls are similar.
        compare
            Also call ``fn`` outside the sandbox and report results that differ. These calls run in a fork, so
            they do not change this process. Exceptions then count as results.

        Raises
        ------
        ValueError
            If the sample is empty.
        UnitFailed
            If the sandbox terminated a call.
        Exception
            Any exception from ``fn``, unless `compare` is set.
        """
        return self._estimate(fn, sample, self._calls.files, compare=compare)

    def _estimate(
        self, fn: Callable[..., Any], sample: Iterable[Any], files: ExecutorFiles, *, compare: bool
    ) -> Estimate:
        self._dispatcher.check_open()
        quiet = self._backend.without_logs()
        choice = self._backend.sandbox.choice
        function = PreparedFunction(fn, choice, streams=RandomStreams(0))
        units: list[UnitFiles] = []
        futures: list[CallFuture[Any]] = []
        arguments: list[Any] = []
        comparison: Comparison | None = None
        sizes: list[int] = []
        try:
            for argument in sample:
                ((sent,), _), unit = files.submitted(fn, (argument,), {})
                unit.deliver = None
                unit.is_kept = False
                units.append(unit)
                call = function.call((sent,))
                sizes.append(sum(map(len, call.pieces)))
                futures.append(self._calls.start(quiet.start_call, function, call, unit))
                arguments += [argument] if compare else []
            if compare:
                calls = [sample_call(*each) for each in zip(arguments, futures, strict=True)]
                may_group = not files.has_folder(function.kind) and not any(unit.source for unit in units)
                run_chunk = partial(self._run_chunk, fn, arguments, files) if may_group else None
                comparison = compare_calls(fn, calls, choice.options.setup, run_chunk=run_chunk)
            for future in futures if not compare else ():
                future.result()
        finally:
            for future in futures:
                future.stop()
        if not futures:
            raise ValueError("the sample is empty: pass some representative arguments")
        return Estimate(
            function=function.name,
            calls=len(futures),
            fuel=Spread.of([future.fuel for future in futures]),
            seconds=Spread.of([future.seconds for future in futures]),
            workers=self._max_workers,
            comparison=comparison,
            input_bytes=max(sizes),
            has_folder=any(unit.source for unit in units),
        )

    def _run_chunk(self, fn: Callable[..., Any], arguments: list[Any], files: ExecutorFiles) -> list[Any]:
        """Return the results of a sample that runs as one unit."""
        function = PreparedFunction(fn, self._backend.sandbox.choice, RandomStreams(0))
        call = function.group([(argument,) for argument in arguments])
        unit = files.call(function.kind, calls=len(arguments))[2]
        future = self._calls.start(self._backend.without_logs().start_call, function, call, unit)
        try:
            return list(future.result())
        finally:
            future.stop()

    def stats(self) -> PoolStats:
        """Return the worker pool's statistics."""
        return self._pool.stats()

    def options(self, *, fuel_limit: int | None = None, **refused: object) -> Self:
        """Return a view on the same workers whose calls have another fuel limit. See `Executor.options`."""
        view = copy(self)
        view._backend = self._backend.with_options(fuel_limit, refused)
        view._dispatcher = self._dispatcher.for_view(view._backend)
        return view

    def shutdown(
        self, wait: bool = True, *, cancel_futures: bool = False, stop_running: bool = False
    ) -> None:
        """Refuse new calls and stop the workers when the submitted calls have ended.

        Parameters
        ----------
        wait
            Block until all worker processes have exited.
        cancel_futures
            Cancel the calls that have not started.
        stop_running
            Also stop running calls.
        """
        if (view := self._dispatcher.view) is not None:
            view.shutdown(wait=wait, cancel_futures=cancel_futures, stop_running=stop_running)
            return
        self._calls.shutdown(wait=wait, cancel_futures=cancel_futures, stop_running=stop_running)

    def _repr_html_(self) -> str:
        from noria.client.notebook.views import executor_html

        return executor_html("LocalExecutor", self._calls)

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc_val: BaseException | None,
        exc_tb: TracebackType | None,
    ) -> Literal[False]:
        """Shut down: immediately after an interrupt such as Ctrl-C, otherwise after the last call."""
        leave_block(self.shutdown, self._calls, exc_type)
        return False


def _progress_reader(counter: CallCounter, pool: WorkerPool) -> Callable[[], ProgressState]:
    def read_state() -> ProgressState:
        return ProgressState(
            counter.ended,
            counter.expected,
            pool.stats().fuel,
            pool.loading(),
            "",
            counter.reading,
            counter.cancelled,
        )

    return read_state
