"""Errors of the blob store."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from noria.primitives.disk.storage_faults import is_disk_full
from noria.primitives.errors import Error


class BlobStoreError(Error):
    """Base class of blob store errors."""


class BlobMissing(BlobStoreError):
    """The blob is not in the store."""


class BlobCorrupt(BlobStoreError):
    """The file did not match its id and has been quarantined."""


class BlobTooLarge(BlobStoreError):
    """The blob exceeds the store's size limit."""


class BlobMismatch(BlobStoreError):
    """The data does not hash to the expected id."""


class BlobPinned(BlobStoreError):
    """A pinned blob cannot be deleted."""


class InvalidHolder(BlobStoreError):
    """A holder name or lease duration is invalid."""


class QuotaExceeded(BlobStoreError):
    """Pinned blobs leave too little of the quota. The store is unchanged."""


class DiskFull(BlobStoreError):
    """The disk is full, or the user's disk quota is exhausted. The blob was not stored."""


class StoreUnavailable(BlobStoreError):
    """The store's folder cannot be created, read or written."""


class UnsafeFolder(BlobStoreError):
    """The folder belongs to another user, is accessible to other users, or contains unrelated files."""


class StoreBusy(BlobStoreError):
    """Another process held the store's lock for too long."""


class StoreForked(BlobStoreError):
    """The store was opened before a fork. A child process must open it again."""


class IndexDamaged(BlobStoreError):
    """The index is corrupt."""


@contextmanager
def named_errors(folder: Path) -> Iterator[None]:
    """Convert an `OSError` to the matching `BlobStoreError`."""
    try:
        yield
    except OSError as error:
        if is_disk_full(error):
            raise DiskFull(
                f"no space left for blob store {folder} ({error.strerror}); free some space"
            ) from error
        raise StoreUnavailable(f"blob store {folder} cannot be used: {error.strerror or error}") from error
