"""The only place where a reporter signs observations: never two for one question and time."""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import Final

from noria.oracle.observation import Observation
from noria.oracle.panel.messages import RoundKey, Statement
from noria.oracle.panel.storage import open_storage
from noria.primitives.disk.databases import Migrations
from noria.primitives.errors import Error
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Hash32

AHEAD_SECONDS: Final = 1
"""How far a signed time may be ahead of the clock, because a block can arrive just before its time."""
KEEP_SECONDS: Final = 86_400
STATEMENTS_MAX: Final = 1_000_000

_SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS signed (time INTEGER, question BLOB, statement BLOB, UNIQUE (time, question));
CREATE TABLE IF NOT EXISTS forgotten (id INTEGER PRIMARY KEY, until INTEGER NOT NULL);
"""
MIGRATIONS: Final[Migrations] = {1: _SCHEMA}


class UnsafeToSign(Error):
    """The guard cannot rule out another signature for this time."""


class SigningGuard:
    """Prevents double signing: it puts each signature on the disk before it returns it.

    All methods may raise `ReporterStorageError`.

    Parameters
    ----------
    path, genesis_root
        The guard's file, and the chain to sign for.
    now_seconds
        The time of the start. The file may be new or an old copy, so nothing earlier gets a new signature.
    """

    def __init__(self, path: Path, genesis_root: Hash32, now_seconds: float) -> None:
        self._genesis_root = genesis_root
        self.started_seconds = int(now_seconds) + AHEAD_SECONDS
        self._storage = open_storage(path, MIGRATIONS, "FULL")
        with self._storage.transaction() as database:
            database.execute("INSERT OR IGNORE INTO forgotten VALUES (0, ?)", (self.started_seconds,))

    def find(self, key: RoundKey) -> Statement | None:
        """Return what the reporter has signed for a question and a time."""
        with self._storage.transaction() as database:
            return _find(database, key)

    def sign(self, key: PrivateKey, observation: Observation, text: bytes = b"") -> Statement:
        """Sign an observation, or return the earlier one for its question and time. Raise `UnsafeToSign`."""
        question = observation.question
        time = observation.time
        with self._storage.transaction() as database:
            if (earlier := _find(database, (question, time))) is not None:
                return earlier
            until = max(self.started_seconds, *database.execute("SELECT until FROM forgotten").fetchone())
            if time <= until:
                raise UnsafeToSign(
                    f"this reporter may have signed for times up to {until} before, and signs only later"
                    " ones: check the clock"
                )
            statement = Statement(observation.sign(self._genesis_root, key), text)
            added = database.execute(
                "INSERT INTO signed VALUES (?, ?, ?)", (time, question, statement.encode())
            )
            _forget(database, time, added.lastrowid or 0)
        return statement

    def close(self) -> None:
        """Close the file."""
        self._storage.close()


def _find(database: sqlite3.Connection, key: RoundKey) -> Statement | None:
    row = database.execute("SELECT statement FROM signed WHERE question = ? AND time = ?", key).fetchone()
    return None if row is None else Statement.decode(row[0])


def _forget(database: sqlite3.Connection, time: int, newest_row: int) -> None:
    """Delete old statements, and close their times for ever.

    The mark rises only to a time that was signed, so a clock that leaps ahead and returns silences nobody.
    """
    (until,) = database.execute(
        "SELECT max(time) FROM (SELECT time FROM signed WHERE time < ?"
        " UNION ALL SELECT time FROM signed NOT INDEXED WHERE rowid <= ? AND time < ?)",
        (time - KEEP_SECONDS, newest_row - STATEMENTS_MAX, time),
    ).fetchone()
    if until is not None:
        database.execute("UPDATE forgotten SET until = max(until, ?)", (until,))
        database.execute("DELETE FROM signed WHERE time <= ?", (until,))
