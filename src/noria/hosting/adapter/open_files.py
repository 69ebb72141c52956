"""The files that a start-up leaves open for writing. Each request continues where the last one stopped."""

import io
import json
import os
import sqlite3
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from .advice import advise
from .databases import paths

POSITIONS: Final = Path("/noria-positions")
"""The positions by inode number, which is a hash of the path. No start-up may read this file."""

DESCRIPTORS_MAX: Final = 256

opened_bare: Final[set[str]] = set()
"""The paths that the start-up has opened for writing with `os.open`."""
_files: Final[dict[str, Any]] = {}
_parked: Final[dict[int, str]] = {}
_positions: Final[dict[str, int]] = {}
_duplicates: Final[dict[str, int]] = {}
"""They share the positions, and outlast the files' closing."""


def end_start_up(things: list[Any]) -> None:
    """Adopt the files among these flushed things."""
    things = things + _around_bare_descriptors(things)
    # The outermost layer of a file comes last, and replaces the inner ones.
    for layer in (io.FileIO, io.BufferedWriter | io.BufferedRandom, io.TextIOWrapper):
        for file in (each for each in things if isinstance(each, layer)):
            buffer = getattr(file, "buffer", file)
            raw = getattr(buffer, "raw", buffer)
            if isinstance(raw, io.FileIO) and _is_positioned(raw):
                _files[str(os.fstat(raw.fileno()).st_ino)] = file
                if layer is io.FileIO:
                    _park(raw)


def _around_bare_descriptors(things: list[Any]) -> list[io.FileIO]:
    """Return a file object for each descriptor from `os.open` that is still open and has none."""
    owned = {each.fileno() for each in things if isinstance(each, io.FileIO) and not each.closed}
    connections = (each for each in things if isinstance(each, sqlite3.Connection))
    candidates = opened_bare.difference(*map(paths, connections))
    found = []
    for number in range(3, DESCRIPTORS_MAX if candidates else 0):
        with suppress(OSError):
            if number not in owned and os.fstat(number).st_ino in map(_inode, candidates):
                found.append(io.FileIO(number, "w", closefd=False))
    return found


def _inode(path: str) -> int | None:
    with suppress(OSError):
        return os.stat(path).st_ino  # noqa: PTH116
    return None


def _is_positioned(raw: io.FileIO) -> bool:
    is_regular = not raw.closed and raw.fileno() > 2 and os.fstat(raw.fileno()).st_mode >> 12 == 0o10
    return is_regular and raw.writable() and "a" not in raw.mode and not str(raw.name).startswith("/tmp/")


def _park(raw: io.FileIO) -> None:
    """Leave a file open only for appending, because a change to any other open file repeats the start-up."""
    if raw.readable() or isinstance(raw.name, int):
        return
    path = os.path.abspath(raw.name)  # noqa: PTH100
    with suppress(OSError):
        if os.stat(path).st_ino == os.fstat(raw.fileno()).st_ino:  # noqa: PTH116
            _parked[raw.fileno()] = path
            position = raw.tell()
            _reopen(raw.fileno(), path, os.O_APPEND)
            raw.seek(position)


def _reopen(number: int, path: str, flags: int) -> None:
    """Give a descriptor other flags. The sandbox lacks `dup2`, but always takes the lowest free number."""
    os.close(number)
    lower = []
    while (new := os.open(path, os.O_WRONLY | flags)) < number:
        lower.append(new)
    for each in lower:
        os.close(each)


def begin_request() -> None:
    """Go to the positions at which the last request has left the files."""
    if not _files:
        return
    for inode, file in _files.items():
        _positions[inode] = getattr(file, "buffer", file).tell()
    for number, path in _parked.items():
        _reopen(number, path, 0)
    with suppress(FileNotFoundError):
        _positions.update(json.loads(POSITIONS.read_bytes()))
    for inode, file in _files.items():
        _positions[inode] = file.seek(min(_positions[inode], os.fstat(file.fileno()).st_size))
        _duplicates[inode] = os.open(f"/dev/fd/{file.fileno()}", os.O_WRONLY)


def warn_of_emptied(files: list[io.FileIO]) -> None:
    """Name the files that a request has emptied and leaves open. A server would open each only once."""
    for raw in files:
        if "w" in raw.mode and not isinstance(raw.name, int) and _is_positioned(raw):
            advise(
                f'the request has opened {os.fsdecode(raw.name)!r} with mode "w" and leaves it open, so each '
                'request empties it again; use mode "a", or open it during the imports'
            )


def end_request() -> None:
    """Save the positions, if one has moved. The files must be closed."""
    positions = {inode: os.lseek(number, 0, os.SEEK_CUR) for inode, number in _duplicates.items()}
    if not positions.items() <= _positions.items():
        POSITIONS.write_text(json.dumps(positions, sort_keys=True))
