"""A miner's hosting: follows the chain, keeps a replica of each application, collects and deletes."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final

import structlog

from noria.bindings.access import CallReverted, ChainAccessError, Head, HistoryAccess
from noria.bindings.following import on_each_head
from noria.bindings.market.views import read_rules
from noria.bindings.members import non_members
from noria.bindings.sending import TransactionSender
from noria.execution.system_contracts import HOSTING
from noria.hosting.heads import SEATS, Certificate, InvalidCertificate
from noria.hosting.host.events import Record, Timing
from noria.hosting.host.records import claim_store, load_app, load_record, save_app
from noria.hosting.host.replica import Replica, Tools
from noria.hosting.host.rescues import RescueFolder, newest_state
from noria.hosting.host.server import HostServer
from noria.hosting.host.shares import WorkerShares
from noria.hosting.host.store import STORAGE_ERRORS, AppStore, delete_store
from noria.hosting.hub import calls, views
from noria.hosting.hub.money import DAY, HOUR
from noria.hosting.links import Links
from noria.hosting.messages import MalformedAppMessage, RescuedState, caller_digest
from noria.hosting.runner import Runner
from noria.primitives.concurrency.background import BackgroundTasks, loop_time, stop_tasks
from noria.primitives.disk.storage_faults import NewerData
from noria.primitives.keys import PrivateKey
from noria.primitives.types import ZERO_HASH, Address, Hash32

COLLECT_SECONDS: Final = HOUR
GAS_MARGIN: Final = 2
"""A payment that can wait must cover its gas this many times."""
KEEP_SECONDS: Final = 7 * DAY
UNREAD_KEEP_SECONDS: Final = 2 * KEEP_SECONDS
"""For a store that does not open. It may hold data that a service has set aside on its last day."""
CLOSED_KEPT: Final = 16
"""Nobody pays for a lost seat, so only the newest closed applications stay for `KEEP_SECONDS`.

The same number holds for the open ones, because an owner can dismiss its hosts without closing.
"""
CURRENT_SECONDS: Final = 600
"""A host deletes nothing while its node's head is older."""
SERVICE_TIMING: Final = Timing()
DEAR_GAS: Final = "collecting would cost more gas than it pays: wait, or run `noria miner leave-app`"

_log = structlog.get_logger(__name__)


async def _consents_to_none(_: Address) -> bool:
    return False


class Host:
    """A miner's hosting service, which keeps up to `limit` applications in `folder`.

    It follows the chain, runs a `Replica` for each application, collects the pay, and deletes the stores that
    are no longer needed. With a limit of 0, it only keeps the old stores for their owners.

    `final` reads the last final block. The runner needs one worker more than `readers`, so that writes
    need not wait for reads. `is_behind` tells whether peers have a much newer head. `has_strangers` tells
    whether the rules against lying hosts apply at a block's time. `consents` tells whether this machine runs
    an owner's native services, which have their own `service_timing`. A host whose chain `is_group` rescues
    the data of lost branches.
    """

    def __init__(
        self,
        folder: Path,
        key: PrivateKey,
        links: Links,
        final: HistoryAccess,
        sender: TransactionSender,
        runner: Runner,
        *,
        timing: Timing,
        limit: int,
        readers: int = 1,
        is_behind: Callable[[], bool] = lambda: False,
        has_strangers: Callable[[int], bool] = lambda _: False,
        consents: Callable[[Address], Awaitable[bool]] = _consents_to_none,
        service_timing: Timing = SERVICE_TIMING,
        is_group: bool = False,
        idle_seconds: float = 1.0,
    ) -> None:
        self._folder = folder
        self._me = key.address
        self._access = links.access
        self._final = final
        self._sender = sender
        self._is_behind = is_behind
        self._has_strangers = has_strangers
        self._is_group = is_group
        self._idle_seconds = idle_seconds
        self._rescues = RescueFolder(folder / "rescued")
        self.limit = limit
        self.problem = ""
        self.replicas: dict[Hash32, Replica] = {}
        caller = key.sign(caller_digest(links.access.genesis_root, links.transport.peer_id))
        workers = WorkerShares(readers)
        self._tools = Tools(
            key,
            caller,
            links,
            runner,
            workers,
            timing,
            self._transact,
            consents,
            service_timing,
            self._rescues,
        )
        self.answer = HostServer(links.access.genesis_root, key, self.replicas, workers, self._rescues).answer
        self._tasks = BackgroundTasks("hosting")
        self._running: dict[Hash32, asyncio.Task[None]] = {}
        self._busy: dict[object, asyncio.Task[None]] = {}
        self._declined: dict[Hash32, Hash32] = {}
        """The block in which each application's payment was last not worth its gas. Estimates take time."""
        self._unpaid: set[Hash32] = set()
        """The applications whose rent expires, because it does not cover the gas."""
        self._left_blocks: dict[Hash32, int] = {}
        """The block in which this miner has lost each application's seat, or 0."""
        self._faults: dict[Hash32, str] = {}
        """Each application's last unexpected error, which the log shows only once."""

    async def run(self) -> None:
        """Step at each new block, and after `idle_seconds` without one, until cancelled."""
        try:
            await on_each_head(
                self._access,
                self._on_head,
                on_error=lambda error: self._report(str(error)),
                errors=(ChainAccessError, *STORAGE_ERRORS),
                idle_seconds=self._idle_seconds,
                retry_blocks=1,
            )
        finally:
            await self._tasks.stop()

    async def _on_head(self, head: Head) -> None:
        if not self._is_behind():
            await self._step(head)

    def status(self) -> dict[str, Any]:
        """Describe the host for its operator."""
        apps = []
        for replica in self.replicas.values():
            confirmed = replica.record.confirmed
            members = confirmed.head.members if confirmed else ()
            role = "joining" if self._me not in members else "leader" if self._me == members[0] else "member"
            apps.append({
                "name": replica.app.name,
                "role": role if replica.is_seated else "former",
                "writes": confirmed.head.counter if confirmed else 0,
                "fuel": replica.meter.fuel,
                "problem": replica.problem or (DEAR_GAS if replica.app.id in self._unpaid else None),
            })  # fmt: skip
        return {"limit": self.limit, "apps": apps, "problem": self.problem or None}

    async def _step(self, head: Head) -> None:
        hosted = await views.read_hosted(self._access, self._me)
        if await views.read_limit(self._access, self._me) != self.limit:
            self._transact(calls.enrol_call(self.limit), "this miner cannot enrol")
        elif len(self.replicas) >= len(hosted):
            self.problem = ""
        # After the limit was lowered, the applications that are already here stay.
        stored = [Hash32(bytes.fromhex(path.stem)) for path in self._folder.glob(f"{'[0-9a-f]' * 64}.sqlite")]
        for app in dict.fromkeys([*stored, *(hosted if self.limit else ())]):
            try:
                await self._follow(app, head, is_seated=app in hosted and self.limit > 0)
            except (MalformedAppMessage, *STORAGE_ERRORS) as error:
                self._report(f"{self._path(app)} is unusable ({error}): free disk space, or delete the file")
            except (ChainAccessError, NewerData) as error:
                self._report(str(error))
            except Exception as error:
                self._report_fault(app, error)

    async def _follow(self, app_id: Hash32, head: Head, *, is_seated: bool) -> None:
        app = await views.read_app(self._access, app_id)
        tenure = await views.read_tenure(self._access, app_id, self._me)
        final = None
        is_current = head.timestamp > time.time() - CURRENT_SECONDS
        # The next step goes on, because a write may have ended during the copy.
        if self._is_group and is_current and await self._rescue(app_id, app if tenure else None):
            return
        if app is None or tenure is None:
            await self._let_go(app_id, head, is_current=is_current)
            return
        self._lost_mark(app_id).unlink(missing_ok=True)
        with suppress(views.NoHosting):
            final = await views.read_app(self._final, app_id)
        # Only named hosts can have a service.
        expelled = await non_members(self._access, app.hosts) if app.allowed else []
        self._left_blocks[app_id] = tenure.left_block
        try:
            replica = await self._replica_of(app, final)
        finally:
            # A store that does not open must also go at last.
            if tenure.left_block and final is not None and is_current:
                self._once(app_id, lambda: self._retire(final, head))
        if replica is None:
            return
        replica.note_expelled(expelled)
        # To a node that replays old blocks, an earlier lease would look like a reset.
        is_known = is_current or replica.record.term.lease in (app.lease, ZERO_HASH)
        if replica.is_on_lost_branch:
            # The rules would continue the lost lease until the new one is final.
            is_known = is_known and final is not None and final.lease == app.lease
        is_seated = is_seated and is_known and self._me in app.hosts
        replica.follow(app, final, is_seated=is_seated, has_strangers=self._has_strangers(head.timestamp))
        if replica.is_seated:
            level = app.bucket(self._me, max(head.timestamp, int(time.time())))
            replica.meter.follow(app.use // 3 // app.price, level // app.price, tenure.fuel, loop_time())
            if app.can_assign(head.number):
                self._transact(calls.assign_call(app_id), gas=calls.ASSIGN_GAS)
        await self._collect(replica, tenure, head)

    async def _rescue(self, app_id: Hash32, app: views.App | None) -> bool:
        """Copy the data of a lease or a seat that the chain has lost. Return whether there was any to copy.

        `app` is None if the chain has never seated this host. The copy precedes all that empties the store.
        """
        if not self._path(app_id).exists():
            return False
        if (replica := self.replicas.get(app_id)) is None:
            return await self._rescue_closed(app_id, app)
        state = await self._lost_state(app, replica.record)
        is_copied = False
        if state is not None and not self._rescues.has(state):
            replica.is_seated = False
            is_copied = await self._rescues.add(app_id, replica.store, state)
        replica.is_on_lost_branch = state is not None
        return is_copied

    async def _rescue_closed(self, app_id: Hash32, app: views.App | None) -> bool:
        with closing(await asyncio.to_thread(AppStore, self._path(app_id))) as store:
            state = await self._lost_state(app, load_record(store))
            if state is None or not await self._rescues.add(app_id, store, state):
                return False
            former = load_app(store)
        # A service needs its replica to add what the server has written since its last copy.
        if former is not None:
            await self._open(former)
        return True

    async def _lost_state(self, app: views.App | None, record: Record | None) -> RescuedState | None:
        state = newest_state(record) if record else None
        if state is None or app is None:
            return state
        # The owner has replaced an earlier lease of this branch on purpose, and has got a backup of it.
        is_known = state.lease == app.lease or await views.has_had_lease(self._access, app.id, state.lease)
        return None if is_known else state

    async def _replica_of(self, app: views.App, final: views.App | None) -> Replica | None:
        """Return an application's replica, or None while the store holds another account's data.

        A reorganisation can give a name to a stranger, who must get none of that data. It may also return the
        name, so the data stays until the new owner is final.
        """
        if replica := self.replicas.get(app.id):
            if replica.app.owner == app.owner:
                return replica
            await stop_tasks([self._running[app.id]])
        if replica := await self._open(app):
            return replica
        if final is not None and final.owner == app.owner:
            if self._is_group:
                await self._rescue(app.id, None)  # A node that is still syncing has not done so yet.
            await self._delete(app.id, app.name)
        return None

    async def _collect(self, replica: Replica, tenure: views.Tenure, head: Head) -> None:
        """Collect hourly and after a dismissal, if the payment is worth its gas."""
        app = replica.app
        # The last call has only a few blocks, so it does not wait for an hourly one.
        name = (app.id, tenure.left_block)
        if name in self._busy or self._declined.get(app.id) == head.hash:
            return
        self._unpaid.discard(app.id)
        proof = replica.payable
        # The contract pays only for a confirmed head that is less than a day old.
        if proof is None or head.timestamp >= proof.head.time + DAY:
            return
        fuel = replica.meter.fuel
        has_rent = min(proof.head.time, tenure.left_time) > tenure.rent_until
        # A bucket refills each second, so use alone must not cause one transaction after another.
        paid_at = app.seats[tenure.seat].time
        has_use = fuel > tenure.fuel and paid_at <= tenure.left_time
        is_last = tenure.left_block and (has_rent or has_use)
        if not is_last and head.timestamp - max(tenure.rent_until, paid_at) < COLLECT_SECONDS:
            return
        call = calls.collect_call(app.id, proof, fuel)
        payment = app.payment(tenure, proof.head.time, fuel, head.timestamp)
        # Rent expires after a day, and a dismissed host has only a few blocks. Neither can wait for cheaper
        # gas.
        is_expiring = head.timestamp - tenure.rent_until >= DAY - HOUR
        margin = 1 if tenure.left_block or is_expiring else GAS_MARGIN
        # Only an empty escrow ends an application that its owner has left.
        is_ending = app.state == views.State.OPEN and payment == app.escrow
        if is_ending or not await self._is_too_dear(call, payment // margin, head):
            self._once(name, lambda: self._send(call))
            return
        self._declined[app.id] = head.hash
        if payment and is_expiring and not tenure.left_block:
            self._unpaid.add(app.id)

    async def _is_too_dear(self, call: bytes, payment: int, head: Head) -> bool:
        """Return whether the call's gas would cost more than the payment less its fee."""
        try:
            gas = await self._access.estimate_gas(self._me, HOSTING, call, 0)
        except CallReverted:
            return False  # `_send` reports it, and sends nothing.
        fee = payment * (await read_rules(self._access)).fee_basis_points // 10_000
        return payment - fee < gas * (head.base_fee + await self._access.tip())

    async def _let_go(self, app_id: Hash32, head: Head, *, is_current: bool) -> None:
        """Give up an application whose seat a reorganisation has removed, or a syncing node has not reached.

        The seat may return, so the store stays until a block is final that is a week younger than the loss.
        """
        if replica := self.replicas.get(app_id):
            replica.is_seated = False
        self._unpaid.discard(app_id)
        mark = self._lost_mark(app_id)
        if not is_current or not self._path(app_id).exists():
            return
        if not mark.exists():
            mark.touch()
            os.utime(mark, (head.timestamp, head.timestamp))
        final = await self._final.block(await self._final.finalised_number())
        if final is None or final.timestamp < mark.stat().st_mtime + KEEP_SECONDS:
            return
        with suppress(views.NoHosting):
            if await views.read_tenure(self._final, app_id, self._me) is None:
                await self._delete(app_id, app_id.hex())

    async def _open(self, app: views.App) -> Replica | None:
        store = await asyncio.to_thread(AppStore, self._path(app.id))

        async def run() -> None:
            try:
                await replica.run()
            except STORAGE_ERRORS as error:
                self._report(f"{self._path(app.id)} cannot be written ({error}): free disk space")
            except Exception as error:
                self._report_fault(app.id, error)
            finally:
                await asyncio.to_thread(store.close)
                del self.replicas[app.id], self._running[app.id]

        try:
            if not await asyncio.to_thread(claim_store, store, app.owner):
                store.close()
                return None
            if self._is_group and load_app(store) is None:
                await asyncio.to_thread(save_app, store, app)
            self.replicas[app.id] = replica = Replica(app, store, self._tools)
        except BaseException:
            store.close()
            raise
        self._running[app.id] = self._tasks.spawn(run())
        return replica

    async def _retire(self, final: views.App, head: Head) -> None:
        """Delete a store once the seat is finally lost, and a successor has joined or a week has passed."""
        with suppress(ChainAccessError):
            tenure = await views.read_tenure(self._final, final.id, self._me)
            if tenure is not None and tenure.left_block:
                age = min(head.timestamp, time.time()) - tenure.left_time
                if replica := self.replicas.get(final.id):
                    is_displaced = self._count_later_losses(final, tenure.left_block) >= CLOSED_KEPT
                    is_over = age >= KEEP_SECONDS or is_displaced or await self._has_successor(replica, final)
                    is_due = is_over and not replica.is_seated and not replica.keeps_folders
                else:
                    is_due = age >= UNREAD_KEEP_SECONDS
                if is_due:
                    await self._delete(final.id, final.name)
        await asyncio.sleep(self._tools.timing.silence)

    def _count_later_losses(self, app: views.App, left_block: int) -> int:
        """Count the seats that were lost after a block, among the applications as open as `app`."""
        is_open = app.state == views.State.OPEN
        return sum(
            (each.app.state == views.State.OPEN) == is_open and self._left_blocks.get(name, 0) > left_block
            for name, each in self.replicas.items()
        )

    async def _delete(self, app_id: Hash32, name: str) -> None:
        if task := self._running.get(app_id):
            await stop_tasks([task])
        # A store that is opened again meanwhile would write to a deleted file.
        if app_id not in self.replicas:
            self._lost_mark(app_id).unlink(missing_ok=True)
            self._rescues.take_folder(app_id, self._folder / "services" / app_id.hex())
            delete_store(self._path(app_id))
            for notes in (self._declined, self._left_blocks, self._faults):
                notes.pop(app_id, None)
            _log.info("app_deleted", app=name)

    async def _has_successor(self, replica: Replica, final: views.App) -> bool:
        if final.state == views.State.OPEN and len(final.hosts) == SEATS and self._me not in final.hosts:
            for status in await replica.statuses():
                with suppress(InvalidCertificate):
                    head = Certificate.checked(status.confirmed, final.lease, final.hosts).head
                    if head.roots.update and set(head.members) == set(final.hosts):
                        return True
        return False

    def _transact(self, call: bytes, failure: str = "", gas: int | None = None) -> None:
        self._once(call, lambda: self._send(call, failure, gas))

    async def _send(self, call: bytes, failure: str = "", gas: int | None = None) -> None:
        """Send a transaction that would succeed now. Often the other member is first, which is no failure."""
        try:
            await self._access.call(HOSTING, call, sender=self._me)
            await self._sender.send_call(HOSTING, call, gas=gas)
        except ChainAccessError as error:
            if failure or "Hosting: " not in str(error):
                self._report(f"{failure or 'a transaction has failed'}: {error}")
            await asyncio.sleep(self._tools.timing.silence / 3)

    def _once(self, name: object, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Start work unless some of this name is under way."""
        if name not in self._busy:
            self._busy[name] = self._tasks.spawn(work())
            self._busy[name].add_done_callback(lambda _: self._busy.pop(name))

    def _path(self, app: Hash32) -> Path:
        return self._folder / f"{app.hex()}.sqlite"

    def _lost_mark(self, app: Hash32) -> Path:
        """Return the empty file whose time is that of the first current head without this miner's tenure."""
        return self._path(app).with_suffix(".lost")

    def _report_fault(self, app: Hash32, error: Exception) -> None:
        """Report an unexpected error. The other applications go on, and the next step retries this one."""
        problem = f"{self._path(app)} has failed on this host: {error!r}"[:400]
        if problem != self._faults.get(app):
            _log.error("app_failed", reason=problem, exc_info=error)
        self._faults[app] = problem
        self.problem = problem

    def _report(self, problem: str) -> None:
        if problem != self.problem:
            _log.warning("hosting_problem", reason=problem)
        self.problem = problem
