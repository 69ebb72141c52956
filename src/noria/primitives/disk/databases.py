"""Connections, transactions and migrations for SQLite files that several processes share.

Each store describes its tables as numbered *migrations*. A file records the number of the last one that it
has had as its ``user_version``. Opening a file applies the later ones in one transaction, so a crash or a
full disk leaves the file as it was. A new file gets all of them. A file with a higher number is refused::

    MIGRATIONS: Final[Migrations] = {1: _TABLES, 2: "ALTER TABLE jobs ADD COLUMN owner TEXT;"}

To change a store, add a migration, and never edit a released one. A process of the previous release may
have the file open during an update. Unless a lock excludes that, only add what its statements survive.

Releases up to 0.8.0 added tables and columns without changing ``user_version``, so their numbers do not tell
a file's shape. Such a file lacks Noria's ``application_id``, and gets all migrations too. A store's first
migration therefore creates only what is missing, with ``IF NOT EXISTS`` and `add_missing_columns`.
"""

from __future__ import annotations

import os
import re
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, Literal, TypeAlias

from noria.primitives.disk.file_lock import missing_locks
from noria.primitives.disk.files import sync_folder
from noria.primitives.disk.storage_faults import require_known_format
from noria.primitives.system.storage import file_system_of

Migrations: TypeAlias = Mapping[int, str | Callable[[sqlite3.Connection], object]]
"""A store's migrations by their numbers. Each is a script of SQL, or a function that changes the file."""

BUSY_SECONDS: Final = 10.0
"""How long a process waits for another one's write."""
_APPLICATION_ID: Final = int.from_bytes(b"NORB")
_RETRY_SECONDS: Final = 0.005
_CREATING: Final = threading.Lock()
_NETWORK_FILE_SYSTEMS: Final = re.compile(
    r"nfs4?|cifs|smb3|smbfs|9p|afs|ceph|lustre|gpfs|beegfs|panfs|wekafs|gfs2|ocfs2|pvfs2|virtiofs|vboxsf"
    r"|afpfs|webdav|macfuse|osxfuse|fuse\.(sshfs|glusterfs|ceph-fuse|juicefs|mfs|quobyte|rclone)"
)


class SharedDatabase:
    """A connection to an SQLite file, which the threads of a process use one at a time.

    Parameters
    ----------
    migrations, synchronous
        As for `open_database`.
    error
        Returns the owner's error for a failure of the file. Without it, the failure itself is raised.
        `NewerData` is always raised as it is.
    """

    def __init__(
        self,
        path: Path,
        migrations: Migrations,
        *,
        synchronous: Literal["OFF", "NORMAL", "FULL"],
        error: Callable[[Exception], Exception] | None = None,
    ) -> None:
        self._lock = threading.Lock()
        self._error = error
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            self._connection = open_database(
                path, migrations, synchronous=synchronous, prepare=lambda _: sync_folder(path.parent)
            )
        except (OSError, sqlite3.Error) as cause:
            if error is None:
                raise
            raise error(cause) from cause

    @contextmanager
    def transaction(self) -> Iterator[sqlite3.Connection]:
        """Run one transaction, which excludes other threads and processes."""
        try:
            with self._lock, transaction(self._connection):
                yield self._connection
        except sqlite3.Error as cause:
            if self._error is None:
                raise
            raise self._error(cause) from cause

    def query(self, statement: str, *values: object) -> list[Any]:
        """Run one statement, and return its rows."""
        try:
            with self._lock:
                return self._connection.execute(statement, values).fetchall()
        except sqlite3.Error as cause:
            if self._error is None:
                raise
            raise self._error(cause) from cause

    def close(self) -> None:
        """Wait for the running transaction and close the file."""
        with self._lock:
            self._connection.close()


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
    path: Path,
    migrations: Migrations,
    *,
    synchronous: Literal["OFF", "NORMAL", "FULL"],
    busy_seconds: float = BUSY_SECONDS,
    prepare: Callable[[sqlite3.Connection], object] | None = None,
) -> sqlite3.Connection:
    """Open a file with a write-ahead log. Create it if it is missing, and migrate it if it is old.

    Any thread may use the connection, one at a time. A single statement is a transaction of its own; use
    `transaction` for several.

    On a network file system the file gets a rollback journal instead. The index of a write-ahead log is
    shared memory, so two hosts would overwrite each other's commits (sqlite.org/wal.html).

    Parameters
    ----------
    path
        Path of the database file.
    migrations
        The store's migrations; see the module's docstring.
    synchronous
        SQLite's level: with ``FULL`` a commit survives a power cut, with ``NORMAL`` the last ones may be
        lost, with ``OFF`` the file may be damaged. A commit always survives a killed process.
    busy_seconds
        How long to wait while another process holds the file's lock.
    prepare
        Runs after the migrations, for example to check the file's owner. Its exception closes the file.

    Raises
    ------
    NewerData
        If a newer release has written the file.
    sqlite3.Error
        If the file cannot be opened or migrated, or is not a database.
    """
    connection = sqlite3.connect(path, timeout=busy_seconds, isolation_level=None, check_same_thread=False)
    try:
        # This comes before any write, so that a newer release's file stays as it is.
        is_outdated = bool(_pending(connection, path, migrations))
        connection.execute(f"PRAGMA synchronous = {synchronous}")
        # Only macOS has this stronger flush, and needs it for a power cut.
        connection.execute("PRAGMA fullfsync = ON")
        _set_journal_mode(connection, "DELETE" if is_on_network(path) else "WAL", busy_seconds)
        if is_outdated:
            _migrate(connection, path, migrations)
        if prepare is not None:
            prepare(connection)
    except BaseException as error:
        connection.close()
        # Without locks, SQLite says "database is locked" or "disk I/O error".
        is_suspect = isinstance(error, sqlite3.OperationalError)
        if is_suspect and (missing := missing_locks(path.parent, of_records=True)):
            raise sqlite3.OperationalError(missing.strerror) from error
        raise
    return connection


def open_to_read(path: Path, migrations: Migrations) -> sqlite3.Connection:
    """Open an existing file without changing it, or raise as `open_database` does.

    The file is not migrated, so the caller may query only what every release's files have.
    """
    address = f"{path.absolute().as_uri()}?mode=ro"
    connection = sqlite3.connect(
        address, uri=True, timeout=BUSY_SECONDS, isolation_level=None, check_same_thread=False
    )
    try:
        _pending(connection, path, migrations)
    except BaseException:
        connection.close()
        raise
    return connection


def _pending(connection: sqlite3.Connection, path: Path, migrations: Migrations) -> list[int]:
    """Return the numbers of the migrations that a file lacks, in order, or raise `NewerData`."""
    query = "SELECT * FROM pragma_user_version, pragma_application_id"
    [(version, application)] = connection.execute(query).fetchall()
    require_known_format(path, version, max(migrations))
    return sorted(number for number in migrations if number > version or application != _APPLICATION_ID)


def _migrate(connection: sqlite3.Connection, path: Path, migrations: Migrations) -> None:
    with transaction(connection):
        # Another process may have migrated the file while this one waited for the lock.
        for number in _pending(connection, path, migrations):
            migration = migrations[number]
            if isinstance(migration, str):
                run_script(connection, migration)
            else:
                migration(connection)
        connection.execute(f"PRAGMA application_id = {_APPLICATION_ID}")
        connection.execute(f"PRAGMA user_version = {max(migrations)}")


def add_missing_columns(connection: sqlite3.Connection, table: str, *definitions: str) -> None:
    """Add the columns that a table lacks, in a store's first migration. A definition starts with a name."""
    present = {name for (name,) in connection.execute("SELECT name FROM pragma_table_info(?)", (table,))}
    for definition in definitions:
        if definition.split()[0] not in present:
            connection.execute(f"ALTER TABLE {table} ADD COLUMN {definition}")


def is_on_network(path: Path) -> bool:
    """Return whether a file, which need not exist, is on a file system that other hosts may share."""
    return _NETWORK_FILE_SYSTEMS.fullmatch(file_system_of(path)) is not None


def _set_journal_mode(connection: sqlite3.Connection, mode: str, busy_seconds: float) -> None:
    """Switch the file's journal. SQLite's own wait for a lock does not cover this switch."""
    deadline = time.monotonic() + busy_seconds
    while True:
        try:
            connection.execute(f"PRAGMA journal_mode = {mode}")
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

    Any exception rolls the change back, even one from the commit. The connection stays usable. Inside
    another transaction, the change is still atomic, but is stored only with that one.
    """
    is_nested = connection.in_transaction
    if is_nested:
        with _savepoint(connection):
            yield connection
        return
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


@contextmanager
def _savepoint(connection: sqlite3.Connection) -> Iterator[None]:
    connection.execute("SAVEPOINT nested")
    try:
        yield
    except BaseException:
        if connection.in_transaction:
            connection.execute("ROLLBACK TO nested")
        raise
    finally:
        if connection.in_transaction:
            connection.execute("RELEASE nested")


def run_script(connection: sqlite3.Connection, script: str) -> None:
    """Execute several statements inside a transaction, which `sqlite3.Connection.executescript` would end."""
    statement = ""
    for line in script.splitlines(keepends=True):
        statement += line
        if sqlite3.complete_statement(statement):
            connection.execute(statement)
            statement = ""
    if statement.strip():
        connection.execute(statement)  # The last statement needs no semicolon.
