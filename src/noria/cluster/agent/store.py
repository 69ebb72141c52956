"""An agent's files: checked against their hashes, bounded in size, and deleted when it exits."""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
import tempfile
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Final

from noria._core import MachineFailure
from noria.primitives.disk.file_lock import try_lock
from noria.work.files.manifest import Folder
from noria.work.files.source import FolderSource
from noria.work.units.ids import id_of_file

BLOCK_BYTES: Final = 4096
"""The least room that a file takes."""
ROOM_SECONDS: Final = 600.0
"""How long work waits for other work's files to make room."""
FOLDERS_KEPT: Final = 8


@dataclass(slots=True)
class _StoredFileEntry:
    """One file of the store: its reserved bytes, its number of pins, and whether it has passed its check."""

    room: int
    pins: int = 0
    is_checked: bool = False
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class AgentFileStore:
    """An agent's cache of fetched files, which are named by their hashes. Use it from one event loop.

    A task *pins* its files while it runs. When room is needed, the unpinned file that has been unused for
    longest is deleted. A partly received file is kept too, and the next task continues it.
    """

    def __init__(self, folder: Path, bytes_max: int) -> None:
        self.folder = folder
        self.source = lru_cache(FOLDERS_KEPT)(self._source)
        self._bytes_max = bytes_max
        self._entries: dict[bytes, _StoredFileEntry] = {}
        self._unused: OrderedDict[bytes, None] = OrderedDict()
        self._total_bytes = 0
        self._pinned_bytes = 0
        self._freed = asyncio.Event()

    def path(self, name: bytes) -> Path:
        """Return where a file lies."""
        return self.folder / name.hex()

    def has(self, name: bytes) -> bool:
        """Return whether a pinned file is present."""
        return self._entries[name].is_checked

    async def pin(self, sizes: Mapping[bytes, int]) -> None:
        """Reserve room for all of some files at once, or raise `MachineFailure`."""
        rooms = {name: max(size, BLOCK_BYTES) for name, size in sizes.items()}
        if not self._fits(rooms):
            await self._wait_for_room(rooms)
        for name, room in rooms.items():
            if name not in self._entries:
                self._entries[name] = _StoredFileEntry(room)
                self._total_bytes += room
            entry = self._entries[name]
            if not entry.pins:
                self._unused.pop(name, None)
                self._pinned_bytes += entry.room
            entry.pins += 1
        while self._total_bytes > self._bytes_max and self._unused:
            self._delete(self._unused.popitem(last=False)[0])

    def unpin(self, names: Iterable[bytes]) -> None:
        """Undo `pin`."""
        for name in names:
            entry = self._entries[name]
            entry.pins -= 1
            if entry.pins:
                continue
            self._pinned_bytes -= entry.room
            if entry.is_checked or self._part(name).exists():
                self._unused[name] = None
            else:
                self._delete(name)
        self._freed.set()

    def distrust(self, names: Iterable[bytes]) -> None:
        """Fetch some pinned files again at their next use."""
        for name in names:
            self._entries[name].is_checked = False

    async def fill(
        self, name: bytes, size: int, tag: bytes, get: Callable[[bytes, int], Awaitable[bytes]]
    ) -> None:
        """Fetch a pinned file unless it is present. Raise `MachineFailure` if its hash is not its name."""
        entry = self._entries[name]
        async with entry.lock:
            if entry.is_checked:
                return
            part = self._part(name)
            try:
                with part.open("ab") as file:
                    while file.tell() < size and (piece := await get(name, file.tell())):
                        await asyncio.to_thread(file.write, piece)
                if part.stat().st_size != size or await asyncio.to_thread(id_of_file, tag, part) != name:
                    raise MachineFailure(f"file {name.hex()[:16]} arrived damaged from the miner")
                part.replace(self.path(name))
                entry.is_checked = True
            except (MachineFailure, OSError):
                part.unlink(missing_ok=True)
                raise

    def _part(self, name: bytes) -> Path:
        return self.path(name).with_suffix(".part")

    def _source(self, manifest: bytes, bytes_max: int) -> FolderSource:
        folder = Folder.parse(self.path(manifest).read_bytes(), bytes_max=bytes_max)
        if folder.id != manifest:
            raise MachineFailure(f"file {manifest.hex()[:16]} is damaged on an agent")
        return FolderSource(folder, {chunk: (self.path(chunk), 0) for chunk in folder.chunks})

    def _fits(self, rooms: Mapping[bytes, int]) -> bool:
        more = sum(room for name, room in rooms.items() if name not in self._entries or name in self._unused)
        return self._pinned_bytes + more <= self._bytes_max

    async def _wait_for_room(self, rooms: Mapping[bytes, int]) -> None:
        size = sum(rooms.values())
        try:
            # Files that exceed the whole store would wait in vain.
            async with asyncio.timeout(ROOM_SECONDS if size <= self._bytes_max else 0):
                while not self._fits(rooms):
                    self._freed.clear()
                    await self._freed.wait()
        except TimeoutError:
            raise MachineFailure(
                f"an agent's store of {self._bytes_max:,} bytes has no room for {size:,} bytes of files"
            ) from None

    def _delete(self, name: bytes) -> None:
        self._total_bytes -= self._entries.pop(name).room
        for path in (self.path(name), self._part(name)):
            with suppress(OSError):
                path.unlink()


@contextmanager
def private_folder(parent: Path) -> Iterator[Path]:
    """Make a temporary folder, and delete those that killed agents of this machine have left."""
    parent.mkdir(0o700, parents=True, exist_ok=True)
    # Locks on a shared file system may not reach other machines.
    prefix = f"store@{socket.gethostname()}@"
    for lock in list(parent.glob(f"{prefix}*/lock")):
        with suppress(OSError):
            # In /tmp, another user could plant a link to a folder of this user, or swap one in.
            if lock.parent.lstat().st_uid != os.geteuid() or lock.parent.is_symlink():
                continue
            with lock.open("r+b") as other:
                if not try_lock(other):
                    continue
                _delete_all_but_lock(lock.parent)
            # NFS cannot remove a folder with an open file.
            shutil.rmtree(lock.parent)
    with tempfile.TemporaryDirectory(prefix=prefix, dir=parent, ignore_cleanup_errors=True) as name:
        folder = Path(name).absolute()
        # The lock gets its name only once it is held, so that no other agent takes this folder for a
        # leftover.
        with (folder / "new").open("wb") as own:
            with suppress(OSError):
                if try_lock(own):
                    (folder / "new").rename(folder / "lock")
            try:
                yield folder
            finally:
                with suppress(OSError):
                    _delete_all_but_lock(folder)


def _delete_all_but_lock(folder: Path) -> None:
    """Keep the lock, by which the next agent finds the folder if this one is killed meanwhile."""
    for path in list(folder.iterdir()):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path, ignore_errors=True)
        elif path.name != "lock":
            path.unlink()
