"""The tables that hold the hub's events for one child.

Every row and every later change to it carries the number of its main-chain block, so it can be undone.
A row of ``final_roots`` counts only together with its row in ``finals``. Those of ``kept_blocks`` come from
the child's nodes. They are never undone, because their batch may return when those nodes are gone.

A *gap* is a range of main-chain blocks whose batches a snapshot of batch ``n`` replaces. They are not read.
"""

from __future__ import annotations

import sqlite3
from typing import Final

from msgspec.json import encode

from noria.bindings.access import ChainAccessError, EventLog
from noria.childchain.hub import events
from noria.childchain.messages import Batch, EntryKind
from noria.primitives.hashes import keccak256

_TABLES: Final = (
    "operators",
    "entries",
    "letter_blocks",
    "batches",
    "summaries",
    "finals",
    "challenges",
    "claims",
)
_CHANGES: Final = (("batches", "removed"), ("challenges", "removed"), ("challenges", "closed"))


class ParentChanged(ChainAccessError):
    """The main chain's node gave answers that do not belong to one chain."""


class HubTables:
    """Writes events to the tables. Call `apply` and `undo` inside a transaction."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    def apply(self, log: EventLog) -> None:
        """Store the next log, or raise `ParentChanged` if it cannot follow the earlier ones."""
        block = log.block_number
        match event := events.decode_event(log):
            case events.Created() | events.Taken():
                self._insert("operators", block, event.operator)
            case events.Halted():
                self._insert("operators", block, None)
            case events.Queued():
                self._check_next("entry", event.index, "SELECT coalesce(max(id), -1) FROM entries")
                entry = encode(event.entry)
                self._insert("entries", event.index, block, log.transaction, event.inbox_hash, entry)
                if event.entry.kind == EntryKind.LETTER:
                    self._insert("letter_blocks", block)
            case events.Committed():
                self._add_batch(block, event.batch, event.blocks)
            case events.Kept():
                self._add_batch(block, event.batch, b"")
                self._insert("summaries", event.batch.hash, block, encode(event.summary))
            case events.Escaped():
                self._add_batch(block, event.batch, None)
            case events.Finalized():
                self._insert("finals", event.n, block)
                self._insert("final_roots", event.n, event.outbox_root)
            case events.Challenged():
                self._add_challenge(block, event)
            case events.Proven() | events.Refunded():
                self._close(block, event.batch_hash, event.index)
            case events.Slashed():
                self._close(block, event.batch_hash, event.index)
                self._insert("operators", block, None)
                for table in ("batches", "challenges"):
                    self._database.execute(
                        f"UPDATE {table} SET removed = ? WHERE removed IS NULL AND n >= ?", (block, event.n)
                    )
            case events.Claimed():
                self._insert("claims", event.index, block, log.transaction)

    def undo(self, after: int) -> None:
        """Forget the events of all blocks above this number."""
        for table in _TABLES:
            self._database.execute(f"DELETE FROM {table} WHERE block > ?", (after,))
        for table, column in _CHANGES:
            self._database.execute(f"UPDATE {table} SET {column} = NULL WHERE {column} > ?", (after,))
        # A challenge that was set aside returns to its position if that is free again.
        self._database.execute("UPDATE OR IGNORE challenges SET position = ~position WHERE position < 0")

    def _add_batch(self, block: int, batch: Batch, blocks: bytes | None) -> None:
        follows_gap = self._database.execute("SELECT 1 FROM gaps WHERE last = ?", (block - 1,)).fetchone()
        if not follows_gap:
            self._check_next(
                "batch", batch.n, "SELECT coalesce(max(n), 0) FROM batches WHERE removed IS NULL"
            )
        # A batch's hash does not cover the earlier batches, which may differ on another branch.
        query = "SELECT lineage FROM batches WHERE removed IS NULL AND n = ?"
        (previous,) = self._database.execute(query, (batch.n - 1,)).fetchone() or (b"",)
        lineage = keccak256(previous + batch.hash)
        self._forget_removed(block, batch.hash, is_pending=blocks is not None)
        self._insert("batches", batch.hash, lineage, block, None, batch.n, batch.last, encode(batch), blocks)

    def _forget_removed(self, block: int, batch_hash: bytes, *, is_pending: bool) -> None:
        """Make room for a batch that returns with its hash, as it can before the fork ``defences``.

        The hash covers the block's number. So all these rows are from this block, and no `undo` needs them.
        """
        execute = self._database.execute
        if not execute("DELETE FROM batches WHERE hash = ? AND removed = ?", (batch_hash, block)).rowcount:
            return
        execute("DELETE FROM challenges WHERE batch = ? AND closed IS NOT NULL", (batch_hash,))
        # The hub counts the open challenges against the new batch, unless that is final at once.
        if is_pending:
            execute("UPDATE challenges SET removed = NULL WHERE batch = ?", (batch_hash,))

    def _add_challenge(self, block: int, event: events.Challenged) -> None:
        key = (event.batch_hash, event.index)
        # After the fork ``defences``, a block from before it can be challenged once more. A reorganisation
        # may reopen its first challenge, so that is set aside under a negative position.
        self._database.execute(
            "UPDATE OR IGNORE challenges SET position = ~position "
            "WHERE batch = ? AND position = ? AND closed IS NOT NULL",
            key,
        )
        details = (event.n, event.time + event.seconds, event.challenger, encode(event))
        self._insert("challenges", *key, block, None, None, *details)

    def _close(self, block: int, batch_hash: bytes, index: int) -> None:
        self._database.execute(
            "UPDATE challenges SET closed = ? WHERE batch = ? AND position = ?", (block, batch_hash, index)
        )

    def _check_next(self, what: str, number: int, last_query: str) -> None:
        expected = self._database.execute(last_query).fetchone()[0] + 1
        if number != expected:
            raise ParentChanged(
                f"the main chain's node sent {what} {number} in place of {what} {expected}: "
                "use a node that has all logs of the hub"
            )

    def _insert(self, table: str, *values: object) -> None:
        try:
            self._database.execute(f"INSERT INTO {table} VALUES ({', '.join('?' * len(values))})", values)
        except sqlite3.IntegrityError as error:
            raise ParentChanged("the main chain's node sent an event twice: use another node") from error
