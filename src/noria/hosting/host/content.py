"""The folders of one application: their uploads, their copies from other hosts, and what must be kept."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import Final

from noria.hosting.heads import Roots
from noria.hosting.host.events import Prove
from noria.hosting.host.store import AppStore
from noria.hosting.machine import Position
from noria.hosting.messages import (
    CHUNKS_BYTES_MAX,
    CHUNKS_MAX,
    FIRST_BATCH_BYTES,
    Body,
    Chunks,
    GetChunks,
    GetPatches,
    MalformedAppMessage,
    decode,
)
from noria.hosting.version import VERSION_BYTES_MAX
from noria.network.errors import Refusal, RequestRefused, TransportError
from noria.network.pacing import BatchPace
from noria.primitives.concurrency.background import loop_time, stop_tasks
from noria.primitives.errors import Error
from noria.primitives.hashes import blake3
from noria.primitives.types import Address, Hash32
from noria.work.files.manifest import MANIFEST_BYTES_MAX, MANIFEST_TAG, Folder, InvalidFolder
from noria.work.units.ids import BlobId, blob_id

PIN_SECONDS: Final = 3_600.0
PINS_MAX: Final = 6
RETRY_SECONDS: Final = 1.0


class ChunksMissing(Error):
    """No other host has supplied a folder."""


class Content:
    """Fills one application's store with whole folders, from the owner's uploads or from the other hosts.

    A *pin* keeps a folder that no head names yet from being swept. `ask` calls one of the `others`, or raises
    `TransportError`. `on_give` is called with the chunks that this host sends.
    """

    def __init__(
        self,
        store: AppStore,
        others: Callable[[], Sequence[Address]],
        ask: Callable[[Address, Body], Awaitable[bytes]],
    ) -> None:
        self.on_give: Callable[[Mapping[BlobId, bytes]], None] | None = None
        self._store = store
        self._others = others
        self._ask = ask
        self._pins: dict[BlobId, float] = {}
        self._offers: list[Folder] = []
        self._loaded = (Roots(), Position())
        self._loading = asyncio.Lock()

    def position(self, roots: Roots) -> Position:
        """Return the folders of stored roots. It blocks, for a second if a manifest is large."""
        if not roots.update:
            return Position()
        version, state, start_state = map(self._store.folder, folders_of(roots))
        return Position(version, state, start_state, roots.start_time)

    async def load(self, roots: Roots) -> Position:
        """Return `position` without blocking the event loop."""
        async with self._loading:
            if self._loaded[0] != roots:
                self._loaded = roots, await asyncio.to_thread(self.position, roots)
            return self._loaded[1]

    async def offer(self, manifest: bytes) -> list[BlobId]:
        """Keep a folder of the owner, and return its missing chunks. Raises `InvalidFolder`."""
        folder = await asyncio.to_thread(Folder.parse, manifest, bytes_max=VERSION_BYTES_MAX)
        self._offers = [folder, *(each for each in self._offers if each != folder)][:2]
        self.pin(folder.id)
        await self.upload([manifest])
        return await asyncio.to_thread(self._store.missing, folder.chunks)

    async def upload(self, chunks: Iterable[bytes]) -> None:
        """Store chunks of the last two offers, or raise `Refusal`."""
        named = {blob_id(data): data for data in chunks}
        for chunk, data in named.items():
            if not any(chunk == each.id or each.chunks.get(chunk) == len(data) for each in self._offers):
                raise Refusal("a chunk belongs to no offered folder: offer it again")
        if self._store.is_full:
            raise Refusal("this host has no room for the upload: try again in a minute")
        # An upload over a slow line can outlast a pin.
        for offer in reversed(self._offers):
            if offer.id in self._pins:
                self.pin(offer.id)
        await asyncio.to_thread(self._store.save, named)

    async def give(self, ids: Iterable[BlobId], *, pins: bool) -> tuple[bytes, ...]:
        """Return the first chunks that fit into a message. If it `pins`, a manifest keeps its folder."""
        found = await asyncio.to_thread(first_chunks, self._store, ids)
        self._note_given(found, pins=pins)
        return tuple(found.values())

    async def give_patches(self, asked: GetPatches) -> tuple[bytes, ...]:
        """Return patches for the first chunks, as many as would fit into a message, as would their bases."""
        try:
            found = await asyncio.to_thread(first_chunks, self._store, asked.ids)
        except Refusal:
            return ()  # After a refusal, the other host would ask for whole chunks.
        patches = await asyncio.to_thread(self._make_patches, found.values(), asked.bases)
        self._note_given(dict(islice(found.items(), len(patches))), pins=True)
        return patches

    async def fetch(self, root: BlobId, earlier: BlobId | None = None) -> Folder:
        """Copy a folder's missing chunks from the other hosts. Raises `ChunksMissing` or `InvalidFolder`.

        If the hosts have an `earlier` form of the folder, only the differences travel.
        """
        if await self._copy({root: MANIFEST_BYTES_MAX}, {root: earlier} if earlier else {}):
            self.pin(root)
        folder = await asyncio.to_thread(self._store.folder, root)
        if folder.size > VERSION_BYTES_MAX:
            raise InvalidFolder(f"a folder has at most {VERSION_BYTES_MAX:,} bytes")
        bases = await asyncio.to_thread(self._bases, folder, earlier) if earlier else {}
        await self._copy(folder.chunks, bases)
        return folder

    def prove(self, task: Prove) -> Hash32 | None:
        """Return the answer to a probe, or None if a chunk is missing. It blocks."""
        key = task.probe.key
        try:
            position = self.position(task.probe.roots)
            ids = [*position.version.chunks, *position.state.chunks]
            return blake3(
                key + task.host + (self._store.read(ids[int.from_bytes(key) % len(ids)]) if ids else b"")
            )
        except (KeyError, InvalidFolder):
            return None

    async def sweep(self, held: Iterable[BlobId]) -> None:
        """Let go of the chunks that neither these folders nor the pinned ones use."""
        pinned = (root for root, until in self._pins.items() if until > loop_time())
        await asyncio.to_thread(self._store.sweep, [*held, *pinned], loop_time())

    def pin(self, root: BlobId) -> None:
        """Keep a folder for an hour, or until `PINS_MAX` others follow."""
        self._pins.pop(root, None)
        self._pins = dict([*self._pins.items(), (root, loop_time() + PIN_SECONDS)][-PINS_MAX:])

    def unpin(self, root: BlobId) -> None:
        """Take back a pin, so that a service's frequent copies do not displace its owner's upload."""
        self._pins.pop(root, None)

    def _note_given(self, chunks: Mapping[BlobId, bytes], *, pins: bool) -> None:
        for chunk, data in chunks.items():
            if pins and data.startswith(MANIFEST_TAG):
                self.pin(chunk)
        if self.on_give is not None:
            self.on_give(chunks)

    def _bases(self, folder: Folder, earlier: BlobId) -> dict[BlobId, BlobId]:
        try:
            return chunk_bases(folder, self._store.folder(earlier))
        except (KeyError, InvalidFolder):
            return {}

    def _read_base(self, base: BlobId | None) -> bytes:
        """Return a base. A missing one counts as empty, so that its patch has the whole chunk."""
        try:
            return self._store.read(base) if base else b""
        except KeyError:
            return b""

    def _make_patches(self, chunks: Iterable[bytes], bases: Iterable[BlobId | None]) -> tuple[bytes, ...]:
        patches = []
        room = CHUNKS_BYTES_MAX
        for chunk, base in zip(chunks, map(self._read_base, bases), strict=False):
            room -= len(base)
            if room < 0:
                break
            patches.append(make_patch(base, chunk))
        return tuple(patches)

    async def _copy(self, sizes_max: Mapping[BlobId, int], bases: Mapping[BlobId, BlobId]) -> bool:
        """Ask the other hosts at once, so that a slow one delays nothing. Return whether any was missing."""
        wanted = dict.fromkeys(await asyncio.to_thread(self._store.missing, sizes_max))
        if not wanted:
            return False
        hosts = self._others()
        failed: set[Address] = set()

        async def drain(host: Address) -> None:
            # The hosts' notes share the line, and a host whose notes are late is dropped.
            pace = BatchPace(FIRST_BATCH_BYTES, CHUNKS_BYTES_MAX)
            takes_patches = True
            while wanted and len(failed) < len(hosts):
                # The hosts begin at opposite ends, so that few chunks come twice.
                ahead = islice(wanted if host == hosts[0] else reversed(wanted), CHUNKS_MAX)
                ids = pace.take(ahead, sizes_max.__getitem__)
                began = loop_time()
                similar = tuple(map(bases.get, ids))
                asked = GetPatches(ids, similar) if takes_patches and any(similar) else GetChunks(ids)
                taken = await self._take(host, asked, sizes_max)
                if taken is None and isinstance(asked, GetPatches):
                    # A base may be damaged, here or on that host.
                    takes_patches = False
                elif taken:
                    pace.record(sum(taken.values()), loop_time() - began)
                    failed.discard(host)
                    for chunk in taken:
                        wanted.pop(chunk, None)
                else:
                    failed.add(host)
                    # It may be about to get the chunks from the one that is slow.
                    await asyncio.sleep(RETRY_SECONDS if len(failed) < len(hosts) else 0)

        tasks = [asyncio.create_task(drain(host)) for host in hosts]
        try:
            if tasks:
                done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                done.pop().result()
        finally:
            await stop_tasks(tasks)
        if wanted:
            raise ChunksMissing(
                f"no other host has sent the chunk {next(iter(wanted)).hex()[:16]}, or the disk is full"
            )
        return True

    async def _take(
        self, host: Address, asked: GetChunks | GetPatches, sizes_max: Mapping[BlobId, int]
    ) -> dict[BlobId, int] | None:
        """Store the chunks of one answer, and return how many bytes each has taken on the line.

        Return None if the host refuses the request or answers wrongly.
        """
        if self._store.is_full:
            return {}
        try:
            answer = decode(await self._ask(host, asked), Chunks)
            await asyncio.to_thread(self._save_answer, asked, answer, sizes_max)
        except (RequestRefused, MalformedAppMessage, InvalidPatch):
            return None
        except TransportError:
            return {}
        return dict(zip(asked.ids, map(len, answer.chunks), strict=False))

    def _save_answer(
        self, asked: GetChunks | GetPatches, answer: Chunks, sizes_max: Mapping[BlobId, int]
    ) -> None:
        """Store all of an answer's chunks, or raise `MalformedAppMessage` or `InvalidPatch`."""
        got = dict(zip(asked.ids, answer.chunks, strict=False))
        if isinstance(asked, GetPatches):
            for chunk, base in zip(got, asked.bases, strict=False):
                got[chunk] = apply_patch(self._read_base(base), got[chunk], sizes_max[chunk])
        if any(blob_id(data) != chunk or len(data) > sizes_max[chunk] for chunk, data in got.items()):
            raise MalformedAppMessage("the answer has a chunk that was not asked for")
        if got:
            self._store.save(got)


def first_chunks(store: AppStore, ids: Iterable[BlobId]) -> dict[BlobId, bytes]:
    """Return the first chunks that fit into a message, or raise `Refusal`. It blocks."""
    found = {}
    room = CHUNKS_BYTES_MAX
    with suppress(KeyError):
        for chunk in ids:
            if (room := room - len(data := store.read(chunk))) < 0:
                break
            found[chunk] = data
    if not found:
        raise Refusal("this host lacks the chunk")
    return found


def folders_of(roots: Roots) -> tuple[BlobId, BlobId, BlobId]:
    """Return the ids of the version, the state and the state of the last start-up."""
    return BlobId(roots.version), BlobId(roots.state), BlobId(roots.start_state)


# Patches, with which a host rebuilds a chunk from a similar one that it has, the *base*.
#
# A small write changes a few bytes of a state's manifest and attributes, whose sizes follow the number of
# files. A patch carries only those bytes. It is a row of steps, with little-endian numbers::
#
#     step = number of new bytes u32 ‖ offset in the base u32 ‖ length u32 ‖ the new bytes
#
# A step appends its new bytes, and then that range of the base. The receiver checks the result against the
# chunk's id, so it need not trust the patch or the base. All functions block.


BLOCK_BYTES: Final = 32
"""The shortest range that a patch takes from its base. It saves more than its step costs."""
STEPS_MAX: Final = 8_192
"""It bounds the work on both sides, and allows a change in each KiB of the largest manifest."""

_STEP: Final = struct.Struct("<III")


class InvalidPatch(Error, ValueError):
    """A patch is truncated, does not fit its base, or exceeds a limit."""


def chunk_bases(folder: Folder, earlier: Folder) -> dict[BlobId, BlobId]:
    """Return the base of each chunk that has one: the chunk at the same place in the earlier folder."""
    before = {entry.path: entry.chunks for entry in earlier.entries}
    bases: dict[BlobId, BlobId] = {}
    for entry in folder.entries:
        bases.update(zip(entry.chunks, before.get(entry.path, ()), strict=False))
    return bases


def make_patch(base: bytes, chunk: bytes) -> bytes:
    """Return a patch that turns `base` into `chunk`. It is at most 12 bytes longer than the chunk."""
    offsets = _block_offsets(base)
    reversed_base = base[::-1]
    steps: list[bytes] = []
    done = 0
    # This stride is coprime to that of the base's blocks, so the two meet in each common range of 1 KiB.
    for at in range(0, len(chunk) if offsets else 0, BLOCK_BYTES - 1):
        # A chunk that repeats itself has no unique block, so the search first tries the base's beginning.
        if at < done or (offset := offsets.get(chunk[at : at + BLOCK_BYTES]) if at else 0) is None:
            continue
        if (ahead := _common_bytes(chunk, at, base, offset)) < BLOCK_BYTES:
            continue
        behind = _common_bytes(chunk[done:at][::-1], 0, reversed_base, len(base) - offset)
        steps.append(_step(chunk[done : at - behind], offset - behind, behind + ahead))
        done = at + ahead
        if len(steps) == STEPS_MAX - 1:
            break
    rest = chunk[done:]
    behind = _common_bytes(rest[::-1], 0, reversed_base, 0)
    steps.append(_step(rest[: len(rest) - behind], len(base) - behind, behind))
    return b"".join(steps)


def apply_patch(base: bytes, patch: bytes, size_max: int) -> bytes:
    """Return the chunk of at most `size_max` bytes that an untrusted patch gives, or raise `InvalidPatch`."""
    chunk = bytearray()
    at = 0
    for _ in range(min(STEPS_MAX, size_max // BLOCK_BYTES + 1)):
        if at + _STEP.size > len(patch):
            raise InvalidPatch("the patch is truncated")
        new_bytes, offset, length = _STEP.unpack_from(patch, at)
        at += _STEP.size + new_bytes
        if at > len(patch) or offset + length > len(base):
            raise InvalidPatch("a step reaches beyond the patch or its base")
        if len(chunk) + new_bytes + length > size_max:
            raise InvalidPatch(f"the patch gives more than {size_max:,} bytes")
        chunk += patch[at - new_bytes : at]
        chunk += base[offset : offset + length]
        if at == len(patch):
            return bytes(chunk)
    raise InvalidPatch("the patch has too many steps")


def _step(new: bytes, offset: int, length: int) -> bytes:
    return _STEP.pack(len(new), offset, length) + new


def _block_offsets(base: bytes) -> dict[bytes, int | None]:
    """Return where each block lies. A repeated one, such as a folder's name, would mislead, and has None."""
    offsets: dict[bytes, int | None] = {}
    for at in range(0, len(base), BLOCK_BYTES):
        block = base[at : at + BLOCK_BYTES]
        offsets[block] = None if block in offsets else at
    return offsets


def _common_bytes(one: bytes, start: int, other: bytes, other_start: int) -> int:
    """Return for how many bytes two strings are equal from these offsets on."""
    end = start
    shift = other_start - start
    for size in (4_096, 512, 64, 8, 1):
        while end + size <= len(one) and other.startswith(one[end : end + size], end + shift):
            end += size
    return end - start
