"""Reference counting for large outputs, which stay pinned while a unit or a result needs them."""

from __future__ import annotations

import threading
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field

from noria.work.blob_errors import BlobMissing
from noria.work.blobs import BlobStore
from noria.work.ids import BlobId


@dataclass(slots=True)
class _Held:
    """One generation of an assignment's outputs: reference count and size of each, and total bytes."""

    turn: int
    outputs: dict[BlobId, tuple[int, int]] = field(default_factory=dict)
    total: int = 0

    def add(self, output: BlobId, size: int) -> None:
        needed, _ = self.outputs.get(output, (0, size))
        self.total += 0 if needed else size
        self.outputs[output] = needed + 1, size

    def remove(self, output: BlobId) -> bool:
        """Remove one reference; return whether it was the last."""
        needed, size = self.outputs.get(output, (0, 0))
        if needed > 1:
            self.outputs[output] = needed - 1, size
        elif needed:
            del self.outputs[output]
            self.total -= size
        return needed == 1


class Outputs:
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
        self._assignments: dict[int, _Held] = {}
        self._turn = 0
        self._lock = threading.Lock()

    def total(self, assignment: int) -> int:
        """Return the total bytes of an assignment's outputs, without disk access."""
        held = self._assignments.get(assignment)
        return 0 if held is None else held.total

    def begin(self, assignment: int) -> int:
        """Start an empty generation for an assignment and return its number, without disk access."""
        with self._lock:
            self._turn += 1
            self._assignments[assignment] = _Held(self._turn)
            return self._turn

    def keep(self, assignment: int, turn: int, output: BlobId, data: bytes) -> None:
        """Store an output and add a reference to it, unless the generation has ended.

        Raises
        ------
        BlobStoreError
            If storing the output fails.
        """
        with self._lock:
            held = self._of(assignment, turn)
            if held is None:
                return
            held.add(output, len(data))
        try:
            self._store.put(data, holder=_holder(assignment))
        except BaseException:
            self.drop(assignment, turn, output)
            raise
        with self._lock:
            now = self._assignments.get(assignment)
            if now is not held and (now is None or output not in now.outputs):
                # The generation ended during the write.
                self._store.unpin(output, _holder(assignment))

    def drop(self, assignment: int, turn: int, output: BlobId) -> None:
        """Remove one reference to an output, unless the generation has ended."""
        with self._lock:
            held = self._of(assignment, turn)
            if held is not None and held.remove(output):
                # Unpin under the lock, so that a concurrent `keep` of the same output pins it afterwards.
                self._store.unpin(output, _holder(assignment))

    def resume(self, assignment: int, turn: int, outputs: Iterable[tuple[BlobId, int]]) -> None:
        """Replace an assignment's pinned outputs with `outputs`, given as (id, size in bytes)."""
        held = _Held(turn)
        for output, size in outputs:
            held.add(output, size)
        with self._lock:
            self._assignments[assignment] = held
            # A temporary holder keeps the outputs pinned while the old pins are released.
            now, meanwhile = _holder(assignment), f"next-{_holder(assignment)}"
            for pinned, released in ((meanwhile, now), (now, meanwhile)):
                for output in held.outputs:
                    with suppress(BlobMissing):
                        self._store.pin(output, pinned)
                self._store.release(released)

    def release(self, assignment: int) -> None:
        """Unpin all outputs of an assignment and end its generation."""
        with self._lock:
            self._assignments.pop(assignment, None)
            self._store.release(_holder(assignment))

    def _of(self, assignment: int, turn: int) -> _Held | None:
        held = self._assignments.get(assignment)
        return held if held is not None and held.turn == turn else None


def _holder(assignment: int) -> str:
    return f"output/{assignment}"
