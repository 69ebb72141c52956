"""A reporter's SQLite file, which threads use one at a time."""

from __future__ import annotations

from pathlib import Path
from typing import Literal

from noria.primitives.disk.databases import Migrations, SharedDatabase
from noria.primitives.disk.storage_faults import database_files, remedy
from noria.primitives.errors import Error


class ReporterStorageError(Error):
    """A reporter's file cannot be read or written."""


def open_storage(
    path: Path, migrations: Migrations, synchronous: Literal["NORMAL", "FULL"]
) -> SharedDatabase:
    """Open or create a file. Its failures are `ReporterStorageError`."""

    def unusable(cause: Exception) -> ReporterStorageError:
        advice = f"stop the node, check the clock and delete the file {database_files(path)}"
        return ReporterStorageError(f"{path} cannot be used ({cause}): {remedy(cause, advice)}")

    return SharedDatabase(path, migrations, synchronous=synchronous, error=unusable)
