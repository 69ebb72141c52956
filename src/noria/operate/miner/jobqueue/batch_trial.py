"""Tries a profile with one batch job, step by step, through the miner's code and with its settings.

The trial has its own port and tickets, so its agent gets no paid work, and no miner need run.
"""

from __future__ import annotations

import asyncio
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
from noria.cluster.jobqueue.commands import ScriptNotWritten
from noria.cluster.jobqueue.jobs import BatchJobTracker
from noria.cluster.jobqueue.options import warnings_of
from noria.cluster.jobqueue.profiles import Profile, read_profiles, require_parsl
from noria.cluster.jobqueue.queue import BatchFailure, BatchQueue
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
from noria.operate.miner.jobqueue.trial_job import TrialJob
from noria.primitives.errors import BadArgument, Error, OperationError
from noria.primitives.formatting import count_of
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
