"""Assembles the files of calls from their chunks. Jails share a large file through hard links."""

from __future__ import annotations

import os
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from noria.native.bootstrap.segments import FOLDER
from noria.primitives.disk.files import write_all
from noria.primitives.hashes import blake3
from noria.work.blobs.store import BLOCK_BYTES
from noria.work.files.manifest import EMPTY_FOLDER, Entry, Folder
from noria.work.files.source import FolderSource

SHARED_BYTES_MIN: Final = 1 << 20
CHECKED_BYTES: Final = 256 << 10
"""A check asks for the disk's free space, which would take as long as writing a small file."""
UNUSED_SECONDS: Final = 120
"""How long a file outlasts its last jail. Each call with a GPU gets a new jail, and should find it ready."""
DROPPED_MAX: Final = 1024
"""So many dropped values are remembered. Calls that take turns with more than these assemble each again."""


class Inputs:
    """Assembles calls' input files from their chunks, and shares large ones between jails by hard links.

    It keeps the large files in `folder`, and drops the least recently used ones above `bytes_max`.
    """

    def __init__(self, folder: Path, bytes_max: int) -> None:
        self._folder = folder
        self._bytes_max = bytes_max
        self._sizes: dict[Path, int] = {}
        self._writing: set[Path] = set()
        self._dropped = deque[str](maxlen=DROPPED_MAX)
        self._changed = threading.Condition()

    def lay_out(
        self, source: FolderSource, target: Path, check: Callable[[], None], old: Folder = EMPTY_FOLDER
    ) -> int:
        """Replace the files `old` in the folder `target`, and return the bytes that it does not share.

        Files that are the same stay. `check` is called before each `CHECKED_BYTES`, and may raise.
        """
        unchecked = CHECKED_BYTES

        def on_chunk(size: int) -> None:
            nonlocal unchecked
            unchecked += max(size, BLOCK_BYTES)
            if unchecked >= CHECKED_BYTES:
                unchecked = 0
                check()

        _make_way(target, old, source.folder)
        self._drop_values(entries_only_in(old, source.folder))
        for entry in entries_only_in(source.folder, old):
            # For small files, `Path` objects cost more than the system calls.
            path = f"{target}/{entry.path}"
            if entry.size >= SHARED_BYTES_MIN:
                self._link(source, entry, path, check)
            elif not entry.path.endswith("/"):
                _assemble(source, entry, path, on_chunk)
        return sum(entry.size for entry in source.folder.entries if entry.size < SHARED_BYTES_MIN)

    def trim(self, bytes_max: int) -> int:
        """Drop files that no jail uses until at most `bytes_max` remain. Return the bytes that remain."""
        with self._changed:
            total = sum(self._sizes.values())
            for path in list(self._sizes) if total > bytes_max else ():
                if total > bytes_max and path.stat().st_nlink == 1:
                    path.unlink()
                    total -= self._sizes.pop(path)
            return total

    @contextmanager
    def expiring(self) -> Iterator[None]:
        """Drop unused files during the block. Their chunks remain, so the machine then has each only once."""

        def expire() -> None:
            while not ended.wait(UNUSED_SECONDS):
                with suppress(OSError):
                    self._drop_unused()

        ended = threading.Event()
        threading.Thread(target=expire, name="noria-inputs", daemon=True).start()
        try:
            yield
        finally:
            ended.set()

    def _drop_unused(self) -> None:
        with self._changed:
            for path in list(self._sizes):
                status = path.stat()
                # The removal of a jail's link sets this time.
                if status.st_nlink == 1 and time.time() - status.st_ctime >= UNUSED_SECONDS:
                    path.unlink()
                    del self._sizes[path]
            self._changed.notify_all()

    def _drop_values(self, entries: list[Entry]) -> None:
        """Drop the large arguments that have left their last jail, unless they have come back before.

        Most serve one call. Their files then never reach the disk, and the next ones reuse their pages, which
        a virtual machine fills several times faster than new pages.
        """
        for entry in entries:
            if entry.size < SHARED_BYTES_MIN or not entry.path.startswith(f"{FOLDER}/"):
                continue
            path = self._path(entry)
            with self._changed:
                if path in self._sizes and path.name not in self._dropped and path.stat().st_nlink == 1:
                    path.unlink()
                    del self._sizes[path]
                    self._dropped.append(path.name)

    def _path(self, entry: Entry) -> Path:
        return self._folder / blake3(b"".join(entry.chunks)).hex()

    def _link(self, source: FolderSource, entry: Entry, target: str, check: Callable[[], None]) -> None:
        kept = self._path(entry)
        with self._changed:
            while kept in self._writing:
                self._changed.wait(0.25)
                check()
            if kept in self._sizes:
                self._sizes[kept] = self._sizes.pop(kept)
                os.link(kept, target)
                return
            self._writing.add(kept)
        try:
            self.trim(self._bytes_max - entry.size)
            _assemble(source, entry, target, lambda _: check())
            with self._changed:
                os.link(target, kept)
                self._sizes[kept] = entry.size
        finally:
            with self._changed:
                self._writing.remove(kept)
                self._changed.notify_all()


def entries_only_in(folder: Folder, other: Folder) -> list[Entry]:
    """Return the entries of `folder` that `other` lacks, or has with other content."""
    if folder is other:
        return []
    shared = set(other.entries)
    return [entry for entry in folder.entries if entry not in shared]


def _make_way(target: Path, old: Folder, new: Folder) -> None:
    """Remove what only `old` has, and add the subfolders of `new`. No call can write here."""
    for entry in entries_only_in(old, new):
        if not entry.path.endswith("/"):
            os.unlink(f"{target}/{entry.path}")  # noqa: PTH108
    present = _subfolders(old)
    needed = _subfolders(new)
    # A folder sorts before those in it.
    for name in sorted(present - needed, reverse=True):
        (target / name).rmdir()
    for name in sorted(needed - present):
        (target / name).mkdir()
        (target / name).chmod(0o755)


def _subfolders(folder: Folder) -> set[str]:
    found = set()
    for entry in folder.entries:
        parent = entry.path.rpartition("/")[0]
        while parent and parent not in found:
            found.add(parent)
            parent = parent.rpartition("/")[0]
    return found


def _assemble(source: FolderSource, entry: Entry, target: str, on_chunk: Callable[[int], None]) -> None:
    descriptor = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o555)
    try:
        # Modes are not sent, and a command may be one of the files. This undoes the umask.
        os.fchmod(descriptor, 0o555)
        for chunk in entry.chunks:
            data = source.read(chunk)
            on_chunk(len(data))
            write_all(descriptor, data)
    finally:
        os.close(descriptor)
