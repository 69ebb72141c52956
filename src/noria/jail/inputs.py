"""Assembles the files of calls from their chunks. Jails share a large file through hard links."""

from __future__ import annotations

import itertools
import os
import threading
import time
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

from noria.jail.copies import SENT_DETAILS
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

Circles: TypeAlias = Mapping[Entry, Hashable]
"""For each file whose inode a call can reach, what others must have in common with it to share that."""
_NO_CIRCLES: Final[Circles] = {}


class _KeptFile(NamedTuple):
    path: Path
    size: int


class Inputs:
    """Assembles calls' input files from their chunks, and shares large ones between jails by hard links.

    It keeps the large files in `folder`, and drops the least recently used ones above `bytes_max`.
    """

    def __init__(self, folder: Path, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._paths = (folder / str(number) for number in itertools.count())
        self._kept: dict[Hashable, _KeptFile] = {}
        self._writing: set[Hashable] = set()
        self._dropped = deque[Hashable](maxlen=DROPPED_MAX)
        self._changed = threading.Condition()

    def lay_out(
        self,
        source: FolderSource,
        target: Path,
        check: Callable[[], None],
        old: Folder = EMPTY_FOLDER,
        circles: Circles = _NO_CIRCLES,
        old_circles: Circles = _NO_CIRCLES,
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

        staying = set(old.entries).intersection(source.folder.entries)
        staying -= {
            entry for entry in (*circles, *old_circles) if circles.get(entry) != old_circles.get(entry)
        }
        # Only the node reads the details, and it takes them from their chunks.
        staying.update(
            entry for entry in (*old.entries, *source.folder.entries) if entry.path == SENT_DETAILS
        )
        leaving = [entry for entry in old.entries if entry not in staying]
        _make_way(target, leaving, old, source.folder)
        self._drop_values(leaving)
        for entry in (entry for entry in source.folder.entries if entry not in staying):
            # For small files, `Path` objects cost more than the system calls.
            path = f"{target}/{entry.path}"
            if entry.size >= SHARED_BYTES_MIN:
                self._link(source, entry, circles.get(entry), path, check)
            elif not entry.path.endswith("/"):
                _assemble(source, entry, path, on_chunk)
        return sum(entry.size for entry in source.folder.entries if entry.size < SHARED_BYTES_MIN)

    def trim(self, bytes_max: int) -> int:
        """Drop files that no jail uses until at most `bytes_max` remain. Return the bytes that remain."""
        with self._changed:
            total = sum(kept.size for kept in self._kept.values())
            for key, kept in list(self._kept.items()) if total > bytes_max else ():
                if total > bytes_max and kept.path.stat().st_nlink == 1:
                    self._drop(key)
                    total -= kept.size
            return total

    def discard(self, entry: Entry, circle: Hashable) -> None:
        """Give no further jail a file that a call has changed. It counts while other jails still have it."""
        with self._changed:
            if kept := self._kept.pop(_key(entry, circle), None):
                grown = kept._replace(size=max(kept.size, kept.path.stat().st_blocks * 512))
                # No file has this key, and `trim` begins with the first.
                self._kept = {kept.path: grown, **self._kept}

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
            for key, kept in list(self._kept.items()):
                status = kept.path.stat()
                # The removal of a jail's link sets this time.
                if status.st_nlink == 1 and time.time() - status.st_ctime >= UNUSED_SECONDS:
                    self._drop(key)
            self._changed.notify_all()

    def _drop_values(self, entries: list[Entry]) -> None:
        """Drop the large arguments that have left their last jail, unless they have come back before.

        Most serve one call. Their files then never reach the disk, and the next ones reuse their pages, which
        a virtual machine fills several times faster than new pages.
        """
        for entry in entries:
            if entry.size < SHARED_BYTES_MIN or not entry.path.startswith(f"{FOLDER}/"):
                continue
            key = _key(entry, None)
            with self._changed:
                kept = self._kept.get(key)
                if kept and key not in self._dropped and kept.path.stat().st_nlink == 1:
                    self._drop(key)
                    self._dropped.append(key)

    def _drop(self, key: Hashable) -> None:
        self._kept[key].path.unlink()
        del self._kept[key]

    def _link(
        self, source: FolderSource, entry: Entry, circle: Hashable, target: str, check: Callable[[], None]
    ) -> None:
        key = _key(entry, circle)
        with self._changed:
            while key in self._writing:
                self._changed.wait(0.25)
                check()
            if key in self._kept:
                self._kept[key] = self._kept.pop(key)
                os.link(self._kept[key].path, target)
                return
            self._writing.add(key)
        try:
            self.trim(self._bytes_max - entry.size)
            _assemble(source, entry, target, lambda _: check())
            with self._changed:
                kept = _KeptFile(next(self._paths), entry.size)
                os.link(target, kept.path)
                self._kept[key] = kept
        finally:
            with self._changed:
                self._writing.remove(key)
                self._changed.notify_all()


def _key(entry: Entry, circle: Hashable) -> Hashable:
    return blake3(b"".join(entry.chunks)), circle


def _make_way(target: Path, leaving: list[Entry], old: Folder, new: Folder) -> None:
    """Remove what is `leaving`, and give `target` the subfolders of `new`. No call can write here."""
    for entry in leaving:
        if not entry.path.endswith("/"):
            os.unlink(f"{target}/{entry.path}")  # noqa: PTH108
    present = subfolders(old.entries)
    needed = subfolders(new.entries)
    # A folder sorts before those in it.
    for name in sorted(present - needed, reverse=True):
        (target / name).rmdir()
    for name in sorted(needed - present):
        (target / name).mkdir()
        (target / name).chmod(0o755)


def subfolders(entries: Iterable[Entry]) -> set[str]:
    """Return all folders that the entries are or lie in, without a final slash."""
    found = set()
    for entry in entries:
        parent = entry.path.rpartition("/")[0]
        while parent and parent not in found:
            found.add(parent)
            parent = parent.rpartition("/")[0]
    return found


def _assemble(source: FolderSource, entry: Entry, target: str, on_chunk: Callable[[int], None]) -> None:
    descriptor = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o555)
    try:
        # A command may be one of the files. This undoes the umask.
        os.fchmod(descriptor, 0o555)
        for chunk in entry.chunks:
            data = source.read(chunk)
            on_chunk(len(data))
            write_all(descriptor, data)
    finally:
        os.close(descriptor)
