"""One application's SQLite file: its chunks, the member's records, and its log."""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final

from noria.primitives.disk.databases import Migrations, SharedDatabase, create_private
from noria.work.files.manifest import EMPTY_FOLDER, Folder, FolderId, InvalidFolder
from noria.work.units.ids import BlobId

OLD_CHUNK_SECONDS: Final = 60.0
STORAGE_ERRORS: Final = (sqlite3.Error, OSError)
STORE_BYTES_MAX: Final = 3 << 30
"""Room for five versions, two uploads and four states. Above it, uploads and old chunks must go."""
FREE_BYTES_MIN: Final = 1 << 30
LOG_BYTES_MAX: Final = 10 << 20
LOG_ENTRY_BYTES_MAX: Final = 16 << 10
LOG_PAGE: Final = 200

_SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS chunks (id BLOB PRIMARY KEY, data BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS records (name TEXT PRIMARY KEY, value BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS log (end INTEGER PRIMARY KEY, time INTEGER NOT NULL, text BLOB NOT NULL);
"""
MIGRATIONS: Final[Migrations] = {1: _SCHEMA}


class AppStore:
    """One application's SQLite database on a host, with its chunks, its named records and its log.

    Any thread may call it, and reads never wait for a commit. It raises `sqlite3.Error` or `OSError`.

    A manifest is the chunk with its folder's id. A log entry's number is the offset of its end.
    """

    def __init__(self, path: Path) -> None:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        create_private(path)
        self._path = path
        self._writer = SharedDatabase(path, MIGRATIONS, synchronous="FULL")
        self._reader = SharedDatabase(path, MIGRATIONS, synchronous="FULL")
        self._unused_since: dict[BlobId, float] = {}
        self.folder = lru_cache(8)(self._folder)

    def close(self) -> None:
        """Wait for a running call, and close the file."""
        self._reader.close()
        self._writer.close()

    def read(self, chunk: BlobId) -> bytes:
        """Return a chunk, or raise `KeyError`."""
        for (data,) in self._reader.query("SELECT data FROM chunks WHERE id = ?", chunk):
            return bytes(data)
        raise KeyError(chunk)

    def record(self, name: str) -> bytes | None:
        """Return what `save` has last stored under a name."""
        return next(
            (row[0] for row in self._reader.query("SELECT value FROM records WHERE name = ?", name)), None
        )

    def missing(self, chunks: Iterable[BlobId]) -> list[BlobId]:
        """Return the chunks that the store lacks. It keeps the others for at least a minute."""
        lacking = []
        with self._writer.transaction() as db:
            for chunk in chunks:
                self._unused_since.pop(chunk, None)
                if not db.execute("SELECT 1 FROM chunks WHERE id = ?", (chunk,)).fetchone():
                    lacking.append(chunk)
        return lacking

    def has_sizes(self, folder: Folder, checked: FolderId = EMPTY_FOLDER.id) -> bool:
        """Return whether each chunk is stored, and has the size that the folder states.

        Each look reads a page of the file, so what a stored and `checked` folder also states is left out.
        """
        rows = folder.chunks.items() - self.folder(checked).chunks.items()
        statement = "SELECT 1 FROM chunks WHERE id = ? AND length(data) = ?"
        return all(self._reader.query(statement, *row) for row in rows)

    def save(
        self,
        chunks: Mapping[BlobId, bytes],
        records: Mapping[str, bytes] = {},
        log: Sequence[tuple[int, bytes]] = (),
    ) -> None:
        """Store chunks, records and log entries with their times in one synced transaction."""
        with self._writer.transaction() as db:
            for chunk in chunks:
                self._unused_since.pop(chunk, None)
            db.executemany("INSERT OR IGNORE INTO chunks VALUES (?, ?)", chunks.items())
            db.executemany("REPLACE INTO records VALUES (?, ?)", records.items())
            if log:
                (end,) = db.execute("SELECT ifnull(max(end), 0) FROM log").fetchone()
                for time, text in log:
                    end += len(text)
                    db.execute("INSERT INTO log VALUES (?, ?, ?)", (end, time, text))
                db.execute("DELETE FROM log WHERE end <= ?", (end - LOG_BYTES_MAX + LOG_ENTRY_BYTES_MAX,))

    def log(self, after: int) -> tuple[tuple[int, int, bytes], ...]:
        """Return a page of the entries after a number, or for 0 the last page."""
        order = "ASC" if after else "DESC"
        rows = self._reader.query(
            f"SELECT * FROM log WHERE end > ? ORDER BY end {order} LIMIT ?", after, LOG_PAGE
        )
        return tuple(sorted(rows))

    @property
    def is_full(self) -> bool:
        """Whether the store is too large, or leaves the node too little of the disk."""
        pages = "pragma_page_count, pragma_freelist_count, pragma_page_size"
        ((size,),) = self._reader.query(f"SELECT (page_count - freelist_count) * page_size FROM {pages}")
        return size > STORE_BYTES_MAX or shutil.disk_usage(self._path).free < FREE_BYTES_MIN

    def sweep(self, roots: Iterable[FolderId], now: float) -> None:
        """Delete the chunks that none of these folders has used in the sweeps of the last minute."""
        live = set(roots)
        for root in tuple(live):
            with suppress(KeyError, InvalidFolder):
                live.update(self.folder(root).chunks)
        limit = now if self.is_full else now - OLD_CHUNK_SECONDS
        with self._writer.transaction() as db:
            stored = (chunk for (chunk,) in db.execute("SELECT id FROM chunks").fetchall())
            unused = {chunk: self._unused_since.get(chunk, now) for chunk in stored if chunk not in live}
            db.executemany(
                "DELETE FROM chunks WHERE id = ?", [(c,) for c, at in unused.items() if at < limit]
            )
            self._unused_since = unused

    def _folder(self, root: FolderId) -> Folder:
        return EMPTY_FOLDER if root == EMPTY_FOLDER.id else Folder.parse(self.read(root))


def delete_store(path: Path) -> None:
    """Delete a closed store."""
    for ending in ("-wal", "-shm", "-journal", ""):
        path.with_name(path.name + ending).unlink(missing_ok=True)
