"""Tries a profile with one batch job, step by step. It has its own port and tickets, and needs no miner."""

from __future__ import annotations

import asyncio
import secrets
import shutil
import signal
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path
from typing import Final

import msgspec
import platformdirs

from noria.fleet.batch import script
from noria.fleet.batch.jobs import Job, Jobs
from noria.fleet.batch.profiles import Profile, read_profiles, require_parsl
from noria.fleet.batch.queue import BatchFailure, Queue
from noria.fleet.messages import SANDBOX, Offer
from noria.fleet.miner.pool import FleetPool
from noria.fleet.miner.service import Fleet
from noria.fleet.tickets import Tickets
from noria.network.errors import ListenFailed
from noria.node.devnet import tiles
from noria.node.services.batch import Site, read_site
from noria.node.services.fleet import best_first
from noria.operate.miner.agents import fleet_folder
from noria.operate.miner.folder import known_folders
from noria.primitives.errors import BadArgument, Error, OperationError, bad_argument
from noria.primitives.formatting import count_of
from noria.primitives.system import require_linux
from noria.primitives.times import format_duration
from noria.work.folders import compiled_folder
from noria.work.pool.handle import Outcome
from noria.work.pool.unit_future import UnitFuture
from noria.work.workers import WorkerPool

POLL_SECONDS: Final = 5
FUEL_LIMIT: Final = 10**10


class StepFailed(OperationError):
    """One step of a trial has failed."""


def find_site(file: Path | None, folder: Path | None, host: str | None, port: int | None) -> Site:
    """Return the miner's settings, changed by the given ones, or raise `BadArgument` or `NeedsLinux`."""
    require_linux("a batch system")
    site = None
    with suppress(*(() if folder else (BadArgument,))):
        site = read_site(fleet_folder(folder))
    if site is None:
        if file is None:
            raise BadArgument(
                "found no single miner with --batch: pass the file of [[batch]] tables, or --dir"
            )
        keys = tuple(str(path.absolute()) for path in ([folder] if folder else known_folders()))
        site = Site(str(file), str(platformdirs.user_state_path("noria") / "batch"), "0.0.0.0", 0, keys)
    with bad_argument(ValueError, prefix="--agents-host: "):
        host = str(ip_address(host or site.host))
    return msgspec.structs.replace(
        site, file=str(file or site.file), host=host, port=site.port if port is None else port
    )


async def try_profiles(
    site: Site, name: str | None, limit_seconds: float, report: Callable[[str], None]
) -> dict[str, list[str]]:
    """Try each profile, or the one with this `name`. Return the warnings of each, or raise `StepFailed`.

    Each step may wait for `limit_seconds`.
    """
    require_parsl()
    profiles = read_profiles(Path(site.file))
    chosen = [profile for profile in profiles if name in (None, profile.name)]
    if not chosen:
        names = ", ".join(profile.name for profile in profiles)
        raise BadArgument(f"{site.file} has no table named {name!r:.40}: choose from {names}")
    warnings = {}
    for profile in chosen:
        with _cancelling_on_signals(), tempfile.TemporaryDirectory(prefix="noria-") as scratch:
            warnings[profile.name] = await _Trial(site, profile, Path(scratch), limit_seconds, report).run()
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


class _Trial:
    def __init__(
        self, site: Site, profile: Profile, scratch: Path, limit_seconds: float, report: Callable[[str], None]
    ) -> None:
        self._site = site
        self._profile = replace(
            site.complete(profile),
            poll_seconds=min(profile.poll_seconds, POLL_SECONDS),
            idle_seconds=max(profile.idle_seconds, 60),
        )
        self._limit_seconds = limit_seconds
        self._report = report
        self._warnings = list[str]()
        self._tickets = Tickets(scratch)
        keys = tuple(map(Path, site.keys))
        self._queue = Queue()
        self._jobs = Jobs(self._profile, scratch, self._tickets, self._queue, keys, time.time)

    async def run(self) -> list[str]:
        async with AsyncExitStack() as stack:
            with self._step("listen", "check --agents and --agents-host"):
                await self._listen(stack)
            stack.callback(self._queue.close)
            stack.callback(self._cancel_rest)
            with self._step("submit", "check `options`, and that this machine can submit jobs"):
                # It blocks, so that Ctrl-C cannot lose the job's id.
                job = self._jobs.submit()
            self._report(f"{self._profile.name}: waiting for {job.label}, whose files are in {job.folder}")
            await self._follow(job)
            with self._step("cancel", f"cancel {job.label} yourself"):
                self._jobs.cancel([job])
        shutil.rmtree(job.folder, ignore_errors=True)
        return self._warnings

    async def _listen(self, stack: AsyncExitStack) -> None:
        host = self._site.host
        for port in (self._site.port, 0):
            self._fleet = Fleet(self._tickets, self._tickets.folder)
            stack.push_async_callback(self._fleet.close)
            try:
                address = f"/ip{ip_address(host).version}/{host}/tcp/{port}"
                await self._fleet.start(secrets.token_bytes(32), (address,))
                break
            except ListenFailed:
                if not port:
                    raise
        if port != self._site.port:
            self._warn(
                f"port {self._site.port} is taken, so this test uses another, which a firewall may block"
            )
        self._tickets.publish(best_first(self._fleet.addresses))

    async def _follow(self, job: Job) -> None:
        with self._step("start", "look at the queue, or raise --timeout", job):
            await self._wait(job, (job.folder / script.LOG).exists)
        with self._step("setup", "correct `setup`", job):
            await self._wait(job, (job.folder / script.SET_UP).exists)
        if (job.folder / script.SEES_KEYS).exists():
            self._warn("batch jobs can read the miner's keys: move them to a disk that compute nodes lack")
        with self._step("join", "if the log names no cause, check `command`, `host` and the firewall", job):
            await self._wait(job, lambda: job.joined is not None)
        with self._step("resources", "check the table against the compute nodes", job):
            for agent in self._fleet.snapshot().agents:
                check_offer(self._profile, agent.offer)
        with self._step("unit", "test the compute node", job):
            await self._run_unit(job)

    async def _run_unit(self, job: Job) -> None:
        def conclude(outcome: Outcome) -> object:
            return outcome.status, outcome.fuel, outcome.output

        with WorkerPool(1, cache=compiled_folder()) as local:
            units = [
                pool.put(UnitFuture(tiles.module(), tiles.miner_inputs(0, 1)[0], FUEL_LIMIT, conclude))
                for pool in (FleetPool(self._fleet, local), local)
            ]
            await self._wait(job, lambda: all(unit.done() for unit in units))
        if units[0].result() != units[1].result():
            raise BatchFailure("its result differs from this machine's")

    async def _wait(self, job: Job, is_done: Callable[[], bool]) -> None:
        deadline = time.monotonic() + self._limit_seconds
        while not is_done():
            if job.ended is not None:
                raise BatchFailure(f"{job.label} has ended")
            if time.monotonic() > deadline:
                raise BatchFailure(
                    f"{job.label} is still {job.state} after {format_duration(self._limit_seconds)}"
                )
            await asyncio.sleep(0.2)
            self._jobs.update(self._fleet.snapshot())

    @contextmanager
    def _step(self, name: str, remedy: str, job: Job | None = None) -> Iterator[None]:
        try:
            yield
        except (Error, OSError) as error:
            has_begun = job is not None and (name != "start" or job.state != "waiting")
            log = f"; {script.log_end(job.folder)}" if job and has_begun else ""
            raise StepFailed(
                f"{self._profile.name}: the step '{name}' failed: {error}; {remedy}{log}"
            ) from None
        self._report(f"{self._profile.name}: {name}: ok")

    def _cancel_rest(self) -> None:
        for job in self._jobs.live:
            try:
                self._jobs.cancel([job])
            except (OperationError, OSError) as error:
                self._warn(f"cancel {job.label} yourself: {error}")

    def _warn(self, text: str) -> None:
        self._warnings.append(text)
        self._report(f"warning: {text}")


def check_offer(profile: Profile, offer: Offer) -> None:
    """Raise `BatchFailure` if an agent has less than its profile promises to requesters."""
    if profile.native and offer.kinds == {SANDBOX}:
        raise BatchFailure("the agent cannot start a jail for native calls")
    if offer.cores < profile.cores:
        raise BatchFailure(f"the agent has {count_of(offer.cores, 'core')}, not {profile.cores}")
    if len(offer.gpus) != profile.gpus:
        raise BatchFailure(f"the agent has {count_of(len(offer.gpus), 'GPU')}, not {profile.gpus}")
    if offer.gpus and min(offer.gpus) < profile.gpu_memory_bytes:
        raise BatchFailure(f"a GPU has only {min(offer.gpus) >> 20} MiB, which is less than `gpu_memory`")
