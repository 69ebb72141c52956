"""Connections and transactions for SQLite files that several processes share."""

from __future__ import annotations

import os
import sqlite3
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, Literal

BUSY_SECONDS: Final = 10.0
"""How long a process waits for another one's write."""
_RETRY_SECONDS: Final = 0.005
_CREATING: Final = threading.Lock()


def create_private(path: Path, *, follow_symlinks: bool = True) -> None:
    """Create a missing database file that only its owner can read. Raise `OSError` if the path is unusable.

    A usable file is not opened. Closing any descriptor of it would release the locks of all connections in
    this process, and another process could then delete their write-ahead log.
    """
    with _CREATING:
        is_file = path.is_file() and (follow_symlinks or not path.is_symlink())
        if not (is_file and os.access(path, os.R_OK | os.W_OK)):
            os.close(os.open(path, os.O_RDWR | os.O_CREAT | (0 if follow_symlinks else os.O_NOFOLLOW), 0o600))


def open_database(
    path: Path, *, synchronous: Literal["OFF", "NORMAL", "FULL"], busy_seconds: float = BUSY_SECONDS
) -> sqlite3.Connection:
    """Open a file with a write-ahead log, and create it if it is missing.

    Any thread may use the connection, one at a time. A single statement is a transaction of its own; use
    `transaction` for several.

    Parameters
    ----------
    path
        Path of the database file.
    synchronous
        SQLite's level: with ``FULL`` a commit survives a power cut, with ``NORMAL`` the last ones may be
        lost, with ``OFF`` the file may be damaged. A commit always survives a killed process.
    busy_seconds
        How long to wait while another process holds the file's lock.

    Raises
    ------
    sqlite3.Error
        If the file cannot be opened or is not a database.
    """
    connection = sqlite3.connect(path, timeout=busy_seconds, isolation_level=None, check_same_thread=False)
    try:
        connection.execute(f"PRAGMA synchronous = {synchronous}")
        _use_write_ahead_log(connection, busy_seconds)
    except BaseException:
        connection.close()
        raise
    return connection


def _use_write_ahead_log(connection: sqlite3.Connection, busy_seconds: float) -> None:
    """Switch the file to the write-ahead log. SQLite's own wait for a lock does not cover this switch."""
    deadline = time.monotonic() + busy_seconds
    while True:
        try:
            connection.execute("PRAGMA journal_mode = WAL")
            return
        except sqlite3.OperationalError as error:
            if not is_busy(error) or time.monotonic() >= deadline:
                raise
        time.sleep(_RETRY_SECONDS)


def is_busy(error: sqlite3.Error) -> bool:
    """Return whether a statement failed because another connection held a lock for too long."""
    return getattr(error, "sqlite_errorname", "").startswith(("SQLITE_BUSY", "SQLITE_LOCKED"))


@contextmanager
def transaction(connection: sqlite3.Connection) -> Iterator[sqlite3.Connection]:
    """Hold the file's write lock for one atomic change.

    Any exception rolls the change back, even one from the commit. The connection stays usable.
    """
    try:
        connection.execute("BEGIN IMMEDIATE")
        yield connection
        connection.execute("COMMIT")
    except BaseException:
        # After some errors SQLite has already rolled back.
        if connection.in_transaction:
            with suppress(sqlite3.Error):
                connection.execute("ROLLBACK")
        raise


def run_script(connection: sqlite3.Connection, script: str) -> None:
    """Execute several statements inside a transaction, which `sqlite3.Connection.executescript` would end."""
    statement = ""
    for line in script.splitlines(keepends=True):
        statement += line
        if sqlite3.complete_statement(statement):
            connection.execute(statement)
            statement = ""
