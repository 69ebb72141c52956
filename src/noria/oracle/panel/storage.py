"""A reporter's SQLite file, which threads use one at a time."""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Literal

from noria.primitives.disk.databases import open_database, run_script, transaction
from noria.primitives.disk.files import sync_folder
from noria.primitives.disk.storage_faults import database_files, remedy
from noria.primitives.errors import Error


class ReporterStorageError(Error):
    """A reporter's file cannot be read or written."""


class Storage:
    """Opens a file, and creates it with `schema` if it is missing. Raises `ReporterStorageError`."""

    def __init__(self, path: Path, schema: str, synchronous: Literal["NORMAL", "FULL"]) -> None:
        def prepare(database: sqlite3.Connection) -> None:
            sync_folder(path.parent)
            with transaction(database):
                run_script(database, schema)

        self._path = path
        self._lock = threading.Lock()
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            self._connection = open_database(path, synchronous=synchronous, prepare=prepare)
        except (OSError, sqlite3.Error) as error:
            raise self._error(error) from None

    @contextmanager
    def use(self) -> Iterator[sqlite3.Connection]:
        """Run one transaction, which excludes other threads and processes."""
        try:
            with self._lock, transaction(self._connection):
                yield self._connection
        except sqlite3.Error as error:
            raise self._error(error) from None

    def close(self) -> None:
        """Wait for the running transaction and close the file."""
        with self._lock:
            self._connection.close()

    def _error(self, cause: Exception) -> ReporterStorageError:
        advice = f"stop the node, check the clock and delete the file {database_files(self._path)}"
        return ReporterStorageError(f"{self._path} cannot be used ({cause}): {remedy(cause, advice)}")
