"""Copy the chunks of returned files into the blob store, so that a later call on them needs no upload.

The chunks are only cached: nothing pins them, so they displace no pinned blob and give way to any upload. One
thread copies them, and checks each against its id, because a jail or an agent has named it. Each enters the
store atomically, so a crash loses at most the copies that have not been made.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Mapping, Set
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import structlog

from noria.work.blobs.errors import BlobStoreError
from noria.work.blobs.files import HashedBlob
from noria.work.blobs.store import BlobStore
from noria.work.files.source import ChunkUnavailable, FolderSource
from noria.work.units.ids import BlobId

COPIES_MAX: Final = 256
QUOTA_SHARE: Final = 0.5
"""The unfinished copies take at most this share of the quota, so that no result empties the cache."""
WAIT_SECONDS: Final = 10.0
"""How long a folder waits for its chunks. The client takes 25 s of silence for a lost miner."""

_log = structlog.get_logger(__name__)


class ReturnedChunks:
    """The copies of results' chunks into one store. Use it from one event loop."""

    def __init__(self, store: BlobStore) -> None:
        self._store = store
        self._disk = ThreadPoolExecutor(1, thread_name_prefix="noria-returned")
        self._is_closed = threading.Event()
        self._copies: dict[asyncio.Future[None], Mapping[BlobId, int]] = {}
        self._bytes = 0

    def close(self) -> None:
        """Abandon the copies, and wait for the chunk that is being written."""
        self._is_closed.set()
        self._disk.shutdown()

    async def keep(self, source: FolderSource, sizes: Mapping[BlobId, int]) -> None:
        """Copy these chunks of a source, as far as there is room. A failure costs only an upload."""
        chunks = _first_within(sizes, int(QUOTA_SHARE * self._store.quota_bytes) - self._bytes)
        if not chunks or len(self._copies) >= COPIES_MAX or self._is_closed.is_set():
            return
        copy = asyncio.wrap_future(self._disk.submit(self._copy, source, chunks))
        self._copies[copy] = chunks
        self._bytes += sum(chunks.values())
        try:
            await copy
        finally:
            del self._copies[copy]
            self._bytes -= sum(chunks.values())

    async def wait_for(self, wanted: Set[BlobId]) -> None:
        """Wait a while for the unfinished copies that bring some of these chunks."""
        if copies := [copy for copy, chunks in self._copies.items() if chunks.keys() & wanted]:
            await asyncio.wait(copies, timeout=WAIT_SECONDS)

    def _copy(self, source: FolderSource, chunks: Mapping[BlobId, int]) -> None:
        try:
            for chunk in chunks:
                if self._is_closed.is_set():
                    return
                # An upload waits for the store's lock, so each chunk has a transaction of its own.
                self._store.put_all([HashedBlob(chunk, source.read(chunk))], sync=False)
        except (BlobStoreError, ChunkUnavailable) as error:
            _log.info("returned_files_not_cached", reason=str(error))


def _first_within(sizes: Mapping[BlobId, int], room: int) -> dict[BlobId, int]:
    """Return the first chunks that fit into so many bytes."""
    chunks = {}
    for chunk, size in sizes.items():
        room -= size
        if room < 0:
            break
        chunks[chunk] = size
    return chunks
