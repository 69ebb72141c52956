"""Restores the stored orders of detached jobs after a restart.

The units return to their queues before the miner serves requests, so `Welcome.known` lists them and no upload
can displace their inputs. An order that cannot return is deleted. Its requester then misses it in
`Welcome.known`, and orders it again.

The restored units wait at first. The node's chain ends where the node has stopped, and so lacks any
cancellation or expulsion that has happened since.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from dataclasses import replace
from typing import Final

import msgspec
import structlog

from noria.bindings.access import ChainAccessError
from noria.bindings.market.values import JobState
from noria.market.messages import Refused, Unit
from noria.market.miner.admission import Declined, unit_digest
from noria.market.miner.assignment import Assignment
from noria.market.miner.assignment_table import AssignmentTable
from noria.market.miner.context import MinerContext
from noria.market.miner.native import NativeHost
from noria.market.miner.storage import order_records
from noria.market.miner.storage.order_inputs import OrderInputs
from noria.market.miner.storage.order_records import OrderRecord
from noria.market.miner.storage.orders import DurableOrders
from noria.market.miner.terms import agreement_hash
from noria.primitives.types import Address, Hash32
from noria.work.units.ids import BlobId

CRASHES_MAX: Final = 3
"""A call fails once the miner has died so often while it ran. One or two power cuts prove nothing."""
STARTS_MAX: Final = 50
"""The same for clean stops, which a call may cause too. Three a day for the longest job stay below it."""
QUIET_SECONDS: Final = 15.0
"""An idle group makes few blocks. A node whose peers bring none for this long has the latest one."""
ALONE_SECONDS: Final = 120.0
"""A node that finds no peer for this long runs the calls, as it would have without the restart."""
LOOK_SECONDS: Final = 1.0

_log = structlog.get_logger(__name__)


class OrderReplay:
    """Restores the orders once. Call `restore` before serving requests, and then run `resume`."""

    def __init__(self, context: MinerContext, assignments: AssignmentTable) -> None:
        self._context = context
        self._assignments = assignments
        self._started = int(context.clock())

    async def restore(self) -> None:
        """Queue the stored orders of the active assignments, or raise `MinerJournalError`."""
        journal = self._context.journal
        by_id = {each.assignment.record.id: each for each in self._assignments}
        for assignment_id, requester in await journal.detached_assignments():
            # A crash may have come between a deletion and its erasure.
            self._assignments.orders.has_deleted.set()
            if (active := by_id.get(assignment_id)) is None:
                journal.write_soon(*order_records.delete_detached(assignment_id))
            # Without a jail the miner refuses `Hello`, so the orders stay true for a later start.
            elif (host := self._context.native) is not None:
                await self._restore_all(host, active.assignment, Address(requester))
                active.wake.set()  # The settler may have seen the job's end before these units.

    async def _restore_all(self, host: NativeHost, assignment: Assignment, requester: Address) -> None:
        record = assignment.record
        orders = DurableOrders(self._assignments.orders, record.id, requester)
        assignment.orders = orders
        assignment.is_detached = True
        assignment.awaits_chain = True
        assignment.job = replace(assignment.job, requester=requester)  # A placeholder has none.
        if self._context.is_owner is not None:
            # A driver's grant needs the chain. `check_members` asks again before the units start.
            with suppress(ChainAccessError):
                assignment.is_owners = await self._context.is_owner(requester)
        rows, manifests = await self._context.journal.stored_orders(record.id)
        refusal = self._assignments.refusal(record.job, record.k, record.agreement_hash)
        units = [(row, _decoded(row)) for row in rows]
        # All orders count first, so that no deletion takes a manifest that a later order needs.
        for row, unit in units:
            orders.count(unit, row.unit, _manifest_of(unit, manifests))
        with ExitStack() as uses:
            inputs = OrderInputs(host.uploads, assignment, lambda: None, uses)
            for row, unit in units:
                try:
                    manifest = _manifest_of(unit, manifests)
                    problem = refusal or await self._restore(host, assignment, inputs, row, unit, manifest)
                except Declined as declined:
                    problem = str(declined)
                if problem:
                    _log.warning("order_not_restored", job=record.job, number=row.number, reason=problem)
                    orders.delete(row.number)
        assignment.awaits_chain = bool(assignment.units)
        if rows:
            _log.info("orders_restored", job=record.job, calls=assignment.stored)

    async def _restore(
        self,
        host: NativeHost,
        assignment: Assignment,
        inputs: OrderInputs,
        row: OrderRecord,
        unit: Unit,
        manifest: bytes | None,
    ) -> str:
        """Queue one order, or return why that is impossible."""
        if unit.folder is not None and manifest is not None:
            await host.uploads.restore_manifest(assignment.record.id, unit.folder, manifest)
        # This also refuses a number that has a receipt.
        call = await inputs.hold(unit) or await host.prepare(assignment, unit, BlobId(Hash32(row.input)))
        call = self._assignments.scheduler.within_quota(unit, call)
        if isinstance(call, Refused):
            return f"{call.reason}: {call.message}"
        if not call.is_known and (missing := set(unit.labels).difference(self._context.labels)):
            return f"the machine no longer has the label {min(missing)}"
        # The order has passed the assignment's limits before, and its cap may be unknown at present.
        queued = assignment.enqueue(unit, unit_digest(unit), folder=inputs.folder_of(unit), native=call)
        queued.starts = row.starts
        if not call.is_known and (message := _gives_up(row)):
            _log.warning("call_given_up", job=assignment.record.job, number=row.number, reason=message)
            assignment.cancel([unit.number], "machine", message)
        return ""

    async def resume(self, has_peers: Callable[[], bool]) -> None:
        """Let the restored units start once the node has caught up, and its chain still has their job."""
        if self._waiting():
            await self._catch_up(has_peers)
        while waiting := self._waiting():
            with suppress(ChainAccessError):
                running = [each for each in waiting if await self._is_running(each)]
                await self._assignments.check_members()
                for assignment in running:
                    assignment.awaits_chain = False
                self._assignments.scheduler.fill()
            # The settler ends the units of the other jobs, unless a job returns from a lost branch.
            await asyncio.sleep(LOOK_SECONDS)

    def _waiting(self) -> list[Assignment]:
        assignments = (active.assignment for active in self._assignments)
        return [each for each in assignments if each.awaits_chain and each.units]

    async def _catch_up(self, has_peers: Callable[[], bool]) -> None:
        """Wait for a block that is younger than this start, or until no further block is to be expected."""
        now = asyncio.get_running_loop().time
        number = -1
        moved_at = now()
        alone_at = now()
        while now() < min(max(moved_at, alone_at) + QUIET_SECONDS, moved_at + ALONE_SECONDS):
            try:
                head = await self._context.access.wait_head(number, LOOK_SECONDS)
            except ChainAccessError:
                await asyncio.sleep(LOOK_SECONDS)
                continue
            if head.timestamp >= self._started:
                return
            if head.number != number:
                number = head.number
                moved_at = now()
            if not has_peers():
                alone_at = now()

    async def _is_running(self, assignment: Assignment) -> bool:
        """Read the job anew, because the settler may not have seen the latest head yet."""
        record = assignment.record
        job = await self._context.chain.job(record.job)
        on_chain = None if job is None else await self._context.chain.assignment(record.job, record.k)
        if job is None or on_chain is None or agreement_hash(job, on_chain) != record.agreement_hash:
            return False
        is_in_time = not job.deadline or self._context.clock() < job.deadline
        return assignment.is_canonical and job.state is JobState.ASSIGNED and is_in_time


def _decoded(row: OrderRecord) -> Unit:
    """Return a row's unit. For a damaged row, return one that the host refuses."""
    with suppress(msgspec.DecodeError, UnicodeDecodeError):
        if (unit := msgspec.msgpack.decode(row.unit, type=Unit)).number == row.number:
            return unit
    return Unit(row.number, 1, [])


def _manifest_of(unit: Unit, manifests: Mapping[bytes, bytes]) -> bytes | None:
    return None if unit.folder is None or unit.files is not None else manifests.get(unit.folder)


def _gives_up(row: OrderRecord) -> str:
    """Return why a call must not start again; empty if it may."""
    if row.crashes >= CRASHES_MAX:
        return (
            f"this miner has crashed or lost power {row.crashes} times while the call ran: "
            "check whether the call overloads the machine"
        )
    if row.starts >= STARTS_MAX:
        return f"this miner has stopped {row.starts} times while the call ran: divide it into shorter calls"
    return ""
