"""Run native units in this machine's jail, in place of a job."""

from __future__ import annotations

import os
import shutil
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Sequence
from concurrent import futures
from concurrent.futures import CancelledError
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

from noria.client.logs.standard_output import Logs
from noria.client.maps.call_counter import CallCounter
from noria.client.network_futures import AnyNetworkFuture
from noria.jail.conda.channels import own_channels
from noria.jail.connections.destinations import AllowList
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.gpus.devices import Gpu, GpuUnavailable, choose_gpus, sizes_of
from noria.jail.machine import Machine, MachineSettings, Run
from noria.jail.project.mounting import project_problem
from noria.jail.protocol.calls import PROGRAM, Call, split_input
from noria.jail.protocol.outputs import split_result, spooled
from noria.jail.protocol.project import InvalidProjectMessage
from noria.jail.watch import reserve_without_chain
from noria.market.requester.errors import JobError
from noria.market.requester.status import JobView
from noria.market.requester.units import UnitProject, WorkUnit
from noria.native.logs import native_publisher
from noria.native.private_folder import PrivateFolder
from noria.native.result import NativeResult, masked_log, masked_output
from noria.primitives.errors import InvalidOption
from noria.primitives.system.limits import total_cores, total_memory_bytes
from noria.primitives.types import Wei
from noria.primitives.voice import tell

if TYPE_CHECKING:
    from noria.native.joining.joiner import Joiner

LOOKAHEAD_UNITS: Final = 1024
"""How many units that wait for GPUs another may overtake."""
NOTE_SECONDS: Final = 3.0
"""How often the step of a conda environment's installation may be printed."""


@cache
def _own_gpus() -> tuple[Gpu, ...]:
    from noria.jail.gpus.discovery import find_gpus

    try:
        return find_gpus("all", takes_displays=True)
    except GpuUnavailable as error:
        raise InvalidOption("gpus", f"cannot be used here, because {error}") from None


def _gpu_calls_at_once(limits: Call) -> int:
    gpus = _own_gpus()
    if count := sum(gpu.memory_bytes >= limits.gpu_memory_bytes for gpu in gpus) // limits.gpus:
        return count
    option = "gpus" if limits.gpus > len(gpus) else "gpu_memory"
    raise InvalidOption(option, f"exceeds what this machine has: {', '.join(map(str, gpus))}")


def calls_at_once(limits: Call, max_workers: int | None) -> int:
    """Return how many calls fit in this machine, or raise `InvalidOption` if none does."""
    cores = total_cores()
    memory = total_memory_bytes()
    if limits.cores > cores:
        raise InvalidOption("cores_per_call", f"must be at most {cores} on this machine, not {limits.cores}")
    if limits.memory_bytes > memory:
        raise InvalidOption("memory", f"must be at most {memory >> 20:,} MiB on this machine")
    count = min(cores // limits.cores, memory // limits.memory_bytes, max_workers or cores)
    return min(count, _gpu_calls_at_once(limits)) if limits.gpus else count


def local_summary(view: JobView) -> list[str]:
    """Return the closing line of a `LocalJob`."""
    line = f"{view.done:,} units in this machine's jail in {view.seconds:.1f} s; the results are not verified"
    return [line] if view.units else []


@dataclass(slots=True)
class _LocalRun:
    """An unfinished unit of a `LocalJob`: its future and, once it has started, its run and its GPUs."""

    owner: AnyNetworkFuture
    run: Run | None = None
    gpus: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class _LocalLink:
    """The `ProjectLink` of a call in this machine's jail."""

    project: UnitProject
    position: int

    def ask(self, request: bytes) -> futures.Future[bytes]:
        """Answer in the asking thread. A pool would refuse work while Python waits for its last calls."""
        answer: futures.Future[bytes] = futures.Future()
        try:
            answer.set_result(self.project.answer(request, "this machine"))
        except InvalidProjectMessage as error:
            answer.set_exception(error)
        return answer


class LocalJob:
    """Runs native units in this machine's jail, with the methods of a `JobThread`.

    Each of its `workers` threads runs a unit and delivers the result.

    Units start in order, each when its cores and memory are free, so small ones cannot starve a large one.
    One that waits for GPUs holds back only those that need GPUs too.

    The user owns this machine, so each call may reach its own destinations, with the pins of `allowed`.

    Raises
    ------
    JailUnavailable
        If this machine has no working jail.
    """

    def __init__(
        self, max_workers: int | None, *, logs: Logs = False, allowed: AllowList | None = None
    ) -> None:
        self.allowed = allowed or AllowList()
        conda_channels = own_channels()
        self._logs = native_publisher(logs)
        cores = total_cores()
        self.workers = min(cores, max_workers or cores)
        self._folder = PrivateFolder()
        folder = self._folder.path
        storage = shutil.disk_usage(folder).free // 2
        settings = MachineSettings(
            folder,
            cores,
            total_memory_bytes(),
            storage,
            reserve_bytes=reserve_without_chain(folder),
            connections=ConnectionPolicy(self.allowed),
            trusts_calls=True,
            conda_channels=conda_channels,
        )
        try:
            self._machine = Machine(settings, None)
        except BaseException:
            self._folder.remove()
            raise
        self._pid = os.getpid()
        self._start = time.monotonic()
        self._end: float | None = None
        # Reentrant, because a finaliser may stop a unit while its thread holds the lock.
        self._changed = threading.Condition(threading.RLock())
        self._delivering = threading.Lock()
        self._ending = threading.Lock()
        self._own = threading.local()
        self._live: dict[WorkUnit, _LocalRun] = {}
        self._waiting: OrderedDict[WorkUnit, Call] = OrderedDict()
        self._running: dict[WorkUnit, Call] = {}
        self._is_closed = False
        self.held: Joiner | None = None
        """Has the calls that wait for each other, or share a unit."""
        self.counter = CallCounter()
        self._note = ""
        self._note_due = 0.0
        self._units = self._done = self._fuel = 0
        self._threads = [
            threading.Thread(target=self._work, name="noria-call", daemon=True) for _ in range(self.workers)
        ]
        for thread in self._threads:
            thread.start()

    def add(self, unit: WorkUnit, owner: AnyNetworkFuture, *, is_bounded: bool = False) -> None:
        """Queue a unit, or raise `RuntimeError` after `close`."""
        with self._changed:
            if self._is_closed and not self.is_own_thread():
                raise RuntimeError("cannot schedule new futures after shutdown")
            self._logs.attach(unit, owner)
            self._live[unit] = _LocalRun(owner)
            self._waiting[unit] = split_input(unit.parts[0].data)[0]
            if self._waiting[unit].gpus:
                self._machine.settings = replace(self._machine.settings, gpus=_own_gpus())
            self._waiting.move_to_end(unit, last=not unit.is_next)
            self._units += 1
            self._changed.notify_all()

    def project_problem(self, roots: Sequence[str]) -> str:
        """Return why this machine's jail cannot show a project, or nothing."""
        if taken := self._machine.taken_root(roots):
            return f"its jail needs {taken!r} itself"
        return project_problem()

    def attach_log(self, unit: WorkUnit, owner: AnyNetworkFuture) -> None:
        """Give a unit the log of its future, before the job gets it."""
        self._logs.attach(unit, owner)

    def deliver(self, call: Callable[[], None]) -> None:
        """Run a call like a unit's callback, but in a new thread, because all workers may be busy."""

        def run() -> None:
            self._own.is_worker = True
            with self._delivering, suppress(BaseException):
                call()

        # No thread starts while Python exits.
        with suppress(RuntimeError):
            threading.Thread(target=run, name="noria-call", daemon=True).start()

    def keeps(self, unit: WorkUnit, call: Call) -> bool:
        """Return False, because this machine's jail keeps nothing for a later run."""
        return False

    def priced_unit(self, call: Call, make: Callable[[Call], WorkUnit]) -> WorkUnit:
        """Return the unit of a call. This machine's GPUs have no price."""
        return make(call)

    def _work(self) -> None:
        self._own.is_worker = True
        while self._serve_next():
            pass

    def _serve_next(self) -> bool:
        """Run the oldest unit as soon as it fits. Return False once the job is over."""
        with self._changed:
            self._changed.wait_for(
                lambda: self._next_unit() is not None or (self._is_closed and not self._live)
            )
            if (unit := self._next_unit()) is None:
                return bool(self._live) or not self._is_closed
            call = self._waiting.pop(unit)
            self._live[unit].gpus = self._free_gpus(call) or ()
            self._running[unit] = call
        # A callback that exits must not take a worker with it.
        with suppress(BaseException):
            self._serve(unit)
        return True

    def _next_unit(self) -> WorkUnit | None:
        for index, (unit, call) in enumerate(islice(self._waiting.items(), LOOKAHEAD_UNITS)):
            if not call.gpus or (index == 0 and self._free_gpus(call)):
                return unit if self._has_room(call) else None
        return None

    def _free_gpus(self, call: Call) -> tuple[int, ...] | None:
        taken = {index for unit in self._running for index in self._live[unit].gpus}
        return choose_gpus(sizes_of(self._machine.settings.gpus), taken, call)

    def _has_room(self, call: Call) -> bool:
        calls = [call, *self._running.values()]
        cores = sum(each.cores for each in calls)
        memory = sum(each.memory_bytes for each in calls)
        machine = self._machine.settings
        return not self._running or (cores <= machine.cores and memory <= machine.memory_bytes)

    def stop_unit(self, unit: WorkUnit) -> None:
        """Cancel a unit, even if it is running."""
        with self._changed:
            live = self._live.get(unit)
            is_cancelled = self._waiting.pop(unit, None) is not None
        if is_cancelled:
            unit.on_error(CancelledError())
            self._forget(unit)
        elif live is not None and live.run is not None:
            live.run.stop()

    def _serve(self, unit: WorkUnit) -> None:
        spool = self._folder.path / f"spool-{threading.get_ident()}"
        try:
            try:
                deliver = partial(unit.on_result, self._run(unit, spool))
            except Exception as error:
                deliver = partial(unit.on_error, error.with_traceback(None))
            # As in a job, callbacks run one at a time.
            with self._delivering:
                deliver()
        finally:
            self._forget(unit, spool)

    def _run(self, unit: WorkUnit, spool: Path) -> NativeResult:
        with self._changed:
            live = self._live[unit]
        if not unit.on_start():
            raise CancelledError
        call, payload = split_input(WorkUnit.join(unit.parts))
        start = time.monotonic()
        assert unit.log is not None
        on_log = partial(unit.log.feed, unit.unit_id, self)
        link = _LocalLink(unit.project, unit.project.refresh()) if unit.project else None
        live.run = self._machine.start(
            self, call, payload, unit.folder, spool, on_log, live.gpus, project=link
        )
        if live.owner.is_stopping:
            live.run.stop()
        if call.conda:
            self._show_installation(live.run)
        ended = live.run.result()
        unit.log.complete(self)
        fuel = call.fuel(ended.milliseconds)
        with self._changed:
            self._done += 1
            self._fuel += fuel
        return NativeResult(
            unit_id=unit.unit_id,
            program=PROGRAM,
            input_id=unit.input_id,
            fuel_limit=unit.fuel_limit,
            status=ended.status,
            output=masked_output(ended.status, ended.output, unit.secrets),
            fuel=fuel,
            log=masked_log(ended.log, unit.secrets),
            replicas=(),
            own_run=False,
            cost=Wei(0),
            seconds=time.monotonic() - start,
            folder=None if unit.folder is None else unit.folder.folder.id,
            files=spooled(split_result(ended.status, ended.output)[1], spool),
        )

    def _show_installation(self, run: Run) -> None:
        """Until the call begins, print what it waits for. Calls that wait together print one line."""
        while not futures.wait([run], NOTE_SECONDS).done and run.limit_ends_at is None:
            with self._changed:
                note = run.note
                if not note or note == self._note or time.monotonic() < self._note_due:
                    continue
                self._note = note
                self._note_due = time.monotonic() + NOTE_SECONDS / 2
            tell(note)

    def _forget(self, unit: WorkUnit, spool: Path | None = None) -> None:
        with self._changed:
            del self._live[unit]
            self._running.pop(unit, None)
            self._changed.notify_all()
        if spool is not None:
            spool.unlink(missing_ok=True)

    def view(self) -> JobView:
        """Return the counts of units and fuel, and what a started call waits for."""
        with self._changed:
            runs = [self._live[unit].run for unit in self._running]
        view = JobView(
            state="local" if self._end is None else "closed",
            requester="",
            budget="0",
            max_price="0",
            miners=0,
            replicas=1,
            units=self._units,
            done=self._done,
            waiting=len(self._live),
            fuel=self._fuel,
            seconds=(self._end or time.monotonic()) - self._start,
            note=next((run.note for run in runs if run is not None and run.note), ""),
        )
        return self.counter.added_to(view if self.held is None else self.held.added_to(view))

    def top_up(self, amount: int) -> None:
        """Raise `JobError`."""
        raise JobError("NativeExecutor.local() has no budget, because its calls are free")

    def is_own_thread(self) -> bool:
        """Return whether the caller is one of the workers."""
        return hasattr(self._own, "is_worker")

    def close(self, *, wait: bool, cancel_queued: bool, stop_running: bool) -> None:
        """Refuse new units. When the others have ended, end the jails and remove the folder."""
        if os.getpid() != self._pid or self._end is not None:
            return
        if cancel_queued and self.held is not None:
            self.held.cancel(stop_running=stop_running)
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
            owners = [live.owner for live in self._live.values()] if cancel_queued else []
        for owner in reversed(owners):
            (owner.stop if stop_running else owner.cancel)()
        if wait and not self.is_own_thread():
            self._finish()
        else:
            threading.Thread(target=self._finish, name="noria-close", daemon=False).start()

    def _finish(self) -> None:
        with self._changed:
            self._changed.wait_for(lambda: not self._live)
        with self._ending:
            if self._end is None:
                for thread in self._threads:
                    thread.join()
                self._machine.close()
                self._folder.remove()
                self._end = time.monotonic()
