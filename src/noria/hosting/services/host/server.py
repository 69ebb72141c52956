"""A miner's services: keeps a supervisor for each, and answers calls within their rights and limits."""

from __future__ import annotations

import asyncio
import os
import platform
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Final

import structlog

from noria.bindings.access import ChainAccessError
from noria.hosting.heads import signer
from noria.hosting.host.events import Leaving
from noria.hosting.host.replica import RUN_ERRORS, Replica
from noria.hosting.host.server import OpenRequestLimiter
from noria.hosting.host.service import Host
from noria.hosting.hub.calls import app_id
from noria.hosting.links import Links
from noria.hosting.messages import MalformedAppMessage, caller_digest, decode, encode
from noria.hosting.services import messages as wire
from noria.hosting.services.binaries import LINUX, Binary, BuildRequirements
from noria.hosting.services.host.consent import NO_HOSTING, Consents, ServiceMachine
from noria.hosting.services.host.copies import TEXT_MAX
from noria.hosting.services.host.installation import PackageInstallation
from noria.hosting.services.host.intervals import ServiceIntervals
from noria.hosting.services.host.proxy import RequestProxy
from noria.hosting.services.host.seat import HostRole
from noria.hosting.services.host.supervisor import Supervisor
from noria.hosting.services.jail.server import StartJail
from noria.hosting.services.messages import PackagesTried
from noria.hosting.services.settings import ServiceSettings
from noria.jail.mounts.view import DATA, View
from noria.jail.process import remove_folder
from noria.network.errors import Refusal
from noria.network.transport import Request
from noria.primitives.concurrency.background import BackgroundTasks, loop_time, stop_tasks
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Hash32
from noria.work.units.ids import BlobId

SWEEP_SECONDS: Final = 600
NO_SERVICE: Final = "this miner does not host such a service"

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class _SupervisedService:
    """The parts that a host keeps for one service. `task` runs the supervisor."""

    supervisor: Supervisor
    proxy: RequestProxy
    task: asyncio.Task[None]


class ServiceServer:
    """A miner's entry point for services. It answers their protocol, and keeps a supervisor for each.

    The services are among the applications of `host`, whose stores are in `folder`. `links` carry
    `ServiceCall`. Stop this before the host, which the last copies and charges need. Tests replace the real
    jail through `start_jail`.
    """

    def __init__(
        self,
        folder: Path,
        key: PrivateKey,
        host: Host,
        links: Links,
        consents: Consents,
        intervals: ServiceIntervals,
        start_jail: StartJail | None = None,
    ) -> None:
        self._folder = folder
        self._key = key
        self._host = host
        self._links = links
        self._consents = consents
        self._intervals = intervals
        self._start_jail = start_jail
        self._caller = key.sign(caller_digest(links.access.genesis_root, links.transport.peer_id))
        self._services: dict[Hash32, _SupervisedService] = {}
        self._problems: dict[Hash32, str] = {}
        self._open_requests = OpenRequestLimiter()
        self._trials = PackageTrials()
        self._tasks = BackgroundTasks("services")
        self._is_running = False

    def supervisor(self, app: Hash32) -> Supervisor | None:
        """Return the supervisor of an application, if it has one."""
        return self._services[app].supervisor if app in self._services else None

    async def run(self) -> None:
        """Work until cancelled."""
        self._is_running = True
        self._tasks.spawn(self._sweep())
        self._tasks.spawn(self._trials.run())
        try:
            while True:
                for app, service in list(self._services.items()):
                    if service.task.done() or self._host.replicas.get(app) is not service.supervisor.replica:
                        await stop_tasks([service.task])
                        await service.proxy.pipes.close()
                        del self._services[app]
                for replica in self._host.replicas.values():
                    self._service_of(replica)
                await asyncio.sleep(self._intervals.rest)
        finally:
            self._is_running = False
            await self._tasks.stop()
            for service in self._services.values():
                await service.proxy.pipes.close()

    async def answer(self, request: Request) -> bytes:
        """Answer a call, or raise `Refusal`."""
        try:
            call = decode(request.data, wire.ServiceCall)
            digest = caller_digest(self._links.access.genesis_root, request.peer)
            caller = signer(digest, call.caller) if call.caller else None
            app = app_id(call.name)
            # These two calls precede the opening of a service, so they need no replica.
            if isinstance(call.body, wire.AskConsent) and caller:
                with self._open_requests.take(request.peer, None):
                    refusal = await self._refusal(app, caller, call.body)
                    return encode(wire.Consent(refusal))
            if isinstance(call.body, wire.TryPackages) and caller:
                with self._open_requests.take(request.peer, None):
                    return encode(await self._try_packages(app, caller, call.body))
            replica = self._host.replicas.get(app)
            if replica is None or (service := self._service_of(replica)) is None:
                # A problem can name this machine's files.
                is_owner = replica is not None and caller == replica.app.owner
                raise Refusal(self._problems.get(app, NO_SERVICE) if is_owner else NO_SERVICE)
            if isinstance(call.body, wire.Push | wire.Pull):
                # The pipes bound their own calls, which are many and long.
                return await service.proxy.pipes.answer(request.peer, call.body)
            is_trusted = caller == replica.app.owner or replica.trusts(caller)
            # Strangers have their own limit, so that they cannot lock out the owner and the hosts.
            with self._open_requests.take(request.peer, (app, is_trusted)):
                return encode(await self._answer(service.supervisor, call.body, caller))
        except MalformedAppMessage as error:
            raise Refusal(str(error)) from None
        except (ChainAccessError, *RUN_ERRORS) as error:
            raise Refusal("this host cannot read the chain or its files: try again later") from error

    async def _answer(self, supervisor: Supervisor, body: wire.ServiceBody, caller: Address | None) -> object:
        replica = supervisor.replica
        is_owner = caller == replica.app.owner
        match body:
            case wire.GetService() if is_owner:
                return supervisor.status()
            case wire.GetService() if caller:
                if replica.trusts(caller) or await self._consents.is_member(caller):
                    return supervisor.status()
            case wire.Exec() if is_owner:
                return await supervisor.commands.answer(body)
            case wire.TakeCopy() if is_owner:
                return await supervisor.take_copy(body)
            case wire.GetLeft() if is_owner:
                if (left := supervisor.data.left) is None:
                    raise Refusal("this host has set no data aside in the last week")
                return left
            case wire.Prepare(state) if replica.is_seated and replica.record.term.members[:1] == (caller,):
                return await supervisor.fetcher.prepare(BlobId(state))
            case wire.AwaitLeader(is_awaited) if caller and replica.is_service and replica.trusts(caller):
                replica.put(Leaving(caller, is_awaited))
                return True
        raise Refusal("this account may not ask that of the service's host")

    async def _refusal(self, app: Hash32, owner: Address, asked: wire.AskConsent) -> str:
        consents = self._consents
        seated = {name for name, replica in self._host.replicas.items() if replica.is_seated}
        if not self._host.limit:
            return NO_HOSTING
        if refusal := await consents.refuse_owner(owner) or consents.refuse_settings(app, asked.settings):
            return refusal
        if app not in seated and len(seated) >= self._host.limit:
            return f"this miner hosts {len(seated)} applications, which is its limit: its owner can raise it"
        if not asked.has_command and (refusal := await consents.refuse_command(asked.settings.command[0])):
            return refusal
        if asked.binaries and consents.machine:
            return await asyncio.to_thread(refuse_binaries, consents.machine.view, asked.binaries)
        return ""

    async def _try_packages(self, app: Hash32, owner: Address, asked: wire.TryPackages) -> wire.PackagesTried:
        refusal = await self._refusal(app, owner, wire.AskConsent(asked.settings, has_command=True))
        if refusal or self._consents.machine is None:
            return wire.PackagesTried(is_done=False, problem=refusal)
        return await self._trials.answer(self._consents.machine, owner, asked.settings)

    def _service_of(self, replica: Replica) -> _SupervisedService | None:
        """Return a replica's service, and start it if there is or was one."""
        app = replica.app.id
        if app not in self._services and self._is_running:
            try:
                self._start(replica)
            except Exception as error:
                problem = f"this host cannot open the service: {error!r}"[:250]
                if problem != self._problems.get(app):
                    replica.add_log(f"noria: {problem}\n".encode())
                    _log.exception("service_failed", app=replica.app.name)
                self._problems[app] = problem
                return None
            self._problems.pop(app, None)
        service = self._services.get(app)
        return service if service and service.supervisor.replica is replica else None

    def _start(self, replica: Replica) -> None:
        app = replica.app.id
        folder = self._folder / "services" / app.hex()
        # A folder that is left from an earlier service may hold data that has to be set aside.
        if replica.is_service or folder.exists():
            seat = HostRole(replica, self._key, self._links, self._caller)
            supervisor = Supervisor(folder, seat, self._consents, self._intervals, self._start_jail)
            proxy = RequestProxy(supervisor, self._consents, self._intervals)
            self._services[app] = _SupervisedService(supervisor, proxy, self._tasks.spawn(supervisor.run()))

    async def _sweep(self) -> None:
        """Remove the folders of the applications whose stores the host has deleted."""
        while True:
            try:
                for folder in list(self._folder.glob("services/*")):
                    if not (self._folder / f"{folder.name}.sqlite").exists():
                        await asyncio.to_thread(remove_folder, folder)
            except OSError as error:
                _log.warning("service_folder_not_removed", reason=str(error))
            await asyncio.sleep(SWEEP_SECONDS)


# Whether this machine can run a service's compiled programs and Node add-ons.


NODE_SECONDS: Final = 5


def refuse_binaries(view: View, binaries: Iterable[Binary]) -> str:
    """Return why a jail could not run one of them, with the remedy; normally nothing. It blocks."""
    processor = platform.machine()
    node = cache(partial(_node_version, view))

    def mismatch(build: BuildRequirements) -> str:
        if (build.system, build.processor) != (LINUX, processor):
            return f"is for {build.system} on {build.processor}, but this miner has {processor}"
        if build.loader.startswith(f"{DATA}/"):
            return ""  # The service brings its own C library.
        if build.loader and not view.has_command(build.loader):
            return f"needs {build.loader}, which this miner lacks"
        if 0 < _glibc() < build.glibc:
            return f"needs glibc 2.{build.glibc}, but this miner has 2.{_glibc()}"
        if build.node_abi and (found := node()) and found[1] != build.node_abi:
            return f"is for another major version of Node than this miner's {found[0]}"
        return ""

    for binary in binaries:
        # The reason of a build for this processor helps most.
        builds = sorted(binary.builds, key=lambda build: build.processor != processor)
        if all(reasons := [mismatch(build) for build in builds]):
            return f"{binary.path} {reasons[0]}: {binary.remedy(processor)}"
    return ""


def _glibc() -> int:
    """Return 36 for glibc 2.36, and 0 for another C library."""
    with suppress(OSError, ValueError, IndexError):
        return int((os.confstr("CS_GNU_LIBC_VERSION") or "").split(".")[1])
    return 0


def _node_version(view: View) -> tuple[str, int] | None:
    """Return the version and the ABI of the machine's own Node, if that is known."""
    with suppress(OSError, ValueError, subprocess.TimeoutExpired):
        if program := view.find_command("node"):
            command = [program, "-p", "process.version + ' ' + process.versions.modules"]
            done = subprocess.run(
                command, stdin=subprocess.DEVNULL, capture_output=True, timeout=NODE_SECONDS
            )
            version, abi = done.stdout.decode().split()
            return version, int(abi)
    return None


# Installs a member's packages before the member pays for a service, or stops its server for an update.
#
# Only the host's own pip can tell whether its index has a wheel for its machine. The wheels stay in the
# cache, so the service finds them there.


TRIALS_MAX: Final = 8
"""Half of the machine's installations, so that unpaid ones never keep a paid one waiting."""
OWNER_TRIALS_MAX: Final = 4
IDLE_SECONDS: Final = 30.0
"""An owner that has not asked for this long has gone."""


@dataclass(slots=True)
class _PackageTrial:
    """One trial installation, with the loop's time at which its owner has last polled it."""

    owner: Address
    installation: PackageInstallation
    asked_at: float


class PackageTrials:
    """The unpaid installations with which owners try their packages. `run` ends those that nobody polls."""

    def __init__(self) -> None:
        self._trials: list[_PackageTrial] = []

    async def answer(
        self, machine: ServiceMachine, owner: Address, settings: ServiceSettings
    ) -> PackagesTried:
        """Begin an installation unless it has begun, and describe it. Raises `Refusal`."""
        own = [each for each in self._trials if each.owner == owner]
        trial = next((each for each in own if each.installation.is_for(settings)), None)
        if trial is None:
            if len(own) >= OWNER_TRIALS_MAX or len(self._trials) >= TRIALS_MAX:
                raise Refusal("this miner is trying the packages of too many services")
            trial = _PackageTrial(owner, PackageInstallation(machine, settings, IDLE_SECONDS), loop_time())
            self._trials.append(trial)
        trial.asked_at = loop_time()
        installation = trial.installation
        problem = installation.problem[:TEXT_MAX]
        tried = PackagesTried(installation.folders is not None, problem, installation.note[:TEXT_MAX])
        if tried.is_done or tried.problem:
            await self._end([trial])
        return tried

    async def run(self) -> None:
        """Work until cancelled."""
        try:
            while True:
                await asyncio.sleep(IDLE_SECONDS)
                await self._end([each for each in self._trials if loop_time() > each.asked_at + IDLE_SECONDS])
        finally:
            await self._end(self._trials)

    async def _end(self, trials: list[_PackageTrial]) -> None:
        self._trials = [each for each in self._trials if each not in trials]
        await asyncio.gather(*(each.installation.close() for each in trials))
