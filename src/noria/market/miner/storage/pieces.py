"""Joins the pieces of an upload, which may arrive in any order.

A *partial* is a file with the first bytes of an upload, without gaps. Its length is thus the upload's whole
state, which outlasts connections and restarts. An *early* piece begins beyond that length, and waits in
memory for the pieces before it.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.market.messages import BLOB_BYTES_MAX, PIECE_BYTES_MAX, Put, Stored
from noria.market.miner.admission import Declined
from noria.work.blobs.files import HashedBlob
from noria.work.blobs.store import BlobStore
from noria.work.units.ids import BlobId, blob_id, program_id

PARTIALS_MAX: Final = 32
"""Most incomplete uploads per assignment: one for each request that a peer may have open."""
PARTIALS_BYTES_MAX: Final = BLOB_BYTES_MAX + PARTIALS_MAX * PIECE_BYTES_MAX
"""Most bytes in one assignment's partials, once they are complete: the largest blob, and chunks beside it."""
ALL_PARTIALS_BYTES_MAX: Final = 1 << 30
"""The same for all assignments. Sixteen clients can send the largest blob at once."""
STALE_SECONDS: Final = 120.0
"""A partial that has not grown for this long yields its room to others. A reconnection takes less."""
EARLY_SECONDS: Final = 15.0
"""Longest wait of an early piece. Half of a request's time then remains for storing it."""
EARLY_PIECES_MAX: Final = 24
"""Most early pieces per assignment: a client's twelve, and as many from a connection that it has lost."""
ALL_EARLY_BYTES_MAX: Final = 128 << 20
"""Most bytes in the early pieces of all assignments. That is enough for ten clients at full speed."""


class PartialUploads:
    """The partials of all assignments, in one folder. Its methods block, and may raise `OSError`.

    Each partial reserves its whole size, so an upload that has begun can end. A small store lowers the limits
    to its quota, and to `share_bytes` for one assignment. Partials also respect its reserve on the disk.
    """

    def __init__(self, folder: Path, store: BlobStore, share_bytes: int) -> None:
        self.folder = folder
        self._store = store
        self._all_bytes_max = min(store.quota_bytes, ALL_PARTIALS_BYTES_MAX)
        self._own_bytes_max = min(share_bytes, PARTIALS_BYTES_MAX)
        self._creating = threading.Lock()
        folder.mkdir(parents=True, exist_ok=True)

    def receive(self, assignment_id: int, piece: Put) -> HashedBlob | Stored:
        """Take a piece, and return the verified upload if it is complete, otherwise the progress.

        A complete partial stays until the caller moves or removes it, so a full store costs no second upload.

        Raises
        ------
        Declined
            ``malformed`` if the complete upload does not have its id, ``busy`` if a new partial has no room.
        """
        # With the size in the name, no later piece can extend a file that has been verified.
        path = self.folder / f"{assignment_id}-{piece.blob.hex()}-{piece.size}"
        is_whole = not piece.offset and len(piece.data) == piece.size
        if not is_whole and (have := self._append(assignment_id, path, piece)) < piece.size:
            return Stored(have, False)
        data = piece.data if is_whole else path.read_bytes()
        name = (program_id if piece.kind == "program" else blob_id)(data)
        if name != piece.blob:
            path.unlink(missing_ok=True)
            raise Declined("malformed", f"{len(data)} bytes hash to {name.hex()}, not {piece.blob.hex()}")
        return HashedBlob(BlobId(name), data, None if is_whole else path)

    def take(self, assignment_id: int, piece: Put) -> bytes | Stored:
        """Like `receive`, but return only the bytes of a complete upload, and remove its partial."""
        received = self.receive(assignment_id, piece)
        if isinstance(received, Stored):
            return received
        if received.file is not None:
            received.file.unlink(missing_ok=True)
        return received.data

    def _append(self, assignment_id: int, path: Path, piece: Put) -> int:
        """Write a piece's new bytes unless that would leave a gap; return the number of bytes stored."""
        try:
            have = path.stat().st_size
        except FileNotFoundError:
            have = 0
        end = piece.offset + len(piece.data)
        if not piece.offset <= have < end <= piece.size:
            return have
        self._store.keep_reserve(end - have)
        if not have:
            with self._creating:
                if not path.exists():
                    self._make_room(assignment_id, piece.size)
                    path.touch(0o600)
        # The thread of a cancelled request may be writing the same bytes, which appending would double.
        with path.open("r+b") as file:
            file.seek(have)
            file.write(memoryview(piece.data)[have - piece.offset :])
        return end

    def _make_room(self, assignment_id: int, size: int) -> None:
        """Delete the assignment's oldest partials, and then stale ones, until a new one fits."""
        own = sorted(self._of(assignment_id), key=_grown_at)
        while own and (len(own) >= PARTIALS_MAX or sum(map(_final_bytes, own)) + size > self._own_bytes_max):
            own.pop(0).unlink(missing_ok=True)
        paths = list(self.folder.iterdir())
        excess = sum(map(_final_bytes, paths)) + size - self._all_bytes_max
        for path in paths:
            # A client bans a miner that keeps losing its pieces, so no stranger may displace a live upload.
            if excess > 0 and time.time() - _grown_at(path) > STALE_SECONDS:
                path.unlink(missing_ok=True)
                excess -= _final_bytes(path)
        if excess > 0:
            raise Declined("busy", "this miner has no room for another incomplete upload: try again later")

    def _of(self, assignment_id: int) -> list[Path]:
        # A pattern for each assignment would stay compiled in `fnmatch`'s cache, which holds 32,768.
        return [path for path in self.folder.glob("*") if path.name.startswith(f"{assignment_id}-")]

    def remove(self, assignment_id: int) -> None:
        """Delete an assignment's partials."""
        for path in self._of(assignment_id):
            path.unlink(missing_ok=True)

    def keep_only(self, assignment_ids: Iterable[int]) -> None:
        """Delete the partials of all but the given assignments."""
        wanted = {str(assignment_id) for assignment_id in assignment_ids}
        for path in self.folder.iterdir():
            if path.name.partition("-")[0] not in wanted:
                path.unlink(missing_ok=True)


def _final_bytes(partial: Path) -> int:
    """Return the size in a partial's name. Those of release 0.5.0 have none, and count as the largest."""
    fields = partial.name.split("-")
    return int(fields[2]) if len(fields) == 3 and fields[2].isdecimal() else BLOB_BYTES_MAX


def _grown_at(partial: Path) -> float:
    try:
        return partial.stat().st_mtime
    except FileNotFoundError:
        return 0.0  # Another thread has just moved it into the store.


class EarlyPieces:
    """The early pieces of all assignments. Use it from one event loop."""

    def __init__(self) -> None:
        self._waiting: dict[int, dict[asyncio.Event, Put]] = {}
        self._bytes = 0

    async def wait(self, assignment_id: int, piece: Put) -> bool:
        """Wait until a piece is woken or its time is up. Return False at once if too many wait already."""
        is_crowded = len(self._waiting.get(assignment_id, ())) >= EARLY_PIECES_MAX
        if is_crowded or self._bytes + len(piece.data) > ALL_EARLY_BYTES_MAX:
            return False
        woken = asyncio.Event()
        waiting = self._waiting.setdefault(assignment_id, {})
        waiting[woken] = piece
        self._bytes += len(piece.data)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(EARLY_SECONDS):
                    await woken.wait()
        finally:
            self._bytes -= len(piece.data)
            del waiting[woken]
            if not waiting:
                del self._waiting[assignment_id]
        return True

    def wake(self, assignment_id: int, blob: bytes, offset_max: int) -> None:
        """Wake the pieces of an upload that begin at or before an offset."""
        for woken, piece in self._waiting.get(assignment_id, {}).items():
            if piece.blob == blob and piece.offset <= offset_max:
                woken.set()

    def wake_all(self, assignment_id: int) -> None:
        """Wake all of an assignment's pieces."""
        for woken in self._waiting.get(assignment_id, {}):
            woken.set()
