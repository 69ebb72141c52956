"""Send programs, blobs, folders and orders to a miner. It keeps what has arrived, so an upload resumes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from noria.market.messages import (
    BytesPart,
    Order,
    Ordered,
    Put,
    PutChunks,
    Stored,
    encode_message,
    missing_chunks,
)
from noria.market.requester.transfer.flow import PIECE_BYTES_MIN
from noria.market.requester.transfer.line import TransferProgress
from noria.market.requester.transfer.mover import SILENCE_SECONDS, Mover, TransferStep
from noria.market.requester.verification.claim_checks import InvalidClaim
from noria.work.files.manifest import Folder
from noria.work.files.source import FolderSource
from noria.work.units.ids import BlobId

INPUT_KIND: Final = "input"
PROGRAM_KIND: Final = "program"
FOLDER_KIND: Final = "folder"
SETBACKS_MAX: Final = 8
"""How often a miner may ask for the same bytes of one blob again, without getting any further."""


@dataclass(slots=True, eq=False)
class _OutgoingBlob:
    """A blob that travels in pieces, in *passes* that each begin at the end of what the miner has.

    Attributes
    ----------
    content
        The bytes, or a function that reads them from disk.
    have, furthest
        The bytes that the miner has, and the most that it had at the beginning of a pass.
    is_behind
        Whether the miner has not taken a piece of this pass.
    answer
        The miner's confirmation of the whole blob.
    """

    blob: bytes
    kind: str
    size: int
    content: bytes | Callable[[], bytes]
    on_stored: Callable[[], object] = bool
    have: int = 0
    furthest: int = 0
    setbacks: int = 0
    is_behind: bool = False
    answer: Stored | None = None
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    def begin_pass(self) -> None:
        """Prepare for sending the rest, or raise `InvalidClaim`."""
        if self.have < self.furthest + PIECE_BYTES_MIN:
            self.setbacks += 1
        if self.have > self.size or self.setbacks > SETBACKS_MAX:
            raise InvalidClaim(
                f"it reported {self.have} of a blob's {self.size} bytes and kept asking for more"
            )
        self.furthest = max(self.furthest, self.have)
        self.is_behind = False

    def on_answer(self, answer: Stored, end: int) -> bool:
        """Apply the answer to a piece that ends at `end`, and return whether the miner has taken it."""
        if answer.complete:
            if self.answer is None:
                self.answer = answer
                self.on_stored()
        elif answer.have < end or answer.have >= self.size:
            self.have = answer.have
            self.is_behind = True
            return False
        else:
            self.have = max(self.have, answer.have)
        return True


class Uploader:
    """The uploads to one miner. A method with `is_needed` stops early once that returns False."""

    def __init__(self, mover: Mover) -> None:
        self._mover = mover
        self._channel = mover.channel
        self._flow = mover.channel.up
        self._job = mover.channel.claimant.job
        self._index = mover.channel.claimant.index

    async def send_blob(
        self, blob: bytes, data: bytes, kind: str = INPUT_KIND, is_needed: Callable[[], bool] = lambda: True
    ) -> bool:
        """Upload those bytes of a blob or a program that the miner lacks; return whether it has them all."""
        outgoing = _OutgoingBlob(blob, kind, len(data), data)
        await self._send(outgoing, b"", is_needed)
        return outgoing.answer is not None

    async def open_folder(self, folder: Folder, *, asks_first: bool) -> dict[BlobId, int]:
        """Upload a manifest, and return the sizes of the chunks that the miner lacks.

        Unless it `asks_first`, the first request already holds the beginning of the manifest.
        """
        outgoing = _OutgoingBlob(folder.id, FOLDER_KIND, len(folder.manifest), folder.manifest)
        await self._send(outgoing, b"" if asks_first else folder.manifest[:PIECE_BYTES_MIN], lambda: True)
        assert outgoing.answer is not None
        return {chunk: folder.chunks[chunk] for chunk in missing_chunks(folder.chunks, outgoing.answer)}

    async def send_chunks(
        self,
        source: FolderSource,
        missing: Mapping[BlobId, int],
        on_chunk: Callable[[], object],
        is_needed: Callable[[], bool],
    ) -> bool:
        """Upload chunks from disk, and return whether all have arrived. Raises `ChunkUnavailable`."""
        unsent = dict(missing)
        begun: dict[BlobId, _OutgoingBlob] = {}

        def on_stored(chunk: BlobId) -> None:
            del unsent[chunk]
            begun.pop(chunk, None)
            on_chunk()

        def encoded(batch: dict[BlobId, int]) -> bytes:
            # The chunks are copied while the processor's cache has them, and do not wait for the answer.
            return encode_message(PutChunks(self._job, self._index, [source.read(chunk) for chunk in batch]))

        async def put_whole(batch: dict[BlobId, int]) -> None:
            await self._mover.ask_encoded(self._flow, await asyncio.to_thread(encoded, batch), Stored)
            for chunk, size in batch.items():
                self._flow.on_moved(transfer, chunk, size, size)
                on_stored(chunk)

        def steps() -> Iterator[TransferStep]:
            for batch in self._mover.batches(self._flow, unsent):
                size = sum(batch.values())
                if len(batch) > 1 or size <= self._flow.piece_bytes:
                    yield TransferStep(size, put_whole(batch))
                    continue
                (chunk,) = batch
                read = partial(source.read, chunk)
                new = _OutgoingBlob(chunk, INPUT_KIND, size, read, partial(on_stored, chunk))
                yield from self._pieces(begun.setdefault(chunk, new), transfer)
                # A miner that takes no piece could otherwise make this machine hold every chunk in memory.
                if any(each.is_behind for each in begun.values()):
                    return

        if unsent:
            with self._flow.transfer(sum(unsent.values())) as transfer:
                transfer.content = source.folder.id
                while unsent and is_needed():
                    await self._mover.run(self._flow, transfer, steps(), is_needed)
        if not unsent:
            self._channel.latest_folder = source.folder
        return not unsent

    async def send_order(self, order: Order, silence_seconds: float) -> Ordered:
        """Send an order. One with much data of its own is a transfer, and gets a transfer's time limit."""
        self._flow.line.leave_queue(self._flow)
        parts = (part for unit in order.units for part in unit.parts)
        size = sum(len(part.data) for part in parts if isinstance(part, BytesPart))
        size += sum(len(unit.files.data) for unit in order.units if unit.files is not None)
        if size < PIECE_BYTES_MIN:
            return await self._mover.connection.ask(order, Ordered, timeout_seconds=silence_seconds)
        answers: list[Ordered] = []

        async def send() -> None:
            answers.append(await self._mover.ask(self._flow, order, Ordered))

        with self._flow.transfer(size) as transfer:
            await self._flow.start(size, send(), self._mover.connection.latency_seconds)
            if not answers[0].refused:
                self._flow.on_moved(transfer, order.units[0].number, size, size)
        return answers[0]

    async def _send(self, outgoing: _OutgoingBlob, beginning: bytes, is_needed: Callable[[], bool]) -> None:
        question = self._put(outgoing, 0, beginning)
        answer = await self._mover.connection.ask(question, Stored, timeout_seconds=SILENCE_SECONDS)
        outgoing.on_answer(answer, 0)
        if answer.complete:
            return
        with self._flow.transfer(max(0, outgoing.size - outgoing.have)) as transfer:
            transfer.content = outgoing.blob
            while outgoing.answer is None and is_needed():
                await self._mover.run(self._flow, transfer, self._pieces(outgoing, transfer), is_needed)

    def _pieces(self, outgoing: _OutgoingBlob, transfer: TransferProgress) -> Iterator[TransferStep]:
        """Yield the steps of one pass."""
        outgoing.begin_pass()
        offset = 0
        while outgoing.answer is None and not outgoing.is_behind:
            offset = max(offset, outgoing.have)
            size = min(self._flow.piece_bytes, outgoing.size - offset)
            yield TransferStep(size, self._put_piece(outgoing, offset, size, transfer))
            offset += size
            if offset == outgoing.size:
                return

    async def _put_piece(
        self, outgoing: _OutgoingBlob, offset: int, size: int, transfer: TransferProgress
    ) -> None:
        async with outgoing.lock:
            if callable(outgoing.content):
                outgoing.content = await asyncio.to_thread(outgoing.content)
        request = self._put(outgoing, offset, outgoing.content[offset : offset + size])
        answer = await self._mover.ask(self._flow, request, Stored)
        if outgoing.on_answer(answer, offset + size):
            self._flow.on_moved(transfer, outgoing.blob, size, outgoing.size)

    def _put(self, outgoing: _OutgoingBlob, offset: int, data: bytes) -> Put:
        return Put(self._job, self._index, outgoing.blob, outgoing.kind, outgoing.size, offset, data)
