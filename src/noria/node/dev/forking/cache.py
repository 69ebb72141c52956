"""The parts of one block's state that were fetched before, in a file that several nodes can share."""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final

import structlog

from noria.primitives.disk.databases import Migrations, open_database
from noria.primitives.disk.storage_faults import NewerData

MIGRATIONS: Final[Migrations] = {
    1: "CREATE TABLE IF NOT EXISTS parts (key BLOB PRIMARY KEY, value BLOB NOT NULL)"
}

_log = structlog.get_logger(__name__)


class StateCache:
    """A file of the accounts, slots and block hashes that a fork has fetched. Thread-safe.

    If the file is unusable, the cache warns once and keeps nothing.

    Parameters
    ----------
    path
        The SQLite file, created if missing; ``None`` for no cache.
    """

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._lock = threading.Lock()
        self._database: sqlite3.Connection | None = None
        if path is None:
            return
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            self._database = open_database(path, MIGRATIONS, synchronous="NORMAL")
        except (OSError, sqlite3.Error) as error:
            self._give_up(error)
        except NewerData as error:
            _log.warning("fork_cache_unusable", error=str(error))

    def get(self, key: bytes, fetch: Callable[[], bytes]) -> bytes:
        """Return the stored value, or fetch and store it."""
        found = self._execute("SELECT value FROM parts WHERE key = ?", key)
        if found is None:
            found = fetch()
            self._execute("INSERT OR IGNORE INTO parts VALUES (?, ?)", key, found)
        return found

    def close(self) -> None:
        """Close the file. Later values are fetched and not stored."""
        with self._lock:
            self._close()

    def _close(self) -> None:
        if self._database is not None:
            self._database.close()
            self._database = None

    def _execute(self, statement: str, *values: bytes) -> bytes | None:
        with self._lock:
            if self._database is None:
                return None
            try:
                row = self._database.execute(statement, values).fetchone()
            except sqlite3.Error as error:
                self._give_up(error)
                return None
            return None if row is None else bytes(row[0])

    def _give_up(self, error: Exception) -> None:
        _log.warning("fork_cache_unusable", path=str(self._path), error=str(error), remedy="delete the file")
        self._close()
