"""The records that a reporter serves, bounded in age and size."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final

from noria.oracle.panel.storage import open_storage
from noria.primitives.disk.databases import Migrations
from noria.work.units.ids import blob_id

KEEP_SECONDS: Final = 86_400
UNPOSTED_SECONDS: Final = 300
"""How long the record of a feed's round waits for a report. Most rounds need none."""
ROW_BYTES: Final = 256
"""What a record takes on the disk besides its bytes."""

_SCHEMA: Final = f"""
CREATE TABLE IF NOT EXISTS records (id BLOB UNIQUE, of_request INTEGER, until INTEGER, data BLOB);
CREATE INDEX IF NOT EXISTS by_until ON records (until);
CREATE INDEX IF NOT EXISTS by_kind ON records (of_request);
CREATE TABLE IF NOT EXISTS used (of_request INTEGER PRIMARY KEY, bytes INTEGER);
INSERT OR IGNORE INTO used VALUES (0, 0), (1, 0);
CREATE TRIGGER IF NOT EXISTS added AFTER INSERT ON records BEGIN
    UPDATE used SET bytes = bytes + length(new.data) + {ROW_BYTES} WHERE of_request = new.of_request;
END;
CREATE TRIGGER IF NOT EXISTS removed AFTER DELETE ON records BEGIN
    UPDATE used SET bytes = bytes - length(old.data) - {ROW_BYTES} WHERE of_request = old.of_request;
END;
"""
MIGRATIONS: Final[Migrations] = {1: _SCHEMA}
_DELETE_OLDEST: Final = """
DELETE FROM records WHERE rowid = (
    SELECT min(rowid) FROM records
    WHERE of_request = (SELECT of_request FROM used ORDER BY bytes DESC LIMIT 1)
)
"""


class RecordStore:
    """Keeps records by their ids. All methods may raise `ReporterStorageError`.

    Above `quota_bytes`, the oldest records of the larger kind go, so that a flood of requests leaves half of
    the room to the feeds.
    """

    def __init__(self, path: Path, quota_bytes: int, clock: Callable[[], float]) -> None:
        self._quota_bytes = quota_bytes
        self._clock = clock
        self._storage = open_storage(path, MIGRATIONS, "NORMAL")

    def add(self, record: bytes, *, of_request: bool) -> None:
        """Store a request's record for a day, or a feed's until `keep` has had its chance."""
        now = int(self._clock())
        until = now + (KEEP_SECONDS if of_request else UNPOSTED_SECONDS)
        with self._storage.transaction() as database:
            database.execute("DELETE FROM records WHERE until < ?", (now,))
            database.execute(
                "INSERT INTO records VALUES (?, ?, ?, ?)"
                " ON CONFLICT (id) DO UPDATE SET until = max(until, excluded.until)",
                (blob_id(record), of_request, until, record),
            )
            while database.execute("SELECT sum(bytes) FROM used").fetchone()[0] > self._quota_bytes:
                database.execute(_DELETE_OLDEST)

    def keep(self, record_id: bytes) -> bool:
        """Keep a record for a day from now. Return whether the store has it."""
        until = int(self._clock()) + KEEP_SECONDS
        with self._storage.transaction() as database:
            changed = database.execute("UPDATE records SET until = ? WHERE id = ?", (until, record_id))
            return changed.rowcount > 0

    def find(self, record_id: bytes) -> bytes | None:
        """Return a record, or None if the store does not have it."""
        with self._storage.transaction() as database:
            row = database.execute("SELECT data FROM records WHERE id = ?", (record_id,)).fetchone()
        return None if row is None else bytes(row[0])

    def close(self) -> None:
        """Close the file."""
        self._storage.close()
