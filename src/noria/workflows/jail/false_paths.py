"""Finds the results that name a file by a path which it has only in a jail.

A jail cannot create what lies outside its mount, so it reaches such a file through a link. A program that
resolves the link learns another path than on the user's machine, and may write that down.
"""

from __future__ import annotations

import gzip
import zipfile
from collections.abc import Iterable, Iterator
from typing import IO, Any, Final

from noria.workflows.jail.links import OUTSIDE

MARKS: Final = [OUTSIDE.encode(encoding) for encoding in ("utf-8", "utf-32-le")]
"""NumPy stores strings in the second encoding."""
BLOCK_BYTES: Final = 1 << 20
UNPACKED_BYTES_MAX: Final = 64 << 20
"""A large file has its paths in a header. The user pays for the time: for bzip2, about ten seconds."""


def with_false_paths(names: Iterable[str]) -> list[str]:
    """Return those of some files that contain such a path, as they are or compressed."""
    return [name for name in names if _has_false_path(name)]


def _has_false_path(name: str) -> bool:
    with open(name, "rb") as file:
        if _has_mark(_blocks(file)):
            return True
        file.seek(0)
        return _has_mark(_limited(_unpacked(file)))


def _has_mark(blocks: Iterable[bytes]) -> bool:
    overlap = max(map(len, MARKS))
    window = b""
    for block in blocks:
        window = window[-overlap:] + block
        if any(mark in window for mark in MARKS):
            return True
    return False


def _blocks(file: IO[bytes]) -> Iterator[bytes]:
    while block := file.read(BLOCK_BYTES):
        yield block


def _limited(blocks: Iterable[bytes]) -> Iterator[bytes]:
    room = UNPACKED_BYTES_MAX
    for block in blocks:
        yield block
        room -= len(block)
        if room <= 0:
            return


def _unpacked(file: IO[bytes]) -> Iterator[bytes]:
    """Yield the content of a compressed file, such as BAM, R's data or a workbook; nothing for any other."""
    try:
        for part in _parts_of(file):
            # Unlike `read`, this returns all that precedes a damaged place.
            while block := part.read1(BLOCK_BYTES):
                yield block
    except ImportError as error:
        raise RuntimeError(f"its output cannot be checked ({error}): pass --noria-any-paths") from error
    except Exception:
        # Data may begin like an archive by chance. Each module has its own errors for that.
        return


def _parts_of(file: IO[bytes]) -> Iterator[Any]:
    start = file.read(8)
    file.seek(0)
    if start.startswith(b"\x1f\x8b"):
        with gzip.open(file) as content:
            yield content
    elif start.startswith(b"PK\3\4"):
        with zipfile.ZipFile(file) as archive:
            yield from map(archive.open, archive.infolist())
    # Some builds of Python lack the next two modules, which only a job with such a file may notice.
    elif start.startswith(b"BZh"):
        import bz2

        with bz2.open(file) as content:
            yield content
    elif start.startswith(b"\xfd7zXZ"):
        import lzma

        with lzma.open(file) as content:
            yield content
