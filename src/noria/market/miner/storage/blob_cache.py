"""Keeps recently used blobs in memory, so that units that share a blob do not read and hash it again."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from typing import Final
from weakref import WeakValueDictionary

from noria.primitives.types import Hash32
from noria.work.blobs.store import BlobStore
from noria.work.units.ids import BlobId

CACHE_BYTES_MAX: Final = 64 << 20
CACHE_BLOBS_MAX: Final = 16_384
"""The limits of the cache. It has room for the largest blob."""


class BlobCache:
    """The most recently used blobs of a store, with `size` bytes together. Use it from one event loop."""

    def __init__(self, store: BlobStore) -> None:
        self.size = 0
        self._store = store
        self._blobs: OrderedDict[bytes, bytes] = OrderedDict()
        self._readers: WeakValueDictionary[bytes, asyncio.Lock] = WeakValueDictionary()

    def get(self, blob: bytes) -> bytes | None:
        """Return a blob's bytes if they are in memory."""
        found = self._blobs.get(blob)
        if found is not None:
            self._blobs.move_to_end(blob)
        return found

    def add(self, blob: bytes, data: bytes) -> None:
        """Remember a verified blob in place of the oldest ones."""
        if self.get(blob) is None and len(data) <= CACHE_BYTES_MAX:
            self._blobs[blob] = data
            self.size += len(data)
            while self.size > CACHE_BYTES_MAX or len(self._blobs) > CACHE_BLOBS_MAX:
                _, oldest = self._blobs.popitem(last=False)
                self.size -= len(oldest)

    async def load(self, blob: bytes) -> bytes:
        """Return a blob, or raise `BlobStoreError`. Concurrent callers share one read of the disk."""
        async with self._readers.setdefault(blob, asyncio.Lock()):
            found = self.get(blob)
            if found is None:
                found = await asyncio.to_thread(self._store.get, BlobId(Hash32(blob)))
                self.add(blob, found)
            return found
