"""Storage for uploaded input blobs, folders and programs, and for large outputs.

An assignment pins its inputs, and unpins idle ones when it needs their room. They then stay cached, so a
later order usually finds them again. `noria.market.miner.storage.inputs` tells which inputs are idle, and
`noria.market.miner.storage.folders` does the same for a folder's chunks. A piece is on disk when `put`
returns, and a complete blob has been verified against its id.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence, Set
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from noria.market.messages import (
    BLOBS_MAX,
    DISK_FULL,
    FOLDER_MISSING,
    FOLDER_REFUSED,
    NO_ROOM,
    PIECE_BYTES_MAX,
    Put,
    Stored,
    missing_bits,
)
from noria.market.miner.admission import Declined
from noria.market.miner.storage.blob_cache import BlobCache
from noria.market.miner.storage.folders import FolderStore, HeldFolder
from noria.market.miner.storage.inputs import AssignmentInputs
from noria.market.miner.storage.outputs import OutputStore, is_output_holder
from noria.market.miner.storage.pieces import EarlyPieces, PartialUploads
from noria.primitives.disk.files import write_atomically
from noria.primitives.types import ZERO_ADDRESS, Address, Hash32
from noria.work.blobs.errors import BlobMissing, BlobStoreError, DiskFull, QuotaExceeded
from noria.work.blobs.files import HashedBlob
from noria.work.blobs.store import BlobStore
from noria.work.files.manifest import FOLDER_BYTES_MAX, MANIFEST_BYTES_MAX
from noria.work.units.ids import BlobId, ProgramId, blob_id
from noria.work.workers import ProgramSource

PROGRAMS_MAX: Final = 64
"""Number of stored programs above which the oldest unused one is evicted."""
REFUSED_MAX: Final = 1_024
"""Size of the cache of programs that the sandbox rejected. Evicted programs are checked again."""
RESERVE_BYTES: Final = 256 << 20
"""Jobs leave this much of the disk free, because a miner with a full disk can neither import nor vote."""
CHECKED_BYTES: Final = 256 << 10
"""One look at the free disk covers this many further bytes of orders, because it takes a turn in a thread."""
SYNC_SECONDS: Final = 10.0
SYNC_BLOBS: Final = 256
"""An order waits this long for the disk, which gets this many blobs at a time. Its repetition continues."""


class _StoreFull(Declined):
    """The pinned blobs of all assignments fill the quota, or the disk is full."""


class UploadStore:
    """The blobs and programs of a miner's assignments. Use it from one event loop, except as noted.

    Parameters
    ----------
    folder
        Root of the store, created if necessary.
    quota_bytes
        Limit for all blobs.
    pinned
        Paths of the modules that the chain specification pins.
    program_bytes_max
        Size limit for an uploaded program.
    durable
        Whether stored blobs survive a power failure.
    share_bytes
        Limit for the inputs, folders and large outputs of one assignment; by default a quarter of the quota.
    folder_bytes_max
        Size limit for one folder.
    syncs_inputs
        Whether an upload waits for the disk. Without that, only `sync` protects it from a power failure.
    """

    def __init__(
        self,
        folder: Path,
        *,
        quota_bytes: int,
        pinned: Mapping[ProgramId, Path],
        program_bytes_max: int,
        durable: bool = True,
        share_bytes: int | None = None,
        folder_bytes_max: int = FOLDER_BYTES_MAX,
        syncs_inputs: bool = True,
    ) -> None:
        self._syncs_inputs = syncs_inputs
        self._checked_bytes = 0
        self.share_bytes = quota_bytes // 4 if share_bytes is None else share_bytes
        self._early = EarlyPieces()
        self._programs = folder / "programs"
        self._programs.mkdir(parents=True, exist_ok=True)
        self._store = BlobStore(
            folder / "blobs", quota_bytes=quota_bytes, durable=durable, reserve_bytes=RESERVE_BYTES
        )
        self._partials = PartialUploads(folder / "partial", self._store, self.share_bytes)
        self.outputs = OutputStore(self._store)
        self._folders = FolderStore(self._store, folder_bytes_max)
        self.returned = self._folders.returned
        self._pinned = pinned
        self._program_bytes_max = program_bytes_max
        self._cache = BlobCache(self._store)
        self._inputs: dict[int, AssignmentInputs] = {}
        self._locks: dict[int, asyncio.Lock] = {}
        self._sources: dict[bytes, ProgramSource] = {}
        self._refused: dict[bytes, str] = {}

    def close(self) -> None:
        """Close the store and leave its contents on disk."""
        self._folders.close()
        self._store.close()

    def begin(self, assignment_id: int, requester: Address = ZERO_ADDRESS) -> int:
        """Activate an assignment; return the generation of its `outputs`.

        If its `requester` is known, it can continue the uploads of that account's other jobs.
        """
        self._partials.begin(assignment_id, requester)
        self._inputs.setdefault(assignment_id, AssignmentInputs(self.share_bytes))
        self._folders.begin(assignment_id)
        return self.outputs.begin(assignment_id)

    def inputs(self, assignment_id: int) -> AssignmentInputs:
        """Return the inputs of an assignment's current generation, or raise `Declined` if it is inactive."""
        inputs = self._inputs.get(assignment_id)
        if inputs is None:
            raise Declined("closed", "the assignment is not active on this miner")
        return inputs

    async def resume_inputs(self, assignment_id: int, weighted: Mapping[bytes, tuple[int, int]]) -> None:
        """Replace the pins from before a restart, which no quota counts, with those that receipts need.

        `weighted` gives each such input's size and the index of its last receipt. Raises `BlobStoreError`.
        """
        inputs = self.inputs(assignment_id)
        sizes = {BlobId(Hash32(blob)): size for blob, (size, _) in weighted.items()}
        for blob in await asyncio.to_thread(self._pin_only, assignment_id, sizes):
            size, index = weighted[blob]
            inputs.add(blob, size)
            inputs.weigh([blob], index)

    def _pin_only(self, assignment_id: int, sizes: Mapping[BlobId, int]) -> set[BlobId]:
        self._store.release(_holder(assignment_id))
        return self._store.pin_present(sizes, _holder(assignment_id), is_private=lambda _: False)

    # ------------------------------------------------------------ uploads

    async def put(self, assignment_id: int, request: Put, programs: Set[bytes]) -> Stored:
        """Store one piece of a blob, a manifest or a program. An early one waits for those before it.

        Parameters
        ----------
        assignment_id
            Journal id of the uploading assignment.
        request
            The piece. The caller checks that a program is the one that the job names.
        programs
            Ids of the programs in use, which must not be evicted.

        Raises
        ------
        Declined
            ``malformed`` if the upload is invalid or can never fit, ``busy`` if the store is full,
            ``closed`` if the assignment is inactive, ``no-room`` or ``folder-refused`` as in `open_folder`.
        """
        attempt = partial(self._put_once, assignment_id, request, programs)
        try:
            stored = await self._with_room(attempt)
            is_early = stored.have < request.offset < request.offset + len(request.data) <= request.size
            if is_early and not stored.complete and await self._early.wait(assignment_id, request):
                stored = await self._with_room(attempt)
        except Declined:
            self._early.wake(assignment_id, request.blob, request.size)
            raise
        self._early.wake(assignment_id, request.blob, stored.have)
        return stored

    async def _with_room(self, attempt: Callable[[], Awaitable[Stored]]) -> Stored:
        """Make an attempt to store. If the store is full, unpin all idle inputs and make another."""
        try:
            return await attempt()
        except _StoreFull:
            # Shares may add up to more than the quota, and the store rounds each size up to whole blocks.
            for other in [each for each, inputs in self._inputs.items() if inputs.idle_bytes]:
                await self.trim(other, self.share_bytes)
        return await attempt()

    async def _put_once(self, assignment_id: int, request: Put, programs: Set[bytes]) -> Stored:
        inputs = self.inputs(assignment_id)
        if request.kind not in ("input", "folder", "program"):
            raise Declined(
                "malformed", f"blob kind must be input, folder or program, not {request.kind!r:.40}"
            )
        is_program = request.kind == "program"
        if is_program and request.size > self._program_bytes_max:
            raise Declined("malformed", f"the program exceeds the limit of {self._program_bytes_max} bytes")
        async with self._turn(assignment_id):
            if request.kind == "folder":
                return await self._put_manifest(assignment_id, request)
            if is_program:
                return await self._put_program(assignment_id, request, programs)
            if self._folders.of(assignment_id).sizes.get(BlobId(Hash32(request.blob))) == request.size:
                return await self._put_chunk(assignment_id, request)
            return await self._put_input(assignment_id, inputs, request)

    @asynccontextmanager
    async def _turn(self, assignment_id: int) -> AsyncIterator[None]:
        """Process one assignment's uploads and folders one at a time, so that no unpin undoes a pin."""
        self.inputs(assignment_id)
        try:
            async with self._locks.setdefault(assignment_id, asyncio.Lock()):
                yield
        except (BlobStoreError, OSError) as error:
            raise _storage_refusal(error) from error

    async def _put_program(self, assignment_id: int, request: Put, programs: Set[bytes]) -> Stored:
        if not await self.has_program(ProgramId(Hash32(request.blob))):
            await self._make_room(assignment_id, request.size)
            module = await asyncio.to_thread(self._partials.take, assignment_id, request)
            if isinstance(module, Stored):
                return module
            await asyncio.to_thread(self._keep_program, request.blob, module, programs)
        return Stored(request.size, True)

    async def _put_input(self, assignment_id: int, inputs: AssignmentInputs, request: Put) -> Stored:
        # Every upload has a request at offset 0, so the later pieces need not search the store.
        if request.offset and request.blob not in inputs.sizes:
            await self._make_room(assignment_id, request.size)
        elif await self._hold(assignment_id, request.blob, request.size) is not None:
            return Stored(request.size, True)
        blob = await asyncio.to_thread(self._partials.receive, assignment_id, request)
        if isinstance(blob, Stored):
            return blob
        await asyncio.to_thread(
            self._store.put_all, [blob], holder=_holder(assignment_id), sync=self._syncs_inputs
        )
        await self._record_pin(assignment_id, inputs, request.blob, blob.data)
        return Stored(request.size, True)

    # ------------------------------------------------------------ quota

    def _fits(self, assignment_id: int, size: int = 0, blobs: int = 0) -> bool:
        """Return whether so many further bytes and blobs fit once the idle inputs are gone."""
        blobs += self.inputs(assignment_id).needed_count + len(self._folders.of(assignment_id).sizes)
        return size <= self.free_bytes(assignment_id) and blobs <= BLOBS_MAX

    async def _make_room(self, assignment_id: int, size: int) -> None:
        """Make room for one more blob during the assignment's turn, or raise `Declined`."""
        if (room := self.inputs(assignment_id).ask_room(size)) < size:
            raise Declined("malformed", _too_large("the input", size, room))
        while not self._fits(assignment_id, size, 1):
            if not self._folders.of(assignment_id).close_idle():
                raise Declined(NO_ROOM, "this job's units and results fill its quota: wait for a result")
        await self._unpin_idle(assignment_id, size, 1)

    async def _unpin_idle(self, assignment_id: int, size: int = 0, blobs: int = 0) -> None:
        """Unpin the oldest idle inputs until so many further bytes and blobs fit."""
        inputs = self.inputs(assignment_id)
        blobs += len(self._folders.of(assignment_id).sizes)
        dropped = []
        while self._bytes(assignment_id) + size > self.share_bytes or len(inputs.sizes) + blobs > BLOBS_MAX:
            if (blob := inputs.pop_idle()) is None:
                break
            dropped.append(BlobId(Hash32(blob)))
        if dropped:
            await asyncio.to_thread(self._store.unpin_all, dropped, _holder(assignment_id))

    def is_overfull(self, assignment_id: int) -> bool:
        """Return whether outputs have taken the room of idle inputs, so that `trim` is due."""
        inputs = self._inputs.get(assignment_id)
        return inputs is not None and inputs.idle_bytes > 0 and self._bytes(assignment_id) > self.share_bytes

    async def trim(self, assignment_id: int, spare_bytes: int = 0) -> None:
        """Unpin idle inputs until the quota has `spare_bytes`. A failed unpin waits for the job's end."""
        with suppress(Declined):
            async with self._turn(assignment_id):
                await self._unpin_idle(assignment_id, spare_bytes)

    def excess(self, assignment_id: int, blobs: Mapping[bytes, int], folder: bytes | None) -> str:
        """Return why a unit with blobs of these sizes and a folder can never fit; empty if it can."""
        held = None if folder is None else self._folders.of(assignment_id).get(folder)
        size = sum(blobs.values()) + (0 if held is None else held.size)
        room = self.inputs(assignment_id).ask_room(size, blobs)
        return _too_large("the unit", size, room) if size > room else ""

    def _bytes(self, assignment_id: int) -> int:
        inputs = self._inputs.get(assignment_id)
        input_bytes = 0 if inputs is None else inputs.size
        return input_bytes + self._folders.size(assignment_id) + self.outputs.total(assignment_id)

    def has_output_quota(self, assignment_id: int) -> bool:
        """Return whether more units may start: the assignment is within its quota or holds no outputs."""
        return not self.outputs.total(assignment_id) or self.free_bytes(assignment_id) > 0

    def free_bytes(self, assignment_id: int) -> int:
        """Return the part of an assignment's quota that is unused or idle; negative if it is exceeded."""
        inputs = self._inputs.get(assignment_id)
        idle_bytes = 0 if inputs is None else inputs.idle_bytes
        return self.share_bytes - self._bytes(assignment_id) + idle_bytes

    async def _record_pin(
        self, assignment_id: int, inputs: AssignmentInputs, blob: bytes, data: bytes
    ) -> None:
        """Count a pinned blob against the quota, or unpin it if the assignment became inactive meanwhile."""
        if assignment_id not in self._inputs:
            await asyncio.to_thread(self._store.unpin, BlobId(Hash32(blob)), _holder(assignment_id))
        if self.inputs(assignment_id) is not inputs:
            raise Declined("busy", "the assignment was reactivated during the request: try again")
        inputs.add(blob, len(data))
        self._cache.add(blob, data)

    # ------------------------------------------------------------ folders

    async def _put_manifest(self, assignment_id: int, request: Put) -> Stored:
        held = self._folders.of(assignment_id).get(request.blob)
        if held is None:
            if request.size > MANIFEST_BYTES_MAX:
                raise Declined(FOLDER_REFUSED, f"a manifest has at most {MANIFEST_BYTES_MAX} bytes")
            data = await asyncio.to_thread(self._partials.take, assignment_id, request)
            if isinstance(data, Stored):
                return data
            held = await self._folders.add(assignment_id, data)
        await self._open(assignment_id, held)
        folder = held.source.folder
        return Stored(len(folder.manifest), True, missing_bits(folder.chunks, held.owner.absent))

    async def restore_manifest(self, assignment_id: int, folder: bytes, manifest: bytes) -> None:
        """Take the manifest of a stored order, as if it had been uploaded. Raises as `put` does."""
        async with self._turn(assignment_id):
            if self._folders.of(assignment_id).get(folder) is None:
                await self._folders.add(assignment_id, manifest)

    async def _put_chunk(self, assignment_id: int, request: Put) -> Stored:
        folders = self._folders.of(assignment_id)
        if request.blob in folders.absent:
            chunk = await asyncio.to_thread(self._partials.receive, assignment_id, request)
            if isinstance(chunk, Stored):
                return chunk
            await folders.store([chunk])
        return Stored(request.size, True)

    async def put_chunks(self, assignment_id: int, chunks: Sequence[bytes]) -> Stored:
        """Store the whole chunks that an open folder lacks, and drop the others. Raises as `put` does."""
        size = sum(map(len, chunks))
        if size > PIECE_BYTES_MAX:
            raise Declined("malformed", f"the chunks have {size} bytes: send at most {PIECE_BYTES_MAX}")

        async def attempt() -> Stored:
            async with self._turn(assignment_id):
                hashed = (HashedBlob(blob_id(data), data) for data in chunks)
                await self._folders.of(assignment_id).store(hashed)
            return Stored(size, True)

        return await self._with_room(attempt)

    async def open_folder(self, assignment_id: int, folder: bytes) -> HeldFolder:
        """Return a folder for new units, with all its chunks pinned. Use it before the next `await`.

        Raises
        ------
        Declined
            ``folder-missing`` if the manifest or a chunk is missing, ``no-room`` until units or results free
            enough of the quota, ``folder-refused`` if they never can, and otherwise as in `put`.
        """
        held = self._folders.of(assignment_id).get(folder)
        if held is not None and held.owner.is_complete(held):
            return held
        async with self._turn(assignment_id):
            if (held := self._folders.of(assignment_id).get(folder)) is None:
                raise Declined(FOLDER_MISSING, "the manifest is missing: upload it first")
            await self._open(assignment_id, held)
        if not held.owner.is_complete(held):
            raise Declined(FOLDER_MISSING, "a chunk is missing: send the manifest again to learn which")
        return held

    async def _open(self, assignment_id: int, held: HeldFolder) -> None:
        inputs = self.inputs(assignment_id)
        if (room := inputs.ask_room(held.size)) < held.size:
            raise Declined(FOLDER_REFUSED, _too_large("the folder", held.size, room))
        if len(held.source.folder.chunks) + inputs.weighted_count > BLOBS_MAX:
            raise Declined(FOLDER_REFUSED, f"the folder would take this job beyond {BLOBS_MAX} blobs")
        with held.in_use():
            await held.owner.open(held, lambda: self._fits(assignment_id))
            await self._unpin_idle(assignment_id)

    # ------------------------------------------------------------ blobs

    async def hold(self, assignment_id: int, blob: bytes, declared_bytes: int) -> int | None:
        """Pin a blob and return its size, or None if it is missing. Use it before the next `await`.

        Raises
        ------
        Declined
            As in `put`.
        """
        if (size := self.inputs(assignment_id).sizes.get(blob)) is not None:
            return size
        async with self._turn(assignment_id):
            return await self._hold(assignment_id, blob, declared_bytes)

    async def _hold(self, assignment_id: int, blob: bytes, declared_bytes: int) -> int | None:
        """Pin a stored blob, or leave room for its upload."""
        inputs = self.inputs(assignment_id)
        if blob in inputs.sizes:
            return inputs.sizes[blob]
        # Room comes first, so that a requester who waits for it does not make the miner read the blob.
        await self._make_room(assignment_id, declared_bytes)
        try:
            data = await asyncio.to_thread(self._pin_and_read, assignment_id, BlobId(Hash32(blob)))
        except BlobMissing:
            return None
        try:
            if len(data) > declared_bytes:
                await self._make_room(assignment_id, len(data))
        except Declined:
            await asyncio.to_thread(self._store.unpin, BlobId(Hash32(blob)), _holder(assignment_id))
            raise
        await self._record_pin(assignment_id, inputs, blob, data)
        return len(data)

    def _pin_and_read(self, assignment_id: int, blob: BlobId) -> bytes:
        if not self._store.pin_present({blob: None}, _holder(assignment_id), is_private=is_output_holder):
            raise BlobMissing(f"blob {blob.hex()} has not been uploaded")
        return self._store.get(blob)

    async def sync(self, blobs: Iterable[bytes], further_bytes: int) -> None:
        """Make pinned blobs survive a power cut, and check that the disk has room for `further_bytes`.

        The pins need no sync: a start pins the inputs of stored orders before anything can evict them.

        Raises
        ------
        Declined
            ``busy`` if the disk is full or fails, and ``full`` if it needs more time.
        """
        waiting = self._store.unsynced(BlobId(Hash32(blob)) for blob in blobs)
        now = asyncio.get_running_loop().time
        end = now() + SYNC_SECONDS
        try:
            if further_bytes > self._checked_bytes:
                await asyncio.to_thread(self._store.keep_reserve, further_bytes + CHECKED_BYTES)
                self._checked_bytes = further_bytes + CHECKED_BYTES
            self._checked_bytes -= further_bytes
            for first in range(0, len(waiting), SYNC_BLOBS):
                if first and now() > end:
                    raise Declined("full", "this miner is still writing the call's files: order it again")
                await asyncio.to_thread(self._store.sync, waiting[first : first + SYNC_BLOBS])
        except BlobStoreError as error:
            raise _storage_refusal(error) from error

    def cached(self, blob: bytes) -> bytes | None:
        """Return a blob's bytes if they are in memory."""
        return self._cache.get(blob)

    async def load(self, blob: bytes) -> bytes:
        """Return an input blob, from memory if possible, or raise `BlobStoreError`."""
        return await self._cache.load(blob)

    def read(self, blob: BlobId) -> bytes:
        """Read a blob from disk, blocking the calling thread.

        Raises
        ------
        BlobStoreError
            If reading the blob fails.
        """
        return self._store.get(blob)

    # ------------------------------------------------------------ programs

    def program(self, program: ProgramId) -> ProgramSource | None:
        """Return the location of a program's module, or None if it is missing. May read the disk."""
        found = self._sources.get(program)
        if found is None:
            path = self._pinned.get(program) or self._programs / f"{program.hex()}.wasm"
            if not path.exists():
                return None
            found = self._sources[program] = ProgramSource(program, path)
        return found

    async def has_program(self, program: ProgramId) -> bool:
        """Return whether a program's module is present, without blocking the event loop."""
        return program in self._sources or await asyncio.to_thread(self.program, program) is not None

    def refused(self, program: bytes) -> str:
        """Return the reason why the sandbox rejected a program; empty if no rejection is cached."""
        return self._refused.get(program, "")

    def refuse(self, program: bytes, reason: str) -> None:
        """Cache the reason why the sandbox rejected a program."""
        self._refused.pop(program, None)
        self._refused[program] = reason
        while len(self._refused) > REFUSED_MAX:
            del self._refused[next(iter(self._refused))]

    def _keep_program(self, program: bytes, module: bytes, programs: Set[bytes]) -> None:
        kept = sorted(self._programs.glob("*.wasm"), key=lambda path: path.stat().st_mtime)
        idle = [path for path in kept if bytes.fromhex(path.stem) not in programs]
        for path in idle[: max(0, len(kept) + 1 - PROGRAMS_MAX)]:
            self._sources.pop(bytes.fromhex(path.stem), None)
            path.unlink(missing_ok=True)
        self._store.keep_reserve(len(module))
        write_atomically(self._programs / f"{program.hex()}.wasm", module, sync="file")

    # ------------------------------------------------------------ clean-up

    def deactivate(self, assignment_id: int) -> None:
        """Refuse further uploads for an assignment. Call it on the event loop before releasing the blobs."""
        self._inputs.pop(assignment_id, None)
        self._locks.pop(assignment_id, None)
        self._early.wake_all(assignment_id)
        self._folders.deactivate(assignment_id)

    def release(self, assignment_id: int) -> None:
        """Release an assignment's inputs and outputs. Thread-safe; writes to disk."""
        self.release_inputs(assignment_id)
        self.outputs.release(assignment_id)

    def release_inputs(self, assignment_id: int) -> None:
        """Release an assignment's inputs and incomplete uploads. Thread-safe; writes to disk."""
        try:
            self._store.release(_holder(assignment_id))
        finally:
            self._partials.release(assignment_id)

    def trim_cache(self, bytes_max: int | None) -> int:
        """Do as `BlobStore.trim`. Thread-safe; writes to disk."""
        return self._store.trim(bytes_max)

    def clean(self, assignment_ids: Iterable[int]) -> None:
        """Delete the incomplete uploads of all other assignments, and old leftovers. Writes to disk."""
        self._partials.keep_only(assignment_ids)


def _too_large(what: str, size: int, room: int) -> str:
    return f"{what} needs {size:,} bytes, and this miner has room for {room:,} in this job"


def _storage_refusal(error: Exception) -> Declined:
    if isinstance(error, DiskFull):
        return _StoreFull("busy", DISK_FULL)
    if isinstance(error, QuotaExceeded):
        return _StoreFull("busy", "this miner's blob store is full")
    return Declined("busy", f"this miner cannot store blobs: {type(error).__name__}")


def _holder(assignment_id: int) -> str:
    return f"place/{assignment_id}"
