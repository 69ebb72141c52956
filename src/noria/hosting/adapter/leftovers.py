"""Does what a process does at its exit, so that no buffer or open transaction loses a write."""

import atexit
import gc
import io
import os
import sqlite3
import sys
from contextlib import suppress
from itertools import compress, repeat
from pathlib import Path
from typing import Any, Final
from zipfile import ZipFile

from . import open_files
from .databases import paths

CLOSABLE: Final = (io.TextIOWrapper, ZipFile, io.BufferedIOBase.__base__, sqlite3.Connection)
BUFFERS: Final = (io.BufferedWriter, io.BufferedRandom)
"""These close last, because the others write to them."""
SHELVES: Final = (("shelve", "Shelf"), ("dbm.dumb", "_Database"))

_shared: Final[list[Any]] = []
_shared_shelves: Final[list[Any]] = []
_scratch: Final[set[str]] = set()
failures: Final[list[BaseException]] = []
"""The errors of writes that the application has not seen fail."""


def end_start_up() -> None:
    """Empty the buffers, which every request would write again, and make connections read afresh."""
    gc.collect()
    for cursor in instances(sqlite3.Cursor):
        # An unfinished query holds a lock, and a connection with a lock trusts its cached pages.
        with suppress(sqlite3.ProgrammingError):
            cursor.fetchall()
    _shared_shelves.extend(_shelves())
    _sync(_shared_shelves)
    for each in _open_things():
        with suppress(ValueError, sqlite3.ProgrammingError):
            _check_archive(each)
            if isinstance(each, sqlite3.Connection):
                _check_connection(each)
            elif hasattr(each, "flush"):
                each.flush()
            _shared.append(each)
    open_files.end_start_up(_shared + instances(io.FileIO))
    _scratch.update(_scratch_files())
    for path in _scratch:
        if Path(path).read_bytes().startswith(b"SQLite format 3"):
            raise RuntimeError(f"a request's changes to {path} would be forgotten; move it out of /tmp")
    sys.unraisablehook = _note_failure
    sys.stderr.flush()


def end_request() -> None:
    """Run the exit functions and close everything. Raise the error of a write that has failed."""
    atexit._run_exitfuncs()
    _sync(_shelves() + _shared_shelves)
    for each in sorted(_open_things() + _shared, key=_rank):
        with suppress(ValueError, sqlite3.ProgrammingError):
            if isinstance(each, sqlite3.Connection):
                if each.in_transaction and any(Path(f"{path}-journal").exists() for path in paths(each)):
                    print("noria: the request has left a transaction without commit(), so it is rolled back")
                # Closing alone would wait for the connection's unfinished queries.
                each.rollback()
            each.close()
    open_files.end_request()
    if forgotten := _scratch_files() - _scratch:
        print(f"noria: {min(forgotten)} is forgotten, like every file in /tmp")
    sys.stderr.flush()
    if failures:
        raise failures[0]


def _check_connection(connection: sqlite3.Connection) -> None:
    for path in paths(connection):
        is_exclusive = sqlite3.Cursor(connection).execute("pragma locking_mode").fetchall() == [
            ("exclusive",)
        ]
        if is_exclusive or Path(f"{path}.lock").is_dir():
            raise RuntimeError(
                f"the start-up keeps a lock on {path}, so requests would overwrite each other's rows; "
                "call commit(), and do not set locking_mode"
            )


def _check_archive(thing: Any) -> None:
    """Refuse a compressor that stays open, because each request would end its stream again."""
    is_stream = type(thing).__name__ in ("GzipFile", "BZ2File", "LZMAFile") and thing.writable()
    if is_stream or (isinstance(thing, ZipFile) and thing.fp and thing.mode in "wx"):
        raise RuntimeError(
            f"the start-up keeps a {type(thing).__name__} open for writing, which requests would corrupt; "
            "open it in each request"
        )


def _shelves() -> list[Any]:
    """Return the open shelves, and then the databases below them."""
    kinds = [getattr(sys.modules.get(module), name, None) for module, name in SHELVES]
    return [each for kind in kinds if kind for each in instances(kind)]


def _sync(shelves: list[Any]) -> None:
    for shelf in shelves:
        with suppress(ValueError):
            shelf.sync()
        # `dbm.dumb` would write its index again after every request.
        vars(shelf)["_modified"] = False


def instances(kinds: Any) -> list[Any]:
    """Return the objects of these classes that are newer than the image. `isinstance` would wake proxies."""
    objects = gc.get_objects()
    types = list(map(type, objects))
    return list(compress(objects, map(issubclass, types, repeat(kinds))))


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
        failures.append(unraisable.exc_value)
