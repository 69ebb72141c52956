"""Run a job on an event loop in a background thread, behind thread-safe methods.

A second thread delivers the results, so that user callbacks cannot block the loop.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import CancelledError
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol

import msgspec

from noria.account.jobs.recovery import close_orphaned_jobs
from noria.account.machines.directory import MachineDirectory
from noria.account.machines.known import learn_names
from noria.account.providers.ambiguity import refuse_ambiguous_chain
from noria.account.providers.network_access import watch_finality
from noria.account.wallet import open_wallet
from noria.bindings.access import ChainAccessError, TrailingAccess
from noria.bindings.lost_branches import is_in_group
from noria.bindings.market.job_on_chain import refund_seconds
from noria.bindings.sending import confirmation_wait_seconds
from noria.client.job.call_recorder import CallRecorder
from noria.client.job.exceeded_workers import note_exceeded_workers
from noria.client.job.exit import UNRAISED
from noria.client.job.guard import guarded
from noria.client.job.loop import JobLoop
from noria.client.job.miner_choice import with_choice, without_other_releases
from noria.client.job.receipt_updates import finish_updates
from noria.client.job.runtime_download import InstallingExecution, obtain_science
from noria.client.job.settings import JobThreadSettings
from noria.client.job.setup import (
    Connected,
    JobProgram,
    connect,
    court_terms,
    fund,
    fund_default,
    fund_patiently,
    hire_enclaves,
    is_unpinned_science,
    job_config,
    job_program,
    local_executions,
    read_ahead,
)
from noria.client.job.speeds import GroupSpeeds
from noria.client.job.unit_queue import UnitQueue
from noria.client.job.vouched import doubt_of_vouched
from noria.client.linger.option import seconds_on
from noria.client.logs.publisher import LogPublisher
from noria.client.logs.store import LogWriter
from noria.client.maps.call_counter import CallCounter
from noria.client.network_futures import AnyNetworkFuture
from noria.market.enclaves.rule import protection_of
from noria.market.enclaves.verifier import EnclaveVerifier
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.confidential.enclave_search import EnclaveSearch
from noria.market.requester.confidential.key_custody import KeyCustody
from noria.market.requester.errors import JobError
from noria.market.requester.fuel_estimation import FuelEstimates
from noria.market.requester.inside import grant_seconds_left
from noria.market.requester.job import JobRunner
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import JobJournal, JournalError
from noria.market.requester.journal_writer import RETRY_SECONDS, WRITE_SECONDS
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.lifecycle.resting import rest_without_job
from noria.market.requester.lifecycle.warnings import (
    JobWaits,
    NetworkTrouble,
    NotCovered,
)
from noria.market.requester.machine_wish import MachineWish
from noria.market.requester.program_download import download_program
from noria.market.requester.status import JobView
from noria.market.requester.units import WorkUnit
from noria.market.requester.verification.policy import VerificationPolicy, evaluate
from noria.network.transport import Transport
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import Address, Wei
from noria.primitives.voice import LOGGER, tell, warn
from noria.work.runtimes import SCIENCE, Progress, Runtime, pinned
from noria.work.units.ids import ProgramId
from noria.work.units.sealing import JobKey
from noria.work.workers import ProgramSource

if TYPE_CHECKING:
    from noria.client.linger.lingering import LingerHandover, Objection

CONNECT_SECONDS: Final = 60.0
TOP_UP_SECONDS: Final = 120.0
CLOSE_SECONDS: Final = 60.0
"""Time allowed for closing a job after its last unit."""
HURRY_SECONDS: Final = 30.0
POLL_SECONDS: Final = 1.0
MAP_UNITS_PER_WORKER: Final = 3
MAP_UNITS_MAX: Final = 4_096
"""The largest window of a map. What miners claim of their size must not decide this machine's memory."""


def connect_seconds() -> float:
    """Return how long the user's thread waits for an answer from the chain."""
    return CONNECT_SECONDS + grant_seconds_left()


class _Runner(Protocol):
    """What a `JobRunner` and a native job have in common."""

    @property
    def is_closed_on_chain(self) -> bool: ...
    @property
    def state(self) -> str: ...
    @property
    def row(self) -> int | None: ...
    @property
    def lifecycle(self) -> JobLifecycle[Any] | None: ...
    def add(self, unit: WorkUnit, /) -> None: ...
    def stop(self, unit: WorkUnit, /) -> None: ...
    def view(self) -> JobView: ...
    async def run(self) -> None: ...
    async def top_up(self, amount: int, /) -> None: ...
    async def close(self, *, hurry: bool = False) -> None: ...


class JobThread:
    """One job and the threads that run it, behind methods that any thread may call.

    The constructor connects to the node, and the first unit opens the job. While `is_paused` returns True,
    the job orders no further unit.

    This class runs a verified job. Two subclasses share its loop, its queue and its shutdown, and override
    these hooks:

    - `NativeJobThread` overrides `_find_program`, `_new_logs` and `_new_runner`, because native calls have
      their own program, logs and miners. It extends `_run_job` and `view`.
    - `DetachedThread`, which extends `NativeJobThread`, overrides `_run_job`, because its runner funds and
      guards its own jobs. It extends `add` and `view` to tell when the user can leave, and `_end_threads` to
      close its folder.

    The constructor calls `_new_logs` and `_find_program`, and `_end_threads` if connecting fails. A subclass
    must therefore set what these hooks need before it calls the constructor.

    Raises
    ------
    NoNode, WalletError, ChainAccessError
        If the node or the wallet is unavailable.
    InvalidOption
        If a name in ``miners`` is unknown or in doubt, or no machine has the labels.
    """

    _knows_chain = False
    """Whether a stored job says which chain is meant."""

    def __init__(self, settings: JobThreadSettings, is_paused: Callable[[], bool] = bool) -> None:
        self.settings = settings
        self._is_paused = is_paused
        self.owner = os.getpid()
        self._early: list[WorkUnit] = []
        self._ending = threading.Lock()
        self._runner: _Runner | None = None
        self.is_lot = False
        """Whether the job draws its seats by lot. It is set before the first unit is ordered."""
        self._running: asyncio.Task[None] | None = None
        self._transport: Transport | None = None
        self._local_runs: InstallingExecution | None = None
        self._trial_runs: InstallingExecution | None = None
        self._journal: JobJournal | None = None
        self._lingering: LingerHandover | None = None
        self._error: Exception | None = None
        self._final: JobView | None = None
        self.job_key = None if settings.rule is None else JobKey.generate()
        self.custody: KeyCustody | None = None
        self.unit_runtime: ProgramSource | None = None
        """The runtime that scientific units name; None if it is the job's program, or none has needed it."""
        self.estimates = FuelEstimates()
        self.counter = CallCounter()
        self._logs = self._new_logs(LogWriter(self._journal_row))
        self._recorder = CallRecorder(is_secret=self.job_key is not None)
        self.wallet = settings.wallet or open_wallet()
        self._threads = JobLoop()
        self._queue = UnitQueue(self._threads)
        try:
            self._connected: Connected = self._threads.ask(
                connect(settings.node, self._warn_network), connect_seconds()
            )
            self.url = self._connected.access.url
            self.facts = self._connected.access.facts
            if not self._knows_chain:
                self._threads.ask(
                    refuse_ambiguous_chain(settings.node, self.url, runs_jobs=True), connect_seconds()
                )
            self._threads.ask(self._prepare_light_client(), connect_seconds())
            self.has_wages = self._threads.ask(self._connected.has_wages(), connect_seconds())
            self._directory = MachineDirectory(self._connected.access, self.wallet.key)
            if bound := self.bind(settings.listed):
                self.settings = replace(settings, named=bound)
            # A detached job may be adopted with other miners, so the calls themselves know the bound names.
            self.wish = self.wish_for(bound, settings.labels)
            """The machines of the native calls that choose none themselves."""
            self.program = self._find_program()
        except BaseException as error:
            self._end_threads()
            if type(error) is TimeoutError:
                raise JobError(
                    f"the network has not answered in {CONNECT_SECONDS:.0f} s: see `noria network status`"
                ) from None
            raise
        _OPEN.add(self)

    async def _prepare_light_client(self) -> None:
        def has_no_job() -> bool:
            return self._running is None or self._running.done()

        access = self._connected.access
        if isinstance(access, TrailingAccess):
            access.watch(self.wallet.address)
            access.run_until_closed(rest_without_job(access, has_no_job))
            self._connected = await read_ahead(access, self.wallet.address)

    def bind(self, listed: Sequence[Address | str]) -> tuple[Address, ...]:
        """Return the addresses of machines, or raise `InvalidOption`. See `MachineDirectory`."""
        # Each request of the directory has its own time limit.
        return self._threads.ask(self._directory.addresses(listed), None) if listed else ()

    def wish_for(self, miners: Collection[Address], labels: frozenset[str]) -> MachineWish:
        """Return the wish for these machines, or raise `InvalidOption` if none of them has the labels."""
        if labels:
            wanted = MachineWish(frozenset(miners or self.settings.named), labels)
            self._threads.ask(self._directory.check_labels(wanted), None)
        return MachineWish(frozenset(miners), labels)

    def _new_logs(self, writer: LogWriter) -> LogPublisher:
        return LogPublisher(self.settings.logs, writer)

    def _journal_row(self) -> tuple[Path, int] | None:
        return None if self._journal is None or self.row is None else (self._journal.path, self.row)

    def _find_program(self) -> JobProgram:
        runtime = self.settings.runtime
        if not self.leaves_to_units(runtime):
            return job_program(self.facts, self.settings.program, runtime, self._obtain_science)
        program = job_program(self.facts, None, None, self._obtain_science)
        self.add_science()
        return program

    def leaves_to_units(self, runtime: Runtime | str | None) -> bool:
        """Return whether units must name a runtime. Sealed ones cannot: their key admits one program."""
        return self.job_key is None and is_unpinned_science(self.facts, runtime)

    def use_runtime(self, name: str) -> None:
        """Change the job's program before the first unit, or raise `ProgramUnknown` or `RuntimeProblem`."""
        self.program = job_program(self.facts, None, name, self._obtain_science)

    def add_science(self) -> None:
        """Set `unit_runtime`, or raise `RuntimeProblem`. This machine needs a copy to decide disputes."""
        if self.unit_runtime is None:
            given = self.settings.runtime
            runtime = given if isinstance(given, Runtime) else self._obtain_science()
            self.unit_runtime = ProgramSource(runtime.program_id, runtime.path)

    def _obtain_science(self) -> Runtime:
        return obtain_science(partial(self._download, pinned(SCIENCE).program_id))

    def _download(self, program: ProgramId, path: Path, progress: Progress) -> None:
        # The download has its own time limit.
        self._threads.ask(download_program(self._connected.access, program, path, progress), None)

    # ------------------------------------------------------------ units

    def add(self, unit: WorkUnit, owner: AnyNetworkFuture, *, is_bounded: bool = False) -> None:
        """Queue a unit, blocking while the queue is full.

        Parameters
        ----------
        unit
            The unit to run. The job gets a copy whose callbacks forward to it.
        owner
            The future that waits for the unit.
        is_bounded
            Whether the caller limits its own queued units, so that this method need not block.

        Raises
        ------
        RuntimeError
            After `close`.
        """
        self.attach_log(unit, owner)
        self._queue.put(unit, owner, self._add_new, is_bounded=is_bounded)

    def attach_log(self, unit: WorkUnit, owner: AnyNetworkFuture) -> None:
        """Give a unit the log and the row of its future. A unit of joined calls has theirs already."""
        if self.job_key is None:
            self._logs.attach(unit, owner)
        if not unit.rows:
            self._recorder.add(
                unit, owner, owner.live_log.label if owner.live_log else self._logs.numbered(unit.label)
            )

    def wait(self, timeout_seconds: float | None) -> bool:
        """Wait until all units and reruns have ended; return False after the timeout."""
        return self._queue.wait(timeout_seconds)

    def stop_unit(self, unit: WorkUnit) -> None:
        """Cancel a unit, even if it is running."""
        if (queued := self._queue.copy_of(unit)) is not None:
            self._threads.soon(lambda: self._stop(queued))

    def _stop(self, unit: WorkUnit) -> None:
        # The unit may still wait in the queue, and the runner can stop only a unit that it has.
        self._add_new()
        if self._runner is not None:
            self._runner.stop(unit)
        elif unit in self._early:
            self._early.remove(unit)
            unit.on_error(CancelledError())

    def _add_new(self) -> None:
        for unit in self._queue.take_new():
            self._add(unit)

    def _add(self, unit: WorkUnit) -> None:
        if self._running is None:
            self._running = self._threads.loop.create_task(self._run())
        if self._runner is None:
            self._early.append(unit)
        else:
            self._runner.add(unit)

    # ------------------------------------------------------------ the job

    async def _run(self) -> None:
        """Open and run the job. The first unit starts this task."""
        tasks = BackgroundTasks("job-thread")
        tasks.spawn(watch_finality(self._connected.access, self._warn_network))
        tasks.spawn(self._keep_table())
        tasks.spawn(learn_names(self._connected.access, self.wallet.key))
        if self.settings.max_workers is not None and self.settings.max_running is None:
            tasks.spawn(note_exceeded_workers(self.settings.max_workers, self.view, self._warn))
        try:
            await self._run_job(tasks)
        finally:
            tasks.cancel()

    async def _keep_table(self) -> None:
        while True:
            await asyncio.sleep(WRITE_SECONDS if self._update_table() else RETRY_SECONDS)

    def _update_table(self) -> bool:
        """Bring the table of calls up to date, and serve its requests. Return False if the journal fails."""
        place = self._journal_row()
        if place is None or self._runner is None or (lifecycle := self._runner.lifecycle) is None:
            return True
        assignments = lifecycle.roster.current
        self._recorder.follow(
            (one.channel.claimant.miner, unit) for one in assignments for unit in one.running_units()
        )
        if note := self._recorder.stragglers(lifecycle.number):
            self._tell(note)
        try:
            self._recorder.write(*place)
            for cancel in self._recorder.cancellations(place[0]):
                self._threads.deliver(cancel)
        except JournalError as error:
            LOGGER.info("the table of calls is out of date: %s", error)
            return False
        return True

    async def _run_job(self, tasks: BackgroundTasks) -> None:
        try:
            # After a failure, the next unit repeats these steps.
            self._journal = self._journal or JobJournal()
            self._lingering = self._new_lingering(self._journal)
            # An adopted job already holds its budget. With lingering, `_adopt` therefore funds the wallet
            # only if it finds none.
            if self._lingering is None:
                self.settings = replace(self.settings, budget=await self._fund(self.settings.budget))
            self._transport = self._transport or await self._connected.transport()
            self._runner, config = await self._new_runner(self._transport, self._journal)
        except Exception as error:
            self._error = error
            failure = error if isinstance(error, JobError) else JobError(str(error) or repr(error))
            for unit in self._take_early():
                unit.on_start()
                unit.on_error(failure)
            self._running = None
            return
        if (lifecycle := self._runner.lifecycle) is not None:
            lifecycle.writer.add_calls = self.counter.added_to
            lifecycle.writer.restore = self._logs.restore
        self._add_early(self._runner)
        tasks.spawn(self._recover_orphans(self._journal))
        if self._local_runs is not None:
            tasks.spawn(self._compile(self._runner, self._local_runs))
        with closing(self._lingering) if self._lingering else guarded(self.wallet, config, self._journal):
            await self._runner.run()

    async def _adopt(
        self, config: JobConfig, chain: JobContract, objection: Objection | None = None
    ) -> JobConfig | None:
        """Claim a lingering job and return its configuration, or else fill the wallet for a new one."""
        if self._lingering is None:
            return None
        if (adopted := await self._lingering.claim(config, chain, objection)) is None:
            self.settings = replace(self.settings, budget=await self._fund(self.settings.budget))
        if self.settings.budget < config.plan.budget:
            self._lingering = None  # The next program would ask for the whole budget, and not adopt this job.
        return adopted

    async def _fund(self, wanted: Wei) -> Wei:
        """Fill the wallet for a new job, and return its budget, which is `wanted` unless it may be lower."""
        settings = replace(self.settings, budget=wanted)
        if is_in_group(self._connected.access):
            return await fund_patiently(self._connected, self.wallet, settings, self._warn_network)
        if not settings.may_lower_budget:
            await fund(self._connected, self.wallet, wanted)
            return wanted
        budget = await fund_default(self._connected, self.wallet, wanted)
        if budget < wanted:
            self._warn_network(
                f"the job's budget is {exact_amount(budget)}, because the wallet cannot get the default of "
                f"{exact_amount(wanted)}: set a budget, or pass a new invitation to `noria network use`"
            )
        return budget

    def _new_lingering(self, journal: JobJournal) -> LingerHandover | None:
        settings = self.settings
        if not (seconds := seconds_on(self.facts.parameters.get("close_blocks", 0), settings.linger_seconds)):
            return None
        from noria.client.linger.lingering import LingerHandover

        start_guard = partial(guarded, self.wallet, journal=journal)
        return LingerHandover(journal, seconds, settings.max_price, start_guard, self._warn_network)

    async def _new_runner(self, transport: Transport, journal: JobJournal) -> tuple[_Runner, JobConfig]:
        settings = self.settings
        connected = self._connected
        download = partial(self._download, self.program.id)
        self._local_runs, self._trial_runs = local_executions(self.program, self.job_key, download)
        config = await job_config(connected, self.program, settings)
        self.has_wages = await connected.has_wages()
        if config.audit and config.cover is None and config.court is None:
            cause = "has no court" if self.program.is_pinned else "does not pin the program"
            self._warn(f"this chain {cause}, so a liar loses no bond: two replicas are safer", NotCovered)
        if settings.rule is not None and self.job_key is not None:
            search = EnclaveSearch(EnclaveVerifier(connected.access), transport, self._warn_network)
            banned = journal.bans(connected.access.genesis_root)
            config = await hire_enclaves(connected, config, search, settings.rule, self.job_key, banned)
            self.custody = config.custody
        config = await with_choice(connected, config, settings, has_wages=self.has_wages)
        config = await without_other_releases(connected, transport, config)
        self.is_lot = config.choose == "lot"
        chain = connected.job_contract(self.wallet)
        if (adopted := await self._adopt(config, chain)) is not None:
            config = adopted
        elif self.is_lot and config.draw is not None and is_in_group(connected.access):
            speeds = GroupSpeeds(
                connected, transport, journal, self.wallet, self._download, self._tell, self._warn_network
            )
            config = await speeds.weigh(config)
        runner = JobRunner(
            chain,
            transport,
            config,
            local_runs=self._local_runs,
            trial_runs=self._trial_runs,
            journal=journal,
            estimates=self.estimates,
            warn=self._warn_for_job,
            is_paused=self._is_paused,
        )
        if self._lingering is not None:
            self._lingering.attach(runner)
        return runner, config

    async def _compile(self, runner: _Runner, local_runs: InstallingExecution) -> None:
        """Compile the program in the background, but only after the first result, which must not wait."""
        while not runner.view().done:
            await asyncio.sleep(POLL_SECONDS)
        await local_runs.prepare()

    def _add_early(self, runner: _Runner) -> None:
        # This loop has a method of its own. In `_run_job`, its variable would keep the last unit alive, and
        # with it a dropped executor and its open job.
        for unit in self._take_early():
            runner.add(unit)

    def _take_early(self) -> list[WorkUnit]:
        early = self._early
        self._early = []
        return early

    async def _recover_orphans(self, journal: JobJournal) -> None:
        """Close the orphaned jobs of earlier programs, once this job has its miners."""
        await asyncio.sleep(POLL_SECONDS)
        while self._runner is not None and self._runner.state in ("new", "opening", "assigning"):
            await asyncio.sleep(POLL_SECONDS)
        try:
            await close_orphaned_jobs(self._connected.access, self.wallet, journal, True)
        except (JournalError, ChainAccessError) as error:
            LOGGER.info("could not close orphaned jobs: %s", error)

    @property
    def row(self) -> int | None:
        """The job's row in the journal."""
        return None if self._runner is None else self._runner.row

    def later(self, seconds: float, call: Callable[[], None]) -> None:
        """Make a call in the thread of the results after this time, unless the job has ended."""
        threads = self._threads
        threads.soon(lambda: threads.loop.call_later(seconds, threads.deliver, call))

    def map_window(self, usual: int) -> int:
        """Return how many units a map keeps in flight: the `usual` number, or enough for large miners."""
        return max(usual, min(MAP_UNITS_PER_WORKER * self._workers_to_fill(), MAP_UNITS_MAX))

    def _workers_to_fill(self) -> int:
        return sum(channel.large_workers for channel in self._open_channels())

    def count_workers(self) -> int:
        """Return the number of workers that the job's miners have announced."""
        return sum(channel.workers for channel in self._open_channels())

    def _open_channels(self) -> list[MinerChannel]:
        lifecycle = None if self._runner is None else self._runner.lifecycle
        assignments = [] if lifecycle is None else list(lifecycle.roster.current)
        return [each.channel for each in assignments if not each.channel.is_over]

    def view(self) -> JobView:
        """Return the job's snapshot."""
        runner = self._runner
        if self._final is not None:
            return self._final
        if runner is not None:
            return self.counter.added_to(runner.view())
        settings = self.settings
        return JobView(
            state="new" if self._running is None else "opening",
            requester=checksum_address(self.wallet.address),
            budget=str(settings.budget),
            max_price=str(settings.max_price or 0),
            miners=settings.miners,
            replicas=settings.choice.replicas,
            sample=settings.choice.sample,
            audit=settings.choice.audit,
            is_directed=bool(settings.named),
            confidential=protection_of(settings.rule),
            problem="" if self._error is None else str(self._error),
        )

    def _warn(self, message: str, kind: type[UserWarning]) -> None:
        """Warn from the result thread, where a slow terminal cannot stop the loop."""
        self._threads.deliver(partial(warn, message, kind, may_raise=False))

    def _tell(self, note: str) -> None:
        self._threads.deliver(partial(tell, note))

    def _warn_for_job(self, message: str, kind: type[UserWarning]) -> None:
        if kind is JobWaits:
            self._warn_waiting(message)
        else:
            self._warn(message, kind)

    def _warn_network(self, message: str) -> None:
        self._warn(message, NetworkTrouble)

    def _warn_waiting(self, message: str) -> None:
        LOGGER.info("nothing has happened for a while: %s", message)
        if self.settings.warns_of_waits:
            self._warn(f"nothing has happened for a while. {message}", JobWaits)

    def usual_price(self) -> int:
        """Return wei per fuel, including the royalty: the mean of this job's miners, or else the floor."""
        prices = [int(assignment.price) for assignment in self.view().assignments]
        if prices:
            return round(sum(prices) / len(prices))
        return self._threads.ask(self._connected.floor_price(), connect_seconds()) + self.royalty()

    def royalty(self) -> int:
        """Return the royalty in wei per fuel that a new job would pay, or raise `WrongDeveloper`."""
        royalty = self._connected.royalty(self.program.id, self.settings.developer)
        return self._threads.ask(royalty, connect_seconds())

    @property
    def policy(self) -> VerificationPolicy:
        """How the job verifies its results."""
        return self.settings.choice

    def policy_for(self, fuel_limit: int, input_bytes: int, is_excluded: bool = False) -> VerificationPolicy:
        """Return how the job verifies a unit: two replicas replace audits that no penalty backs.

        `is_excluded` says that the unit has a folder or names its runtime, so that no court judges it.
        """
        choice = self.settings.choice
        if choice.audit:
            terms = court_terms(self._connected, self.program, self.settings)
            _, court = self._threads.ask(terms, connect_seconds())
            if is_excluded or (court is not None and court.objection(fuel_limit, input_bytes)):
                return evaluate(2, choice.sample, choice.liars)
        return choice

    def top_up(self, amount: int) -> None:
        """Add `amount` wei to the budget."""
        runner = self._runner
        if runner is None:
            raise JobError("the job is not open yet: submit the first call, then try again")
        self._threads.ask(
            runner.top_up(amount), TOP_UP_SECONDS + confirmation_wait_seconds(self._connected.access)
        )

    # ------------------------------------------------------------ closing

    def is_own_thread(self) -> bool:
        """Return whether the caller runs in the job's loop or in its result thread."""
        return self._threads.is_current

    def close(self, *, wait: bool, cancel_queued: bool, stop_running: bool) -> None:
        """Refuse new units and close the job when the submitted units have ended.

        Parameters
        ----------
        wait
            Block until the job is closed.
        cancel_queued
            Cancel the units not yet sent to a miner.
        stop_running
            Also stop running units.
        """
        was_closed = self._queue.is_closed
        live = self._queue.close()
        if cancel_queued:
            for owner in live:
                if stop_running:
                    owner.stop()
                else:
                    owner.cancel()
        if was_closed and not self._threads.is_running:
            return
        if not wait:
            threading.Thread(target=self._end, args=(stop_running,), name="noria-close", daemon=True).start()
            return
        self._end(stop_running)

    def _end(self, hurry: bool) -> None:
        if hurry:
            self._queue.wait_for_units(HURRY_SECONDS)
        else:
            self.wait(None)
        with self._ending:
            if not self._threads.is_running:
                return
            self._logs.flush()
            patient = CLOSE_SECONDS + confirmation_wait_seconds(self._connected.access)
            try:
                self._threads.ask(self._shut_down(hurry), HURRY_SECONDS if hurry else patient)
            except TimeoutError:
                LOGGER.warning("job %s did not close in time; the next job will close it", self.view().job)
            finally:
                self._end_threads()
            finish_updates()

    async def _shut_down(self, hurry: bool) -> None:
        self._add_new()
        self._update_table()
        if self._runner is not None and self._running is not None:
            await self._runner.close(hurry=hurry)
            await asyncio.gather(self._running, return_exceptions=True)
        elif self._running is not None:
            # No unit is left and no job is open, so stop preparing one.
            self._running.cancel()
            await asyncio.gather(self._running, return_exceptions=True)
            self._running = None
        self._check_vouched()
        self._final = self._lingering.final_view(self.view()) if self._lingering else self.view()
        if self._runner is not None and self._runner.is_closed_on_chain:
            seconds = refund_seconds(self.facts.parameters)
            self._final = msgspec.structs.replace(self._final, refund_seconds=seconds)
        for runs in (self._local_runs, self._trial_runs):
            if runs is not None:
                runs.close()
        if self._transport is not None:
            # The transport's last thread cannot be awaited during interpreter shutdown.
            with suppress(RuntimeError):
                await self._transport.close()
        await self._connected.access.close()
        if self._journal is not None:
            self._journal.close()

    def _check_vouched(self) -> None:
        """Compare the script's results with the bans. A dropped executor has only the exit to report this."""
        if self._journal is not None and isinstance(self._runner, JobRunner):
            vouched = self._runner.scheduler.reruns.vouched
            if doubt := doubt_of_vouched(self._journal, self.facts.genesis_root, vouched):
                UNRAISED[self] = lambda: doubt

    def _end_threads(self) -> None:
        _OPEN.discard(self)
        self._threads.close()


_OPEN: Final[set[JobThread]] = set()
"""Keeps open job threads alive even if their executors are garbage-collected."""


def open_job_threads() -> list[JobThread]:
    """Return this process's open job threads."""
    return [job_thread for job_thread in _OPEN if job_thread.owner == os.getpid()]
