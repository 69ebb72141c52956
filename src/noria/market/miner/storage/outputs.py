"""Reference counting for large outputs, which stay pinned while a unit or a result needs them.

A receipt shows its output's id. So that the id gives no access to the content, an output never counts as an
upload, and the store deletes it with its last pin.
"""

from __future__ import annotations

import threading
import zlib
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from math import ceil
from typing import Final

from noria.work.blobs.errors import BlobMissing
from noria.work.blobs.files import HashedBlob
from noria.work.blobs.store import BlobStore
from noria.work.units.ids import BlobId

BLOCK_BYTES: Final = 64 << 10
"""Each block of an output has a checksum in memory, so a piece is checked without reading much more."""


@dataclass(slots=True)
class _OutputGeneration:
    """One generation of an assignment's outputs: reference count and size of each, and total bytes."""

    generation: int
    outputs: dict[BlobId, tuple[int, int]] = field(default_factory=dict)
    total: int = 0
    checksums: dict[BlobId, list[int]] = field(default_factory=dict)
    """An output from before a restart has none until it is read."""

    def add(self, output: BlobId, size: int) -> None:
        references, _ = self.outputs.get(output, (0, size))
        self.total += 0 if references else size
        self.outputs[output] = references + 1, size

    def remove(self, output: BlobId) -> bool:
        """Remove one reference; return whether it was the last."""
        references, size = self.outputs.get(output, (0, 0))
        if references > 1:
            self.outputs[output] = references - 1, size
        elif references:
            del self.outputs[output]
            self.checksums.pop(output, None)
            self.total -= size
        return references == 1


class OutputStore:
    """The large outputs of a miner's assignments. Thread-safe; most methods write to disk.

    Several units of an assignment can have the same output, which stays pinned until the last one drops it.
    Each activation of an assignment starts a new generation. Units of an earlier generation may still finish
    in other threads, so the store ignores their calls.

    Parameters
    ----------
    store
        The blob store for the outputs. The caller closes it.
    """

    def __init__(self, store: BlobStore) -> None:
        self._store = store
        self._assignments: dict[int, _OutputGeneration] = {}
        self._generation = 0
        self._lock = threading.Lock()
        self._verifying = threading.Lock()

    def total(self, assignment_id: int) -> int:
        """Return the total bytes of an assignment's outputs, without disk access."""
        held = self._assignments.get(assignment_id)
        return 0 if held is None else held.total

    def begin(self, assignment_id: int) -> int:
        """Start an empty generation for an assignment and return its number, without disk access."""
        with self._lock:
            self._generation += 1
            self._assignments[assignment_id] = _OutputGeneration(self._generation)
            return self._generation

    def keep(self, assignment_id: int, generation: int, output: BlobId, data: bytes) -> None:
        """Store an output and add a reference to it, unless the generation has ended.

        Raises
        ------
        BlobStoreError
            If storing the output fails.
        """
        checksums = _checksums(data)
        with self._lock:
            held = self._current(assignment_id, generation)
            if held is None:
                return
            held.add(output, len(data))
            held.checksums[output] = checksums
        try:
            self._store.put_all([HashedBlob(output, data)], holder=_holder(assignment_id))
        except BaseException:
            self.drop(assignment_id, generation, output)
            raise
        with self._lock:
            now = self._assignments.get(assignment_id)
            if now is not held and (now is None or output not in now.outputs):
                # The generation ended during the write. Keep the file: `resume` may be about to pin it.
                self._store.unpin(output, _holder(assignment_id))

    def read(self, assignment_id: int, output: BlobId, offset: int, size: int) -> bytes:
        """Return at most `size` bytes of an output, or raise `BlobStoreError`.

        A requester bans a miner for one wrong byte, so nothing leaves the disk unchecked.
        """
        held = self._assignments.get(assignment_id)
        if held is None or output not in held.outputs:
            raise BlobMissing(f"output {output.hex()} has been released")
        if (piece := self._checked_piece(held, output, offset, size)) is not None:
            return piece
        with self._verifying:
            if (piece := self._checked_piece(held, output, offset, size)) is not None:
                return piece
            # The store hashes the whole output, and quarantines it if it is damaged.
            data = self._store.get(output)
            held.checksums[output] = _checksums(data)
        return data[offset : offset + size]

    def _checked_piece(self, held: _OutputGeneration, output: BlobId, offset: int, size: int) -> bytes | None:
        """Return a piece, or None if the checksums of its blocks are unknown or differ."""
        if (checksums := held.checksums.get(output)) is None:
            return None
        first, skipped = divmod(offset, BLOCK_BYTES)
        count = ceil((skipped + size) / BLOCK_BYTES)
        blocks = self._store.read_range(output, first * BLOCK_BYTES, count * BLOCK_BYTES)
        is_intact = _checksums(blocks) == checksums[first : first + count]
        return blocks[skipped : skipped + size] if is_intact else None

    def drop(self, assignment_id: int, generation: int, output: BlobId) -> None:
        """Remove one reference to an output, unless the generation has ended."""
        with self._lock:
            held = self._current(assignment_id, generation)
            if held is not None and held.remove(output):
                # Unpin under the lock, so that a concurrent `keep` of the same output pins it afterwards.
                self._store.discard(_holder(assignment_id), output)

    def resume(self, assignment_id: int, generation: int, outputs: Iterable[tuple[BlobId, int]]) -> None:
        """Replace an assignment's pinned outputs with `outputs`, given as (id, size in bytes)."""
        held = _OutputGeneration(generation)
        for output, size in outputs:
            held.add(output, size)
        with self._lock:
            self._assignments[assignment_id] = held
            # A temporary holder keeps the outputs pinned while the old pins are released.
            now = _holder(assignment_id)
            temporary = f"next-{_holder(assignment_id)}"
            for pinned, released in ((temporary, now), (now, temporary)):
                for output in held.outputs:
                    with suppress(BlobMissing):
                        self._store.pin(output, pinned)
                self._store.discard(released)

    def release(self, assignment_id: int) -> None:
        """Unpin all outputs of an assignment and end its generation."""
        with self._lock:
            self._assignments.pop(assignment_id, None)
            self._store.discard(_holder(assignment_id))

    def _current(self, assignment_id: int, generation: int) -> _OutputGeneration | None:
        held = self._assignments.get(assignment_id)
        return held if held is not None and held.generation == generation else None


def is_output_holder(holder: str) -> bool:
    """Return whether a holder of the blob store pins outputs."""
    return holder.startswith(("output/", "next-output/"))


def _checksums(data: bytes) -> list[int]:
    view = memoryview(data)
    return [zlib.crc32(view[at : at + BLOCK_BYTES]) for at in range(0, len(data), BLOCK_BYTES)]


def _holder(assignment_id: int) -> str:
    return f"output/{assignment_id}"
