"""The folders of a miner's assignments: manifests in memory, and chunks pinned in the blob store.

A folder is *open* while its chunks count against the quota and are pinned. It closes with its last unit, or
when it has no unit and its room is needed. Manifests never enter the blob store, so a folder's id gives no
other job access to its files.

The event loop keeps the accounts. One thread does all disk work in order, so a late unpin cannot undo a pin.
It does not wait for the disk: no pin outlives the process, and every read of a chunk checks its hash.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Set
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, TypeVar

from noria.market.messages import FOLDER_REFUSED, NO_ROOM
from noria.market.miner.admission import Declined
from noria.market.miner.storage.outputs import is_output_holder
from noria.market.miner.storage.returned import ReturnedChunks
from noria.work.blobs.errors import BlobStoreError
from noria.work.blobs.files import HashedBlob
from noria.work.blobs.store import BlobStore
from noria.work.files.manifest import FOLDER_BYTES_MAX, Folder, InvalidFolder
from noria.work.files.source import FolderSource
from noria.work.units.ids import BlobId

T = TypeVar("T")

MEMORY_BYTES_MAX: Final = 64 << 20
ALL_MEMORY_BYTES_MAX: Final = 512 << 20
"""Most memory for the parsed manifests of one assignment, and of all."""
FOLDER_MEMORY_BYTES: Final = 4096
ENTRY_MEMORY_BYTES: Final = 256
CHUNK_MEMORY_BYTES: Final = 1024
"""The memory of a parsed manifest, besides its paths and ids: in all, per entry and per chunk."""
REST_SECONDS_PER_CHUNK: Final = 5e-6
"""The pause after a pass over a folder, so that short requests cannot keep the event loop busy."""

_HOLDERS: Final = "folder/"


@dataclass(slots=True, eq=False)
class HeldFolder:
    """A manifest that an assignment has uploaded.

    Attributes
    ----------
    size
        The bytes of its distinct chunks.
    users
        The number of its unreleased units and of the requests that use it.
    """

    owner: AssignmentFolders
    source: FolderSource
    size: int
    memory_bytes: int
    users: int = 0

    def add_unit(self) -> None:
        """Keep the folder open for a unit."""
        self.users += 1

    def remove_unit(self) -> None:
        """Close the folder if this was its last unit, unless it waits for a lost chunk."""
        self.users -= 1
        if not self.users and self.owner.is_complete(self):
            self.owner.close(self)

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Keep the folder open during a request."""
        self.users += 1
        try:
            yield
        finally:
            self.users -= 1


class AssignmentFolders:
    """The folders of one assignment. The caller runs one coroutine of it at a time.

    Attributes
    ----------
    sizes
        The declared size of each chunk of the open folders.
    size, memory_bytes
        The sum of `sizes`, and the memory of all manifests.
    absent
        The chunks of open folders that are not known to be stored and pinned.
    """

    def __init__(
        self,
        store: BlobStore,
        returned: ReturnedChunks,
        disk: ThreadPoolExecutor,
        holder: str,
        bytes_max: int,
    ) -> None:
        self._store = store
        self._returned = returned
        self._disk = disk
        self._holder = holder
        self._bytes_max = bytes_max
        self._open: dict[bytes, HeldFolder] = {}
        self._closed: dict[bytes, HeldFolder] = {}
        self._references: Counter[BlobId] = Counter()
        self._is_active = True
        self.sizes: dict[BlobId, int] = {}
        self.absent: set[BlobId] = set()
        self.size = self.memory_bytes = 0

    def get(self, folder: bytes) -> HeldFolder | None:
        """Return an open or closed folder by its id."""
        return self._open.get(folder) or self._closed.get(folder)

    def is_complete(self, held: HeldFolder) -> bool:
        """Return whether a folder is open and has all its chunks."""
        folder = held.source.folder
        return folder.id in self._open and folder.chunks.keys().isdisjoint(self.absent)

    # ------------------------------------------------------------ memory

    async def parse(self, manifest: bytes) -> HeldFolder:
        """Parse an uploaded manifest and make room for it, or raise `Declined`. Then call `remember`."""
        try:
            held = await self._on_disk(partial(self._parse, manifest))
        except InvalidFolder as error:
            raise Declined(FOLDER_REFUSED, f"the manifest is invalid: {ascii(str(error))[1:-1]}") from None
        while self.memory_bytes + held.memory_bytes > MEMORY_BYTES_MAX:
            if not (self.forget_closed() or self.close_idle()):
                raise Declined(NO_ROOM, "this job's manifests fill their memory: wait for a result")
        return held

    def _parse(self, manifest: bytes) -> HeldFolder:
        folder = Folder.parse(manifest, bytes_max=self._bytes_max)
        # The manifest stays in memory, and a character of a parsed path takes up to four bytes.
        memory_bytes = (
            FOLDER_MEMORY_BYTES
            + 5 * len(manifest)
            + ENTRY_MEMORY_BYTES * len(folder.entries)
            + CHUNK_MEMORY_BYTES * len(folder.chunks)
        )
        if memory_bytes > MEMORY_BYTES_MAX:
            raise Declined(FOLDER_REFUSED, "the manifest needs too much memory: use fewer or larger chunks")
        places = {chunk: (self._store.path(chunk), 0) for chunk in folder.chunks}
        return HeldFolder(self, FolderSource(folder, places), sum(folder.chunks.values()), memory_bytes)

    def remember(self, held: HeldFolder) -> None:
        """Add a parsed folder, which is closed at first."""
        self._closed[held.source.folder.id] = held
        self.memory_bytes += held.memory_bytes

    def forget_closed(self) -> bool:
        """Forget the folder that closed first; return whether there was one."""
        folder = next((folder for folder, held in self._closed.items() if not held.users), None)
        if folder is not None:
            self.memory_bytes -= self._closed.pop(folder).memory_bytes
        return folder is not None

    # ------------------------------------------------------------ pins

    async def open(self, held: HeldFolder, fits: Callable[[], bool]) -> None:
        """Count a folder against the quota, and pin those of its chunks that the store has.

        Raises
        ------
        Declined
            ``no-room`` unless `fits` holds after closing all folders without units.
        BlobStoreError
            If the store fails.
        """
        chunks = held.source.folder.chunks
        with held.in_use():
            await asyncio.sleep(len(chunks) * REST_SECONDS_PER_CHUNK)
            self._check_active()
            if held.source.folder.id in self._closed:
                self._reserve(held, fits)
            if wanted := {chunk: chunks[chunk] for chunk in chunks.keys() & self.absent}:
                await self._returned.wait_for(wanted.keys())
                pin = partial(self._store.pin_present, is_private=is_output_holder, sync=False)
                self.absent -= await self._on_disk(partial(pin, wanted, self._holder))

    def _reserve(self, held: HeldFolder, fits: Callable[[], bool]) -> None:
        folder = held.source.folder
        if any(self.sizes.get(chunk, size) != size for chunk, size in folder.chunks.items()):
            raise Declined(FOLDER_REFUSED, "another folder of this job gives one of the chunks another size")
        new = {chunk: size for chunk, size in folder.chunks.items() if chunk not in self.sizes}
        self._open[folder.id] = self._closed.pop(folder.id)
        self._references.update(folder.chunks.keys())
        self.sizes |= new
        self.absent.update(new)
        self.size += sum(new.values())
        while not fits():
            if not self.close_idle():
                self.close(held, never_pinned=new.keys())
                raise Declined(NO_ROOM, "this job's units and results fill its quota: wait for a result")

    async def store(self, chunks: Iterable[HashedBlob]) -> None:
        """Store and pin those chunks that an open folder lacks, or raise `BlobStoreError`.

        The disk's thread iterates over `chunks`, so a generator does its hashing there.
        """
        stored = await self._on_disk(partial(self._store_absent, chunks))
        self.absent -= stored

    def _store_absent(self, chunks: Iterable[HashedBlob]) -> set[BlobId]:
        # If a folder closes after this look at the accounts, its unpin runs later on this thread.
        wanted = {
            chunk.id: chunk
            for chunk in chunks
            if chunk.id in self.absent and self.sizes.get(chunk.id) == len(chunk.data)
        }
        self._store.put_all(list(wanted.values()), holder=self._holder, sync=False)
        return set(wanted)

    def close_idle(self) -> bool:
        """Close the oldest open folder without units; return whether there was one."""
        held = next((held for held in self._open.values() if not held.users), None)
        if held is not None:
            self.close(held)
        return held is not None

    def close(self, held: HeldFolder, never_pinned: Set[BlobId] = frozenset()) -> None:
        """Unpin the chunks of an open folder that no other open folder has. They stay cached."""
        folder = held.source.folder
        self._closed[folder.id] = self._open.pop(folder.id)
        unused = set()
        for chunk in folder.chunks:
            self._references[chunk] -= 1
            if not self._references[chunk]:
                del self._references[chunk]
                self.size -= self.sizes.pop(chunk)
                unused.add(chunk)
        self.absent -= unused
        if pinned := unused - never_pinned:
            self._later(partial(self._store.unpin_all, pinned, self._holder))

    def on_lost(self, held: HeldFolder, chunk: BlobId) -> None:
        """Verify all of a folder after a unit could not read `chunk`, so that one upload repairs it."""
        folder = held.source.folder
        if folder.id in self._open and chunk not in self.absent:
            self.absent.update(folder.chunks)
            self._later(partial(self._quarantine_damaged, folder.chunks))

    def _quarantine_damaged(self, chunks: Iterable[BlobId]) -> None:
        for chunk in chunks:
            with suppress(BlobStoreError):
                self._store.get(chunk)

    def deactivate(self) -> None:
        """Unpin all chunks, and do no further disk work."""
        self._later(partial(self._store.release, self._holder))
        self._is_active = False

    # ------------------------------------------------------------ the disk's thread

    def _check_active(self) -> None:
        if not self._is_active:
            raise Declined("closed", "the assignment is not active on this miner")

    async def _on_disk(self, work: Callable[[], T]) -> T:
        self._check_active()
        result = await asyncio.wrap_future(self._disk.submit(work))
        self._check_active()
        return result

    def _later(self, work: Callable[[], object]) -> None:
        """Queue disk work and ignore its failure. A pin that remains ends with the next start."""
        if self._is_active:
            self._disk.submit(work)


class FolderStore:
    """The folders of all assignments. Use it from one event loop. The caller closes `store` afterwards."""

    def __init__(self, store: BlobStore, bytes_max: int = FOLDER_BYTES_MAX) -> None:
        self._store = store
        self._bytes_max = bytes_max
        self._disk = ThreadPoolExecutor(1, thread_name_prefix="noria-folders")
        self._assignments: dict[int, AssignmentFolders] = {}
        self.returned = ReturnedChunks(store)
        # Only stored orders survive a restart, and they open their folders again.
        store.release_all(_HOLDERS)

    def close(self) -> None:
        """Unpin all chunks and end the threads."""
        self.returned.close()
        for assignment_id in list(self._assignments):
            self.deactivate(assignment_id)
        self._disk.shutdown()

    def begin(self, assignment_id: int) -> None:
        """Activate an assignment."""
        if assignment_id not in self._assignments:
            holder = f"{_HOLDERS}{assignment_id}"
            self._assignments[assignment_id] = AssignmentFolders(
                self._store, self.returned, self._disk, holder, self._bytes_max
            )

    def deactivate(self, assignment_id: int) -> None:
        """Forget an assignment's folders and unpin their chunks."""
        if (folders := self._assignments.pop(assignment_id, None)) is not None:
            folders.deactivate()

    def of(self, assignment_id: int) -> AssignmentFolders:
        """Return an assignment's folders, or raise `Declined` if it is inactive."""
        if (folders := self._assignments.get(assignment_id)) is None:
            raise Declined("closed", "the assignment is not active on this miner")
        return folders

    def size(self, assignment_id: int) -> int:
        """Return the bytes that an assignment's open folders reserve."""
        folders = self._assignments.get(assignment_id)
        return 0 if folders is None else folders.size

    async def add(self, assignment_id: int, manifest: bytes) -> HeldFolder:
        """Parse and remember an uploaded manifest, or raise `Declined`."""
        folders = self.of(assignment_id)
        held = await folders.parse(manifest)
        everyone = self._assignments.values()
        excess = sum(each.memory_bytes for each in everyone) + held.memory_bytes - ALL_MEMORY_BYTES_MAX
        for each in everyone if excess > 0 else ():
            enough = each.memory_bytes - excess
            while each.memory_bytes > enough and each.forget_closed():
                pass
            excess = each.memory_bytes - enough
        if excess > 0:
            raise Declined("busy", "this miner has no memory for another manifest")
        folders.remember(held)
        return held
