"""Run a folder's detached jobs in a background thread."""

from __future__ import annotations

import asyncio
import math
import shlex
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from noria.client.files.executor_files import AnyPath
from noria.client.graph.task_graph import TaskGraph
from noria.client.job.guard import guarded
from noria.client.job.settings import JobThreadSettings
from noria.client.job.setup import job_config
from noria.client.job.thread import connect_seconds
from noria.client.network_futures import AnyNetworkFuture
from noria.client.resume.errors import ResumeError
from noria.client.resume.folder import open_folder
from noria.market.requester.job_contract import JobPlan
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle.workload import TICK_SECONDS
from noria.market.requester.status import JobView
from noria.market.requester.units import WorkUnit
from noria.native.detached.announcer import LeaveAnnouncer, parting_line
from noria.native.detached.book import OrderBook
from noria.native.detached.context import DetachedContext
from noria.native.detached.hiring import DetachedOpener
from noria.native.detached.option import BOOK
from noria.native.detached.runner import DetachedRunner, nonce_of
from noria.native.future import NativeFuture
from noria.native.matchmaking.search import MinerOffer, NativeSearch
from noria.native.thread import NativeJobThread
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.errors import InvalidOption
from noria.primitives.types import Address
from noria.primitives.voice import show

QUIET_SECONDS: Final = 1.0
"""A program that has submitted a call within this time is probably about to submit more."""
SURPLUS: Final = "exceeds the job's number of miners"


class DetachedThread(NativeJobThread):
    """The background thread of a detached executor. It adopts the folder's job at once.

    It is a `NativeJobThread` whose calls outlive it for `seconds`.

    A thread that `collects` has no units of its own, and prints only warnings. Unless it `locks_budget`,
    its jobs lock only what their calls reserve. ``noria job run`` hides its folder in an `output_dir`, which
    messages then name instead.

    An earlier run may have left a job, so `_begin` starts the runner without waiting for a unit, and
    `_new_runner` is never called. The class overrides these hooks of its base classes:

    - `_run_job` neither funds nor guards a job, because the `DetachedRunner` does both for the jobs that it
      opens. It also starts the announcements that tell the user when to leave.
    - `_choose` notes the machines that a new job leaves out, because it hires none later.
    - `add` notes each call's time and retries, because further calls would need this process.
    - `view` reports such further calls as an obstacle to leaving, because the runner cannot know of them.
    - `_end_threads` closes the book and the folder last, because the threads use them until they end.

    Attributes
    ----------
    graph
        Holds the program's calls that wait for the results of others.
    """

    def __init__(
        self,
        settings: JobThreadSettings,
        resume: AnyPath,
        seconds: float,
        *,
        collects: bool = False,
        locks_budget: bool = True,
        connect: tuple[str, ...] = (),
        output_dir: Path | None = None,
    ) -> None:
        self._output_dir = output_dir
        self._left_out: dict[Address, str] = {}
        self.graph: TaskGraph | None = None
        self._seconds = seconds
        self._collects = self._knows_chain = collects
        self._locks_budget = locks_budget
        self._added_at = -math.inf
        self._maps: set[object] = set()
        """One token for each map that is still submitting calls."""
        self._retriable: dict[object, bytes] = {}
        """The latest nonce of each unfinished future that has retries."""
        self._announcer = LeaveAnnouncer(lambda text: self._threads.deliver(partial(show, text)))
        self._held = ExitStack()
        """Closes the book and the folder, after the threads that use them have ended."""
        self._folder = open_folder(resume)
        self._held.callback(self._folder.close)
        try:
            self.book = OrderBook(self._folder.private / BOOK)
            self._held.callback(self.book.close)
            self._held.callback(self._flush_folder)
            super().__init__(settings, connect=connect)
        except BaseException:
            self._held.close()
            raise
        try:
            self._threads.ask(self._begin(), connect_seconds())
        except BaseException:
            self.close(wait=True, cancel_queued=True, stop_running=True)
            raise

    async def _begin(self) -> None:
        connected = self._connected
        self._journal = JobJournal()
        self._transport = await connected.transport()
        context = DetachedContext(
            chain=connected.job_contract(self.wallet),
            transport=self._transport,
            journal=self._journal,
            book=self.book,
            flush=self._folder.flush,
            survey=self._software,
            ask_offer=self._ask_offer,
            warn=self._warn,
            folder=shlex.quote(str(self._output_dir or self._folder.path)).encode(errors="replace").decode(),
            is_command=self._output_dir is not None,
        )
        config = await job_config(connected, self.program, self.settings)
        record = self.book.job()
        if record is not None and not record.is_over and time.time() < record.parked.plan.deadline:
            self._machines = record.machines
        search = NativeSearch(connected.access, self._transport, self.wallet.key, self._connect)
        opener = DetachedOpener(
            context=context,
            config=config,
            seconds=self._seconds,
            ask=partial(self._ask_miners, config.plan),
            choose=partial(self._hire, config.plan),
            fund=self._fund,
            locks_budget=self._locks_budget,
            left_out=lambda: self._left_out,
            renew=partial(search.renew, needs_labels=bool(self.settings.labels)),
        )
        opener = self._adjusted(opener)
        self._detached = DetachedRunner(opener, partial(guarded, self.wallet, journal=self._journal))
        self._detached.collects = self._collects
        self._runner = self._detached
        self._recorder.is_detached = True
        self._running = asyncio.create_task(self._run())
        if not self._collects:
            self._held.callback(self._say_goodbye)

    def _adjusted(self, opener: DetachedOpener) -> DetachedOpener:
        """Let a subclass change how the jobs open."""
        return opener

    async def _run_job(self, tasks: BackgroundTasks) -> None:
        assert self._journal is not None
        tasks.spawn(self._recover_orphans(self._journal))
        tasks.spawn(self._keep_announcing())
        await self._detached.run()

    def _choose(
        self,
        plan: JobPlan,
        units: Sequence[WorkUnit],
        offers: dict[Address, MinerOffer],
        problems: dict[Address, str],
    ) -> tuple[dict[Address, MinerOffer], WorkUnit]:
        chosen, first = super()._choose(plan, units, offers, problems)
        self._left_out = problems | {miner: SURPLUS for miner in offers if miner not in chosen}
        return chosen, first

    # ------------------------------------------------------------ units

    def add(self, unit: WorkUnit, owner: AnyNetworkFuture, *, is_bounded: bool = False) -> None:
        """Queue a unit. See `JobThread.add`."""
        self._added_at = time.monotonic()
        # Only this process can order a retry, so `_later_calls` keeps the user from leaving while such a
        # call's result may be on its way. `AttemptSeries.order`, which orders a call's attempts, has set
        # `series` before it calls this method, so the first two tests only narrow the types.
        if isinstance(owner, NativeFuture) and owner.series is not None and owner.series.retries:
            self._retriable[owner] = nonce_of(unit)
            owner.add_done_callback(lambda done: self._retriable.pop(done, None))
        try:
            super().add(unit, owner, is_bounded=is_bounded)
        except BaseException:
            self._retriable.pop(owner, None)
            raise

    @contextmanager
    def mapping(self, buffersize: int | None) -> Iterator[None]:
        """Keep the user from leaving while a map submits its calls, however slowly."""
        if buffersize is not None:
            raise InvalidOption(
                "buffersize", "holds calls back until you return: remove it, or remove detach"
            )
        token = object()
        self._maps.add(token)
        try:
            yield
        finally:
            self._maps.discard(token)

    def withdraw(self, nonce: bytes) -> None:
        """Cancel an earlier run's call. The book records this before the caller forgets the nonce."""
        self.book.withdraw(nonce)
        self._threads.soon(partial(self._detached.withdraw, nonce))

    # ------------------------------------------------------------ leaving

    def view(self) -> JobView:
        """Return the job's snapshot, with the calls that the program has yet to hand over as an obstacle."""
        if self._runner is None:
            return super().view()
        later = self._later_calls()
        view = super().view()
        if later and view.detached is not None and view.detached.can_leave:
            return msgspec.structs.replace(
                view, detached=msgspec.structs.replace(view.detached, obstacle=later)
            )
        return view

    def _later_calls(self) -> str:
        """Return why the program may still submit calls, which would need this process; otherwise nothing."""
        if self.graph is not None and self.graph.is_busy:
            return "some calls wait for the results of others"
        if any(map(self._detached.may_have_ended, list(self._retriable.values()))):
            return "finished attempts are being saved, and may need retries"
        # The snapshot's time counts, and not the present, because an older snapshot may lack the latest
        # calls.
        if self._maps or self._detached.viewed_at < self._added_at + QUIET_SECONDS:
            return "the program is still submitting calls"
        return ""

    async def _keep_announcing(self) -> None:
        while True:
            self._announce()
            await asyncio.sleep(TICK_SECONDS)

    def _announce(self) -> None:
        self._detached.refresh()
        job = self._detached.running
        # Results that arrive from an earlier absence may lead to further calls, so nothing is announced
        # meanwhile.
        if job is not None and not (self._collects or job.is_collecting):
            self._announcer.update(self.view())

    def wait_to_leave(self, timeout_seconds: float | None) -> None:
        """Wait until no call needs this process. See `NativeExecutor.leave`."""
        try:
            self._wait(self._can_leave, timeout_seconds)
        except TimeoutError:
            held = self.view().detached
            reason = held.obstacle if held else "the job is not open yet"
            raise TimeoutError(f"you cannot leave yet: {reason}") from None

    def _can_leave(self) -> bool:
        if (job := self._detached.running) is not None and (refusal := job.refusal) is not None:
            job.refusal = None
            raise refusal
        self._announce()
        if self._detached.is_idle:
            return not self._later_calls()
        held = self.view().detached
        return held is not None and held.can_leave

    def collect(self, *, waits: bool) -> list[str]:
        """Save the finished results, or with `waits` all of them. Return the miners' absences."""
        absences: list[str] = []

        def is_done() -> bool:
            if (job := self._detached.running) is None:
                return self._detached.is_idle
            absences[:] = job.watchdog.absences()
            return job.is_empty or (job.has_caught_up and not waits)

        self._wait(is_done, None)
        return absences

    def _wait(self, check: Callable[[], bool], timeout_seconds: float | None) -> None:
        """Wait for a check on the job's loop, or raise the job's error. The job limits its own waits."""

        async def poll() -> None:
            while True:
                self._add_new()
                if self._detached.is_idle and self._detached.error is not None:
                    raise self._detached.error
                if check():
                    return
                await asyncio.sleep(TICK_SECONDS)

        self._threads.ask(poll(), timeout_seconds)

    def _end_threads(self) -> None:
        try:
            super()._end_threads()
        finally:
            self._held.close()

    def _flush_folder(self) -> None:
        """Let the folder release the results that it has saved, while the book is open."""
        with suppress(ResumeError):
            self._folder.flush()

    def _say_goodbye(self) -> None:
        if (job := self._detached.job) is None:
            return
        view = self.view()
        # A command leaves right after the announcement. In a script, that may be hours and pages ago.
        is_told = self._output_dir is not None and self._announcer.has_announced(view.job)
        if line := parting_line(view, job.abandoned, has_expired=job.has_expired, is_told=is_told):
            show(line)
