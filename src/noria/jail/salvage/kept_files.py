"""Takes the files of ``keep_on_failure`` from the jail of a failed call. They travel beside a checkpoint."""

from __future__ import annotations

import filecmp
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from noria.jail.exchange import Exchange
from noria.jail.process import Jail
from noria.jail.protocol.calls import FOLDER_BYTES_MAX, Call
from noria.jail.protocol.outputs import KEPT
from noria.jail.salvage.leftovers import (
    UnusableCheckpoint,
    left_tree,
    read_chunks,
    reason_of,
    spool_files,
)
from noria.work.files.manifest import FILES_MAX, Entry, Folder, InvalidFolder

STORAGE_SHARE: Final = 4
"""The kept files are on the disk twice, and must leave room for a checkpoint and for other calls."""


def spool_kept_files(
    jail: Jail, call: Call, exchange: Exchange, spool: Path, checkpoint: Folder, storage_bytes: int
) -> tuple[Folder, bytes]:
    """Kill the jail, and add the files that the call has written and wants kept to those in `spool`.

    Return all files in the spool, and a line for the log if some could not be kept.
    """
    room_bytes = min(FOLDER_BYTES_MAX - checkpoint.size, storage_bytes // STORAGE_SHARE)
    room_files = FILES_MAX - len(checkpoint.entries)
    contents: dict[str, Iterator[bytes]] = {}
    left_out = []
    try:
        tree = left_tree(jail, exchange)
        named = (path for path in tree if stat.S_ISREG(tree[path].st_mode) and call.keeps(path))
        # Logs are small, so a large result must not take their room.
        for size, path in sorted((tree[path].st_size, path) for path in named):
            file = jail.work / jail.layout.place_of(path)
            if _is_as_sent(file, jail.files / path):
                continue
            if size > room_bytes or len(contents) == room_files or not _can_travel(KEPT + path):
                left_out.append(path)
                continue
            room_bytes -= size
            contents[KEPT + path] = read_chunks(file)
        files = spool_files(contents, spool, checkpoint)
    except (UnusableCheckpoint, OSError) as error:
        if spool.exists():
            os.truncate(spool, sum(checkpoint.chunks.values()))
        return checkpoint, _notice(f"the files are not kept, because {reason_of(error)}")
    if not left_out:
        return files, b""
    example = f"such as {left_out[-1][:100]!r}"
    return files, _notice(f"{len(left_out):,} of the files are not kept for their size or name, {example}")


def _is_as_sent(file: Path, sent: Path) -> bool:
    try:
        return file.samefile(sent) or filecmp.cmp(file, sent, shallow=False)
    except OSError:
        return False


def _can_travel(path: str) -> bool:
    try:
        Folder([Entry(path, 0, ())])
    except InvalidFolder:
        return False
    return True


def _notice(text: str) -> bytes:
    return f"\nnoria: {text}\n".encode(errors="replace")
