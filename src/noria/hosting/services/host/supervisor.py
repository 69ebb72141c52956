"""Runs one service while this host leads it, and stands by otherwise."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

import structlog

from noria._core import MachineFailure
from noria.bindings.access import ChainAccessError
from noria.hosting.heads import SEATS
from noria.hosting.host.replica import RUN_ERRORS
from noria.hosting.messages import MalformedAppMessage
from noria.hosting.services.host.allowance import DailyAllowance
from noria.hosting.services.host.commands import ExecCommands
from noria.hosting.services.host.connections import ConnectionLog, attend_connections
from noria.hosting.services.host.consent import Consents
from noria.hosting.services.host.copies import NOT_CONFIRMED, TEXT_MAX, CopyFetcher, DataCopier
from noria.hosting.services.host.decisions import DataFit, HoldAction, HoldConditions, ServiceHold, holds_of
from noria.hosting.services.host.farewell import take_leave
from noria.hosting.services.host.fence import ConnectionFence
from noria.hosting.services.host.intervals import ServiceIntervals
from noria.hosting.services.host.leaders import LeaderHistoryStore
from noria.hosting.services.host.log import ServiceLog
from noria.hosting.services.host.process import KILLED
from noria.hosting.services.host.readiness import LoadedServiceVersion, Readiness
from noria.hosting.services.host.rest import LoopRest
from noria.hosting.services.host.run import JailRun
from noria.hosting.services.host.seat import HostRole
from noria.hosting.services.host.working import WorkingData
from noria.hosting.services.jail.server import OutsideAccess, ServerJail, StartJail
from noria.hosting.services.messages import RELEASE, Copied, GetService, Phase, ServiceStatus, TakeCopy
from noria.jail.exchange import LimitReached
from noria.jail.process import JailUnavailable
from noria.jail.usage import disk_bytes
from noria.network.errors import Refusal, TransportError
from noria.primitives.backoff import Backoff
from noria.primitives.concurrency.background import BackgroundTasks, loop_time, race
from noria.work.units.receipts import Status

COPIES_MAX: Final = 8
SESSIONS_MAX: Final = 64
REPAIR_BYTES: Final = 16 << 20
NOT_LEADER: Final = "421 this host does not lead the service"
DISK_FULL: Final = "its disk is too full for copies"
_KNOWN_ERRORS: Final = (JailUnavailable, ChainAccessError, *RUN_ERRORS)

_log = structlog.get_logger(__name__)


class Supervisor:
    """The control loop of one service on one host. It runs the server while this host leads.

    Each step reads the replica and the holds, and then moves the jail towards the state that they demand. A
    host that does not lead closes its jail, sets newer data aside, and stays ready for a takeover. Only this
    loop opens and closes jails, so the other tasks never race for one. The service's files are in `folder`.
    """

    def __init__(
        self,
        folder: Path,
        seat: HostRole,
        consents: Consents,
        intervals: ServiceIntervals,
        start_jail: StartJail | None = None,
    ) -> None:
        self.seat = seat
        self.replica = replica = seat.replica
        self.log = log = ServiceLog(replica.add_log)
        self.allowance = DailyAllowance()
        self.readiness = Readiness(replica, consents, log, intervals)
        self.data = WorkingData(folder, replica, log)
        self.copier = DataCopier(seat, self.data, self.allowance, self._standstill, log, intervals)
        self.fetcher = CopyFetcher(replica, intervals)
        self.commands = ExecCommands(self._jail_for_command, self.copier.take, intervals)
        self._leaders = LeaderHistoryStore(replica)
        self._allowance_lease = b""
        self._scratch = folder / "jail"
        self._consents = consents
        self._intervals = intervals
        self._start_jail = start_jail
        self._run: JailRun | None = None
        self._jail_start_lock = asyncio.Lock()
        self._problem = ""
        """The last failure of this machine, until a jail has worked for a while."""
        self._failing_since: float | None = None
        self._backoff = Backoff(intervals.restart, intervals.restart_max)
        self._started_at = 0.0
        self._uncopied_reason = ""
        """Why ``/data`` has no copy, while a new version or a full disk allows no server without one."""
        self._repair_bytes = 0
        """The disk space of a jail whose ``/data`` has outgrown the usual one; normally 0."""
        self._pending_stops = 0
        """How many of the owner's stops still wait for their copy. Afterwards, the signed head holds them."""
        self._stop_order_lock = asyncio.Lock()
        """Keeps the owner's stops and releases in the order of their arrival."""
        self._released_sessions: deque[bytes] = deque(maxlen=SESSIONS_MAX)
        self._logged_hold = ""
        self._rest = LoopRest()
        replica.on_change = self._rest.wake
        self._copies: dict[bytes, asyncio.Task[str]] = {}
        self._tasks = BackgroundTasks(f"service {replica.app.name}")

    async def run(self) -> None:
        """Work until cancelled. Then stop the server, and take a last copy if the other hosts answer."""
        self._tasks.spawn(self.copier.copy_regularly())
        self._tasks.spawn(self.copier.confirm_use())
        try:
            while True:
                try:
                    await self._step()
                except Exception as error:
                    await self._recover(error)
                await self._rest.sleep(self._rest_seconds())
        finally:
            await self._finish()

    # ------------------------------------------------------------ answers

    def holds(self) -> list[ServiceHold]:
        """Return what keeps the service from serving at this moment."""
        replica = self.replica
        now = time.time()
        # A restore begins a new lease, and with it a new allowance.
        if (confirmed := replica.record.confirmed) and confirmed.head.lease != self._allowance_lease:
            self._allowance_lease = confirmed.head.lease
            self.allowance.refill()
        # The contract's `use` is in wei a day for all three seats. Only the leader works, so the shared
        # allowance is one seat's part, converted to fuel. A service's head keeps `full_at` in `start_time`.
        self.allowance.follow(replica.app.use // SEATS // replica.app.price, replica.roots.start_time, now)
        facts = HoldConditions(
            may_serve=replica.may_serve,
            is_frozen=replica.app.is_frozen,
            is_halted=self._is_halted(),
            is_spent=self.allowance.is_spent or not replica.meter.allows(),
            is_unconfirmed=self.allowance.is_overdue(now),
            refusal=self.readiness.refusal,
            copy_problem=self._uncopied_reason or self.copier.lasting_problem,
        )
        return holds_of(facts)

    def status(self) -> ServiceStatus:
        """Describe this host's part."""
        readiness = self.readiness
        phase, reason = self._phase()
        server = readiness.program.server if readiness.program else None
        left = self.data.left
        # A standby with a full disk could take no copies as the leader, so it does not count as ready.
        is_full = phase == "standby" and self.replica.store.is_full
        if is_full and not reason:
            reason = DISK_FULL
        return ServiceStatus(
            phase,
            reason[:TEXT_MAX],
            version=readiness.number,
            is_ready=readiness.is_ready and not (self._problem or is_full),
            run=self._run.id if self._run and not self._run.is_closed else b"",
            port=server.port if server else 0,
            restarts=server.restarts if server else 0,
            exit_code=server.exit_code if server else None,
            has_served=bool(server and server.has_served),
            copied_at=self.copier.copied_at if self.seat.leads else 0,
            skipped=self.copier.skipped if self.seat.leads else (),
            left_at=left.time if left else 0,
            is_slow=bool(server and server.is_slow),
            stopped_until=self.copier.halt.until,
            has_data=self.data.origin is not None,
            term=self._leaders.term,
            former_leaders=self._leaders.former,
            oversized_at=self.data.oversized_at,
            is_copy_failing=self.seat.leads and bool(self._uncopied_reason or self.copier.problem),
            copy_note=self.copier.note,
        )

    async def take_copy(self, order: TakeCopy) -> Copied:
        """Begin a copy unless it has begun, and wait a moment for it. Raises `Refusal`."""
        if order.id not in self._copies:
            if not self.seat.leads:
                raise Refusal(NOT_LEADER)
            if len(self._copies) >= COPIES_MAX:
                if (oldest := next((key for key, task in self._copies.items() if task.done()), None)) is None:
                    raise Refusal("too many copies are under way: try again later")
                del self._copies[oldest]
            self._copies[order.id] = self._tasks.spawn(self._handle_copy_order(order))
        task = self._copies[order.id]
        await asyncio.wait([task], timeout=self._intervals.poll)
        if not task.done():
            return Copied(is_done=False, note=self.copier.note)
        problem = "this host is stopping" if task.cancelled() else task.result()
        return Copied(not problem, problem)

    def _phase(self) -> tuple[Phase, str]:
        """Return the phase and the reason for `ServiceStatus`. The earlier cases hide the later ones."""
        readiness = self.readiness
        installation = readiness.installation
        problem = readiness.refusal or self._problem
        is_installing = installation is not None and installation.folders is None and not problem
        leads = self.seat.leads
        holds = self.holds() if leads else []
        if holds and not holds[0].is_brief:
            return "paused" if holds[0].action is HoldAction.PAUSE else "stopped", holds[0].reason
        if installation and is_installing:
            return "installing", installation.note or "the packages are being installed"
        if not leads:
            return "standby", problem
        server = readiness.program.server if readiness.program else None
        if server and server.is_running:
            if holds:
                return "paused", holds[0].reason
            copying = self.copier.problem and f"the last copy has failed: {self.copier.problem}"
            return "running", copying or ("" if server.port else server.reason)
        if problem or (server and server.is_failing):
            return "stopped", problem or (server.reason if server else "")
        return "starting", holds[0].reason if holds else server.reason if server else ""

    def _jail_for_command(self) -> JailRun:
        if not self.seat.leads:
            raise Refusal(NOT_LEADER)
        for hold in self.holds():
            # A command may wait for a brief hold. It also runs while copies fail, so that it can delete
            # files.
            if hold.action is not HoldAction.STOP and not hold.is_brief:
                raise Refusal(f"{hold.status} {hold.reason}")
        if self._run is None or self._run.is_closed or not self.readiness.is_current:
            raise Refusal(f"503 the service has no jail now: {self._phase()[1]}")
        return self._run

    async def _handle_copy_order(self, order: TakeCopy) -> str:
        if not order.stop_seconds:
            return await self.copier.take()
        if order.stop_seconds == RELEASE:
            self._released_sessions.append(order.session)
            async with self._stop_order_lock:
                return await self.copier.release()
        # A stop can arrive after the release that should have followed it, and nobody would then end it.
        if order.session and order.session in self._released_sessions:
            return "the command has ended its stop already"
        return await self._halt_and_copy(order.stop_seconds)

    async def _halt_and_copy(self, stop_seconds: int) -> str:
        """Close the jail, and confirm a last copy with the stop. A failure keeps an earlier stop."""
        # This adds a hold, so the supervisor's loop closes the jail and opens no other.
        self._pending_stops += 1
        self._rest.wake()
        try:
            async with self._stop_order_lock:
                async with asyncio.timeout(self._intervals.copy_failure):
                    while self._run is not None or self._jail_start_lock.locked():
                        await asyncio.sleep(self._intervals.tick)
                return await self.copier.stop(stop_seconds)
        except TimeoutError:
            return "the server has not stopped in time"
        finally:
            self._pending_stops -= 1
            self._rest.wake()

    def _is_halted(self) -> bool:
        return self._pending_stops > 0 or self.copier.halt.until > 0

    # ------------------------------------------------------------ steps

    async def _step(self) -> None:
        """Read the newest head and version, and take one step as the leader or as a standby."""
        readiness = self.readiness
        await self._leaders.follow()
        await self.copier.halt.load()
        self.holds()  # It also brings the allowance up to date, on a standby too.
        # A jail belongs to one version and one leader. Before an update, its server may save its data. After
        # a takeover, it is killed at once, because another server may already run.
        if self._run and not (self.seat.leads and readiness.is_current):
            await self._close_jail(is_gentle=self.seat.leads)
        if not readiness.is_current:
            await readiness.load()
            self._uncopied_reason = ""
        await readiness.review(leads=self.seat.leads, has_jail=self._run is not None)
        if self.seat.leads:
            await self._lead()
            await self._consider_stepping_down()
        else:
            await self._stand_by()
        await self.data.tidy()

    def _rest_seconds(self) -> float:
        """Return the time until the next step. A change of the replica or an owner's stop ends it early."""
        intervals = self._intervals
        if not self.seat.leads:
            return intervals.standby_rest if self.readiness.is_ready else intervals.rest
        program = self.readiness.program
        is_steady = self._logged_hold or (program and program.server.port)
        return intervals.rest if is_steady else intervals.tick

    async def _stand_by(self) -> None:
        await self._close_jail(is_gentle=False)
        self._uncopied_reason = ""
        self._failing_since = None
        if self.readiness.program:
            self.readiness.program.schedules.skip()
        origin = self.data.origin
        # A node that is still syncing keeps its folder, because it may turn out to be the leader.
        if origin and (self.seat.is_deposed or origin.lease != self.replica.record.term.lease):
            async with self.data.lock:
                await self.data.set_aside()
        self._problem = ""

    async def _lead(self) -> None:
        """Take the leader's next step: close, open or replace the jail, or attend to the server in it."""
        program = self.readiness.program
        holds = self.holds()
        actions = {hold.action for hold in holds}
        self._log_hold(next((hold.reason for hold in holds if not hold.is_brief), ""))
        if program is None or HoldAction.CLOSE in actions or not self.readiness.is_ready:
            if self._run is not None:
                await self._close_jail(is_gentle=True)
                self.copier.hurry()
        elif self._run is None:
            # An unconfirmed head may hold a later copy or a stop, so the data cannot be judged before it.
            if HoldAction.PAUSE not in actions and self.seat.is_settled and await self._arrange_data():
                await self._open_jail(program)
        elif self._run.is_closed:
            await self._handle_jail_end(self._run, program)
        # The jail was opened only for repairs, and a copy has now succeeded. The next one gets a server.
        elif self._uncopied_reason and not (self.copier.problem or self.commands.is_busy):
            await self._close_jail(is_gentle=False)
        elif HoldAction.STOP in actions:
            await self._stop_processes(program)
        elif not actions:
            await program.server.tend(self._run)
            await program.schedules.tend(self._run)
            if program.server.port or loop_time() > self._started_at + self._intervals.restart_max:
                self._problem = ""

    async def _arrange_data(self) -> bool:
        """Make ``/data`` continue the confirmed state. Return whether a jail may open on it."""
        data = self.data
        fit = data.fit
        # A new version's layout replaces the folder, so the old server's last writes must be confirmed first.
        # After the disk limit has ended a jail, a copy shows whether the data is small enough again.
        needs_copy = fit is DataFit.OUTDATED or (fit is DataFit.CURRENT and self._repair_bytes)
        if needs_copy and (problem := await self.copier.take()):
            # The owner needs a jail to delete files, but no server runs on them.
            self._uncopied_reason = problem
            return data.fit is fit
        self._uncopied_reason = ""
        self._repair_bytes = 0
        if fit is not DataFit.CURRENT:
            async with data.lock:
                # The wait for the lock may have outlasted a takeover or a new head.
                if not (self.seat.leads and self.seat.is_settled and data.fit is fit):
                    return False
                if fit is DataFit.FOREIGN:
                    await data.set_aside()
                await data.lay_out()
            self.copier.begin()
        elif not self.copier.copied_at:
            self.copier.hurry()
        return data.fit is DataFit.CURRENT

    async def _open_jail(self, program: LoadedServiceVersion) -> None:
        machine = self._consents.machine
        installation = self.readiness.installation
        assert machine is not None
        assert installation is not None
        async with self._jail_start_lock:
            # An update, a pause or a stop may have arrived during the layout.
            if not (self.readiness.is_current and self._may_run()) or self._is_halted():
                return
            if not self.copier.halt.is_current:
                return
            fence = ConnectionFence(self.replica, self.readiness, self._may_run)
            jail = await (self._start_jail or ServerJail.start)(
                self._scratch,
                self.data.path,
                machine.view,
                program.settings,
                program.variables,
                installation.folders or (),
                # Visitors wait for a server, so it goes before the miner's jobs.
                niceness=machine.settings.niceness // 2,
                storage_bytes=max(machine.settings.storage_bytes, self._repair_bytes),
                access=OutsideAccess(
                    program.settings.destinations, machine.settings.connections, fence.is_open
                ),
            )
            # With `renew` as its condition, the jail never starts or wakes before its connections work.
            self._run = JailRun(jail, fence.renew, self._charge, self._intervals)
            if program.settings.destinations:
                log = ConnectionLog(self.replica.app, self.log)
                self._tasks.spawn(attend_connections(self._run, fence, log, self._intervals))
            self._started_at = loop_time()

    async def _handle_jail_end(self, run: JailRun, program: LoadedServiceVersion) -> None:
        """Deal with a jail that has ended by itself. A limit is the service's fault, not the machine's."""
        await self._close_jail(is_gentle=False)
        if isinstance(run.failure, LimitReached):
            program.server.note_end(KILLED, f"the service was killed, because {run.failure.reason}")
            # The data exceeds the disk limit. The next jail gets more room, so that the owner can delete
            # files.
            if run.failure.status == Status.OUTPUT_LIMIT and not self._repair_bytes:
                self._repair_bytes = await asyncio.to_thread(disk_bytes, [self.data.path]) + REPAIR_BYTES
        elif run.failure is not None:
            raise run.failure

    async def _stop_processes(self, program: LoadedServiceVersion) -> None:
        await asyncio.gather(program.server.stop(), program.schedules.stop())

    async def _close_jail(self, *, is_gentle: bool) -> None:
        """End the jail. If that `is_gentle`, its processes first get time to finish and to send."""
        run = self._run
        if run is None:
            return
        program = self.readiness.program
        assert program is not None
        try:
            if is_gentle:
                with suppress(MachineFailure):
                    await self._stop_processes(program)
                    await run.jail.flush()
        finally:
            await run.close()
        self._run = None
        await self._stop_processes(program)

    @asynccontextmanager
    async def _standstill(self) -> AsyncIterator[None]:
        """Let no process run during the block. The lock also keeps a new jail from opening."""
        async with self._jail_start_lock:
            if self._run is None:
                yield
            else:
                async with self._run.standstill():
                    yield

    def _may_run(self) -> bool:
        return all(hold.action is not HoldAction.PAUSE for hold in self.holds())

    def _charge(self, fuel: int) -> None:
        self.replica.meter.charge(fuel)
        self.allowance.charge(fuel, time.time())
        self.copier.note_charge()

    def _log_hold(self, reason: str) -> None:
        if reason and reason not in (self._logged_hold, self.readiness.refusal):
            self.log.remark(reason)
        self._logged_hold = reason

    # ------------------------------------------------------------ failures

    async def _recover(self, error: Exception) -> None:
        """Report a failure, end the jail, and pause before the next attempt."""
        run = self._run
        # The service has exceeded a limit. That is not the machine's failure, and the next step handles it.
        if run and run.is_closed and not run.is_stuck and isinstance(run.failure, LimitReached):
            return
        is_known = isinstance(error, _KNOWN_ERRORS)
        problem = f"the host has failed: {error if is_known else repr(error)}"[:TEXT_MAX]
        if problem != self._problem:
            self.log.remark(problem)
            _log.warning("service_failed", app=self.replica.app.name, reason=problem, exc_info=not is_known)
        self._problem = problem
        self._backoff.delay(loop_time())
        try:
            # A jail with a process that outlives SIGKILL closes only after its death.
            with suppress(MachineFailure):
                await self._close_jail(is_gentle=False)
            await self._consider_stepping_down()
        except Exception:
            _log.exception("service_not_recovered", app=self.replica.app.name)
        await asyncio.sleep(self._backoff.pause)

    async def _consider_stepping_down(self) -> None:
        """Give up the lead if this machine has long been unable to run the service, and another host can.

        The members replace only a leader that fails hosting's rules, and those see no jail. A leader that
        cannot run the server must therefore fall silent of its own accord.
        """
        if not (self.seat.leads and (self.readiness.refusal or self._problem or self.copier.lacks_room)):
            self._failing_since = None
            return
        self._failing_since = self._failing_since or loop_time()
        is_running = self._run is not None and not self._run.is_closed and not self.copier.lacks_room
        if is_running or loop_time() < self._failing_since + self._intervals.step_down:
            return
        # The next look comes after half the wait.
        self._failing_since = loop_time() - self._intervals.step_down / 2
        others = self.seat.others
        # Replacing the leader takes both other members. With fewer, silence would only stop the service.
        if len(others) < SEATS - 1 or not self.replica.may_serve:
            return
        for host in others:
            with suppress(TransportError, MalformedAppMessage):
                status = await self.seat.ask(host, GetService(), ServiceStatus)
                if status.is_ready and status.version >= self.readiness.number:
                    await self._step_down()
                    return

    async def _step_down(self) -> None:
        if not self.copier.lacks_room:
            await self._take_last_copy(self._intervals.copy_failure)
        elif not await self._hand_over_from_full_disk():
            return
        self.log.remark("this host steps down, because another can run the service")
        self.replica.step_down()
        # Until the promises have run out, the next step would start a server whose writes are not copied.
        with suppress(TimeoutError):
            async with asyncio.timeout(self._intervals.last_copy):
                while self.replica.may_serve:
                    await asyncio.sleep(self._intervals.tick)

    async def _hand_over_from_full_disk(self) -> bool:
        """Stop the server, and return whether two other members have all its data.

        This host's server works, so a takeover must lose nothing. One copy fits into the node's reserve.
        """
        await self._close_jail(is_gentle=True)
        with suppress(TimeoutError):
            async with asyncio.timeout(self._intervals.step_down):
                return not await self.copier.take(uses_reserve=True) and len(self.seat.others) == SEATS - 1
        return False

    async def _take_last_copy(self, seconds: float) -> bool:
        """Return whether a copy succeeds in time, and while a promise shows that the other hosts answer."""

        async def while_heard() -> str:
            while self.replica.may_serve:
                await asyncio.sleep(self._intervals.tick)
            return NOT_CONFIRMED

        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                return not await race(self.copier.take(), while_heard())
        return False

    async def _close_and_copy(self) -> bool:
        await self._close_jail(is_gentle=self.replica.may_serve)
        await self._tasks.stop()
        await self.commands.close()
        return self.replica.may_serve and await self._take_last_copy(self._intervals.last_copy)

    async def _finish(self) -> None:
        try:
            if self.data.origin and self.seat.leads:
                await take_leave(self.seat, self._close_and_copy(), self._intervals)
            else:
                await self._close_jail(is_gentle=False)
        finally:
            await self._tasks.stop()
            await self.commands.close()
            await self.fetcher.close()
            await self.readiness.release()
            self.log.flush()
