"""Copies of ``/data``: the leader takes and proposes them, and the other members fetch them beforehand."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from typing import Final

import structlog

from noria.hosting.heads import SEATS, Head, Write
from noria.hosting.host.replica import RUN_ERRORS, Replica
from noria.hosting.host.server import WRITE_SECONDS
from noria.hosting.messages import MalformedAppMessage
from noria.hosting.services.host.allowance import DailyAllowance
from noria.hosting.services.host.decisions import DataFit, may_propose
from noria.hosting.services.host.intervals import ServiceIntervals
from noria.hosting.services.host.log import ServiceLog
from noria.hosting.services.host.rest import DataActivity, LoopRest
from noria.hosting.services.host.seat import ASK_SECONDS, HostRole
from noria.hosting.services.host.working import WorkingData
from noria.hosting.services.jail.data import DataScan, ServiceDataTooLarge
from noria.hosting.services.messages import Copied, Prepare
from noria.hosting.snapshots import ServiceSnapshot
from noria.hosting.stops import stop_in, with_stop
from noria.network.config import FLOOR_BYTES_PER_SECOND
from noria.network.errors import TransportError
from noria.network.pacing import RateCaption, progress_limit
from noria.primitives.concurrency.background import loop_time, race, stop_tasks
from noria.primitives.errors import Error
from noria.primitives.types import Address, Hash32
from noria.work.files.manifest import Folder
from noria.work.units.ids import BlobId

SKIPPED_MAX: Final = 8
TEXT_MAX: Final = 1_000
UNASKED_SECONDS: Final = 2 * ASK_SECONDS
"""A leader that has not repeated its `Prepare` for so long has gone on without this follower."""
DEPOSED: Final = "this host no longer leads"
REPLACED: Final = "the service's data has been replaced"
NOT_CONFIRMED: Final = "the other hosts have not confirmed it in time"
UPDATED: Final = "another command has installed a version, which ends a stop"

_log = structlog.get_logger(__name__)


class CopyFailed(Error):
    """The other hosts have not confirmed a copy."""


class DataCopier:
    """The leader's side of a copy: it scans ``/data``, and has the result confirmed as the next head.

    `standstill` gives a block during which none of the jail's processes runs. The methods that take a copy
    return why it has failed, or an empty string.

    Attributes
    ----------
    copied_at, skipped
        As in `ServiceStatus`.
    problem
        Why the last copy has failed, or what the present one waits for.
    note
        The bytes and the rate of a long copy while it lasts.
    lacks_room
        Whether this host's own disk was too full for the last copy.
    halt
        The owner's stop. Copies carry it from one head to the next.
    """

    def __init__(
        self,
        seat: HostRole,
        data: WorkingData,
        allowance: DailyAllowance,
        standstill: Callable[[], AbstractAsyncContextManager[None]],
        log: ServiceLog,
        intervals: ServiceIntervals,
    ) -> None:
        self.copied_at = 0
        self.note = ""
        self.skipped: tuple[str, ...] = ()
        self.problem = ""
        self.lacks_room = False
        self.halt = OwnerStopTracker(seat.replica)
        self.activity = DataActivity(data.path)
        self._copy_rest = LoopRest()
        self._use_rest = LoopRest()
        self._seat = seat
        self._replica = seat.replica
        self._data = data
        self._allowance = allowance
        self._standstill = standstill
        self._log = log
        self._intervals = intervals
        self._behind_since: float | None = None
        self._due = loop_time() + intervals.copy
        self._proposing = asyncio.Lock()
        self._is_unanswered = False
        """Whether the last snapshot may still wait in the leader's queue, which keeps their order."""
        self._next_result: asyncio.Future[str] | None = None
        """The result of the next copy to begin, if a response waits for it."""

    @property
    def lasting_problem(self) -> str:
        """Why no copy has succeeded for too long; normally empty."""
        since = self._behind_since
        if since is None or loop_time() - since < self._intervals.copy_failure:
            return ""
        return self.problem or "the copy takes too long"

    def begin(self) -> None:
        """Note that ``/data`` has just been laid out from the confirmed state."""
        self.copied_at = int(time.time())
        self.skipped = ()
        self.problem = ""
        self.lacks_room = False
        self._behind_since = None
        self._due = loop_time() + self._intervals.copy

    def hurry(self) -> None:
        """Take the next regular copy now."""
        self._due = 0
        self.activity.note_use()
        self._copy_rest.wake()

    async def await_copy(self) -> str:
        """Wait until all that ``/data`` holds now is confirmed. Return the problem, or nothing.

        Callers share one copy, which goes on if they leave. A scan that finds no change asks no other host.
        """
        if (result := self._next_result) is None:
            result = self._next_result = asyncio.get_running_loop().create_future()
        self.hurry()
        await asyncio.wait([result], timeout=self._intervals.response)
        return result.result() if result.done() else NOT_CONFIRMED

    def note_charge(self) -> None:
        """Have the use confirmed at once if enough has accumulated."""
        if self._allowance.is_due(time.time()):
            self._use_rest.wake()

    async def copy_regularly(self) -> None:
        """Work until cancelled."""
        while True:
            pause = self._due - loop_time() if self._seat.leads else self._intervals.standby_rest
            await self._copy_rest.sleep(max(pause, self._intervals.tick))
            if loop_time() < self._due or not self._seat.leads:
                continue
            if await self.activity.needs_scan() or self._behind_since is not None:
                await self.take()
            else:
                self._due = loop_time() + self._intervals.copy

    async def confirm_use(self) -> None:
        """Until cancelled, tell the other hosts how much is spent. This waits for no upload of files."""
        while True:
            is_due = self._seat.leads and self._allowance.is_due(time.time())
            await self._use_rest.sleep(self._intervals.tick if is_due else self._intervals.standby_rest)
            if self._replica.may_serve and self._seat.leads and self._allowance.is_due(time.time()):
                async with self._proposing:
                    is_confirmed = await self._propose(self._replica.roots.state)
                await asyncio.sleep(0 if is_confirmed else self._intervals.restart)

    async def stop(self, seconds: int) -> str:
        """Confirm a last copy with a stop, while no jail is open. Return the problem, or nothing."""
        began = loop_time()
        problem = await self.take(seconds, uses_reserve=True)
        # A stop's end is fixed before its copy, so a long copy uses up the time that the owner relies on.
        if not problem and loop_time() - began > seconds / 2:
            problem = await self.take(seconds, uses_reserve=True)
        await self.halt.load()
        return problem or ("" if self.halt.until else UPDATED)

    async def release(self) -> str:
        """End the stop without reading ``/data``, whose copies may fail. Return the problem, or nothing."""
        async with self._data.lock:
            await self.halt.load()
            # An unanswered or unconfirmed snapshot may still bring a stop, so a head without one must follow
            # it.
            if not (self.halt.until or self._is_unanswered) and self._seat.is_settled:
                return ""
            problem = await self._reconfirm_state(0)
            await self.halt.load()
            return problem

    async def take(self, stop_seconds: int = 0, *, uses_reserve: bool = False) -> str:
        """Confirm a copy that begins now. Return the problem, or nothing.

        The copy keeps a stop that is in force, and `stop_seconds` begin or renew one. If it `uses_reserve`,
        it may take from the disk space that hosting leaves to the node.
        """
        async with self._data.lock:
            self._due = loop_time() + self._intervals.copy
            # A later caller may have written after the scan, and so waits for the copy after this one.
            result, self._next_result = self._next_result, None
            problem = NOT_CONFIRMED
            try:
                problem = await self._take(stop_seconds, uses_reserve=uses_reserve)
            finally:
                if result is not None:
                    result.set_result(problem)
            return problem

    async def _take(self, stop_seconds: int, *, uses_reserve: bool) -> str:
        if self._data.origin is None:
            if not self._seat.leads:
                return DEPOSED
            # No server has run here, as after a takeover during a stop, so the last copy is confirmed.
            return await self._reconfirm_state(await self._stop_time(stop_seconds)) if stop_seconds else ""
        began = int(time.time())
        before = self.problem
        self._behind_since = self._behind_since or loop_time()
        try:
            await self._copy(stop_seconds, uses_reserve=uses_reserve)
        except Exception as error:
            is_named = isinstance(error, CopyFailed | ServiceDataTooLarge)
            self.problem = (str(error) if is_named else repr(error))[:TEXT_MAX]
            if self.problem != before:
                self._log.remark(f"a copy of the data has failed: {self.problem}")
                is_known = is_named or isinstance(error, RUN_ERRORS)
                _log.warning("service_copy_failed", reason=self.problem, exc_info=not is_known)
        else:
            self.copied_at = began
            self.problem = ""
            self._behind_since = None
        return self.problem

    async def _copy(self, stop_seconds: int, *, uses_reserve: bool) -> None:
        self._check()
        found = await self._data.scan_changes(self._standstill)
        skipped = tuple(ascii(path)[1:-1][:TEXT_MAX] for path in found.skipped[:SKIPPED_MAX])
        if skipped and skipped != self.skipped:
            self._log.remark(f"a copy leaves out {', '.join(skipped)}")
        self.skipped = skipped
        found = replace(found, state=await self._with_stop(found.state, await self._stop_time(stop_seconds)))
        state = found.state.id
        origin = self._data.origin
        # Unchanged data needs no new head, unless an earlier copy is still under way and could replace it.
        if origin and origin.states == (state,) == (self._replica.roots.state,):
            self.lacks_room = False
            return
        self.lacks_room = await asyncio.to_thread(lambda: self._replica.store.is_full)
        if self.lacks_room and not uses_reserve:
            raise CopyFailed("the running host's disk is too full")
        await self._data.save(found)
        # The new chunks are in the store now, and need not stay in memory during the confirmation.
        del found
        # This is recorded before the proposal. After a crash, the host could otherwise find its own copy
        # confirmed, and take ``/data`` for the remains of another history.
        await self._data.note_proposed(state)
        await self._publish(state, self._check)
        await self._data.note_confirmed(state)

    async def _stop_time(self, seconds: int) -> int:
        """Return when the stop of the next copy ends, or 0 for none.

        Each renewal is a new state, which all members must store. So a stop is renewed
        only when less than half of the time is left.
        """
        await self.halt.load()
        entry = self._replica.record.entry
        now = max(int(time.time()), entry.head.time if entry else 0)
        return now + seconds if seconds and self.halt.until < now + seconds // 2 else self.halt.until

    async def _with_stop(self, state: Folder, until: int) -> Folder:
        return await asyncio.to_thread(with_stop, state, self._replica.roots.update, until)

    async def _reconfirm_state(self, until: int) -> str:
        """Propose the confirmed files again, with a stop until this time. Return the problem, or nothing."""
        data = self._data
        replica = self._replica
        try:
            async with asyncio.timeout(self._intervals.copy_failure):
                while self._seat.leads and not self._seat.is_settled:
                    await asyncio.sleep(self._intervals.tick)
            base = replica.roots.state
            is_origin = data.fit in (DataFit.CURRENT, DataFit.OUTDATED)
            state = await self._with_stop((await replica.content.load(replica.roots)).state, until)

            def check() -> None:
                if not self._seat.leads:
                    raise CopyFailed(DEPOSED)
                if replica.roots.state not in (base, state.id):
                    raise CopyFailed("another copy has come first")

            check()
            await data.save(DataScan(state, {}, []))
            if is_origin:
                await data.note_proposed(state.id)
            await self._publish(state.id, check)
            if is_origin:
                await data.note_confirmed(state.id)
        except TimeoutError:
            return NOT_CONFIRMED
        except (CopyFailed, *RUN_ERRORS) as error:
            return str(error)[:TEXT_MAX] or repr(error)
        return ""

    async def _publish(self, state: BlobId, check: Callable[[], None]) -> None:
        """Make a stored state the confirmed one, or raise `CopyFailed`. `check` raises it to give up.

        Its time limit measures the followers' silence.
        """

        async def keep_checking() -> None:
            while True:
                check()
                await asyncio.sleep(self._intervals.tick)

        given = Counter[BlobId]()
        caption = RateCaption("copying the data to the other hosts")

        def on_give(chunks: Mapping[BlobId, bytes]) -> None:
            given.update(chunks.keys())
            # Each follower needs a chunk once. Further requests do not count as progress.
            new_bytes = sum(len(data) for chunk, data in chunks.items() if given[chunk] < SEATS)
            earn(new_bytes / FLOOR_BYTES_PER_SECOND)
            if new_bytes and caption.add(new_bytes):
                self.note = caption.text

        try:
            async with progress_limit(self._intervals.copy_failure) as earn:
                self._replica.content.on_give = on_give
                await race(self._confirm(state, check), keep_checking())
        except TimeoutError as error:
            raise CopyFailed(self.problem or NOT_CONFIRMED) from error
        finally:
            self._replica.content.on_give = None
            self.note = ""
        self._replica.content.unpin(state)

    def _check(self) -> None:
        if not self._seat.leads:
            raise CopyFailed(DEPOSED)
        if self._seat.is_settled and self._data.fit is DataFit.FOREIGN:
            raise CopyFailed(REPLACED)

    async def _confirm(self, state: Hash32, check: Callable[[], None]) -> None:
        """Let the members fetch the chunks, and propose the state when `may_propose` allows it."""
        began = loop_time()
        failed_at = None
        while True:
            others = self._seat.others
            answers = await asyncio.gather(*(self._prepare(host, state) for host in others))
            now = loop_time()
            if failed_at is None and any(each.problem for each in answers):
                failed_at = now
            if may_propose(answers, now - began, now - (failed_at or now), self._intervals):
                async with self._proposing:
                    check()
                    # A member that has joined meanwhile has not been asked to fetch the chunks.
                    is_ready = self._seat.is_settled and others == self._seat.others
                    if is_ready and await self._propose(state):
                        return
            await asyncio.sleep(self._intervals.check)

    async def _prepare(self, host: Address, state: Hash32) -> Copied:
        try:
            answer = await self._seat.ask(host, Prepare(state), Copied)
        except (TransportError, MalformedAppMessage) as error:
            answer = Copied(is_done=False, problem=str(error))
        if answer.problem:
            self.problem = f"the host 0x{host.hex()} has not taken it: {ascii(answer.problem)[:300]}"
        return answer

    async def _propose(self, state: Hash32) -> bool:
        """Submit a snapshot of a state, and return whether the members have confirmed it."""
        replica = self._replica
        roots = replica.roots
        now = time.time()
        full_at = self._allowance.proposal(now)
        snapshot = ServiceSnapshot(replica.record.term.hash, roots.state, state, full_at, roots.update)
        write = Write(int(now), secrets.token_bytes(16), snapshot.signed(self._seat.key))
        self._is_unanswered = True
        try:
            async with asyncio.timeout(WRITE_SECONDS):
                certificate = (await replica.write(write, None)).certificate
                self._is_unanswered = certificate is None
                if certificate is None or certificate.head.refusal:
                    return False
                # The answer can come before the replica shows the head.
                while (shown := replica.record.confirmed) and shown.head.counter < certificate.head.counter:
                    await asyncio.sleep(self._intervals.tick)
        except TimeoutError:
            return False
        return True


class CopyFetcher:
    """A follower's side of a copy: it downloads a state's chunks before the leader proposes that state.

    It fetches one state at a time, and keeps it in the store until the leader names the next.
    """

    def __init__(self, replica: Replica, intervals: ServiceIntervals) -> None:
        self._replica = replica
        self._content = replica.content
        self._intervals = intervals
        self._state: BlobId | None = None
        self._task: asyncio.Task[str] | None = None
        self._expiry: asyncio.TimerHandle | None = None

    async def prepare(self, state: BlobId) -> Copied:
        """Begin or continue to fetch a state, and wait a moment for it."""
        task = self._task
        if task is None or task.cancelled() or state != self._state:
            if task is not None:
                task.cancel()
            if self._state is not None:
                self._content.unpin(self._state)
            self._state = state
            self._content.pin(state)
            task = self._task = asyncio.create_task(self._fetch(state))
        # After the proposal, the replica fetches the same chunks, and each would cross the line twice.
        if self._expiry is not None:
            self._expiry.cancel()
        self._expiry = asyncio.get_running_loop().call_later(UNASKED_SECONDS, task.cancel)
        await asyncio.wait([task], timeout=self._intervals.poll)
        if not task.done() or task.cancelled():
            return Copied(is_done=False)
        if task is self._task:
            self._task = None
        return Copied(not task.result(), task.result())

    async def close(self) -> None:
        """Stop fetching."""
        await stop_tasks([self._task] if self._task else [])

    async def _fetch(self, state: BlobId) -> str:
        try:
            await self._content.fetch(state, BlobId(self._replica.roots.state))
        except RUN_ERRORS as error:
            return f"{type(error).__name__}: {error}"[:TEXT_MAX]
        return ""


class OwnerStopTracker:
    """Tracks whether the owner has stopped the server, according to the newest head that this host signed.

    That head counts even before its confirmation. After a restart, the stored confirmation can be older than
    one that the owner has seen.

    Attributes
    ----------
    until
        The Unix time at which the stop ends, or 0 if none was in force at the last `load`.
    """

    def __init__(self, replica: Replica) -> None:
        self.until = 0
        self._replica = replica
        self._loaded: Head | None = None

    @property
    def is_current(self) -> bool:
        """Whether `until` is that of the newest head. Otherwise no jail may open."""
        return self._loaded == self._newest

    async def load(self) -> None:
        """Read the newest head."""
        while (head := self._newest) != self._loaded:
            until = await asyncio.to_thread(self._read, head) if head and head.roots.update else 0
            # A newer head may have arrived during the read, and the loop then reads that one.
            if head == self._newest:
                self.until = until
                self._loaded = head

    @property
    def _newest(self) -> Head | None:
        entry = self._replica.record.entry
        return entry.head if entry else None

    def _read(self, head: Head) -> int:
        stop = stop_in(head, self._replica.store.folder(BlobId(head.roots.state)))
        return stop.until if stop else 0
