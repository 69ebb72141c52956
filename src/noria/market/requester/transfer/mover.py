"""Run the steps of any transfer with one miner, as many at once as its flow allows."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from noria.market.compression import deflate, deflate_if_smaller, inflate
from noria.market.messages import (
    CHUNKS_MAX,
    Deflated,
    Read,
    ReadChunks,
    WorkRequest,
    decode_answer,
    encode_message,
)
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.assignment.connection import Answer, Connection, expect_answer
from noria.market.requester.transfer.flow import TransferFlow
from noria.market.requester.transfer.line import TransferProgress
from noria.primitives.concurrency.background import stop_tasks
from noria.work.units.ids import BlobId

SILENCE_SECONDS: Final = 25.0
"""How long a miner may be silent during a transfer. It may have to wait for its disk."""


@dataclass(frozen=True, slots=True)
class TransferStep:
    """One request for `size` bytes. `on_end` follows it in any case, even if it is cancelled unstarted."""

    size: int
    work: Coroutine[Any, Any, None]
    on_end: Callable[[], object] = bool


@dataclass(frozen=True, slots=True)
class Mover:
    """Moves data over a connection. The channel holds what must outlast that connection.

    A transfer raises the errors of `Connection.ask`, and `InvalidClaim` for an impossible answer.
    """

    connection: Connection
    channel: MinerChannel

    async def run(
        self,
        flow: TransferFlow,
        transfer: TransferProgress,
        steps: Iterator[TransferStep],
        is_needed: Callable[[], bool],
    ) -> None:
        """Start steps until they run out, one fails, or they are no longer needed; then wait for them.

        A step is taken only when it can start, so its size can follow the window.
        """
        running: dict[asyncio.Task[None], TransferStep] = {}
        errors: list[BaseException] = []

        def on_done(task: asyncio.Task[None]) -> None:
            running.pop(task).on_end()
            if not task.cancelled() and (error := task.exception()) is not None:
                errors.append(error)

        try:
            async with flow.turn:
                while True:
                    await flow.wait_for_room()
                    await flow.give_way(transfer, lambda: not errors and is_needed())
                    if errors or not is_needed() or (step := next(steps, None)) is None:
                        break
                    task = flow.start(step.size, step.work, self.connection.latency_seconds)
                    running[task] = step
                    task.add_done_callback(on_done)
            # The bytes of a cancelled request would still travel, and would have to travel again.
            if running:
                await asyncio.wait(running)
        finally:
            await stop_tasks(running)
        if errors:
            raise errors[0]

    async def ask(self, flow: TransferFlow, request: WorkRequest, kind: type[Answer]) -> Answer:
        """Send a step's request and return the answer. Both are compressed where that pays."""
        is_read = isinstance(request, Read | ReadChunks)
        return await self.ask_encoded(flow, encode_message(request), kind, is_read=is_read)

    async def ask_encoded(
        self, flow: TransferFlow, plain: bytes, kind: type[Answer], *, is_read: bool = False
    ) -> Answer:
        """Act like `ask` for an encoded request. If it `is_read`, the data comes in its answer."""
        deflated = None
        if flow.wants_compression:
            if is_read:
                deflated = deflate(plain)  # This asks for a compressed answer.
            else:
                deflated = await asyncio.to_thread(deflate_if_smaller, plain)
        claimant = self.channel.claimant
        sent = plain if deflated is None else encode_message(Deflated(claimant.job, claimant.index, deflated))
        received = await self.connection.exchange(sent, SILENCE_SECONDS)
        wire_bytes = len(sent) + len(received)
        answer = decode_answer(received)
        if deflated is not None and isinstance(answer, Deflated):
            received = await asyncio.to_thread(inflate, answer.data)
            answer = decode_answer(received)
        flow.on_traffic(len(plain) + len(received), wire_bytes)
        return expect_answer(answer, kind)

    def batches(self, flow: TransferFlow, chunks: Mapping[BlobId, int]) -> Iterator[dict[BlobId, int]]:
        """Yield the sizes of chunks that fit in one piece together, or of a single chunk that may not."""
        waiting = deque(chunks.items())
        while waiting:
            room = flow.piece_bytes
            batch: dict[BlobId, int] = {}
            while waiting and len(batch) < CHUNKS_MAX and (not batch or waiting[0][1] <= room):
                chunk, size = waiting.popleft()
                batch[chunk] = size
                room -= size
            yield batch
