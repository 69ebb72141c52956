"""Install a call's packages before it gets its cores, and keep them while its job has use for them.

A download can take an hour, in which the cores would idle. The scheduler therefore sets a call aside until
its packages are here. Its jail then finds them in the cache. A job's calls with the same packages share one
installation, so that only the first of them waits. The cache bounds how many downloads run at once.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable, Hashable, Set
from concurrent.futures import CancelledError
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field

from noria._core import MachineFailure
from noria.jail.machine import CLOSE_SECONDS, IDLE_SECONDS, Machine, Run
from noria.jail.protocol.calls import Call
from noria.market.miner.assignment import Assignment
from noria.native.bootstrap.builds import TAIL_BYTES, builds_in
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.hashes import blake3
from noria.work.blobs.errors import BlobStoreError


def software_of(job: int, call: Call) -> bytes | None:
    """Return the digest of the calls that share an installation; None for a call that needs none."""
    if not (call.packages or call.conda):
        return None
    # A command's name decides which interpreter gets its packages.
    terms = job, call.python, call.packages, call.conda, call.command_packages, call.command[:1]
    return blake3(repr(terms).encode())


@dataclass(slots=True, eq=False)
class JobInstallation:
    """The packages of some calls of one job. `run` has the present step, and stopping it releases them."""

    assignment: Assignment
    run: Run = field(default_factory=Run)
    is_ready: bool = False
    problem: str = ""
    needed_at: float = field(default_factory=time.monotonic)


class Installations:
    """The installations on a miner's own machine. Use it from one event loop.

    `on_change` is called when one has ended.
    """

    def __init__(self, machine: Machine, on_change: Callable[[], None]) -> None:
        self._machine = machine
        self._on_change = on_change
        self._known: dict[Hashable, JobInstallation] = {}
        self._threads: list[threading.Thread] = []
        self._tasks = BackgroundTasks("installations")
        self._loading = asyncio.Lock()
        """These calls have reserved no memory, so only one payload is loaded at a time."""

    def is_ready(self, software: Hashable) -> bool:
        """Return whether a call may start with these packages, which then stay for a while."""
        if (found := self._known.get(software)) is None:
            return False
        found.needed_at = time.monotonic()
        return found.is_ready

    def begin(
        self,
        software: Hashable,
        assignment: Assignment,
        call: Call,
        load: Callable[[], Awaitable[list[bytes]]],
    ) -> JobInstallation:
        """Return the installation for a call, which begins now unless it exists. `load` gives the payload."""
        if (found := self._known.get(software)) is None or found.problem:
            self.sweep(frozenset())  # The new packages may need the room of those that no call waits for.
            found = self._known[software] = JobInstallation(assignment)
            self._tasks.spawn(self._start(found, call, load))
        return found

    def sweep(self, owners: Set[int] | None = None) -> None:
        """End the installations that no call needs.

        A finished one stays as long as an idle jail, or a series of short calls would check its packages
        each time. If `owners` are given, only the programs among them can send further calls.
        """
        now = time.monotonic()
        for software, each in list(self._known.items()):
            calls = (unit.native for unit in each.assignment.units.values() if unit.finished is None)
            if any(call is not None and call.software == software for call in calls):
                each.needed_at = now
                continue
            may_return = owners is None or each.assignment.jail_owner in owners
            if not (each.is_ready and may_return and now < each.needed_at + IDLE_SECONDS):
                self._known.pop(software).run.stop()

    async def close(self) -> None:
        """End all installations, and wait for their processes."""
        await self._tasks.stop()
        while self._known:
            self._known.popitem()[1].run.stop()
        for thread in self._threads:
            await asyncio.to_thread(thread.join, CLOSE_SECONDS)

    async def _start(
        self, installation: JobInstallation, call: Call, load: Callable[[], Awaitable[list[bytes]]]
    ) -> None:
        builds = ""
        # The call itself reports an input that cannot be read.
        with suppress(BlobStoreError):
            async with self._loading:
                builds = builds_in(b"".join(piece[-TAIL_BYTES:] for piece in await load()))
        arguments = installation, call, builds, asyncio.get_running_loop()
        thread = threading.Thread(target=self._hold, args=arguments, name="noria-packages", daemon=True)
        self._threads = [*filter(threading.Thread.is_alive, self._threads), thread]
        thread.start()

    def _hold(
        self, installation: JobInstallation, call: Call, builds: str, loop: asyncio.AbstractEventLoop
    ) -> None:
        """Install the packages, and keep them in the cache until the installation is stopped."""
        requester = f"0x{installation.assignment.job.requester.hex()}"
        with ExitStack() as held:
            problem = ""
            try:
                self._machine.install(call, builds, requester, installation.run, held)
            except CancelledError:
                return
            except Exception as error:
                # Any other error may name a path on this machine, which is not for the requester.
                unknown = f"the packages cannot be installed: {type(error).__name__}"
                problem = str(error) if isinstance(error, MachineFailure) else unknown
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(self._end, installation, problem)
            if not problem:
                installation.run.stopping.wait()

    def _end(self, installation: JobInstallation, problem: str) -> None:
        installation.is_ready = not problem
        installation.problem = problem
        installation.run.note = ""
        self._on_change()
