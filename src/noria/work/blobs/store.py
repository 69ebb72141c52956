"""A content-addressed store on disk for programs, inputs, outputs and batches.

Writes are atomic even if the writer is killed, and `get` verifies what it reads against the id. Any number
of one user's processes may share a folder. To stay within its quota, the store evicts the least recently used
unpinned blobs.
"""

from __future__ import annotations

import re
import shutil
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

from noria.work.blobs.errors import (
    BlobMismatch,
    BlobMissing,
    BlobPinned,
    BlobTooLarge,
    DiskFull,
    InvalidHolder,
    QuotaExceeded,
    named_errors,
)
from noria.work.blobs.files import INDEX, BlobFiles, DamagedFile, HashedBlob
from noria.work.blobs.index import NO_EXPIRY, BlobIndex, IndexTransaction
from noria.work.units.ids import BlobId, blob_id

DEFAULT_QUOTA_BYTES: Final = 8 << 30
DEFAULT_BLOB_BYTES_MAX: Final = 64 << 20
"""The maximum size of a unit's output (protocol 9)."""
BLOCK_BYTES: Final = 4096
"""Sizes are rounded up to at least one whole block, so the quota also bounds the number of blobs."""
LOCK_SECONDS: Final = 60.0
TRIM_BYTES: Final = 16 << 20
"""One transaction evicts about this much, so that writers never wait for a million small blobs."""
RESERVE_SHARE_MAX: Final = 0.05
"""A reserve takes at most this share of a disk, so that a small disk stays usable."""

_HOLDER: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._:/-]{0,127}")
LEASE_SECONDS_MAX: Final = 10**9


@dataclass(frozen=True, slots=True)
class BlobUsage:
    """A store's blob count and its stored, pinned and permitted bytes, counted in blocks of `BLOCK_BYTES`."""

    blobs: int
    stored_bytes: int
    pinned_bytes: int
    quota_bytes: int


class BlobStore:
    """A folder of blobs.

    Methods are thread-safe. They block on disk access and on other processes, so an event loop must call them
    in a thread. A child process must open the store itself.

    Parameters
    ----------
    folder
        The store's folder, created with mode 0700 if it is missing.
    quota_bytes
        Maximum total size in bytes, counted in blocks of `BLOCK_BYTES`.
    blob_bytes_max
        Maximum size of one blob, in bytes.
    durable
        Whether stored blobs survive a power cut. They always survive a killed process.
    now_ns
        The clock for leases and last uses, in Unix nanoseconds.
    reserve_bytes
        The space that new blobs leave free on the disk, whatever the quota.

    Raises
    ------
    BlobStoreError
        If the folder cannot be used.

    Examples
    --------
    >>> import tempfile
    >>> with tempfile.TemporaryDirectory() as folder, BlobStore(Path(folder) / "blobs") as store:
    ...     name = store.put(b"input")
    ...     store.pin(name, "batch:7", lease_seconds=3600)
    ...     store.get(name), name == blob_id(b"input")
    (b'input', True)
    """

    def __init__(
        self,
        folder: Path,
        *,
        quota_bytes: int = DEFAULT_QUOTA_BYTES,
        blob_bytes_max: int = DEFAULT_BLOB_BYTES_MAX,
        durable: bool = True,
        now_ns: Callable[[], int] = time.time_ns,
        reserve_bytes: int = 0,
    ) -> None:
        self._reserve_bytes = reserve_bytes
        self.folder = folder
        self.quota_bytes = quota_bytes
        self.blob_bytes_max = blob_bytes_max
        self._now_ns = now_ns
        with named_errors(folder), ExitStack() as undo:
            self._files = BlobFiles(folder, durable=durable)
            undo.callback(self._files.close)
            self._index = BlobIndex(folder / INDEX, durable=durable, lock_seconds=LOCK_SECONDS)
            undo.callback(self._index.close)
            self._enter()
            undo.pop_all()

    def close(self) -> None:
        """Close the store. The blobs stay on disk."""
        self._index.close()
        self._files.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    # ------------------------------------------------------------ blobs

    def put(
        self,
        data: bytes,
        *,
        expected: BlobId | None = None,
        holder: str | None = None,
        lease_seconds: float | None = None,
    ) -> BlobId:
        """Store data and return its id. Storing an existing blob counts as a use.

        Parameters
        ----------
        data
            At most `blob_bytes_max` bytes.
        expected
            The id that the data must have, for data from an untrusted source.
        holder, lease_seconds
            If given, pin the blob in the same transaction. See `pin`.

        Raises
        ------
        BlobTooLarge, BlobMismatch, InvalidHolder
            If an argument is invalid.
        QuotaExceeded
            If pinned blobs leave too little space. No blob is evicted.
        DiskFull
            If the disk is full. No partial file remains.
        BlobStoreError
            If the folder cannot be used.
        """
        blob = blob_id(data)
        if expected is not None and blob != expected:
            raise BlobMismatch(f"these {len(data)} bytes are blob {blob.hex()}, not {expected.hex()}")
        self.put_all([HashedBlob(blob, data)], holder=holder, lease_seconds=lease_seconds)
        return blob

    def put_all(
        self,
        blobs: Sequence[HashedBlob],
        *,
        holder: str | None = None,
        lease_seconds: float | None = None,
        sync: bool = True,
    ) -> None:
        """Store all of these distinct blobs or none, in one transaction, and otherwise like `put`.

        Their own files are gone afterwards. Without `sync`, this does not wait for the disk, so a power cut
        may lose or damage the blobs.
        """
        if (size := max((len(blob.data) for blob in blobs), default=0)) > self.blob_bytes_max:
            raise BlobTooLarge(f"{size} bytes are too many for one blob: at most {self.blob_bytes_max}")
        until = NO_EXPIRY if holder is None else self._expiry(holder, lease_seconds)
        self.keep_reserve(sum(_counted(len(blob.data)) for blob in blobs if blob.file is None))
        with named_errors(self.folder), ExitStack() as stack:
            # Only files that need a sync are written before the lock, because each holds a descriptor.
            synced = {
                blob.id: stack.enter_context(self._files.partial(blob, self._now_ns()))
                for blob in blobs
                if sync and not self._files.has(blob.id)
            }
            self._commit(blobs, synced, holder, until, sync)
            for blob in blobs:
                if blob.file is not None:
                    blob.file.unlink(missing_ok=True)

    def unsynced(self, blobs: Iterable[BlobId]) -> list[BlobId]:
        """Return the blobs that this object's `sync` has not covered since they were written, at once."""
        return [blob for blob in blobs if blob not in self._files.synced]

    def sync(self, blobs: Sequence[BlobId]) -> None:
        """Make blobs that were stored without `sync` survive a power cut, or raise `BlobStoreError`."""
        with named_errors(self.folder):
            self._files.sync(blobs)

    def get(self, blob: BlobId) -> bytes:
        """Return a blob's data, verified against its id.

        Raises
        ------
        InvalidId
            If the id is malformed.
        BlobMissing
            If the blob is not in the store.
        BlobCorrupt
            If the file was damaged. It is now quarantined, and the blob can be stored again.
        BlobTooLarge
            If the blob exceeds this store's limit.
        BlobStoreError
            If the file cannot be read.
        """
        with named_errors(self.folder):
            try:
                return self._files.read(blob, self.blob_bytes_max, self._now_ns())
            except DamagedFile as damaged:
                with self._index.change() as change:
                    corrupt = self._files.move_to_quarantine(blob, damaged, change)
            # Raising this inside the transaction would roll back the removal of the blob's row.
            raise corrupt

    def read_range(self, blob: BlobId, offset: int, size: int) -> bytes:
        """Return at most `size` bytes of a blob, which are not verified, or raise `BlobStoreError`."""
        with named_errors(self.folder):
            return self._files.read_range(blob, offset, size)

    def has(self, blob: BlobId) -> bool:
        """Return whether a blob exists, without reading it. A malformed id raises `InvalidId`."""
        with named_errors(self.folder):
            return self._files.has(blob)

    def path(self, blob: BlobId) -> Path:
        """Return where a blob's file would lie. Its reader must pin the blob and verify the content."""
        return self._files.path(blob)

    def delete(self, blob: BlobId) -> None:
        """Remove a blob now.

        Raises
        ------
        InvalidId, BlobMissing
            If the id is malformed, or the blob is not in the store.
        BlobPinned
            If the blob is pinned.
        """
        with named_errors(self.folder), self._index.change() as change:
            change.expire(self._now_ns())
            if holders := change.holders(blob):
                raise BlobPinned(f"blob {blob.hex()} is held by {', '.join(holders[:5])}")
            self._require(blob)
            self._evict(change, [blob])

    # ------------------------------------------------------------ pins

    def pin(self, blob: BlobId, holder: str, *, lease_seconds: float | None = None) -> None:
        """Protect a blob from eviction until all its holders release it.

        A holder has one pin per blob, so pinning again, for example after a crash, only changes the lease. A
        pin survives damage to the file and applies again when the blob is restored.

        Parameters
        ----------
        blob
            The id of a stored blob.
        holder
            The pin's owner: at most 128 letters, digits and ``._:/-``.
        lease_seconds
            Seconds until the pin expires. By default it lasts until `unpin` or `release`.

        Raises
        ------
        InvalidId, InvalidHolder
            If the id, holder or lease is invalid.
        BlobMissing
            If the blob is not in the store.
        """
        until = self._expiry(holder, lease_seconds)
        with named_errors(self.folder), self._index.change() as change:
            self._require(blob)
            change.pin(blob, holder, until)

    def pin_present(
        self,
        sizes: Mapping[BlobId, int | None],
        holder: str,
        *,
        is_private: Callable[[str], bool],
        sync: bool = True,
    ) -> set[BlobId]:
        """Pin and return the stored blobs among `sizes`, in one transaction and without reading them.

        A blob counts as missing if it lacks the given size, or if it has holders and `is_private` is true for
        all of them. Without `sync`, a power cut may lose the pins.
        """
        until = self._expiry(holder, None)
        now_ns = self._now_ns()
        found = set()
        with named_errors(self.folder), self._index.change(sync=sync) as change:
            for blob, size in sizes.items():
                holders = change.holders(blob)
                if not (holders and all(map(is_private, holders))) and self._files.touch(blob, size, now_ns):
                    change.pin(blob, holder, until)
                    found.add(blob)
        return found

    def unpin_all(self, blobs: Iterable[BlobId], holder: str) -> None:
        """Remove a holder's pins of these blobs in one transaction, which a power cut may undo."""
        with self._index.change(sync=False) as change:
            for blob in blobs:
                change.unpin(blob, holder)

    def discard(self, holder: str, blob: BlobId | None = None) -> None:
        """Remove one or all of a holder's pins, and delete the blobs that have no other holder."""
        with named_errors(self.folder), self._index.change() as change:
            for each in change.pinned_by(holder) if blob is None else [blob]:
                if change.unpin(each, holder) and not change.holders(each):
                    self._evict(change, [each])

    def release_all(self, prefix: str) -> None:
        """Remove the pins of all holders whose names start with `prefix`."""
        with self._index.change() as change:
            change.release_all(prefix)

    def unpin(self, blob: BlobId, holder: str) -> bool:
        """Remove a holder's pin and return whether it existed."""
        with self._index.change() as change:
            return change.unpin(blob, holder)

    def release(self, holder: str) -> int:
        """Remove all of a holder's pins and return their number."""
        with self._index.change() as change:
            return change.release(holder)

    def holders(self, blob: BlobId) -> list[str]:
        """Return the holders of a blob's unexpired pins."""
        with self._index.change() as change:
            change.expire(self._now_ns())
            return change.holders(blob)

    # ------------------------------------------------------------ quota

    def keep_reserve(self, size: int) -> None:
        """Evict blobs until the disk has room for `size` bytes beside the reserve, or raise `DiskFull`."""
        if not (size and self._reserve_bytes):
            return
        with named_errors(self.folder):
            disk = shutil.disk_usage(self.folder)
            reserve = min(self._reserve_bytes, int(RESERVE_SHARE_MAX * disk.total))
            if (needed := reserve + size - disk.free) <= 0:
                return
            with self._index.change() as change:
                victims, freed = change.least_used(needed, self._files.last_use)
                self._evict(change, victims)
        if freed < needed:
            raise DiskFull(f"the disk of {self.folder} must keep {reserve >> 20} MiB free: make room on it")

    def trim(self, bytes_max: int | None = None) -> int:
        """Evict unpinned blobs until `bytes_max` remain, by default the quota. Return the stored bytes."""
        while True:
            with named_errors(self.folder), self._index.change(sync=False) as change:
                stored = change.total()[0]
                excess = stored - (self.quota_bytes if bytes_max is None else bytes_max)
                victims = (
                    change.least_used(min(excess, TRIM_BYTES), self._files.last_use)[0] if excess > 0 else []
                )
                if not victims:
                    return stored
                self._evict(change, victims)

    def usage(self) -> BlobUsage:
        """Return how full the store is."""
        with self._index.change() as change:
            change.expire(self._now_ns())
            stored, blobs = change.total()
            return BlobUsage(blobs, stored, change.pinned_bytes(), self.quota_bytes)

    # ------------------------------------------------------------ internals

    def _require(self, blob: BlobId) -> None:
        if not self._files.has(blob):
            raise BlobMissing(f"blob {blob.hex()} is not in {self.folder}")

    def _commit(
        self,
        blobs: Sequence[HashedBlob],
        synced: Mapping[BlobId, str],
        holder: str | None,
        until: int,
        sync: bool,
    ) -> None:
        """Evict others as necessary, and add the blobs that lack an intact copy. A failure adds none."""
        now_ns = self._now_ns()
        with ExitStack() as undo:
            with self._index.change(sync=sync) as change:
                indexed = {blob.id: blob.data for blob in blobs if change.has(blob.id)}
                intact = {name for name, data in indexed.items() if self._files.holds(name, data, now_ns)}
                new = [blob for blob in blobs if blob.id not in intact]
                # The pins come first, so that no blob evicts another one of the same call.
                for blob in blobs:
                    _pin(change, blob.id, holder, until)
                if size := sum(_counted(len(blob.data)) for blob in new if blob.id not in indexed):
                    self._free_space(change, size)
                for blob in new:
                    undo.callback(self._files.remove, blob.id)
                    if blob.id in synced:
                        self._files.commit(synced[blob.id], blob.id)
                    else:
                        with self._files.partial(blob, now_ns, sync=sync) as partial:
                            self._files.commit(partial, blob.id, sync=sync)
                for blob in blobs:
                    change.add(blob.id, _counted(len(blob.data)), now_ns)
            undo.pop_all()

    def _free_space(self, change: IndexTransaction, size: int) -> None:
        change.expire(self._now_ns())
        needed = change.total()[0] + size - self.quota_bytes
        if needed <= 0:
            return  # The search would pass over every pinned blob.
        victims, freed = change.least_used(needed, self._files.last_use)
        if freed < needed:
            raise QuotaExceeded(
                f"{size} bytes do not fit: of a quota of {self.quota_bytes} bytes {change.pinned_bytes()} "
                "are pinned; release some or raise the quota"
            )
        self._evict(change, victims)

    def _evict(self, change: IndexTransaction, blobs: list[BlobId]) -> None:
        for blob in blobs:
            self._files.remove(blob)
            change.remove(blob)

    def _expiry(self, holder: str, lease_seconds: float | None) -> int:
        if not _HOLDER.fullmatch(holder):
            raise InvalidHolder(
                "a holder must be a letter or digit followed by up to 127 letters, digits and ._:/-, "
                f"not {ascii(holder)[:80]}"
            )
        if lease_seconds is None:
            return NO_EXPIRY
        if not 0 < lease_seconds <= LEASE_SECONDS_MAX:
            raise InvalidHolder(f"a lease lasts up to {LEASE_SECONDS_MAX} seconds, not {lease_seconds}")
        return self._now_ns() + int(lease_seconds * 1e9)

    def _enter(self) -> None:
        """Reconcile the index, unless another user has the store open and has already done so."""
        with self._files.entering() as alone:
            if alone:
                with self._index.change() as change:
                    self._reconcile(change)
        self._files.clean_partials()

    def _reconcile(self, change: IndexTransaction) -> None:
        """Update the index to match the files."""
        for first_byte in range(256):
            indexed = change.starting_with(first_byte)
            here = self._files.sizes(first_byte)
            for blob in here.keys() - indexed:
                size, used_ns = here[blob]
                change.add(blob, _counted(size), used_ns)
            for blob in indexed - here.keys():
                change.remove(blob)


def _pin(change: IndexTransaction, blob: BlobId, holder: str | None, until: int) -> None:
    if holder is not None:
        change.pin(blob, holder, until)


def _counted(size: int) -> int:
    return max(1, -(-size // BLOCK_BYTES)) * BLOCK_BYTES
