"""The file in which a keeper holds the blocks that it was asked to sign.

It is separate from the history's file, whose last writes a power cut may lose.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from noria.childchain.messages import Batch
from noria.childchain.replica.store import ReplicaError
from noria.primitives.disk.databases import Migrations, SharedDatabase
from noria.primitives.disk.storage_faults import database_files, remedy

_SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS batches (hash BLOB PRIMARY KEY, n INTEGER, root BLOB, blocks BLOB);
CREATE INDEX IF NOT EXISTS batches_by_n ON batches (n, root);
CREATE TABLE IF NOT EXISTS unsettled (
    hash BLOB PRIMARY KEY, n INTEGER, expiry INTEGER, size INTEGER, work INTEGER);
"""
MIGRATIONS: Final[Migrations] = {1: _SCHEMA}


class UnsettledBatch(NamedTuple):
    """A stored batch about which the final main chain has not decided. `hash` is that of its proposal."""

    hash: bytes
    n: int
    expiry: int
    """The main chain's time after which the batch is deleted, unless it was committed."""
    size: int
    work: int


class SignedBatches:
    """A keeper's batches of all branches. Any thread may use it, and its methods raise `ReplicaError`."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._database = SharedDatabase(path, MIGRATIONS, synchronous="FULL", error=self._error)

    def close(self) -> None:
        """Close the file."""
        self._database.close()

    def add(self, batch: Batch, work: int, blocks: bytes, expiry: int) -> None:
        """Store a proposed batch, so that it survives a power cut."""
        with self._database.transaction() as database:
            content = (batch.hash, batch.n, batch.blocks_root, blocks)
            database.execute("INSERT OR IGNORE INTO batches VALUES (?, ?, ?, ?)", content)
            held = UnsettledBatch(batch.hash, batch.n, expiry, len(blocks), work)
            database.execute("INSERT OR IGNORE INTO unsettled VALUES (?, ?, ?, ?, ?)", held)

    def blocks(self, n: int, root: bytes) -> bytes | None:
        """Return the blocks of a batch `n` with this root."""
        if n >= 2**63:
            return None  # A stranger has asked for a number that SQLite cannot hold.
        rows = self._database.query("SELECT blocks FROM batches WHERE n = ? AND root = ? LIMIT 1", n, root)
        return rows[0][0] if rows else None

    def unsettled(self) -> list[UnsettledBatch]:
        """Return the batches that `settle` has not been told about."""
        return [UnsettledBatch(*row) for row in self._database.query("SELECT * FROM unsettled")]

    def settle(self, committed: Sequence[bytes], excluded: Sequence[bytes], pruned_count: int) -> None:
        """Keep the `committed` batches until they are pruned, and delete the `excluded` ones."""
        with self._database.transaction() as database:
            for batch_hash in (*committed, *excluded):
                database.execute("DELETE FROM unsettled WHERE hash = ?", (batch_hash,))
            for batch_hash in excluded:
                database.execute("DELETE FROM batches WHERE hash = ?", (batch_hash,))
            database.execute("DELETE FROM batches WHERE n <= ?", (pruned_count,))

    def _error(self, error: Exception) -> ReplicaError:
        files = database_files(Path(self._path.name))
        advice = f"move {files} to another folder, but do not delete them: they may hold the last copy"
        return ReplicaError(f"cannot use {self._path}: {error}; {remedy(error, advice)}")
