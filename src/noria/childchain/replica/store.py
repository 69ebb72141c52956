"""The database file of a child's replica. The main chain can restore all of it but kept blocks."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from noria.childchain.replica.schema import MIGRATIONS
from noria.primitives.disk.databases import open_database
from noria.primitives.disk.storage_faults import database_files, remedy
from noria.primitives.errors import Error

_LAST_UNNUMBERED_VERSION: Final = 3
"""The value of the column ``identity.version``, which releases up to 0.8.0 used in place of migrations."""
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


def open_store(path: Path, genesis_root: bytes, child: int) -> sqlite3.Connection:
    """Open or create a child's database, or raise `ReplicaError` or `NewerData`."""

    def check_owner(database: sqlite3.Connection) -> None:
        found = database.execute("SELECT root, child FROM identity").fetchone()
        if found is None:
            row = (_LAST_UNNUMBERED_VERSION, genesis_root, child)
            database.execute("INSERT INTO identity VALUES (?, ?, ?)", row)
        elif found != (genesis_root, child):
            raise ReplicaError(f"{path} belongs to another child or network: use another folder")

    with store_errors(path):
        path.parent.mkdir(parents=True, exist_ok=True)
        return open_database(path, MIGRATIONS, synchronous="NORMAL", prepare=check_owner)
