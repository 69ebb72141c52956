"""What the thread of one jail has, and how it runs a call there. `machine.py` starts and ends it."""

from __future__ import annotations

import os
import queue
from collections.abc import Callable, Hashable
from contextlib import closing, nullcontext, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Final

from noria._core import MachineFailure
from noria.jail.connections.call_relay import CallRelay
from noria.jail.cores import claim_cores
from noria.jail.driver.support import DriverJail
from noria.jail.exchange import Exchange, LimitReached
from noria.jail.gpus.devices import Gpu
from noria.jail.kills import MemoryKills
from noria.jail.mounts.view import View
from noria.jail.process import Jail, JailBroken
from noria.jail.programs import HOW_TO_ADD
from noria.jail.project.handle import ProjectChangesTooLarge
from noria.jail.protocol.calls import Call
from noria.jail.protocol.joined import JoinedRun
from noria.jail.protocol.notes import LARGE_HOME, miss_line
from noria.jail.protocol.outputs import pack_failure, split_result, spooled, with_checkpoint
from noria.jail.protocol.project import ProjectLink
from noria.jail.restarts import AWAY, CallRestarts
from noria.jail.run import Ended, Run
from noria.jail.salvage.checkpoints import CheckpointKeeper
from noria.jail.salvage.kept_files import spool_kept_files
from noria.jail.salvage.tails import reported_tail_lines
from noria.jail.sent_files import SentFiles
from noria.jail.shown_project import ProjectPlaces, ShownProject
from noria.jail.waiting import bounded_tick
from noria.jail.watch import DISK_REASON, Watch
from noria.work.files.manifest import EMPTY_FOLDER, InvalidFolder
from noria.work.files.source import FolderSource
from noria.work.units.logs import clip
from noria.work.units.receipts import Status

WAITING: Final = "waiting for its client's files"
NOTE_SECONDS: Final = 5


@dataclass(frozen=True, slots=True)
class QueuedCall:
    """A call with its input and its future, on the way to the thread of its jail."""

    run: Run
    call: Call
    payload: memoryview
    folder: FolderSource | None
    spool: Path
    restarts: CallRestarts
    gpus: list[Gpu]
    allowed_bytes: int
    requester: str
    notes: bytes
    builds: str
    driver: DriverJail | None
    joined: JoinedRun | None
    places: ProjectPlaces | None
    project: ProjectLink | None


@dataclass(eq=False, slots=True)
class JailThread:
    """The state of one jail and its thread, which are also called a *lane*.

    `kind` is what calls must have in common to share the jail. `run` is None while the jail is idle.
    `notes` tell each call's client of the jail's packages.
    """

    owner: Hashable
    kind: Hashable
    call: Call
    run: Run | None = None
    orders: queue.SimpleQueue[QueuedCall | None] = field(default_factory=queue.SimpleQueue)
    cores: list[int] = field(default_factory=list)
    relay: CallRelay | None = None
    notes: bytes = b""


@dataclass(frozen=True, slots=True)
class OpenJail:
    """A lane's started jail, with all that watches it. `on_damage` learns that a sent file has changed.

    The jail `is_agents` if its machine is an agent of a cluster.
    """

    lane: JailThread
    jail: Jail
    files: SentFiles
    watch: Watch
    kills: MemoryKills
    view: View
    storage_bytes: int
    on_damage: Callable[[], None]
    is_agents: bool

    def run(self, order: QueuedCall) -> tuple[Ended, bool]:
        """Return a unit's result, and whether its jail can run another."""
        self._check_command(order.call)
        joined = order.joined
        # After an interruption, a unit goes on with the call that was running.
        self.files.lay_out(joined.folder if joined else order.folder, order.call, order.run.check)
        if joined is None:
            return self._run_call(order)
        while True:
            own = replace(order, call=joined.header(order.call), payload=joined.payload, folder=joined.folder)
            ended, is_reusable = self._run_call(own)
            # An agent waits to see whether a shutdown has caused the success of such a call.
            is_doubtful = self.is_agents and (ended.catches_sigterm or ended.has_children)
            # If a later call changed a linked file, the calls that had it would have to fail.
            is_last = is_doubtful or not is_reusable or self.files.linked
            if is_last or (following := joined.next_after(ended)) is None:
                return joined.finish(ended, order.call), is_reusable
            try:
                folder = joined.folder_of(following)
                self.files.lay_out(folder, order.call, order.run.check)
                joined.advance(ended, following, folder, order.spool)
            except (InvalidFolder, MachineFailure, OSError):
                # The call meets this trouble again in another unit, where it costs no neighbour's result.
                return joined.finish(ended, order.call), False

    def _check_command(self, call: Call) -> None:
        jail = self.jail
        if call.command and not jail.has_program(name := call.command[0]) and not self.view.has_command(name):
            remedy = "the conda environment lacks it too, so add its package" if call.conda else HOW_TO_ADD
            raise MachineFailure(f"this machine has no command {name[:100]!r}: {remedy}")

    def _run_call(self, order: QueuedCall) -> tuple[Ended, bool]:
        """Run a call whose files are laid out."""
        jail = self.jail
        files = self.files
        is_reusable = False
        try:
            attempt = self._attempt if jail.project is None else partial(self._attempt_in, jail.project)
            ended, is_reusable = attempt(order)
        finally:
            # A call that a limit or an error has ended could still write after the examination.
            if files.linked and not is_reusable:
                jail.kill()
            if damage := files.damage():
                self.on_damage()
        if damage:
            return Ended(Status.FAILED, damage.encode(), ended.log, ended.milliseconds), False
        return ended, is_reusable

    def _attempt_in(self, project: ShownProject, order: QueuedCall) -> tuple[Ended, bool]:
        """Run a call in the project view, and add its report to its files, however it ends."""
        server = project.server
        server.begin(order.project, order.folder, bounded_tick(server, order.run.check), order.call.outputs)
        needs_new_runner = not self.jail.meter.processes() or project.is_runner_outdated(order.run.check)
        if needs_new_runner:
            server.forget_runner()
        ended, is_reusable = self._attempt(order, needs_new_runner=needs_new_runner)
        if not is_reusable:
            self.jail.kill()
        if ended.status == Status.OUTPUT_LIMIT and ended.output.startswith(DISK_REASON.encode()):
            return ended, False
        check_wait = bounded_tick(server, order.run.check)

        def tick() -> None:
            check_wait()
            self.watch.check(order.spool.stat().st_size if order.spool.exists() else 0, order.allowed_bytes)

        has_failed = ended.status != Status.OK or ended.has_raised
        stdout, earlier = split_result(ended.status, ended.output)
        try:
            files = server.end(order.spool, tick, earlier)
        except (ProjectChangesTooLarge, LimitReached) as error:
            limit = (
                error if isinstance(error, LimitReached) else LimitReached(Status.OUTPUT_LIMIT, str(error))
            )
            if not has_failed:
                output = pack_failure(limit.reason.encode(), stdout if order.call.command else b"")
                return replace(ended, status=limit.status, output=output), False
            # The first failure matters more, and so does its checkpoint.
            with suppress(FileNotFoundError):
                os.truncate(order.spool, sum(earlier.chunks.values()))
            notice = f"\nnoria: the files are not kept, because {limit.reason}\n".encode()
            return replace(ended, log=clip(ended.log + notice)), False
        if files.entries:
            ended = replace(ended, output=with_checkpoint(ended.status, ended.output, files))
        if has_failed:
            tails = reported_tail_lines(spooled(files, order.spool), order.call.folder)
            ended = replace(ended, log=clip(ended.log + tails))
        return ended, is_reusable and not server.has_open_files

    def _attempt(self, order: QueuedCall, *, needs_new_runner: bool = False) -> tuple[Ended, bool]:
        call = order.call
        jail = self.jail
        files = self.files
        storage_bytes = self.storage_bytes
        keeper = CheckpointKeeper(jail, call, storage_bytes, files.plan.files) if call.checkpoint else None
        # In the view, the worker first makes the folders above the checkpoint, which may need the client.
        link = keeper.begin if keeper and jail.project else files.linked.link
        exchange = Exchange(jail, call, order.restarts.log, link)
        exchange.needs_new_runner = needs_new_runner
        with closing(keeper) if keeper else nullcontext():
            if keeper and not jail.project:
                keeper.begin()
            ended, is_reusable = self._exchange(order, exchange)
            if exchange.has_succeeded or not call.returns_files_on_failure:
                return ended, is_reusable
            saved = EMPTY_FOLDER
            log = ended.log
            if keeper is not None:
                is_late = ended.status == Status.OUT_OF_FUEL
                saved = keeper.salvage(order.spool, exchange, is_out_of_time=is_late) or saved
                log += keeper.notice
        if call.keep_on_failure and not call.project:
            saved, notice = spool_kept_files(jail, call, exchange, order.spool, saved, storage_bytes)
            log += notice
        output = with_checkpoint(ended.status, ended.output, saved) if saved.entries else ended.output
        return replace(ended, output=output, log=clip(log)), False

    def _exchange(self, order: QueuedCall, exchange: Exchange) -> tuple[Ended, bool]:
        call = order.call
        lane = self.lane
        jail = self.jail
        watch = self.watch
        kills = self.kills

        def tick() -> None:
            order.run.check()
            exchange.skip_suspension()
            exchange.check_time()
            if exchange.is_running:
                order.run.limit_ends_at = exchange.limit_ends_at
            if exchange.is_client_away:
                order.run.note = AWAY
            elif jail.project is not None:
                order.run.note = WAITING if jail.project.server.silent_seconds > NOTE_SECONDS else ""
            if order.joined is not None:
                order.joined.tick()
            exchange.look_for_handlers()
            kills.check_if_due(exchange)
            watch.check(exchange.spooled_bytes, order.allowed_bytes)
            # A call can make the watch slow, and that time must not pass for a suspension.
            exchange.check_time()

        jail.tick = tick
        exchange.notes += order.notes + lane.notes
        relaying = lane.relay.serve(exchange, order.run.stopping, order.requester) if lane.relay else None
        try:
            with claim_cores(call.cores, lane.cores) as lane.cores, relaying or nullcontext():
                if jail.project is not None:
                    with suppress(OSError):
                        os.sched_setaffinity(jail.project.server.pid, lane.cores)  # type: ignore[attr-defined, unused-ignore]
                try:
                    status, output = exchange.run(order.payload, lane.cores, order.spool)
                except JailBroken:
                    # The call's own use of memory may have ended the jail, unless that died while idle.
                    if exchange.has_begun:
                        kills.check_scope()
                    raise
            kills.check_end(exchange, output)
        except LimitReached as limit:
            exchange.read_tails()
            usage = watch.usage.finish(exchange.used) if exchange.used else watch.usage.interrupt()
            exchange.notes += usage.line()
            output = exchange.failure(limit.reason.encode())
            return Ended(limit.status, output, exchange.whole_log, exchange.milliseconds), False
        exchange.notes += watch.usage.finish(exchange.used).line()
        is_reusable = watch.rest()
        if not is_reusable:
            exchange.notes += miss_line(LARGE_HOME, [""])
        has_raised = status == Status.OK and not exchange.has_succeeded
        ended = Ended(
            status,
            output if status == Status.OK else exchange.failure(output),
            exchange.whole_log,
            exchange.milliseconds,
            has_raised,
            exchange.catches_sigterm,
            exchange.has_children,
        )
        return ended, is_reusable
