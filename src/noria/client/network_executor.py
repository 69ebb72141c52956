"""`Executor`: the interface of `concurrent.futures` over miners, every result checked.

::

    from noria import Executor

    with Executor(budget="2 NOR") as executor:
        for area in executor.map(simulate, grids):
            print(area)

It runs ordinary functions. `docs/guide/executor.md` lists the differences from the standard library, and
`docs/guide/guarantee.md` explains how results are verified.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent import futures
from copy import copy
from dataclasses import replace
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Literal, Never, ParamSpec, Self, TypeVar

# Python refuses this exit hook once the main thread has ended, when another may still create an executor.
import noria.client.job.exit  # noqa: F401
from noria.client.dispatch.interrupts import leave_block
from noria.client.dispatch.options import (
    ExecutorKind,
    check_options,
)
from noria.client.dispatch.workers import BudgetFirst, worker_count
from noria.client.logs.standard_output import STDOUT, Logs
from noria.client.maps.call_kinds import kind_of
from noria.client.progress import console_for
from noria.client.random_streams import RandomStreams
from noria.client.resume.option import Changed, run_of
from noria.functions.preludes.call_setup import call_setup
from noria.market.enclaves.rule import EnclaveRule
from noria.market.requester.scheduling.timeouts import PATIENCE_SECONDS
from noria.market.requester.verification import policy as verification_policy
from noria.primitives.concurrency.collector import collector_paused
from noria.primitives.differences import AllowOption
from noria.primitives.errors import InvalidOption
from noria.primitives.types import Address
from noria.work.runtimes import SCIENCE, Runtime
from noria.work.units.ids import ProgramId
from noria.work.units.sealing import rounded_fuel
from noria.work.workers import Outcome

if TYPE_CHECKING:
    from noria.account.wallet import Wallet
    from noria.client.estimates.network import NetworkEstimate
    from noria.client.files.executor_files import AnyPath
    from noria.client.files.outside import OutsideNames
    from noria.client.local_executor import LocalExecutor
    from noria.client.network_futures import AnyNetworkFuture, NetworkFuture
    from noria.market.requester.scheduling.seating import Choice
    from noria.market.requester.status import JobView
    from noria.work.files.source import FolderSource

P = ParamSpec("P")
T = TypeVar("T")

PUBLIC_ENV: Final = (
    "is part of each call's input, and a block may publish the input of a public job: remove public=True, "
    "or pass confidential= to hide it from the miners too"
)


class Executor(BudgetFirst, futures.Executor):
    """Runs plain Python functions on miners and verifies each result before returning it.

    The constructor connects to the node, and the first call opens the job. On a local network or a
    group's, Noria creates and funds a wallet for you.

    Parameters
    ----------
    budget
        Maximum total cost: ``"2 NOR"``, or wei as an integer. The unused part is refunded.
        By default it is 2 NOR, but in a group the job then tops itself up.
    max_workers
        The size that libraries such as Dask see; 64 by default. It limits nothing, and Noria says so once if
        more calls run.
    max_running
        The most calls that run at once, also in the executor's views and pools. By default the miners decide
        that. A call counts once, however many miners check it.
    node
        URL of a node or folder of a local network. For the default, see
        `noria.account.providers.local_network.find_networks`.
    replicas
        Number of miners that run each call; 2 by default, and 1 with `audit` or `confidential`. They commit
        to their results before any is revealed.
    confidence
        Minimum probability that a result is correct. Selects the cheapest `replicas`, raises `sample` if
        necessary, and excludes ``choose="best"``.
    liars
        Share of dishonest miners that `confidence` assumes, 0 to 1.
    sample
        Secret share of the calls that this machine repeats, to catch miners that collude; 0.02 by default,
        and 0 for none. A caught miner's earlier calls run again.
    audit
        Share of the calls that a second miner checks, such as 0.05. A miner may be caught after some of its
        results were returned, so catch `ResultsCorrected` around the ``with`` block, and apply
        ``job.corrections``.
    dispute
        Whether to take a caught miner to court after the job. This needs a deposit and publishes one input.
        By default it happens unasked only on a local network.
    max_price
        Highest price per fuel: ``"0.01 gwei"``, or wei as an integer. Defaults to 8 times the floor price.
    miners
        Number of miners to draw, or a list of miners to hire directly. By default the job begins with
        four, and a long one uses up to 16. The list has
        addresses, or in a group the names and short addresses that `noria network status` prints. A name that
        is unknown or in doubt raises `ValueError`, and any other keeps its machine for this executor.
    choose
        ``"lot"``, the default except for enclaves, gives each call to miners at random, so that colluders
        cannot seek each other. In a group, faster machines get more. ``"best"`` prefers miners with room,
        which is faster, but lets two colluders take nearly all calls. See `docs/guide/guarantee.md`.
    deadline
        Seconds from now after which any account may close the job.
    patience
        Seconds without progress or a working miner after which waiting calls fail with `JobStalled`;
        ``math.inf`` waits for ever.
    linger
        Seconds for which the job stays open after `shutdown`, so that the next executor with the same terms
        starts at once, **on the same miners**. 0 draws new miners and closes at once. The default is 600 in
        terminals and notebooks on a local network or a group's, and else 0, as it is with `confidence`.
    fuel_limit
        Maximum fuel per call. By default a call gets what it needs, as far as the budget can pay.
    runtime
        ``"python"``, ``"python-science"`` or an installed runtime. By default the first call decides.
    packages
        Installed pure Python packages to send whole, with their requirements, such as ``["dask"]``.
    progress
        Whether to show a progress bar and a final summary; by default only in terminals and notebooks.
    logs
        The calls' prints and warnings appear on standard error, unless this is False or the job is
        confidential. Nothing verifies the lines. With ``"stdout"``, each call's standard output returns with
        its result instead, and goes to the script's. See `docs/guide/long-jobs.md`.
    wallet
        The paying account; defaults to the user's wallet.
    public
        Whether a block may publish the function and arguments of a call, for ever. Jobs are private by
        default.
    title
        The job's display name; defaults to the script's name.
    confidential
        Run the calls only in enclaves that this rule accepts, and encrypt functions, arguments, results and
        logs. If there are too few, the calls fail with `NoEnclave`. See `docs/guide/confidential.md`.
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
        Unpickle each returned object at once, instead of keeping it closed in a `Remote`. **This lets the
        miners run code on this machine.** See `docs/guide/objects.md`.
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
        The environment variables of the calls. They get none of this process's. The miners can read them, so
        the job must not be `public`.

    Raises
    ------
    ValueError
        If an argument is out of range.
    CannotTravel
        If a package or a file cannot be sent.
    NoNode
        If no node answers; the message explains how to start one.
    WalletError, ChainAccessError
        If the wallet is unusable or the server is not a Noria node.
    ProgramUnknown, RuntimeProblem
        If the network lacks the runtime, or its installation fails. A call that needs it raises these too.
    """

    def __init__(
        self,
        budget: str | int | None = None,
        *,
        max_workers: int | None = None,
        max_running: int | None = None,
        node: str | None = None,
        replicas: int | None = None,
        confidence: float | None = None,
        liars: float = verification_policy.LIARS,
        sample: float | None = None,
        audit: float | None = None,
        dispute: bool | None = None,
        max_price: str | int | None = None,
        miners: int | Sequence[Address | str] | None = None,
        choose: Choice | None = None,
        deadline: float | None = None,
        patience: float = PATIENCE_SECONDS,
        linger: str | float | None = None,
        fuel_limit: int | None = None,
        runtime: Runtime | str | None = None,
        packages: Iterable[str] = (),
        progress: bool | None = None,
        logs: Logs = None,
        wallet: Wallet | None = None,
        public: bool | None = None,
        title: str = "",
        confidential: EnclaveRule | None = None,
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
        # Only a process that creates an executor loads the code that captures calls and runs jobs.
        with collector_paused():
            import noria.client.job.thread  # noqa: F401
            from noria.client.dispatch.dispatcher import CallDispatcher, dispatcher_for
            from noria.client.dispatch.network_backend import NetworkBackend
            from noria.client.dispatch.sandbox import SandboxCalls
            from noria.client.job.corrections import refuse_audit
            from noria.client.job.settings import JobOptions, settings_of
            from noria.client.job.verified import VerifiedJob
            from noria.client.linger.option import linger_of

        check_options(ExecutorKind.VERIFIED, refused)
        self._max_workers = worker_count(max_workers)
        if resume is not None and confidential is not None:
            raise InvalidOption(
                "resume", "would store the results of a confidential job: remove one of the two"
            )
        if trust_results and audit:
            raise ValueError("trust_results would load an object before its audit: remove one of the two")
        if logs == STDOUT:
            refuse_audit('logs="stdout"', audit)
        setup = call_setup(env, initializer, initargs, allow)
        sandbox = SandboxCalls.from_options(
            setup,
            runtime=runtime,
            packages=packages,
            seed=seed,
            files=files,
            output=output,
            writes=writes,
            trust_results=trust_results,
            is_confidential=confidential is not None,
            returns_prints=logs == STDOUT,
        )
        console = console_for(progress)
        options = JobOptions(
            node=node,
            replicas=replicas,
            confidence=confidence,
            liars=liars,
            sample=sample,
            audit=audit,
            dispute=dispute,
            max_price=max_price,
            miners=miners,
            choose=choose,
            deadline=deadline,
            patience=patience,
            fuel_limit=fuel_limit,
            wallet=wallet,
            public=public,
            title=title,
            logs=logs,
            confidential=confidential,
            max_running=max_running,
        )
        settings = settings_of(
            budget, options, runtime=runtime or sandbox.choice.name, warns_of_waits=console is None
        )
        if setup.env and settings.public:
            raise InvalidOption("env", PUBLIC_ENV)
        settings = replace(settings, linger_seconds=linger_of(linger, settings), max_workers=max_workers)
        run = run_of(resume, changed, sandbox.files, sandbox.streams, settings.choice, clock=sandbox.clock)
        self._runtime = runtime
        self._sandbox = sandbox
        self._job = VerifiedJob(settings, console, sandbox.files, sandbox.choice.versions.lines)
        self._job_thread = self._job.thread
        self.choice = self._job_thread.policy
        if run is not None:
            run.view = self._job_thread.view
            self._job.corrections.on_void = run.checks.void
            self._job.calls.run = run
        self._backend = NetworkBackend(sandbox, self._job)
        self._dispatcher: CallDispatcher[AnyNetworkFuture] = dispatcher_for(self._backend)
        self.job = self._job.handle

    @staticmethod
    def local(max_workers: int | None = None, **options: Any) -> LocalExecutor:
        """Return a `LocalExecutor` with these arguments: the same sandbox on this machine, free of charge."""
        from noria.client.local_executor import LocalExecutor

        return LocalExecutor(max_workers, **options)

    # ------------------------------------------------------------ concurrent.futures

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> NetworkFuture[T]:
        """Schedule ``fn(*args, **kwargs)``.

        Function and arguments are copied now. For many calls of one function use `map`, which copies the
        function once, and joins calls that are short.

        A future of this executor stands for its value, also inside a list, tuple or dictionary. The call is
        then ordered when the values have arrived, and fails for free with the error of a future that fails.

        Returns
        -------
        NetworkFuture

        Raises
        ------
        CannotTravel, UnencodableValue
            If the function or an argument cannot be sent.
        ValueError
            If a future belongs to another executor, or the job has `audit`.
        RuntimeError
            After `shutdown`.
        """
        return self._dispatcher.submit(fn, args, kwargs)

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int | None = None,
        buffersize: int | None = None,
    ) -> Iterator[T]:
        """Apply ``fn`` to the items and yield the results in order, like the builtin ``map``.

        The function is serialised once. Calls start immediately, but only some are queued at a time.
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
            Calls per unit. By default the size adapts to the calls, and each call keeps its own result,
            exception and traceback. With an explicit size, an exception replaces its whole chunk.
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
        return self._dispatcher.map(
            fn, iterables, timeout=timeout, chunksize=chunksize, buffersize=buffersize
        )

    @property
    def program(self) -> ProgramId:
        """Program id of the Python runtime that runs the job's plain calls. The first call may change it."""
        return (self._backend.inputs.unit_runtime() or self._job_thread.program).id

    @property
    def streams(self) -> RandomStreams:
        """The calls' random streams, from which a caller of `submit_archive` takes its keys."""
        return self._sandbox.streams

    def use_folder(self, source: FolderSource, outside: OutsideNames | None = None) -> None:
        """Give every call a folder that is already hashed, in place of ``files=``. Call this first."""
        self._sandbox.files.fix(source, outside)

    def submit_archive(
        self,
        name: str,
        archive: bytes,
        conclude: Callable[[Outcome], T],
        shared: bytes = b"",
        *,
        label: str = "",
    ) -> NetworkFuture[T]:
        """Schedule a unit with a prebuilt input, such as an archive from `noria.functions.capture.scripts`.

        Parameters
        ----------
        name
            Display name of the function.
        archive
            The unit's complete input.
        conclude
            Converts the unit's outcome, without its files, to the future's result.
        shared
            The archive's function part, which is uploaded once for all units that share it.
        label
            Names the unit in `noria web`, unless the job is confidential.

        Raises
        ------
        RuntimeError
            After `shutdown`.
        """
        self._dispatcher.check_open()
        future = self._job.calls.start(self._backend.start_archive, name, archive, conclude, shared, label)
        return self._dispatcher.track(future)

    def options(self, *, fuel_limit: int | None = None, **refused: object) -> Self:
        """Return a view: an executor with the same job and budget, whose calls have another fuel limit.

        Its `shutdown`, and so its ``with`` block, ends only its own calls.

        Raises
        ------
        ValueError
            If the limit is out of range, or for any other option, such as those of `NativeExecutor.options`.
        """
        view = copy(self)
        view._backend = self._backend.with_options(fuel_limit, refused)
        view._dispatcher = self._dispatcher.for_view(view._backend)
        return view

    def shutdown(
        self, wait: bool = True, *, cancel_futures: bool = False, stop_running: bool = False
    ) -> None:
        """Refuse new calls and close the job when the submitted calls have ended.

        Parameters
        ----------
        wait
            Block until the job is closed.
        cancel_futures
            Cancel the calls not yet sent to a miner.
        stop_running
            Also stop running calls. Miners do not charge for unfinished calls.

        Raises
        ------
        ResultsCorrected
            If a miner was caught, and a result that the executor has returned is wrong or unknown.
        """
        if (view := self._dispatcher.view) is not None:
            view.shutdown(wait=wait, cancel_futures=cancel_futures, stop_running=stop_running)
            return
        self._job.shutdown(wait=wait, cancel_futures=cancel_futures, stop_running=stop_running)
        self._backend.inputs.clear()

    def _repr_html_(self) -> str:
        from noria.client.notebook.views import executor_html

        return executor_html("Executor", self._job.calls, self.stats())

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc_val: BaseException | None,
        exc_tb: TracebackType | None,
    ) -> Literal[False]:
        """Shut down: immediately after an interrupt such as Ctrl-C, otherwise after the last call."""
        leave_block(self.shutdown, self._job.calls, exc_type)
        return False

    # ------------------------------------------------------------ extensions

    def estimate(
        self, fn: Callable[..., Any], sample: Iterable[Any], *, compare: bool = False
    ) -> NetworkEstimate:
        """Run ``fn`` locally on a sample and return the fuel, time and price per call.

        Parameters
        ----------
        fn
            A function of one argument.
        sample
            Representative arguments; about ten are enough if the calls are similar.
        compare
            Also call ``fn`` outside the sandbox and report results that differ; see `LocalExecutor.estimate`.

        Raises
        ------
        ValueError
            If the sample is empty.
        RuntimeProblem
            If the Python runtime is missing and its automatic installation fails.
        UnitFailed
            If the sandbox terminated a call.
        Exception
            Any exception from ``fn``, unless `compare` is set.
        """
        from noria.client.job.verified import FUEL_LIMIT_LONG
        from noria.client.local_executor import LocalExecutor

        limit = self._backend.fuel_limit or FUEL_LIMIT_LONG
        runtime = self._runtime or self._sandbox.choice.name
        options = self._sandbox.choice.options
        with LocalExecutor(
            fuel_limit=limit,
            runtime=runtime,
            packages=self._sandbox.choice.packages,
            progress=False,
            seed=0 if options.is_seeded else None,
            initializer=options.setup.initializer,
            initargs=options.setup.initargs,
            env=dict(options.setup.env),
            allow=options.setup.allowed,
        ) as local:
            measured = local._estimate(fn, sample, self._sandbox.files, compare=compare)
        for fuel in (round(measured.fuel.least), round(measured.fuel.most)):
            # Estimates set the caps on chain, which must not reveal the exact fuel of a confidential call.
            visible = fuel if self._job_thread.job_key is None else rounded_fuel(fuel, limit)
            self._job_thread.estimates.learn(kind_of(fn), visible)
        names_runtime = local._backend.has_used_science and self._backend.inputs.names_runtime(SCIENCE)
        return self._job.priced(measured, self._backend.fuel_limit, names_runtime=names_runtime)

    def stats(self) -> JobView:
        """Return a snapshot of the job's units, fuel, money and assignments."""
        return self._job_thread.view()

    def top_up(self, amount: str | int) -> None:
        """Add to the budget (``"1 NOR"``, or wei as an integer) and wait until a block includes the payment.

        In a group, it also returns if the issuer or the chain is late. The job then fetches the money when
        calls need it.

        Raises
        ------
        InvalidAmount
            If the amount is malformed.
        JobError, ChainAccessError
            If the balance is too low or the job is not open.
        """
        from noria.client.job.settings import amount_of

        self._job_thread.top_up(amount_of("amount", amount))
