"""The orders of detached jobs, which the journal keeps because no requester is there to repeat them.

An order is stored when it is accepted. It is deleted in the transaction of its receipt, or when its unit ends
without one. The requester gets no answer until these writes are on disk, so a call that it has seen accepted
survives a power cut, and one that it has seen cancelled or failed never returns to be paid a second time.
`noria.market.miner.replay` restores the orders after a restart.

Orders hold their calls' secrets, so the journal overwrites deleted ones.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from noria.market.messages import Refused, Unit
from noria.market.miner.admission import Declined
from noria.market.miner.storage import order_records
from noria.market.miner.storage.journal import MinerJournal, MinerJournalError
from noria.market.miner.storage.journal_records import Statement

if TYPE_CHECKING:
    from noria.market.miner.assignment import Assignment
    from noria.market.miner.units import OrderedUnit

BYTES_MAX: Final = 1 << 30
ACCOUNT_BYTES_MAX: Final = 256 << 20
"""Most bytes of stored orders and manifests, in all and of one account. One full job takes about half."""
ROW_BYTES_MIN: Final = 16 << 10
"""A row counts as at least this large. That bounds the rows, so that the journal can queue all deletions."""
WRITE_SECONDS: Final = 15.0
"""Longest wait of an answer for the journal. It is half of the time that a requester waits."""
ERASE_SECONDS: Final = 10.0
"""The deletions of this long are erased together, because each erasure costs two syncs."""
INTERRUPTIONS_MAX: Final = 3
"""A call may be the cause of its interruptions, so it gets only as many further runs as from a client."""


class StoredOrders:
    """The stored orders of all assignments. Use it from one event loop.

    Attributes
    ----------
    sizes
        The bytes that count against each account.
    is_stopping
        Whether the miner has begun to shut down, which is neither a crash nor the failure of a call.
    has_deleted
        Set while the journal's log may still hold a deleted order.
    """

    def __init__(self, journal: MinerJournal) -> None:
        self.journal = journal
        self.sizes = Counter[bytes]()
        self.is_stopping = False
        self.has_deleted = asyncio.Event()

    def has_room(self, account: bytes, size: int) -> bool:
        """Return whether an account may store so many further bytes."""
        return self.sizes[account] + size <= ACCOUNT_BYTES_MAX and self.sizes.total() + size <= BYTES_MAX

    def detach(self, assignment: Assignment) -> None:
        """Apply the requester's `Detach`. Only native calls run long enough to be worth storing."""
        assignment.is_detached = True
        if assignment.is_native and assignment.orders is None:
            requester = assignment.job.requester
            assignment.orders = DurableOrders(self, assignment.record.id, requester)
            assignment.orders.write(order_records.insert_detached(assignment.record.id, requester))

    async def keep_erasing(self) -> None:
        """Remove deleted orders from the journal's log, until cancelled."""
        while True:
            await self.has_deleted.wait()
            await asyncio.sleep(ERASE_SECONDS)
            self.has_deleted.clear()
            with suppress(MinerJournalError):
                if not await self.journal.erase_deleted():
                    self.has_deleted.set()


class DurableOrders:
    """The stored orders of one assignment. Its `Assignment` reports when a unit begins or ends."""

    def __init__(self, everyone: StoredOrders, assignment_id: int, requester: bytes) -> None:
        self._everyone = everyone
        self._journal = everyone.journal
        self._id = assignment_id
        self._requester = requester
        self._orders: dict[int, tuple[int, bytes | None]] = {}
        """The counted size of each order, and the id of its stored manifest."""
        self._manifest_sizes: dict[bytes, int] = {}
        self._manifest_users = Counter[bytes]()
        self._begun: set[int] = set()
        """The units whose rows count a crash in advance. A clean stop takes that back."""
        self._written: asyncio.Future[None] | None = None

    def __len__(self) -> int:
        return len(self._orders)

    def has_manifest(self, folder: bytes) -> bool:
        """Return whether a stored order has this folder, whose chunks are then on disk."""
        return folder in self._manifest_sizes

    # ------------------------------------------------------------ accepting

    def check_room(self, unit: Unit, manifest: bytes | None) -> Refused | None:
        """Return a refusal if a new order, with the manifest of its uploaded folder, exceeds the limits."""
        size = _counted(msgspec.msgpack.encode(unit))
        if manifest is not None and unit.folder not in self._manifest_sizes:
            size += _counted(manifest)
        if self._everyone.has_room(self._requester, size):
            return None
        return Refused(unit.number, "full", "this miner stores too many detached calls: wait for a result")

    def add(self, unit: Unit, input_id: bytes, manifest: bytes | None) -> None:
        """Store an accepted order whose blobs and chunks are on disk."""
        encoded = msgspec.msgpack.encode(unit)
        if manifest is not None and unit.folder not in self._manifest_sizes:
            assert unit.folder is not None
            self.write(order_records.insert_manifest(self._id, unit.folder, manifest))
        self.write(order_records.insert_order(self._id, unit.number, encoded, input_id))
        self.count(unit, encoded, manifest)

    def count(self, unit: Unit, encoded: bytes, manifest: bytes | None) -> None:
        """Count an order that the journal has."""
        folder = None if manifest is None else unit.folder
        self._orders[unit.number] = _counted(encoded), folder
        self._everyone.sizes[self._requester] += _counted(encoded)
        if manifest is None or folder is None:
            return
        self._manifest_users[folder] += 1
        if folder not in self._manifest_sizes:
            self._manifest_sizes[folder] = _counted(manifest)
            self._everyone.sizes[self._requester] += _counted(manifest)

    # ------------------------------------------------------------ running

    def on_begin(self, unit: OrderedUnit) -> None:
        """Count a call's start, and a crash too, because a machine that dies can write nothing."""
        call = unit.native
        if unit.number not in self._orders or call is None or call.is_known:
            return
        is_stopping = self._everyone.is_stopping
        statement = order_records.count_start(self._id, unit.number, may_crash=not is_stopping)
        unit.start_written = self._journal.write_soon(statement)
        if not is_stopping:
            self._begun.add(unit.number)

    def on_interrupted(self, unit: OrderedUnit) -> bool:
        """Record that a call has been stopped at no cost. Return whether it must be queued again."""
        if self.is_stopping or unit.number not in self._orders or unit.interruptions >= INTERRUPTIONS_MAX:
            return False
        unit.interruptions += 1
        unit.starts += 1
        if unit.number in self._begun:
            self._begun.remove(unit.number)
            self._journal.write_soon(order_records.take_back_crash(self._id, unit.number))
        return True

    def on_stop(self) -> None:
        """Record that the begun calls end with a clean stop."""
        if self._begun:
            self._journal.write_soon(*(order_records.take_back_crash(self._id, each) for each in self._begun))
        self._begun.clear()

    @property
    def is_stopping(self) -> bool:
        """Whether the miner has begun to shut down."""
        return self._everyone.is_stopping

    # ------------------------------------------------------------ ending

    def delete(self, number: int, *, has_receipt: bool = False) -> None:
        """Delete an order, if it is stored. The caller queues any receipt before its next `await`."""
        if number not in self._orders:
            return
        size, folder = self._orders.pop(number)
        self._begun.discard(number)
        statements = [order_records.delete_order(self._id, number)]
        if folder is not None:
            self._manifest_users[folder] -= 1
            if not self._manifest_users[folder]:
                del self._manifest_users[folder]
                size += self._manifest_sizes.pop(folder)
                statements.append(order_records.delete_manifest(self._id, folder))
        self._everyone.sizes -= Counter({self._requester: size})
        self._everyone.has_deleted.set()
        if has_receipt:
            # No answer needs to wait, because only a written receipt reaches the requester.
            self._journal.write_soon(*statements)
        else:
            self.write(*statements)

    def delete_all(self) -> None:
        """Delete the orders of an assignment that leaves the miner's memory."""
        for number in list(self._orders):
            self.delete(number)

    # ------------------------------------------------------------ answering

    def write(self, *statements: Statement) -> None:
        """Queue statements on which the next answers rely. Those of one request share a sync."""
        self._written = self._journal.write_soon(*statements)

    async def until_written(self) -> None:
        """Wait until what an answer relies on is on disk, or raise `Declined` or `MinerJournalError`."""
        if (written := self._written) is None:
            return
        if not written.done():
            self._journal.expect_more(False)
            await asyncio.wait([written], timeout=WRITE_SECONDS)
        if not written.done():
            raise Declined("busy", "this miner cannot write its journal")
        written.result()


def _counted(row: bytes) -> int:
    return max(len(row), ROW_BYTES_MIN)
