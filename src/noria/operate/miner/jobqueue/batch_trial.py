"""Tries a profile with one batch job, step by step, through the miner's code and with its settings.

The trial has its own port and tickets, so its agent gets no paid work, and no miner need run.
"""

from __future__ import annotations

import asyncio
import math
import re
import secrets
import shutil
import signal
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, closing, contextmanager, suppress
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from noria._core import MachineFailure
from noria.cluster.jobqueue import script
from noria.cluster.jobqueue.commands import BatchFailure, BatchSystemSilent, ScriptNotWritten
from noria.cluster.jobqueue.dialects import DIALECTS
from noria.cluster.jobqueue.jobs import LAG_SECONDS, BatchJobTracker
from noria.cluster.jobqueue.options import warnings_of
from noria.cluster.jobqueue.profiles import Profile, read_profiles, require_parsl
from noria.cluster.jobqueue.queue import BatchQueue, clusters_of
from noria.cluster.jobqueue.records import BatchJobRecord
from noria.cluster.jobqueue.scaler import ANSWER_SECONDS
from noria.cluster.messages import SANDBOX, Offer
from noria.cluster.miner.pool import FleetPool
from noria.cluster.miner.service import Fleet
from noria.cluster.native.offers import place_of
from noria.cluster.native.trial import trial_run
from noria.cluster.tickets import TicketStore
from noria.jail.protocol.shapes import INSTALL_SECONDS, TRANSFER_SECONDS
from noria.jail.trial import trial_problem
from noria.node.devnet import tiles
from noria.node.services.batch import digest_of
from noria.node.services.fleet import published_port, tcp_address, ticket_addresses
from noria.operate.miner.jobqueue.batch_site import TrialSite, dialling_first
from noria.primitives.errors import BadArgument, Error, OperationError
from noria.primitives.formatting import count_of
from noria.primitives.times import format_duration
from noria.work.folders import compiled_folder
from noria.work.pool.handle import Outcome
from noria.work.pool.unit_future import UnitFuture
from noria.work.workers import WorkerPool

POLL_SECONDS: Final = 5
FUEL_LIMIT: Final = 10**10


class StepFailed(OperationError):
    """One step of a trial has failed."""


async def try_profiles(
    found: TrialSite, name: str | None, limit_seconds: float, report: Callable[[str], None]
) -> dict[str, list[str]]:
    """Try each profile, or the one with this `name`. Return the warnings of each, or raise `StepFailed`.

    Each step may wait for `limit_seconds`.
    """
    require_parsl()
    site = found.site
    profiles = read_profiles(Path(site.file))
    chosen = [profile for profile in profiles if name in (None, profile.name)]
    if not chosen:
        names = ", ".join(profile.name for profile in profiles)
        raise BadArgument(f"{site.file} has no table named {name!r:.40}: choose from {names}")
    report(found.origin)
    if found.miner_port and site.digest != digest_of(profiles):
        report(f"the running miner has not read these tables: restart it with --batch {site.file}")
    warnings = {}
    for profile in chosen:
        with (
            _cancelling_on_signals(),
            tempfile.TemporaryDirectory(prefix="noria-") as scratch,
            found.environment(),
        ):
            warnings[profile.name] = await _ProfileTrial(
                found, profile, Path(scratch), limit_seconds, report
            ).run()
    return warnings


@contextmanager
def _cancelling_on_signals() -> Iterator[None]:
    """Let ``kill`` and a closed terminal cancel this task, so that it leaves no job in the queue."""
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    assert task is not None
    received = list[str]()

    def cancel(name: str) -> None:
        if not received:
            received.append(name)
            task.cancel()

    # ``nohup`` keeps its effect.
    numbers = [each for each in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(each) != signal.SIG_IGN]
    for number in numbers:
        loop.add_signal_handler(number, cancel, number.name)
    try:
        yield
    except asyncio.CancelledError:
        if received:
            raise OperationError(f"{received[0]} has stopped the test: run it again") from None
        raise
    finally:
        for number in numbers:
            loop.remove_signal_handler(number)


class _ProfileTrial:
    """The test of one profile: it submits a batch job, lets its agent join and work, and cancels it.

    Each step has a name and a remedy, so that a failure tells the operator what to change.
    """

    def __init__(
        self,
        found: TrialSite,
        profile: Profile,
        scratch: Path,
        limit_seconds: float,
        report: Callable[[str], None],
    ) -> None:
        self._site = found.site
        self._miner_port = found.miner_port
        self._profile = replace(
            found.complete(profile),
            poll_seconds=min(profile.poll_seconds, POLL_SECONDS),
            idle_seconds=max(profile.idle_seconds, 60),
        )
        self._limit_seconds = limit_seconds
        self._report = report
        self._warnings = list[str]()
        self._join_remedy = "if the log names no cause, check `command`, `host` and the firewall"
        self._scratch = scratch
        self._tickets = TicketStore(scratch)
        self._fleet = Fleet(self._tickets, scratch, has_batch=True)

    async def run(self) -> list[str]:
        for warning in warnings_of(self._profile):
            self._warn(warning)
        async with AsyncExitStack() as stack:
            stack.push_async_callback(self._fleet.close)
            with self._step("listen", "check --agents and --agents-host"):
                await self._listen()
            queue = stack.enter_context(closing(BatchQueue(ANSWER_SECONDS)))
            keys = tuple(map(Path, self._site.keys))
            jobs = BatchJobTracker(self._profile, self._scratch, self._tickets, queue, keys, time.time)
            self._batch = TrialJob(jobs, queue, self._fleet, self._limit_seconds, self._say)
            stack.push_async_callback(self._cancel_rest)
            with self._step("submit", "check `options`, and that this machine can submit jobs"):
                job = await self._batch.submit()
            self._say(f"waiting for {job.label}, whose files are in {job.folder}")
            await self._follow(job)
            with self._step("cancel", f"cancel {job.label} yourself"):
                await self._batch.cancel()
        shutil.rmtree(job.folder, ignore_errors=True)
        return self._warnings

    async def _listen(self) -> None:
        """Open the miner's port. If the miner has it, open another, and let the job dial both."""
        host = self._site.host
        port = 0 if self._site.port == self._miner_port else self._site.port
        await self._fleet.start(secrets.token_bytes(32), (tcp_address(host, port),))
        self._tickets.publish(ticket_addresses(host, self._fleet.addresses))
        if ip_address(host).is_loopback and self._profile.host is None:
            self._join_remedy = f"only this machine reaches {host}: give the miner --agents-host 0.0.0.0"
        if not self._miner_port:
            return
        port = published_port(self._tickets)
        addresses = self._tickets.issue(host=self._profile.host).addresses
        if addresses[0].split("/")[4] != str(port):
            raise BatchFailure("the port in `host` leads to the running miner, so stop it for this test")
        command = dialling_first(self._profile.command, addresses, self._miner_port)
        self._profile = replace(self._profile, command=command)
        self._join_remedy += (
            f". The miner has port {self._miner_port}, so this test uses {port}:"
            " if a firewall blocks only that, stop the miner and test again"
        )

    async def _follow(self, job: BatchJobRecord) -> None:
        with self._step(
            "start", "compare the table's size, `time` and `options` with the queue's limits", job
        ):
            await self._batch.wait(lambda: job.joined is not None or (job.folder / script.LOG).exists())
        with self._step("setup", "correct `setup`", job):
            await self._batch.wait(lambda: job.joined is not None or (job.folder / script.SET_UP).exists())
        with self._step("join", self._join_remedy, job):
            await self._batch.wait(lambda: bool(self._fleet.snapshot().agents))
            offers = [agent.offer for agent in self._fleet.snapshot().agents]
        if (job.folder / script.SEES_KEYS).exists():
            self._warn("batch jobs can read the miner's keys: move them to a disk that compute nodes lack")
        with self._step("resources", "check the table against the compute nodes", job):
            for offer in offers:
                check_offer(self._profile, offer)
        with self._step("unit", "test the compute node", job):
            await self._run_unit()
        if self._profile.native:
            with self._step("native", "check the agent's Pythons, and its --dir in `agent_options`", job):
                for offer in offers:
                    await self._run_calls(offer)

    async def _run_calls(self, offer: Offer) -> None:
        for python in place_of(offer, 0, 1).pythons:
            with trial_run(self._fleet, python, self._scratch) as run:
                await self._batch.wait(run.done)
            try:
                ended = run.result()
            except MachineFailure as error:
                raise BatchFailure(f"Python {python} runs no call with a package: {error}") from error
            if problem := trial_problem(ended.status, ended.output, ended.log):
                raise BatchFailure(f"Python {python} loads no compiled library: {problem}")
        if self._profile.work_seconds <= TRANSFER_SECONDS + INSTALL_SECONDS:
            self._warn("the jobs are too short for native calls with packages: raise `time`")

    async def _run_unit(self) -> None:
        def conclude(outcome: Outcome) -> object:
            return outcome.status, outcome.fuel, outcome.output

        with WorkerPool(1, cache=compiled_folder()) as local:
            units = [
                pool.put(UnitFuture(tiles.module(), tiles.miner_inputs(0, 1)[0], FUEL_LIMIT, conclude))
                for pool in (FleetPool(self._fleet, local), local)
            ]
            await self._batch.wait(lambda: all(unit.done() for unit in units))
        if units[0].result() != units[1].result():
            raise BatchFailure("its result differs from this machine's")

    @contextmanager
    def _step(self, name: str, remedy: str, job: BatchJobRecord | None = None) -> Iterator[None]:
        try:
            yield
        except (Error, OSError) as error:
            if name == "submit" and isinstance(error.__cause__, ScriptNotWritten | OSError):
                remedy = "check `folder`, with its disk's space and quota"
            has_begun = job is not None and (name != "start" or job.state not in ("waiting", "held"))
            log = f"; {script.log_end(job.folder)}" if job and has_begun else ""
            raise StepFailed(
                f"{self._profile.name}: the step '{name}' failed: {error}; {remedy}{log}"
            ) from error
        self._say(f"{name}: ok")

    async def _cancel_rest(self) -> None:
        try:
            with suppress(OperationError, OSError):
                await self._batch.cancel()
        finally:
            if (job := self._batch.job) is not None:
                self._warn(f"{job.label} may still be in the queue: cancel it yourself")

    def _say(self, text: str) -> None:
        self._report(f"{self._profile.name}: {text}")

    def _warn(self, text: str) -> None:
        self._warnings.append(text)
        self._report(f"warning: {text}")


def check_offer(profile: Profile, offer: Offer) -> None:
    """Raise `BatchFailure` if an agent has less than its profile promises to requesters."""
    if profile.native and offer.kinds == {SANDBOX}:
        raise BatchFailure("the agent offers no native calls, because its own trial has failed")
    if missing := offer.allowed.missing(profile.connect.entries):
        raise BatchFailure(f"the agent offers no connection to {missing[0]}, although `connect` allows it")
    if offer.cores < profile.cores:
        raise BatchFailure(f"the agent has {count_of(offer.cores, 'core')}, not {profile.cores}")
    if len(offer.gpus) != profile.gpus:
        raise BatchFailure(f"the agent has {count_of(len(offer.gpus), 'GPU')}, not {profile.gpus}")
    if offer.gpus and min(offer.gpus) < profile.gpu_memory_bytes:
        raise BatchFailure(f"a GPU has only {min(offer.gpus) >> 20} MiB, which is less than `gpu_memory`")


# The one batch job of a trial. Like a miner's job, it survives a scheduler that is slow or loses answers.


OUTAGE_SECONDS: Final = 120
"""How long a trial waits for a first listing of the queue, and for its job to leave the queue."""
TICK_SECONDS: Final = 0.2
_BEYOND_LIMITS: Final = re.compile(
    r"Partition(TimeLimit|NodeLimit|Config)|MaxMemPerLimit|BadConstraints|Invalid(Account|QOS)"
    r"|(Account|QOS)NotAllowed|(Assoc|QOS)Max\w+Per(Job|Node)(Limit)?|QOSMin\w+|DependencyNeverSatisfied"
)
"""Slurm's reasons that concern the job itself, so that no other job's end removes them."""


class TrialJob:
    """The one batch job of a trial, which it submits, follows and cancels. Its agent joins `fleet`.

    Each wait lasts at most `limit_seconds`, and then raises `BatchFailure`. `report` gets each cause of a
    delay once.

    Attributes
    ----------
    job
        The job, from its first submission until it is known to have left the queue.
    """

    def __init__(
        self,
        jobs: BatchJobTracker,
        queue: BatchQueue,
        fleet: Fleet,
        limit_seconds: float,
        report: Callable[[str], None],
    ) -> None:
        self._jobs = jobs
        self._queue = queue
        self._fleet = fleet
        self._limit_seconds = limit_seconds
        self._report = report
        self._reported = set[str]()
        self.job: BatchJobRecord | None = None
        self._cancel_deadline = math.inf
        self._may_appear_until = 0.0
        """Until then, the job of a submission whose answer was lost may yet enter the queue."""

    async def submit(self) -> BatchJobRecord:
        """Return the job once the scheduler has shown that it has it.

        An error may be a refusal or a lost answer. It counts as a refusal if the queue lacks the job, and a
        second attempt ends with the same message. The numbers in it may differ, because sites print times and
        ids.
        """
        await self._await_listing()
        deadline = time.monotonic() + self._limit_seconds
        previous = ""
        while True:
            try:
                # It blocks, so that Ctrl-C cannot lose the job's id.
                self.job = self._jobs.submit()
                return self.job
            except BatchFailure as error:
                self.job = job = self._jobs.unconfirmed
                if job is None or isinstance(error.__cause__, ScriptNotWritten):
                    raise
                if _words(str(error)) == _words(previous) and not isinstance(
                    error.__cause__, BatchSystemSilent
                ):
                    raise
                previous = str(error)
            earlier = self._may_appear_until  # It holds again if the queue shows this attempt's job.
            self._may_appear_until = time.monotonic() + min(LAG_SECONDS, self._limit_seconds)
            self._say(f"looking for {job.label} in the queue, because {previous}")
            while self._jobs.unconfirmed is not None and not self._jobs.may_submit():
                if time.monotonic() > deadline:
                    raise BatchFailure("; ".join(filter(None, (previous, self._jobs.problem))))
                await self._tick()
            if self._jobs.unconfirmed is None:
                self._may_appear_until = earlier
                return job

    async def wait(self, is_done: Callable[[], bool]) -> None:
        """Wait for an event in the submitted job."""
        job = self.job
        assert job is not None
        deadline = time.monotonic() + self._limit_seconds
        while not is_done():
            if job.ended is not None:
                if job.state == "ended":
                    raise BatchFailure(f"{job.label} has {job.condition}")
                raise BatchFailure(f"{job.label} was given up while it was {job.condition}")
            if job.state == "waiting" and _BEYOND_LIMITS.fullmatch(job.reason):
                raise BatchFailure(f"{job.label} cannot start: the scheduler's reason is {job.reason}")
            if time.monotonic() > deadline:
                waited = f"{job.label} is still {job.condition} after {format_duration(self._limit_seconds)}"
                advice = "if the cluster is only busy, raise --timeout" if job.state == "waiting" else ""
                raise BatchFailure("; ".join(filter(None, (waited, self._jobs.problem, advice))))
            if job.reason and job.state != "ended":
                self._say(f"{job.label} is {job.condition}")
            await self._tick()

    async def cancel(self) -> None:
        """Cancel the job, and wait until listings show no copy of it. A second call adds no time."""
        if self.job is None:
            return
        # This ends the submissions that still hang, and that could otherwise bring a job afterwards.
        self._queue.close()
        self._cancel_deadline = min(self._cancel_deadline, time.monotonic() + OUTAGE_SECONDS)
        try:
            self._jobs.cancel(self._jobs.live)
        except BatchFailure as error:
            self._jobs.complain(str(error))
        # A copy that appears even later then ends at its start.
        (self.job.folder / script.TICKET).unlink(missing_ok=True)
        if time.monotonic() < self._may_appear_until:
            self._say("watching the queue for a while, because the job of a failed submission may be late")
        while self._jobs.surplus or self._jobs.problem or time.monotonic() < self._may_appear_until:
            if time.monotonic() > self._cancel_deadline:
                raise BatchFailure(self._jobs.problem or "it is still in the queue")
            await self._tick()
        self.job = None

    async def _await_listing(self) -> None:
        """Submit nothing to a scheduler that could not then be asked about it."""
        profile = self._jobs.profile
        deadline = time.monotonic() + min(OUTAGE_SECONDS, self._limit_seconds)
        while True:
            try:
                self._queue.listing(profile.system, clusters_of(profile))
                return
            except BatchFailure as error:
                is_missing = shutil.which(DIALECTS[profile.system].lister) is None
                if is_missing or time.monotonic() > deadline:
                    raise
                self._say(f"asking again, because {error}")
            await asyncio.sleep(profile.poll_seconds)

    async def _tick(self) -> None:
        await asyncio.sleep(TICK_SECONDS)
        try:
            self._jobs.update(self._fleet.snapshot())
        except BatchFailure as error:
            self._jobs.complain(str(error))
            self._say(f"asking again, because {error}")

    def _say(self, text: str) -> None:
        if text not in self._reported:
            self._reported.add(text)
            self._report(text)


def _words(message: str) -> str:
    return re.sub(r"\d+", "", message)
