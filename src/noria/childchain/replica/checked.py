"""The record of the batches that a replica has executed, or has taken from a snapshot.

``indexed_batches`` lists the batches whose logs are in `PortalRecords`. It can lag behind ``checks``, because
releases up to 0.6.0 did not fill it.
"""

from __future__ import annotations

import sqlite3
from typing import Final, NamedTuple

from msgspec.json import decode

from noria._core import Engine
from noria.childchain.messages import Batch
from noria.childchain.replica.checks import FALSE_ROOT, SKIPPED_ROOT, Fault, GatewayState
from noria.primitives.disk.databases import transaction

_UNCHALLENGED: Final = (
    "nobody challenged its outbox root in time, so invented withdrawals can take any deposit"
)


class CheckedBatch(NamedTuple):
    """A batch that the replica has accepted: a row of the table ``checks``."""

    batch: Batch
    outbox: int
    """The number of messages up to the end of the batch."""
    unprovable: int | None
    """The index of the first block whose proof is too large."""


class CheckedBatches:
    """The accepted batches. Queries return only those that are still in the hub's history."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    @property
    def start_batch(self) -> int:
        """The batch of the last snapshot, or 0."""
        return int(self._database.execute("SELECT coalesce(max(n), 0) FROM snapshots").fetchone()[0])

    @property
    def indexed_count(self) -> int:
        """The last accepted batch whose letters and requests are recorded."""
        query = "SELECT n FROM indexed_batches CROSS JOIN checks USING (n, lineage) ORDER BY n DESC LIMIT 1"
        row = self._database.execute(query).fetchone()
        return 0 if row is None else int(row[0])

    def last(self, up_to: int = 2**63 - 1) -> CheckedBatch | None:
        """Return the last batch up to this number."""
        return self.select("checks.n <= ? ORDER BY checks.n DESC", up_to)

    def last_stored(self, engine: Engine) -> CheckedBatch | None:
        """Return the last batch that the engine has. Its folder may have been deleted or restored."""
        last = self.last()
        while last is not None and engine.header(last.batch.last_hash) is None:
            last = self.last(last.batch.n - 1)
        return last

    def first_with_message(self, index: int) -> CheckedBatch | None:
        """Return the first batch whose outbox root is true and covers a message."""
        return self.select("outbox > ? AND NOT has_false_root ORDER BY outbox, checks.n", index)

    def first_false_root(self) -> Fault | None:
        """Return the fault of the first accepted or skipped batch whose outbox root is false."""
        own = self.select("has_false_root AND checks.n > ? ORDER BY checks.n", 0)
        query = "SELECT n, false_root FROM snapshots WHERE false_root IS NOT NULL ORDER BY n LIMIT 1"
        for n, skipped in self._database.execute(query).fetchall():
            if (own is None or skipped < own.batch.n) and (start := self.last(n)):
                return Fault(start.batch, 0, SKIPPED_ROOT, f"batch {skipped} is false: {_UNCHALLENGED}")
        return None if own is None else Fault(own.batch, own.batch.count - 1, FALSE_ROOT, _UNCHALLENGED)

    def select(self, condition: str, value: int) -> CheckedBatch | None:
        """Return the first batch that meets a condition in SQL."""
        row = self._database.execute(
            "SELECT batch, outbox, unprovable FROM checks CROSS JOIN batches USING (lineage) "
            f"WHERE removed IS NULL AND {condition} LIMIT 1",
            (value,),
        ).fetchone()
        return None if row is None else CheckedBatch(decode(row[0], type=Batch), row[1], row[2])

    def add(self, batch: Batch, outbox: int, unprovable: int | None, *, has_false_root: bool) -> None:
        """Accept a batch."""
        self._database.execute(
            "INSERT INTO checks SELECT n, lineage, ?, ?, ? FROM batches WHERE hash = ?",
            (outbox, has_false_root, unprovable, batch.hash),
        )

    def mark_indexed(self, batch: Batch) -> None:
        """Record that the letters and requests up to a batch are stored."""
        self._database.execute(
            "REPLACE INTO indexed_batches SELECT n, lineage FROM batches WHERE hash = ?", (batch.hash,)
        )

    def add_snapshot(self, batch: Batch, state: GatewayState, false_root: int | None) -> None:
        """Accept the batch of a snapshot. `false_root` is the first skipped batch with a false root."""
        last = self.last()
        # The engine adopts the snapshot next, and would be useless if a power cut then undid this record.
        self._database.execute("PRAGMA synchronous = FULL")
        with transaction(self._database) as database:
            # Removed batches may have left outcomes, which no execution overwrites now.
            database.execute("DELETE FROM outcomes WHERE id >= ?", (last.batch.inbox if last else 0,))
            database.execute("INSERT INTO snapshots VALUES (?, ?)", (batch.n, false_root))
            self.mark_indexed(batch)
            self.add(batch, state.outbox, None, has_false_root=batch.outbox_root != state.outbox_root)
        self._database.execute("PRAGMA synchronous = NORMAL")

    def forget_after(self, n: int) -> None:
        """Forget the batches after this one."""
        for table in ("checks", "snapshots"):
            self._database.execute(f"DELETE FROM {table} WHERE n > ?", (n,))
