"""Copies of ``/data``: the leader takes and proposes them, and the other members fetch them beforehand."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Final

import structlog

from noria.hosting.heads import Write
from noria.hosting.host.replica import RUN_ERRORS, Replica
from noria.hosting.host.server import WRITE_SECONDS
from noria.hosting.messages import MalformedAppMessage
from noria.hosting.snapshots import Snapshot
from noria.network.errors import TransportError
from noria.primitives.concurrency.background import loop_time, race, stop_tasks
from noria.primitives.errors import Error
from noria.primitives.types import Address, Hash32
from noria.services.host.allowance import Allowance
from noria.services.host.decisions import Fit
from noria.services.host.intervals import Intervals
from noria.services.host.log import ServiceLog
from noria.services.host.seat import Seat
from noria.services.host.working import WorkingData
from noria.services.jail.data import DataTooLarge
from noria.services.messages import Copied, Prepare
from noria.work.units.ids import BlobId

SKIPPED_MAX: Final = 8
TEXT_MAX: Final = 1_000
DEPOSED: Final = "this host no longer leads"
REPLACED: Final = "the service's data has been replaced"

_log = structlog.get_logger(__name__)


class CopyFailed(Error):
    """The other hosts have not confirmed a copy."""


class Copier:
    """The leader's side. No process runs in a block of `standstill`.

    Attributes
    ----------
    copied_at, skipped
        As in `ServiceStatus`.
    problem
        Why the last copy has failed, or what the present one waits for.
    """

    def __init__(
        self,
        seat: Seat,
        data: WorkingData,
        allowance: Allowance,
        standstill: Callable[[], AbstractAsyncContextManager[None]],
        log: ServiceLog,
        intervals: Intervals,
    ) -> None:
        self.copied_at = 0
        self.skipped: tuple[str, ...] = ()
        self.problem = ""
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
        self._behind_since = None
        self._due = loop_time() + self._intervals.copy

    def hurry(self) -> None:
        """Take the next regular copy now."""
        self._due = 0

    async def copy_regularly(self) -> None:
        """Work until cancelled."""
        while True:
            await asyncio.sleep(self._intervals.tick)
            if loop_time() >= self._due and self._seat.leads:
                await self.take()

    async def confirm_use(self) -> None:
        """Until cancelled, tell the other hosts how much is spent. This waits for no upload of files."""
        while True:
            await asyncio.sleep(self._intervals.tick)
            if self._replica.may_serve and self._seat.leads and self._allowance.is_due(time.time()):
                async with self._proposing:
                    is_confirmed = await self._propose(self._replica.roots.state)
                await asyncio.sleep(0 if is_confirmed else self._intervals.restart)

    async def take(self) -> str:
        """Confirm a copy that begins now. Return the problem, or nothing."""
        async with self._data.lock:
            self._due = loop_time() + self._intervals.copy
            if self._data.origin is None:
                return "" if self._seat.leads else DEPOSED
            began = int(time.time())
            before = self.problem
            self._behind_since = self._behind_since or loop_time()
            try:
                await self._copy()
            except Exception as error:
                is_named = isinstance(error, CopyFailed | DataTooLarge)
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

    async def _copy(self) -> None:
        self._check()
        async with self._standstill():
            found = await self._data.scan()
        skipped = tuple(ascii(path)[1:-1][:TEXT_MAX] for path in found.skipped[:SKIPPED_MAX])
        if skipped and skipped != self.skipped:
            self._log.remark(f"only plain files and folders are copied, and not: {', '.join(skipped)}")
        self.skipped = skipped
        state = found.state.id
        origin = self._data.origin
        # An earlier copy that is still under way could replace an equal state.
        if origin and origin.states == (state,) == (self._replica.roots.state,):
            return
        if await asyncio.to_thread(lambda: self._replica.store.is_full):
            raise CopyFailed("the running host's disk is too full")
        await self._data.save(found)
        del found
        try:
            async with asyncio.timeout(self._intervals.copy_failure):
                await race(self._confirm(state), self._keep_checking())
        except TimeoutError:
            raise CopyFailed(self.problem or "the other hosts have not confirmed it in time") from None
        await self._data.note_confirmed(state)
        self._replica.content.unpin(state)

    def _check(self) -> None:
        if not self._seat.leads:
            raise CopyFailed(DEPOSED)
        if self._seat.is_settled and self._data.fit is Fit.FOREIGN:
            raise CopyFailed(REPLACED)

    async def _keep_checking(self) -> None:
        while True:
            self._check()
            await asyncio.sleep(self._intervals.tick)

    async def _confirm(self, state: Hash32) -> None:
        """Propose once all members have the chunks. A member that signs late would be dropped."""
        await self._data.note_proposed(state)
        while True:
            others = self._seat.others
            if all(await asyncio.gather(*(self._prepare(host, state) for host in others))):
                async with self._proposing:
                    self._check()
                    is_ready = self._seat.is_settled and others == self._seat.others
                    if is_ready and await self._propose(state):
                        return
            await asyncio.sleep(self._intervals.check)

    async def _prepare(self, host: Address, state: Hash32) -> bool:
        try:
            answer = await self._seat.ask(host, Prepare(state), Copied)
        except (TransportError, MalformedAppMessage) as error:
            answer = Copied(is_done=False, problem=str(error))
        if answer.problem:
            self.problem = f"the host 0x{host.hex()} has not taken it: {ascii(answer.problem)[:300]}"
        return answer.is_done

    async def _propose(self, state: Hash32) -> bool:
        replica = self._replica
        roots = replica.roots
        now = time.time()
        full_at = self._allowance.proposal(now)
        snapshot = Snapshot(replica.record.term.hash, roots.state, state, full_at, roots.update)
        write = Write(int(now), secrets.token_bytes(16), snapshot.signed(self._seat.key))
        try:
            async with asyncio.timeout(WRITE_SECONDS):
                certificate = (await replica.write(write, None)).certificate
                if certificate is None or certificate.head.refusal:
                    return False
                # The answer can come before the replica shows the head.
                while (shown := replica.record.confirmed) and shown.head.counter < certificate.head.counter:
                    await asyncio.sleep(self._intervals.tick)
        except TimeoutError:
            return False
        return True


class Fetcher:
    """A follower's side. It fetches one state at a time, and keeps it until the next."""

    def __init__(self, replica: Replica, intervals: Intervals) -> None:
        self._content = replica.content
        self._intervals = intervals
        self._state: BlobId | None = None
        self._task: asyncio.Task[str] | None = None

    async def prepare(self, state: BlobId) -> Copied:
        """Begin or continue to fetch a state, and wait a moment for it."""
        task = self._task
        if task is None or state != self._state:
            if task is not None:
                task.cancel()
            if self._state is not None:
                self._content.unpin(self._state)
            self._state = state
            self._content.pin(state)
            task = self._task = asyncio.create_task(self._fetch(state))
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
            await self._content.fetch(state)
        except RUN_ERRORS as error:
            return f"{type(error).__name__}: {error}"[:TEXT_MAX]
        return ""
