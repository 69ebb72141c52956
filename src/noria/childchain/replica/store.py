"""The database file of a child's replica. The main chain can restore all of it but kept blocks."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from noria.primitives.disk.databases import open_database
from noria.primitives.disk.storage_faults import database_files, remedy
from noria.primitives.errors import Error

VERSION: Final = 1
PARTIAL_VERSION: Final = 2
"""The version once old batches are skipped or pruned. Older releases would misread such a file."""
SPARSE_VERSION: Final = 3
"""The version once messages are skipped too. Older releases would miss withdrawals in such a file."""
LAST_COPY: Final = (
    "if the child has keepers, move files away instead of deleting them: they may be the last copy"
)


class ReplicaError(Error):
    """A child chain cannot be rebuilt or stored on this machine. The message gives the remedy."""


@contextmanager
def store_errors(path: Path) -> Iterator[None]:
    """Turn a failure of the database into a `ReplicaError`."""
    try:
        yield
    except (sqlite3.Error, OSError) as error:
        advice = (
            f"delete its folder's {database_files(Path(path.name))}, and the main chain restores it; "
            f"keep the other files, which may hold uncommitted blocks; {LAST_COPY}"
        )
        raise ReplicaError(f"cannot use {path}: {error}; {remedy(error, advice)}") from error


def mark_partial(database: sqlite3.Connection, version: int = PARTIAL_VERSION) -> None:
    """Record that the file may lack old batches, or with `SPARSE_VERSION` also old messages."""
    database.execute("UPDATE identity SET version = max(version, ?)", (version,))


def open_store(path: Path, genesis_root: bytes, child: int) -> sqlite3.Connection:
    """Open or create a child's database, or raise `ReplicaError`."""
    with store_errors(path), ExitStack() as on_failure:
        path.parent.mkdir(parents=True, exist_ok=True)
        database = open_database(path, synchronous="NORMAL")
        on_failure.callback(database.close)
        database.execute("CREATE TABLE IF NOT EXISTS identity (version INTEGER, root BLOB, child INTEGER)")
        expected = (VERSION, genesis_root, child)
        found = database.execute("SELECT * FROM identity").fetchone()
        if found is None:
            database.execute("INSERT INTO identity VALUES (?, ?, ?)", expected)
        elif found[0] not in (VERSION, PARTIAL_VERSION, SPARSE_VERSION) or found[1:] != expected[1:]:
            raise ReplicaError(f"{path} belongs to another child, network or version: use another folder")
        on_failure.pop_all()
    return database
