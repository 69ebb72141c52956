"""The index of a blob store: sizes, last uses and pins.

All processes that use the store share one SQLite database. Its write lock is the store's lock, so files are
added and removed only inside `BlobIndex.change`. The files are authoritative. A killed process may leave a
row without a file or a file without a row, which only skews the byte count until the next reconciliation.
"""

from __future__ import annotations

import heapq
import os
import sqlite3
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

from noria.primitives.disk.databases import Migrations, create_private, is_busy, open_database, transaction
from noria.primitives.disk.storage_faults import is_damaged, is_disk_full
from noria.primitives.types import Hash32
from noria.work.blobs.errors import DiskFull, IndexDamaged, StoreBusy, StoreForked, StoreUnavailable
from noria.work.units.ids import BlobId

NO_EXPIRY: Final = 2**63 - 1
"""The expiry of a pin without a lease, in Unix nanoseconds."""
_SCHEMA: Final = """
CREATE TABLE blobs (id BLOB PRIMARY KEY, bytes INTEGER NOT NULL, used INTEGER NOT NULL) WITHOUT ROWID;
CREATE INDEX blobs_by_use ON blobs (used);
CREATE TABLE pins (id BLOB, holder TEXT, until INTEGER NOT NULL, PRIMARY KEY (id, holder)) WITHOUT ROWID;
CREATE INDEX pins_by_holder ON pins (holder);
CREATE INDEX pins_by_end ON pins (until);
CREATE TABLE total (bytes INTEGER NOT NULL, count INTEGER NOT NULL);
INSERT INTO total VALUES (0, 0);
CREATE TRIGGER blob_added AFTER INSERT ON blobs
    BEGIN UPDATE total SET bytes = bytes + new.bytes, count = count + 1; END;
CREATE TRIGGER blob_removed AFTER DELETE ON blobs
    BEGIN UPDATE total SET bytes = bytes - old.bytes, count = count - 1; END;
"""
MIGRATIONS: Final[Migrations] = {1: _SCHEMA}
"""Every release has numbered this file, so the first migration only meets new ones."""


class IndexTransaction:
    """An exclusive transaction on the index."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection

    def add(self, blob: BlobId, size: int, used_ns: int) -> None:
        """Record a blob. An existing row stays unchanged."""
        self._connection.execute("INSERT OR IGNORE INTO blobs VALUES (?, ?, ?)", (blob, size, used_ns))

    def remove(self, blob: BlobId) -> None:
        """Remove a blob's row. Its pins remain, and apply again if the blob is stored again."""
        self._connection.execute("DELETE FROM blobs WHERE id = ?", (blob,))

    def has(self, blob: BlobId) -> bool:
        """Return whether a blob is indexed."""
        return self._connection.execute("SELECT 1 FROM blobs WHERE id = ?", (blob,)).fetchone() is not None

    def total(self) -> tuple[int, int]:
        """Return (bytes, count) of the indexed blobs."""
        size, count = self._connection.execute("SELECT bytes, count FROM total").fetchone()
        return size, count

    def pinned_bytes(self) -> int:
        """Return the total size of the pinned blobs."""
        query = "SELECT coalesce(sum(bytes), 0) FROM blobs WHERE id IN (SELECT id FROM pins)"
        return int(self._connection.execute(query).fetchone()[0])

    def starting_with(self, first_byte: int) -> set[BlobId]:
        """Return the indexed blobs whose ids start with `first_byte`."""
        bounds = (bytes([first_byte]), bytes([first_byte]) + b"\xff" * 32)
        rows = self._connection.execute("SELECT id FROM blobs WHERE id BETWEEN ? AND ?", bounds)
        return {BlobId(Hash32(blob)) for (blob,) in rows}

    def pin(self, blob: BlobId, holder: str, until_ns: int) -> None:
        """Pin a blob until `until_ns`, replacing the holder's earlier pin."""
        self._connection.execute("INSERT OR REPLACE INTO pins VALUES (?, ?, ?)", (blob, holder, until_ns))

    def unpin(self, blob: BlobId, holder: str) -> bool:
        """Remove a holder's pin and return whether it existed."""
        query = "DELETE FROM pins WHERE id = ? AND holder = ?"
        return self._connection.execute(query, (blob, holder)).rowcount > 0

    def release(self, holder: str) -> int:
        """Remove all of a holder's pins and return their number."""
        return self._connection.execute("DELETE FROM pins WHERE holder = ?", (holder,)).rowcount

    def release_all(self, prefix: str) -> None:
        """Remove the pins of all holders whose names start with `prefix`."""
        # The tilde sorts after every character that a holder's name may contain.
        self._connection.execute("DELETE FROM pins WHERE holder BETWEEN ? AND ?", (prefix, prefix + "~"))

    def pinned_by(self, holder: str) -> list[BlobId]:
        """Return the blobs that a holder has pinned."""
        rows = self._connection.execute("SELECT id FROM pins WHERE holder = ?", (holder,))
        return [BlobId(Hash32(blob)) for (blob,) in rows]

    def expire(self, now_ns: int) -> None:
        """Remove expired pins."""
        self._connection.execute("DELETE FROM pins WHERE until <= ?", (now_ns,))

    def holders(self, blob: BlobId) -> list[str]:
        """Return the holders of a blob's pins."""
        rows = self._connection.execute("SELECT holder FROM pins WHERE id = ? ORDER BY holder", (blob,))
        return [holder for (holder,) in rows]

    def least_used(self, needed: int, last_use: Callable[[BlobId], int | None]) -> tuple[list[BlobId], int]:
        """Choose unpinned blobs to evict, least recently used first.

        Reads do not update the index, so a row's time is a lower bound. Blobs with a later actual time wait
        in a heap, and their rows are updated.

        Parameters
        ----------
        needed
            The number of bytes to free.
        last_use
            Returns a blob's actual last use in nanoseconds, or None if its file is missing.

        Returns
        -------
        tuple of list and int
            The blobs and their total size, which is below `needed` if too few are unpinned.
        """
        chosen: list[BlobId] = []
        freed = 0
        looked_up: list[tuple[int, bytes, int]] = []
        query = "SELECT used, id, bytes FROM blobs WHERE id NOT IN (SELECT id FROM pins) ORDER BY used, id"
        with closing(self._connection.cursor()) as rows:
            rows.execute(query)
            row = rows.fetchone()
            while freed < needed and (row is not None or looked_up):
                if looked_up and (row is None or looked_up[0] <= row):
                    _, blob, size = heapq.heappop(looked_up)
                else:
                    used, blob, size = row
                    true_use = last_use(BlobId(Hash32(blob)))
                    row = rows.fetchone()
                    if true_use is not None and true_use > used:
                        heapq.heappush(looked_up, (true_use, blob, size))
                        continue
                chosen.append(BlobId(Hash32(blob)))
                freed += size
        for true_use, blob, _ in looked_up:
            self._connection.execute("UPDATE blobs SET used = ? WHERE id = ?", (true_use, blob))
        return chosen, freed


class BlobIndex:
    """One process's connection to a store's index.

    Parameters
    ----------
    path
        The database file, created if it is missing.
    durable
        Whether commits survive a power cut. They always survive a killed process.
    lock_seconds
        How long to wait for another process's transaction.

    Raises
    ------
    BlobStoreError, NewerData
        If the database cannot be opened.
    """

    def __init__(self, path: Path, *, durable: bool, lock_seconds: float) -> None:
        self._path = path
        self._durable = durable
        self._lock = threading.RLock()
        self._process = os.getpid()
        # Create the file first, because SQLite would derive its permissions from the umask.
        create_private(path, follow_symlinks=False)
        with self._named_errors():
            self._connection = open_database(
                path, MIGRATIONS, synchronous="FULL" if durable else "OFF", busy_seconds=lock_seconds
            )

    def close(self) -> None:
        """Close the database. In a forked child, leave the parent's connection alone."""
        if os.getpid() == self._process:
            with self._lock:
                self._connection.close()

    @contextmanager
    def change(self, *, sync: bool = True) -> Iterator[IndexTransaction]:
        """Hold the store's lock for one transaction. An exception rolls it back.

        Without `sync`, a power cut may undo the transaction.

        Raises
        ------
        BlobStoreError
            If the database cannot be read or written.
        """
        if os.getpid() != self._process:
            raise StoreForked("the blob store was opened before a fork; open it again in the new process")
        with self._lock, self._named_errors():
            if self._durable:
                self._connection.execute(f"PRAGMA synchronous = {'FULL' if sync else 'NORMAL'}")
            with transaction(self._connection) as connection:
                yield IndexTransaction(connection)

    @contextmanager
    def _named_errors(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.Error as error:
            folder = self._path.parent
            if is_disk_full(error):
                raise DiskFull(f"no space left for blob store {folder}; free some space") from error
            if is_busy(error):
                raise StoreBusy(
                    f"another process holds the lock of blob store {folder}; try again"
                ) from error
            if is_damaged(error):
                raise IndexDamaged(
                    f"{self._path} is damaged ({error}); without it the blobs stay, but their pins are lost: "
                    "remove it and pin again. Remove only this file and its -wal and -shm files, while no "
                    "program uses them; a miner's node pins again when it starts"
                ) from error
            raise StoreUnavailable(f"blob store {folder} cannot be used: {error}") from error
