"""Runs native calls in jails on this machine. See `docs/protocol/native.md`."""

from __future__ import annotations

import itertools
import math
import queue
import secrets
import sys
import threading
import time
from collections.abc import Callable, Hashable, Sequence
from concurrent.futures import CancelledError
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from noria._core import MachineFailure
from noria.jail.conda.environments import CondaEnvironments
from noria.jail.conda.locks import NEED_PREFIX
from noria.jail.conda.setup_jail import SetUpJail
from noria.jail.conda.supplier import ArchiveSupplier
from noria.jail.connections.call_relay import CallRelay
from noria.jail.connections.destinations import AllowList
from noria.jail.connections.repeats import with_repeat
from noria.jail.connections.thread import OPEN_FILES_WANTED
from noria.jail.driver.support import DriverJail
from noria.jail.exchange import LimitReached
from noria.jail.gpus.builds import check_builds, check_conda_builds
from noria.jail.gpus.claims import claim_gpus
from noria.jail.gpus.devices import Gpu
from noria.jail.kills import MemoryKills
from noria.jail.lanes import JailThread, OpenJail, QueuedCall
from noria.jail.links import WriteWatches
from noria.jail.machine_settings import Installer
from noria.jail.machine_settings import MachineSettings as MachineSettings
from noria.jail.mounts.venv import CommandEnvironment, kept_python
from noria.jail.mounts.view import View
from noria.jail.own_packages import package_folders
from noria.jail.process import Jail, JailInterrupted, remove_folder
from noria.jail.process import JailUnavailable as JailUnavailable
from noria.jail.programs import add_programs
from noria.jail.project.mounting import project_problem
from noria.jail.protocol.calls import MEMORY_BYTES_MIN, REPLICATED_VARIABLE, Call
from noria.jail.protocol.hints import hints_in
from noria.jail.protocol.joined import JoinedRun
from noria.jail.protocol.notes import ZONED, miss_line
from noria.jail.protocol.outputs import split_result
from noria.jail.protocol.project import ProjectLink
from noria.jail.python_versions import how_to_add
from noria.jail.restarts import SHUTDOWN_SECONDS, CallRestarts, ClientAway
from noria.jail.run import Ended as Ended
from noria.jail.run import Run as Run
from noria.jail.sent_files import SentFiles
from noria.jail.shown_project import ProjectPlaces, ShownProject, without_links
from noria.jail.trial import connection_problem, try_library
from noria.jail.watch import Storage, Watch
from noria.native.bootstrap.builds import builds_in, wanted_builds
from noria.primitives.disk.file_lock import LocksUnsupported, try_lock
from noria.primitives.system import require_linux
from noria.primitives.system.limits import allow_open_files
from noria.work.errors import NodeFault
from noria.work.files.source import FolderSource
from noria.work.units.logs import OnLog

IDLE_SECONDS: Final = 60
JAILS_MIN: Final = 16
"""Even few cores keep this many jails if memory allows, because jobs that take turns would import anew."""
CLOSE_SECONDS: Final = 120
GOLDEN_RATIO: Final = (5**0.5 - 1) / 2
"""The step between the first process ids of two jails, as a fraction of their range.

Its multiples spread evenly, so the first ids of n jails are at least a share of 1/(3n) apart.
"""


class Machine:
    """Runs calls in jails, which it reuses. Any thread may call it.

    The caller keeps the cores and the memory of the running calls within the totals. Without `packages`,
    calls see the packages of this process. An agent gets conda packages from `archives`.

    Attributes
    ----------
    allowed, connection_problem
        The destinations that calls may list. If a jail cannot connect here, there are none, and the problem
        names the remedy.
    storage
        The disk space of the jails.

    Raises
    ------
    JailUnavailable
        If no jail starts, or no compiled library would load from the folder of `packages`.
    ValueError
        If a setting is invalid, or another process uses the folder.
    NeedsLinux
        On any other system.
    """

    def __init__(
        self, settings: MachineSettings, packages: Installer | None, archives: ArchiveSupplier | None = None
    ) -> None:
        require_linux("a jail for native calls")
        self.settings = settings
        self._packages = packages
        self._is_agent = archives is not None
        self._folder = settings.folder.absolute() / "jails"
        self.view = View(settings.paths, settings.pythons, (*settings.hidden, self._folder))
        # A jail takes 8 descriptors, so the usual limit of 1,024 would end near 120 jails.
        allow_open_files(OPEN_FILES_WANTED)
        self.storage = Storage(self._folder, settings.storage_bytes, settings.reserve_bytes)
        set_up = SetUpJail(self.view, self.storage, settings.niceness)
        self._conda = CondaEnvironments(settings, set_up, packages, archives)
        self._numbers = itertools.count()
        # Other machines begin elsewhere.
        self._first_position = secrets.SystemRandom().random()
        self._lock = threading.Lock()
        self._lanes: list[JailThread] = []
        self._threads: list[threading.Thread] = []
        self._is_closed = False
        self._interrupted_at = -math.inf
        self._niceness = settings.niceness
        with ExitStack() as stack:
            try:
                settings.folder.mkdir(parents=True, exist_ok=True)
                self._claim_folder(stack)
                stack.callback(remove_folder, self._folder)
                (self._folder / "files").mkdir()
                stack.enter_context(self.storage.inputs.expiring())
                stack.callback(self.storage.projects.close)
                self._write_watches = stack.enter_context(closing(WriteWatches()))
                if packages is None:
                    trial = Call(cores=1, memory_bytes=MEMORY_BYTES_MIN, seconds=1, nonce=b"")
                    Jail(self._folder / "trial", self.view, trial, (), b"").close()
                else:
                    try_library(self._folder / "trial", self.view, packages.folder)
                listed = AllowList() if settings.trusts_calls else settings.connections.allowed
                self.connection_problem = connection_problem(self._folder / "trial", self.view, listed)
                self.allowed = AllowList() if self.connection_problem else listed
            except OSError as error:
                raise JailUnavailable(
                    f"the jail cannot use its folder ({error})", "choose another"
                ) from error
            self._owned = stack.pop_all()

    def _claim_folder(self, stack: ExitStack) -> None:
        """Create the jails' folder, in place of the one that a killed process has left."""
        folder = self.settings.folder
        try:
            if not try_lock(stack.enter_context((folder / "jails.lock").open("a"))):
                raise ValueError(f"another process runs native calls in {folder}: stop it first")
            remove_folder(self._folder)
        except LocksUnsupported:
            # Only one process can create the folder. An existing one may be a living process's.
            if self._folder.exists():
                raise
        self._folder.mkdir(0o700)

    @property
    def pythons(self) -> list[str]:
        """The versions of Python that calls can have now."""
        return self.view.versions()

    @property
    def has_project(self) -> bool:
        """Whether calls can have the project view. `project_problem` says why not."""
        return not project_problem()

    def taken_root(self, roots: Sequence[str]) -> str:
        """Return one of a project's roots that no jail can show, because it needs that path itself."""
        return next((root for root in roots if not self.view.highest_free(root, (), roots)), "")

    def has_command(self, name: str) -> bool:
        """Return whether calls can run this program, or the locks of a `conda_need`."""
        return self._conda.meets(name) if name.startswith(NEED_PREFIX) else self.view.has_command(name)

    def commands(self) -> set[str]:
        """Return the names of the programs that calls find."""
        return self.view.commands()

    def install(self, call: Call, builds: str, requester: str, run: Run, held: ExitStack) -> None:
        """Put a call's packages into the cache, where they stay until `held` closes. This needs no cores.

        `run` shows the progress, and stops the work. Raises `MachineFailure` or `CancelledError`.
        """
        if call.conda:
            self._conda.use(call, requester, run, held)
        self._packages_of(call, partial(self._installed, call, builds, run, (), held), held)

    def start(
        self,
        owner: Hashable,
        call: Call,
        payload: memoryview,
        folder: FolderSource | None,
        spool: Path,
        on_log: OnLog | None = None,
        gpus: Sequence[int] = (),
        allowed_bytes: int = 0,
        requester: str = "",
        driver: DriverJail | None = None,
        project: ProjectLink | None = None,
    ) -> Run:
        """Start a call, and return at once. Only calls of one `owner` share a jail.

        `spool` gets the distinct chunks of the new files, as `noria.jail.protocol.outputs.spooled` expects
        them. `gpus` are the indices of the GPUs that the caller has reserved for the call. A call that has
        written at most `allowed_bytes` pays nothing if this machine has no room for them. The owner's log
        names the `requester` beside the call's connections. A `driver` has a jail to itself, which starts
        only once. Its caller has checked its destinations. `project` leads to the client of a call with the
        project view, which otherwise sees only its `folder`.
        """
        run = Run()
        devices = [gpu for index, gpu in enumerate(self.settings.gpus) if index in gpus]
        if len(devices) != call.gpus:
            run.settle(MachineFailure(f"the machine has reserved {len(devices)} of {call.gpus} GPUs"))
            return run
        if (
            call.connect
            and not (self.settings.trusts_calls or driver)
            and (missing := self.allowed.missing(call.connect))
        ):
            remedy = "ask its owner to add that to --native-connect"
            run.settle(MachineFailure(f"this machine allows no connection to {missing[0]}: {remedy}"))
            return run
        try:
            places = self._places_of(call, devices)
        except MachineFailure as error:
            run.settle(error)
            return run
        call = without_links(call) if places else call
        hints = hints_in(payload)
        call = hints.applied_to(call)
        notes = miss_line(ZONED, [""]) if hints.rule else b""
        length = 4 + int.from_bytes(payload[:4], "little")
        bootstrap, rest = (bytes(payload[4:length]), payload[length:]) if call.python else (b"", payload)
        builds = builds_in(rest)
        runner = call.python, call.packages, builds, call.env, call.checkpoint, call.connect, bootstrap
        is_local = self.settings.trusts_calls
        has_own_jail = driver or call.gpus or (call.outputs and not call.project)
        is_alone = has_own_jail or call.input_bytes or call.connect or call.returns_files_on_failure
        joined = None if is_alone else JoinedRun.of(rest, folder, on_log, is_local=is_local)
        restarts = CallRestarts(joined.log if joined else on_log, is_local=is_local)
        kind = (
            owner,
            call.cores,
            call.memory_bytes,
            tuple(gpus),
            call.folder,
            call.project,
            places,
            call.conda,
            call.conda_variables,
            runner,
            kept_python(self.view, call),
        )
        with self._lock:
            if self._is_closed:
                run.settle(MachineFailure("the machine has stopped running native calls"))
                return run
            lane = next((lane for lane in self._lanes if lane.run is None and lane.kind == kind), None)
            if lane is None:
                if joined is not None:
                    # A new jail may have to install packages, for which the other calls need not wait.
                    joined.announce()
                self._lanes.append(lane := JailThread(owner, kind, call))
                thread = threading.Thread(
                    target=self._serve, args=(lane, bootstrap), name="noria-jail", daemon=True
                )
                self._threads = [*filter(threading.Thread.is_alive, self._threads), thread]
                thread.start()
            lane.run = run
            inputs = run, call, rest, folder, spool, restarts, devices, allowed_bytes, requester, notes
            lane.orders.put(QueuedCall(*inputs, builds, driver, joined, places, project))
            jails_max = max(2 * self.settings.cores, JAILS_MIN)
            # An idle jail keeps its memory, so it must fit beside the running ones.
            for idle in [lane for lane in self._lanes if lane.run is None]:
                if (
                    sum(lane.call.memory_bytes for lane in self._lanes) > self.settings.memory_bytes
                    or len(self._lanes) > jails_max
                ):
                    self._retire(idle)
        return run

    def _places_of(self, call: Call, gpus: Sequence[Gpu]) -> ProjectPlaces | None:
        """Return where a call has its project view. Raise `MachineFailure` if it cannot have its paths."""
        if call.project:
            if problem := project_problem():
                raise MachineFailure(f"this machine cannot show the project, because {problem}")
            return ProjectPlaces.of(call, self.view, gpus)
        if call.folder and not self.view.is_free(call.folder, gpus):
            problem = f"a call cannot work in {call.folder[:200]!r}, because the jail needs that path itself"
            raise MachineFailure(f"{problem}: move the project, or do without mirror")
        if call.outputs and (taken := self.view.taken_output(call, gpus)):
            problem = f"a call cannot write its output {taken[:200]!r}, because the jail needs that path"
            raise MachineFailure(f"{problem}: make a link to its folder in your project, and use that")
        return None

    def release(self, owner: Hashable) -> None:
        """End the idle jails of an owner."""
        with self._lock:
            for lane in [lane for lane in self._lanes if lane.run is None and lane.owner == owner]:
                self._retire(lane)
        self.storage.projects.forget(owner)

    def close(self) -> None:
        """Stop all calls, and remove their files."""
        with self._lock:
            self._is_closed = True
            for lane in list(self._lanes):
                if lane.run is not None:
                    lane.run.stop()
                self._retire(lane)
        for thread in set(self._threads) - {threading.current_thread()}:
            thread.join(CLOSE_SECONDS)
        with suppress(OSError):
            self._owned.close()

    def _retire(self, lane: JailThread) -> None:
        if lane in self._lanes:
            self._lanes.remove(lane)
            lane.orders.put(None)

    def _serve(self, lane: JailThread, bootstrap: bytes) -> None:
        """Run a lane's jail, and a new one after each interruption."""
        while self._serve_jail(lane, bootstrap):
            pass

    def _serve_jail(self, lane: JailThread, bootstrap: bytes) -> bool:
        """Run a jail from its start to its end, because bubblewrap dies with the thread that starts it.

        Return whether its last call is in the lane's queue again.
        """
        order = lane.orders.get()
        assert order is not None
        outcome: Ended | BaseException
        try:
            with ExitStack() as stack:
                jail = self._open_jail(lane, order, bootstrap, stack)
                if entries := order.call.connect:
                    settings = self.settings
                    policy = order.driver.network.connections if order.driver else settings.connections
                    relay = CallRelay(jail, entries, policy, is_owners=settings.trusts_calls)
                    lane.relay = stack.enter_context(closing(relay))
                files = SentFiles(jail, lane.owner, self.storage, self._write_watches)
                stack.callback(files.close)
                on_size = order.driver.on_size if order.driver else None
                watch = Watch(jail, self.storage, order.call.memory_bytes, files.linked, on_size)
                kills = MemoryKills(jail.memory_scope(), order.call.memory_bytes)
                release = partial(self.release, lane.owner)
                machine = self.view, self.settings.storage_bytes, release, self._is_agent
                opened = OpenJail(lane, jail, files, watch, kills, *machine)
                while True:
                    outcome, is_reusable = opened.run(order)
                    if order.restarts.count and order.call.connect:
                        outcome = replace(outcome, log=with_repeat(outcome.log))
                    # An idle jail would keep its GPUs, with their memory and their random generators.
                    if not is_reusable or order.gpus or order.driver:
                        break
                    with self._lock:
                        lane.run = None
                    order.run.settle(outcome)
                    order = None
                    del outcome
                    if (order := self._next_order(lane, watch)) is None:
                        return False
        except OSError as error:
            outcome = NodeFault(f"the machine cannot run the call: {error}")
        except Exception as error:
            outcome = error
        if order and not order.driver and isinstance(outcome, NodeFault) and self._is_interruption(outcome):
            try:
                self._queue_again(lane, order, outcome)
                return True
            except (MachineFailure, CancelledError) as error:
                outcome = error
        if order and order.joined and isinstance(outcome, MachineFailure):
            outcome = order.joined.finish_before(outcome, order.call, order.spool)
        with self._lock:
            self._retire(lane)
        if order is not None:
            if not isinstance(outcome, Ended) or not split_result(outcome.status, outcome.output)[1].entries:
                with suppress(OSError):
                    order.spool.unlink()
            order.run.settle(outcome)
        return False

    def _is_interruption(self, fault: NodeFault) -> bool:
        if isinstance(fault, ClientAway):
            return False
        if isinstance(fault, JailInterrupted):
            self._interrupted_at = time.monotonic()
            return True
        is_recent = time.monotonic() - self._interrupted_at < SHUTDOWN_SECONDS
        return is_recent and isinstance(fault, JailUnavailable)

    def _queue_again(self, lane: JailThread, order: QueuedCall, cause: NodeFault) -> None:
        """Prepare the restart of an interrupted call, or raise the error with which it ends."""
        order.run.note = "starting again, because the system has ended its jail"
        order.run.limit_ends_at = None
        if order.joined is not None:
            order.joined.announce()
        order.restarts.wait(cause, order.run.stopping)
        with suppress(OSError):
            order.spool.unlink()
        # Under the lock, `close` cannot end the queue between the check and the call's return to it.
        with self._lock:
            order.run.check()
            lane.orders.put(order)

    def _open_jail(self, lane: JailThread, order: QueuedCall, bootstrap: bytes, stack: ExitStack) -> Jail:
        def on_wait() -> None:
            order.run.note = "waiting for a GPU that another miner or executor uses"
            order.run.check()

        requester = order.requester or f"job {lane.owner}"
        conda = None
        if order.call.conda:
            conda = self._conda.use(order.call, requester, order.run, stack, order.gpus)
        install = partial(self._installed, order.call, order.builds, order.run, order.gpus, stack)
        packages, lane.notes = self._packages_of(order.call, install, stack, order.driver)
        if conda and order.gpus:
            check_conda_builds(conda.prefix, packages, order.gpus, needs_cuda=conda.needs_cuda)
        keep_gpus = stack.enter_context(claim_gpus(order.gpus, on_wait))
        order.run.note = ""
        number = next(self._numbers)
        folder = self._folder / str(number)
        project = None
        if order.places is not None:
            project = partial(
                ShownProject, self.storage.projects, lane.owner, order.call, order.places, self._niceness
            )
        jail = Jail(
            folder,
            self.view,
            order.call,
            packages,
            bootstrap,
            gpus=order.gpus,
            niceness=self._niceness,
            mounts=order.driver.mounts() if order.driver else (),
            lasting=order.driver.folder.kept if order.driver else None,
            conda=conda,
            project=project,
        )
        jail.on_stuck = keep_gpus
        stack.callback(self.storage.forget, jail)
        stack.callback(jail.close)
        if REPLICATED_VARIABLE not in dict(order.call.env):
            position = (self._first_position + number * GOLDEN_RATIO) % 1
            jail.move_process_ids(self.view.own.program, position)
        return jail

    def _next_order(self, lane: JailThread, watch: Watch) -> QueuedCall | None:
        """Wait for an idle jail's next call. Return None if the jail must end."""
        # A runner could have set a timer that wakes it, so the limits hold for an idle jail too.
        with suppress(LimitReached, MachineFailure, OSError):
            for _ in range(IDLE_SECONDS):
                with suppress(queue.Empty):
                    return lane.orders.get(timeout=1)
                watch.check_idle()
        with self._lock:
            # `start` may have given this jail a call since the last look. Either way, the queue then has an
            # item.
            if lane.run is None:
                self._retire(lane)
        return lane.orders.get()

    def _packages_of(
        self,
        call: Call,
        install: Callable[[Path], list[Path]],
        stack: ExitStack,
        driver: DriverJail | None = None,
    ) -> tuple[list[Path], bytes]:
        if call.python:
            if call.python not in self.pythons:
                raise MachineFailure(f"this machine has no Python {call.python}: {how_to_add(call.python)}")
            return install(self.view.pythons[call.python].program), b""
        if call.command_packages is None and driver is None:
            return [], b""
        venv = self._folder / f"venv-{secrets.token_hex(8)}"
        stack.callback(remove_folder, venv)
        if driver is not None:
            return driver.create_venv(venv, install(driver.python.program)), b""
        return CommandEnvironment(self.view, venv, install, are_own=self._packages is None).create(call)

    def _installed(
        self, call: Call, builds: str, run: Run, gpus: Sequence[Gpu], stack: ExitStack, python: Path
    ) -> list[Path]:
        if self._packages is None:
            return self._own_packages(python)
        if not call.packages:
            return []
        on_note = partial(setattr, run, "note")
        use = self._packages.use(python, call.packages, run.stopping, on_note, wanted_builds(builds))
        folder = stack.enter_context(use)
        if gpus:
            check_builds(folder, gpus)
        return [folder.absolute()]

    def _own_packages(self, python: Path) -> list[Path]:
        """Return the folders of this process's packages, and one with its virtual environment's programs."""
        folders = package_folders()
        if sys.prefix == sys.base_prefix:
            return folders
        programs = self._folder / "programs"
        with self._lock:
            if not programs.exists():
                programs.mkdir()
                programs.chmod(0o755)
                add_programs(Path(sys.prefix, "bin"), programs / "bin", python)
        return [*folders, programs]
