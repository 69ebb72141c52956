"""Sends an owner's folders to all hosts at once, at the speed of the line."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from noria.hosting import messages
from noria.hosting.messages import CHUNKS_BYTES_MAX, CHUNKS_MAX, FIRST_BATCH_BYTES, MalformedAppMessage
from noria.hosting.protocol import CALL_SECONDS
from noria.network.config import FLOOR_BYTES_PER_SECOND
from noria.network.errors import TransportError
from noria.network.pacing import SLOW_LINE_BYTES_PER_SECOND, BatchPace, RateCaption, progress_limit
from noria.primitives.concurrency.background import loop_time
from noria.primitives.types import Address
from noria.work.files.manifest import Folder
from noria.work.units.ids import BlobId

LAST_HOST_BYTES_PER_SECOND: Final = SLOW_LINE_BYTES_PER_SECOND // 2
"""The lowest accepted rate once two hosts have everything. Two suffice, so a slow third is left behind."""


class FolderUpload:
    """The upload of a version, and perhaps a state. Each `send` continues with what the hosts still lack.

    `call` asks a host or raises `TransportError`, and `report` gets the progress of a long upload.
    """

    def __init__(
        self,
        folders: Sequence[Folder],
        chunks: Mapping[BlobId, bytes],
        call: Callable[[Address, messages.Body], Awaitable[bytes]],
        report: Callable[[str], None],
    ) -> None:
        self._folders = folders
        self._chunks = chunks
        self._call = call
        self._report = report
        self._caption = RateCaption("uploading to the hosts")
        self._sent: dict[Address, set[BlobId]] = defaultdict(set)
        self._sent_bytes = 0
        self._left_bytes: dict[Address, int] = {}
        self._complete: set[Address] = set()

    @property
    def has_arrived(self) -> bool:
        """Whether a host has taken everything."""
        return bool(self._complete)

    async def send(self, hosts: Sequence[Address]) -> int:
        """Return the number of new bytes sent. A host that fails can still copy from the others."""
        before = self._sent_bytes
        await asyncio.gather(*map(self._send_to, hosts))
        return self._sent_bytes - before

    async def _send_to(self, host: Address) -> None:
        pace = BatchPace(FIRST_BATCH_BYTES, CHUNKS_BYTES_MAX)
        with suppress(TransportError, MalformedAppMessage, TimeoutError):
            for folder in self._folders:
                await self._send_folder(host, folder, pace)
            self._complete.add(host)
        self._left_bytes.pop(host, None)

    async def _send_folder(self, host: Address, folder: Folder, pace: BatchPace) -> None:
        async with asyncio.timeout(CALL_SECONDS + len(folder.manifest) / FLOOR_BYTES_PER_SECOND):
            answer = await self._call(host, messages.Offer(folder.manifest))
        missing = messages.decode(answer, messages.Missing)
        wanted = [each for each in dict.fromkeys(missing.ids) if each in self._chunks]
        self._left_bytes[host] = sum(map(self._size, wanted))
        async with progress_limit(CALL_SECONDS) as earn:
            while batch := pace.take(wanted[:CHUNKS_MAX], self._size):
                began = loop_time()
                await self._call(host, messages.Chunks(tuple(self._chunks[each] for each in batch)))
                pace.record(sum(map(self._size, batch)), loop_time() - began)
                del wanted[: len(batch)]
                floor = LAST_HOST_BYTES_PER_SECOND if len(self._complete) > 1 else FLOOR_BYTES_PER_SECOND
                earn(self._count(host, batch) / floor)

    def _count(self, host: Address, batch: Sequence[BlobId]) -> int:
        """Note that a host has taken a batch, and return the bytes that it has not had before."""
        new_bytes = sum(self._size(each) for each in batch if each not in self._sent[host])
        self._sent[host].update(batch)
        self._sent_bytes += new_bytes
        self._left_bytes[host] -= sum(map(self._size, batch))
        if self._caption.update(self._sent_bytes, self._sent_bytes + sum(self._left_bytes.values())):
            self._report(self._caption.text)
        return new_bytes

    def _size(self, chunk: BlobId) -> int:
        return len(self._chunks[chunk])
