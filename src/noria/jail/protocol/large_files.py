"""Tell which files a miner caches after it has returned them, and for which a call seeks that miner."""

from __future__ import annotations

from typing import Final

from noria.native.bootstrap.appendix import NAME
from noria.work.files.manifest import CHUNK_BYTES, Entry, Folder

FILE_BYTES_MIN: Final = 1 << 20
"""A smaller file travels quickly, and a stranger could more easily guess its content."""


def large_files(folder: Folder) -> list[Entry]:
    """Return a folder's large files. A result's appendix is a value, and never becomes an input file."""
    # A client cuts every file into chunks of one size, so others would never be asked for.
    if folder.size < FILE_BYTES_MIN or folder.chunk_bytes != CHUNK_BYTES:
        return []
    return [entry for entry in folder.entries if entry.size >= FILE_BYTES_MIN and entry.path != NAME]
