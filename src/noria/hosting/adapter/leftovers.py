"""Does what a process does at its exit, so that no buffer or open transaction loses a write."""

import atexit
import gc
import io
import os
import sqlite3
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any, Final
from zipfile import ZipFile

CLOSABLE: Final = (io.TextIOWrapper, ZipFile, io.BufferedIOBase.__base__, sqlite3.Connection)
BUFFERS: Final = (io.BufferedWriter, io.BufferedRandom)
"""These close last, because the others write to them."""

_shared: Final[list[Any]] = []
_changes_in_memory: Final[dict[sqlite3.Connection, int]] = {}
_scratch: Final[set[str]] = set()
_failures: Final[list[BaseException]] = []


def end_start_up() -> None:
    """Empty the buffers, which every request would write again, and make connections read afresh."""
    gc.collect()
    for cursor in instances(sqlite3.Cursor):
        # An unfinished query holds a lock, and a connection with a lock trusts its cached pages.
        with suppress(sqlite3.ProgrammingError):
            cursor.fetchall()
    for each in _open_things():
        with suppress(ValueError, sqlite3.ProgrammingError):
            if isinstance(each, sqlite3.Connection):
                _check_connection(each)
            elif hasattr(each, "flush"):
                each.flush()
            _shared.append(each)
    _scratch.update(_scratch_files())
    for path in _scratch:
        if Path(path).read_bytes().startswith(b"SQLite format 3"):
            raise RuntimeError(f"a request's changes to {path} would be forgotten; move it out of /tmp")
    sys.unraisablehook = _note_failure
    sys.stderr.flush()


def end_request() -> None:
    """Run the exit functions and close everything. Raise the error of a write that has failed."""
    atexit._run_exitfuncs()
    for each in sorted(_open_things() + _shared, key=_rank):
        with suppress(ValueError, sqlite3.ProgrammingError):
            if isinstance(each, sqlite3.Connection):
                if each.in_transaction and any(Path(f"{path}-journal").exists() for path in _paths(each)):
                    print("noria: the request has left a transaction without commit(), so it is rolled back")
                if each.total_changes > _changes_in_memory.get(each, each.total_changes):
                    print("noria: changes to a database in memory are forgotten, so keep it in a file")
                # Closing alone would wait for the connection's unfinished queries.
                each.rollback()
            each.close()
    if forgotten := _scratch_files() - _scratch:
        print(f"noria: {min(forgotten)} is forgotten, like every file in /tmp")
    sys.stderr.flush()
    if _failures:
        raise _failures[0]


def _check_connection(connection: sqlite3.Connection) -> None:
    if not (paths := _paths(connection)):
        _changes_in_memory[connection] = connection.total_changes
    for path in paths:
        is_exclusive = sqlite3.Cursor(connection).execute("pragma locking_mode").fetchall() == [
            ("exclusive",)
        ]
        if is_exclusive or Path(f"{path}.lock").is_dir():
            raise RuntimeError(
                f"the start-up keeps a lock on {path}, so requests would overwrite each other's rows; "
                "call commit(), and do not set locking_mode"
            )


def _paths(connection: sqlite3.Connection) -> list[str]:
    # A cursor from the connection itself would use the application's row factory.
    return [path for *_, path in sqlite3.Cursor(connection).execute("pragma database_list") if path]


def instances(kinds: Any) -> list[Any]:
    """Return the objects of these classes that are newer than the image. `isinstance` would wake proxies."""
    return [each for each in gc.get_objects() if issubclass(type(each), kinds)]


def _scratch_files() -> set[str]:
    return {f"{folder}/{name}" for folder, _, names in os.walk("/tmp") for name in names}


def _open_things() -> list[Any]:
    return [each for each in instances(CLOSABLE) if not isinstance(each, io.BytesIO)]


def _rank(thing: Any) -> tuple[bool, bool]:
    return isinstance(thing, BUFFERS), not isinstance(thing, io.TextIOWrapper)


def _note_failure(unraisable: Any) -> None:
    """Python only prints the errors of exit functions, and of files that nobody has closed."""
    sys.__unraisablehook__(unraisable)
    if isinstance(unraisable.exc_value, OSError | sqlite3.OperationalError):
        _failures.append(unraisable.exc_value)
