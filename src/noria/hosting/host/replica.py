"""Drives the rules of one application's member: its clock, disk, runs, notes and transactions."""

from __future__ import annotations

import asyncio
import math
import secrets
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from itertools import count
from typing import Final, NoReturn

import structlog

from noria._core import MachineFailure
from noria.hosting import machine
from noria.hosting.advice import LoggedWarnings
from noria.hosting.heads import Certificate, Change, Roots, Write
from noria.hosting.host import events
from noria.hosting.host.content import ChunksMissing, Content, folders_of
from noria.hosting.host.courier import NoteCourier
from noria.hosting.host.events import Finished, Reply, Run, Seats, Serve
from noria.hosting.host.large_writes import LargeWrites
from noria.hosting.host.meter import Meter
from noria.hosting.host.records import load_record
from noria.hosting.host.rescues import RescueFolder
from noria.hosting.host.rules import Member
from noria.hosting.host.shares import WorkerShares
from noria.hosting.host.store import LOG_ENTRY_BYTES_MAX, OLD_CHUNK_SECONDS, STORAGE_ERRORS, AppStore
from noria.hosting.host.warm_ups import WarmUps
from noria.hosting.hub import calls
from noria.hosting.hub.views import App
from noria.hosting.links import HostNotReached, Links
from noria.hosting.messages import (
    Body,
    Call,
    GetStatus,
    MalformedAppMessage,
    Status,
    decode,
    encode,
)
from noria.hosting.runner import Runner
from noria.hosting.snapshots import ServiceSnapshot
from noria.hosting.start_ups import FAILED_LOG_BYTES, START_SECONDS, TOO_SLOW
from noria.hosting.state import state_of
from noria.hosting.version import InvalidVersion, Update
from noria.hosting.worker import REQUEST_FUEL, START_FUEL
from noria.network.errors import TransportError
from noria.primitives.concurrency.background import BackgroundTasks, loop_time
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey
from noria.primitives.system.clock import uptime_seconds
from noria.primitives.types import Address, Hash32
from noria.work.files.manifest import Folder, InvalidFolder
from noria.work.units.ids import BlobId
from noria.work.units.logs import clip
from noria.work.units.receipts import Status as Outcome

TICK_DELAY_SECONDS: Final = 0.02
"""A tick comes this long after its time, because one that is a moment early achieves nothing."""
RETRY_SECONDS: Final = 0.1
RUN_SECONDS: Final = 30.0
SWEEP_SECONDS: Final = 20
EVENTS_MAX: Final = 256
COURIERS_KEPT: Final = 4
"""For the two other hosts, and for those that they have replaced."""
REPLIES_KEPT: Final = 16
KEPT_RESPONSE_BYTES_MAX: Final = 64 << 10
"""For a gateway that has lost its connection. It has at most 16 writes open, whose responses get 1 MiB."""
VERSIONS_KEPT: Final = 5
STEP_DOWN_SILENCES: Final = 3
LAST_COPY_SILENCES: Final = 3
"""How long a service's expelled leader is still heard, so that it can hand over a last copy."""
FUEL_PER_SECOND: Final = 10**9
"""What a run costs that is ended before it has reported its fuel."""
OVERDRAFT_MAX: Final = 10 * START_FUEL
"""Updates run although the bucket is empty, but not without end."""
RUN_ERRORS: Final = (MachineFailure, ChunksMissing, InvalidFolder, InvalidVersion, KeyError, *STORAGE_ERRORS)

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class Tools:
    """What the replicas of one host share. `transact` sends a call unless the same one is under way.

    `consents` tells whether this machine runs an owner's native services.
    """

    key: PrivateKey
    caller: bytes
    links: Links
    runner: Runner
    workers: WorkerShares
    timing: events.Timing
    transact: Callable[[bytes], None]
    consents: Callable[[Address], Awaitable[bool]]
    service_timing: events.Timing
    rescues: RescueFolder


class Replica:
    """One application on one host. It feeds events to the rules' `Member`, and performs their actions.

    It takes part in the replication only while it `is_seated`.

    Attributes
    ----------
    record
        The member's record, of which everything that must be durable is.
    is_on_lost_branch
        Whether a group's chain has lost the record's lease, or this host's seat in it.
    awaited_update
        The owner's last update, until the owner has got its result.
    payable, heads
        The newest confirmed head that lists this host, and the heads of the last minute with their times.
    """

    def __init__(self, app: App, store: AppStore, tools: Tools) -> None:
        self.app = app
        self.store = store
        self._tools = tools
        self.is_seated = False
        self.is_on_lost_branch = False
        self.rescues = tools.rescues
        self.problem = ""
        self.on_change: Callable[[], None] = lambda: None
        """Called when the record, the seat or the application on the chain changes."""
        self.meter = Meter(int(store.record("fuel") or 0))
        self.content = Content(store, self._others, self.ask)
        self.awaited_update: Write | None = None
        self.payable: Certificate | None = None
        self.heads: dict[Hash32, tuple[Certificate, float]] = {}
        self._versions = decode(store.record("versions") or encode(()), tuple[Update, ...])
        self._kept = decode(store.record("kept") or encode({}), dict[BlobId, int])
        """Further folders that must stay, each with the Unix time until which."""
        self._stop = decode(store.record("stop") or encode((b"", 0)), tuple[bytes, int])
        """The lease in which the owner has stopped writes, and the Unix time until which."""
        self._silent_until = 0.0
        self._expelled_at: dict[Address, float] = {}
        # Leases must also expire while the machine sleeps.
        self._epoch = time.time() - uptime_seconds()
        self._member = Member(tools.key, tools.timing, load_record(store), self._epoch + uptime_seconds())
        self._events: asyncio.Queue[events.Event] = asyncio.Queue()
        self._tickets = count()
        self._reads: dict[int, asyncio.Future[Serve]] = {}
        self._writes: dict[Hash32, tuple[asyncio.Future[Reply], str | None]] = {}
        self._replies: deque[Reply] = deque(maxlen=REPLIES_KEPT)
        self._advice = LoggedWarnings()
        self._lines: deque[tuple[int, bytes]] = deque(maxlen=1_000)
        self._flushing = asyncio.Lock()
        self._whole = Roots()
        """Roots that are checked, and of which the store has every chunk."""
        self._staged: tuple[Roots, dict[BlobId, bytes]] | None = None
        self._running: asyncio.Task[Finished] | None = None
        self._tasks = BackgroundTasks(f"application {app.name}")
        self._warm_ups = WarmUps(app.id, tools.runner, tools.workers, store)
        self.large_writes = LargeWrites(self._member, self._tasks)
        self.large_turn = asyncio.Lock()
        """Held by the one large write of a visitor that this host has passed to the rules."""
        self.courier = lru_cache(COURIERS_KEPT)(self._new_courier)
        self._remember()

    async def run(self) -> NoReturn:
        """Work until cancelled. After a storage error, the caller must make a new replica from the disk."""
        self._tasks.spawn(self._tick())
        self._tasks.spawn(self._tidy())
        self._tasks.spawn(self._warm_ups.run())
        try:
            while True:
                for action in self._member.handle(await self._events.get(), self._epoch + uptime_seconds()):
                    await self._perform(action)
                if self.record != self._member.record:
                    self.on_change()
                self._remember()
        finally:
            self.is_seated = False
            await self._tasks.stop()
            with suppress(*STORAGE_ERRORS):
                await self._flush()

    @property
    def roots(self) -> Roots:
        """The roots of the newest confirmed head."""
        return self.record.confirmed.head.roots if self.record.confirmed else Roots()

    @property
    def is_waiting(self) -> bool:
        """Whether this host takes no writes until a change of members is final or accepted."""
        return self._member.is_waiting

    @property
    def are_writes_stopped(self) -> bool:
        """Whether the owner wants no visitor's write, because it is saving the last state."""
        lease, until = self._stop
        return lease == self.record.term.lease and time.time() < until

    @property
    def may_serve(self) -> bool:
        """Whether this host leads, and no other can have taken over. Only then may a service move bytes."""
        return uptime_seconds() < self.serves_until

    @property
    def serves_until(self) -> float:
        """The reading of `uptime_seconds` at which `may_serve` ends, unless a new promise comes first."""
        is_current = self.is_seated and self.record.term.lease == self.app.lease
        return self._member.leads_until - self._epoch if is_current else -math.inf

    @property
    def is_service(self) -> bool:
        """Whether the confirmed version is a native service."""
        return _is_service(self.roots)

    @property
    def keeps_folders(self) -> bool:
        """Whether `keep` forbids deleting the store."""
        return any(until > time.time() for until in self._kept.values())

    @property
    def versions(self) -> tuple[Update, ...]:
        """The updates whose versions this host keeps, newest first."""
        return self._versions

    def follow(self, app: App, final: App | None, *, is_seated: bool, has_strangers: bool = False) -> None:
        """Take the application's state in the newest block and in the final one.

        It is wary if the chain `has_strangers` and the owner has named no miners.
        """
        if (app, is_seated) != (self.app, self.is_seated):
            self.on_change()
        self.app = app
        self.is_seated = is_seated
        final_seats = _seats(final, has_strangers) if final and any(final.lease) else None
        self.put(events.View(_seats(app, has_strangers), final_seats))

    def note_expelled(self, hosts: Sequence[Address]) -> None:
        """Take the seated hosts that are no members of the group."""
        self._expelled_at = {host: self._expelled_at.get(host, loop_time()) for host in hosts}
        for host in hosts:
            if not self.trusts(host):
                self.put(events.Leaving(host, is_awaited=False))

    def trusts(self, host: Address | None) -> bool:
        """Return whether this host exchanges notes and chunks with another. The rules see a partition."""
        if host not in self.app.hosts or self._tools.links.release_problem(host):
            return False
        if host not in self._expelled_at or not self.is_service:
            return True
        patience = LAST_COPY_SILENCES * self._tools.service_timing.silence
        return host == self.record.term.members[0] and loop_time() < self._expelled_at[host] + patience

    def put(self, event: events.Event) -> None:
        """Pass an event to the rules. It is lost if too many wait for the disk."""
        if self.is_seated and self._events.qsize() < EVENTS_MAX:
            self._events.put_nowait(event)

    async def keep(self, roots: Sequence[BlobId], until: int) -> None:
        """Keep stored folders until a Unix time, even if the seat is lost. They replace the earlier ones."""
        self._kept = dict.fromkeys(roots, until)
        await asyncio.to_thread(self.store.save, {}, {"kept": encode(self._kept)})

    async def stop_writes(self, lease: Hash32, seconds: int) -> None:
        """Refuse visitors' writes for a while, also after a restart. Zero seconds end that."""
        self._stop = lease, math.ceil(time.time() + seconds) if seconds else 0
        await asyncio.to_thread(self.store.save, {}, {"stop": encode(self._stop)})

    def step_down(self) -> None:
        """Send no notes until the other members must have dropped this host."""
        self._silent_until = loop_time() + STEP_DOWN_SILENCES * self._tools.service_timing.silence

    def add_log(self, text: bytes) -> None:
        """Append untrusted text to this host's log."""
        for at in range(0, len(text), LOG_ENTRY_BYTES_MAX):
            self._lines.append((int(time.time()), text[at : at + LOG_ENTRY_BYTES_MAX]))

    async def read(self) -> Serve:
        """Wait for the head at which a read runs."""
        ticket = next(self._tickets)
        answer: asyncio.Future[Serve] = asyncio.get_running_loop().create_future()
        self._reads[ticket] = answer
        try:
            self.put(events.Read(ticket))
            return await answer
        finally:
            del self._reads[ticket]

    async def write(self, write: Write, gateway: str | None) -> Reply:
        """Wait for the end of a write. A repeated one gets the first one's result, if that is still kept."""
        if write.stamp in self._writes:
            first, _ = self._writes[write.stamp]
            await asyncio.wait([first])
            return Reply(write.stamp) if first.cancelled() else first.result()
        for reply in self._replies:
            if reply.stamp == write.stamp:
                return reply
        answer: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
        self._writes[write.stamp] = answer, gateway
        try:
            self.put(events.Submit(write))
            return await answer
        finally:
            del self._writes[write.stamp]

    def _deliver(self, reply: Reply) -> None:
        if reply.certificate and len(reply.response) <= KEPT_RESPONSE_BYTES_MAX:
            self._replies.append(reply)
        answer, _ = self._writes.get(reply.stamp, (None, None))
        if answer and not answer.done():
            answer.set_result(reply)

    async def step(
        self, roots: Roots, write: machine.Write, gateway: str | None
    ) -> tuple[machine.Step, bytes]:
        """Run, meter and log a write or a read. Return its result and its response, also if it has failed.

        The caller holds one of the host's workers.
        """
        # Release 0.4.0 stored a copied head unchecked, so the first run after a start checks it.
        if roots.update and not self._whole.update:
            await self._make_whole(roots)
        position = await self.content.load(roots)
        began = loop_time()
        try:
            done = await machine.step(self._tools.runner, position, write, self.store)
        except asyncio.CancelledError:
            fuel_max = REQUEST_FUEL if write.request else START_FUEL
            self.meter.charge(min(int((loop_time() - began) * FUEL_PER_SECOND), fuel_max), gateway)
            if write.request:
                self._warm_ups.ask(position)
            raise
        response = done.response
        if done.status != Outcome.OK:
            log_end = done.log[-FAILED_LOG_BYTES:] or done.status.name.encode()
            response = _failure(done.status) if write.request else log_end
        self.meter.charge(done.fuel, gateway)
        line = b"update " + done.status.name.lower().encode()
        if write.request:
            method, _, rest = write.request[:300].partition(b"\r")[0].partition(b" ")
            line = b"%b %b %b" % (method, rest.partition(b" ")[0].partition(b"?")[0], response[9:12])
        log = self._advice.without_repeats(
            done.position.version.id, clip(done.log, LOG_ENTRY_BYTES_MAX - 400)
        )
        self._lines.append((write.time, b"%b, %d fuel\n%b" % (line, done.fuel, log)))
        return done, response

    async def ask(self, host: Address, body: Body, seconds: float = RUN_SECONDS) -> bytes:
        """Call another host of the application, or raise `TransportError`."""
        if host in self._expelled_at and not self.trusts(host):
            raise HostNotReached(f"the group has expelled the host 0x{host.hex()}")
        return await self._tools.links.call(host, Call(self.app.name, body, self._tools.caller), seconds)

    async def statuses(self) -> list[Status]:
        """Return the untrusted answers of the other hosts that can be reached."""
        found = []
        for host in self._others():
            with suppress(TransportError, MalformedAppMessage):
                found.append(decode(await self.ask(host, GetStatus(), self._tools.timing.silence), Status))
        return found

    # ------------------------------------------------------------ actions

    async def _perform(self, action: events.Action) -> None:
        match action:
            case events.Store(record):
                whole, chunks = self._staged or (self._whole, {})
                self._staged = None
                await asyncio.to_thread(self.store.save, chunks, {"member": encode(record)})
                self._whole = whole
            case events.Send(host, note) if loop_time() >= self._silent_until:
                self.courier(host).send(note)
            case Run():
                self._running = self._tasks.spawn(self._run(action))
                self._running.add_done_callback(self._report_run)
            case events.Abort() if self._running and not self._running.cancelling():
                self._running.cancel()
            case events.Prove():
                self._tasks.spawn(self._prove(action))
            case Change():
                self._tools.transact(calls.change_call(self.app.id, action))
            case events.Draw(term=term, signatures=signed):
                self._tools.transact(calls.draw_call(self.app.id, [signed[each] for each in term.members]))
            case Reply():
                self._deliver(action)
            case Serve(ticket) if ticket in self._reads and not self._reads[ticket].done():
                self._reads[ticket].set_result(action)

    def _new_courier(self, host: Address) -> NoteCourier:
        return NoteCourier(
            lambda body: self.ask(host, body, self._tools.timing.silence),
            lambda note: self.put(events.Received(host, note)),
            self.large_writes,
            self._tasks,
        )

    async def _prove(self, task: events.Prove) -> None:
        self._events.put_nowait(events.Proved(task, await asyncio.to_thread(self.content.prove, task)))

    async def _run(self, run: Run) -> Finished:
        limit = asyncio.timeout(RUN_SECONDS if run.may_refuse else None)
        usual_end = limit.when()
        try:
            async with limit:
                return await self._apply(run, limit)
        except Exception as error:
            # The rules wait for an answer, whatever has happened.
            problem = f"a write has failed on this host: {error!r}"[:300]
            is_slow_start = limit.expired() and limit.when() != usual_end
            if is_slow_start:
                problem = "a start-up has taken too long on this host"
            elif isinstance(error, TimeoutError):
                problem = "a write has waited or run for too long on this host"
            # A host with a full disk tries to join after each note, and must not fill its log too.
            if problem != self.problem:
                is_known = isinstance(error, RUN_ERRORS)
                _log.warning("app_write_failed", app=self.app.name, reason=repr(error), exc_info=not is_known)
            self.problem = problem
            await asyncio.sleep(RETRY_SECONDS)
            return Finished(None, refusal=TOO_SLOW) if is_slow_start else Finished(None)

    def _report_run(self, task: asyncio.Task[Finished]) -> None:
        self._events.put_nowait(Finished(None) if task.cancelled() else task.result())

    async def _make_whole(self, roots: Roots) -> None:
        """Copy and check the folders of a head, or raise. A joining host takes it from two that may lie."""
        update = Update.decode(roots.update)
        if update.root != roots.version or not update.is_from(self._member.record.term.lease, self.app.owner):
            raise InvalidVersion("the other hosts show a version that the owner has not signed")
        for root in set(folders_of(roots)):
            if not await asyncio.to_thread(self.store.has_sizes, await self.content.fetch(root)):
                raise InvalidFolder("the other hosts show a folder that misstates the size of a chunk")
        self._whole = roots

    async def _apply(self, run: Run, limit: asyncio.Timeout) -> Finished:
        roots = run.roots
        write = run.write
        version = None
        state = None
        if roots.update and roots != self._whole:
            await self._make_whole(roots)
        if write is None or not (write.request or write.update):
            return Finished(roots)
        if write.update:
            try:
                update = Update.decode(write.update)
            except InvalidVersion:
                return Finished(None, refusal=400)
            if not update.is_from(self.record.term.lease, self.app.owner):
                return Finished(None, refusal=403)
            # Another update has come first, or this one is a replay.
            if not update.may_follow(roots.update):
                return Finished(None, refusal=409)
            # Only the leader may refuse for lack of money. A follower must repeat what the leader has signed.
            if run.may_refuse and self.meter.overdraft > OVERDRAFT_MAX:
                return Finished(None, refusal=429)
            version = await self.content.fetch(update.root)
            state = await self.content.fetch(update.state) if update.state else None
            # A chunk of another size would end the worker, and all tenants' images, in each request.
            for folder in filter(None, (version, state)):
                if not await asyncio.to_thread(self.store.has_sizes, folder):
                    return Finished(None, refusal=400)
            # An application keeps its kind for its whole lease, and owners and gateways rely on that.
            if roots.update and update.is_native != _is_service(roots):
                return Finished(None, refusal=409)
            if update.is_native:
                return await self._install_service(run, write, version, state)
        elif _is_service(roots):
            return await self._take_snapshot(roots, write)
        elif not roots.update or Update.decode(roots.update).is_static:
            return Finished(None, refusal=405)
        elif run.may_refuse and self.are_writes_stopped:
            return Finished(None, refusal=503)
        elif run.may_refuse and (self.app.is_frozen or not self.meter.allows()):
            return Finished(None, refusal=402 if self.app.is_frozen else 429)
        _, gateway = self._writes.get(write.stamp, (None, None))
        request = None if write.update else write.request
        async with self._tools.workers.take(self.app.id, is_read=False):
            # An update that has waited longer for its worker is refused, and the owner's client repeats it.
            # A start-up that began so late would be ended in vain, and its worker's images with it.
            if write.update and (end := limit.when()) is not None and not limit.expired():
                limit.reschedule(end + START_SECONDS - RUN_SECONDS)
            done, response = await self.step(
                roots, machine.Write(run.time, write.nonce, request, version, state), gateway
            )
        if done.status == Outcome.OK:
            new = done.position
            roots = Roots(
                new.version.id, new.state.id, new.start_state.id, new.start_time, write.update or roots.update
            )
            self._staged = (
                roots,
                done.new_chunks | {each.id: each.manifest for each in (new.state, new.start_state)},
            )
        self.problem = ""
        return Finished(roots, response)

    async def _install_service(
        self, run: Run, write: Write, version: Folder, state: Folder | None
    ) -> Finished:
        """Apply a native update. Only the leader's consent counts, because all members need one result."""
        if run.may_refuse and not (self.app.allowed and await self._tools.consents(self.app.owner)):
            return Finished(None, refusal=403)
        if state is None and run.roots.update:
            state = (await self.content.load(run.roots)).state
        elif state is None:
            state = state_of((), blake3(b"noria/app-key/1" + write.nonce))
        roots = Roots(version.id, state.id, state.id, run.roots.start_time, write.update)
        self._staged = roots, {state.id: state.manifest}
        return Finished(roots)

    async def _take_snapshot(self, old: Roots, write: Write) -> Finished:
        if (snapshot := ServiceSnapshot.following(write.request, self.record.term, old)) is None:
            return Finished(None, refusal=409)
        state = await self.content.fetch(BlobId(snapshot.state), BlobId(old.state))
        if not await asyncio.to_thread(self.store.has_sizes, state, BlobId(old.state)):
            return Finished(None, refusal=400)
        roots = Roots(old.version, state.id, state.id, snapshot.full_at, old.update)
        self._staged = roots, {}
        return Finished(roots)

    # ------------------------------------------------------------ upkeep

    def _others(self) -> list[Address]:
        """Return the other hosts, with the suspects last."""
        others = (host for host in self.app.hosts if host != self._tools.key.address)
        return sorted(others, key=lambda host: host in self._member.suspects)

    def _remember(self) -> None:
        self.record = record = self._member.record
        for each in filter(None, (record.entry.certificate if record.entry else None, record.confirmed)):
            self.heads[each.head.hash] = each, loop_time()
        # A service's takeover loses data, so a local network's short timeouts would do harm.
        is_service = record.entry is not None and _is_service(record.entry.head.roots)
        self._member.use_timing(self._tools.service_timing if is_service else self._tools.timing)
        if record.confirmed and self._tools.key.address in record.confirmed.head.members:
            self.payable = record.confirmed
        if self.roots.update and not (self._versions and self._versions[0].encode() == self.roots.update):
            self._keep(Update.decode(self.roots.update))

    def _keep(self, update: Update) -> None:
        """Add a version, and forget those of another history."""
        lease = self.record.term.lease
        owner = self.app.owner
        kept = {each.number: each for each in (*self._versions, update) if each.is_from(lease, owner)}
        self._versions = tuple(kept[number] for number in sorted(kept, reverse=True)[:VERSIONS_KEPT])

    async def _tick(self) -> None:
        while True:
            self._watch_relay()
            self.put(events.Tick(time.time(), secrets.token_bytes(32)))
            now = self._epoch + uptime_seconds()
            await asyncio.sleep(self._member.next_tick(now) - now + TICK_DELAY_SECONDS)

    def _watch_relay(self) -> None:
        """Report a lost relay only for a service's leader, because dropping another host loses no write."""
        leader = self.record.term.members[0]
        is_standby = self.is_seated and self.is_service and leader != self._tools.key.address
        if is_standby and self._tools.links.check_relay_loss(leader):
            self.put(events.RelayLost(leader))

    async def _tidy(self) -> None:
        for second in count(1):
            await asyncio.sleep(1)
            try:
                await self._flush()
                if second % SWEEP_SECONDS == 1 and self.roots.update:
                    await self._sweep()
            except RUN_ERRORS as error:
                self.problem = f"this host cannot keep its files in order: {error!r}"[:300]
            self.heads = {k: v for k, v in self.heads.items() if v[1] > loop_time() - OLD_CHUNK_SECONDS}

    async def log(self, after: int) -> tuple[tuple[int, int, bytes], ...]:
        """Return a page of the log, including the requests that have just ended."""
        await self._flush()
        return await asyncio.to_thread(self.store.log, after)

    async def _flush(self) -> None:
        async with self._flushing:
            records = {"fuel": b"%d" % self.meter.fuel, "versions": encode(self._versions)}
            if self._lines or any(self.store.record(name) != value for name, value in records.items()):
                lines = [self._lines.popleft() for _ in range(len(self._lines))]
                await asyncio.to_thread(self.store.save, {}, records, lines)

    async def _sweep(self) -> None:
        """Delete unused chunks, and copy the older versions that this host has missed."""
        held = (root for roots in (*self._member.held, self._whole) for root in folders_of(roots))
        kept = self._kept if self.keeps_folders else ()
        await self.content.sweep([*held, *kept, *(each.root for each in self._versions)])
        if (
            self.is_seated
            and self._versions
            and len(self._versions) < min(self._versions[0].number, VERSIONS_KEPT)
        ):
            for data in {data for status in await self.statuses() for data in status.versions}:
                with suppress(InvalidVersion):
                    update = Update.decode(data)
                    is_missed = update not in self._versions and update.number < self._versions[0].number
                    if is_missed and update.is_from(self.app.lease, self.app.owner):
                        await self.content.fetch(update.root)
                        self._keep(update)


@lru_cache(64)
def _is_service(roots: Roots) -> bool:
    return bool(roots.update) and Update.decode(roots.update).is_native


def _seats(app: App, has_strangers: bool) -> Seats:
    return Seats(app.term, app.hosts, app.draws, app.has_paid, is_wary=has_strangers and not app.allowed)


def _failure(status: Outcome) -> bytes:
    """Return the HTTP response for a run that has failed."""
    code = {Outcome.OUT_OF_FUEL: 503, Outcome.OUTPUT_LIMIT: 502}.get(status, 500)
    text = f"The application has failed ({status.name.lower().replace('_', ' ')}) and changed nothing.\n"
    head = f"HTTP/1.1 {code} Error\r\ncontent-type: text/plain\r\ncontent-length: {len(text)}"
    return f"{head}\r\n\r\n{text}".encode()
