"""Carry the messages of a `StreamingAssignment` while its miner is connected."""

from __future__ import annotations

import asyncio
from typing import Final

from noria.inference.streaming import unit_stream
from noria.inference.streaming.assignment import StreamingAssignment
from noria.market import messages
from noria.market.messages import BlobPart, BytesPart, Followed
from noria.market.requester.assignment.connection import (
    Connection,
)
from noria.market.requester.assignment.result_poller import POLLS_MAX
from noria.market.requester.transfer.downloads import Downloader
from noria.market.requester.transfer.mover import Mover
from noria.market.requester.transfer.uploads import Uploader
from noria.work.units.ids import blob_id

INLINE_PARTS: Final = 8
"""Enough for any model's input. A blob would count against the job's quota until the job ends."""


class StreamingSession:
    """One connection to a miner, with a task that sends its orders and several tasks that poll it."""

    def __init__(self, assignment: StreamingAssignment, connection: Connection) -> None:
        self._assignment = assignment
        self._connection = connection
        mover = Mover(connection, assignment.channel)
        self._uploader = Uploader(mover)
        self._downloader = Downloader(mover)
        self._applying = asyncio.Lock()

    async def exchange(self) -> None:
        """Run until the assignment ends or a request fails."""
        try:
            async with asyncio.TaskGroup() as group:
                polling: set[int] = set()
                tasks = [group.create_task(self._poll(polling, index)) for index in range(POLLS_MAX)]
                tasks.append(group.create_task(self._order()))
                await self._assignment.channel.ended.wait()
                for task in tasks:
                    task.cancel()
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None

    async def _order(self) -> None:
        assignment = self._assignment
        claimant = self._assignment.claimant
        while True:
            assignment.channel.has_orders.clear()
            if (found := assignment.next_order()) is None:
                await assignment.channel.has_orders.wait()
                continue
            number, order = found
            unit = messages.Unit(number, order.fuel_limit, await self._parts(order.input))
            kind = messages.Order if order.fuel_bound is None else messages.Stream
            request = kind(claimant.job, claimant.index, [unit], assignment.next_voucher())
            answer = await self._uploader.send_order(request, unit_stream.SILENT_SECONDS)
            assignment.on_ordered(number, answer)

    async def _parts(self, data: bytes) -> list[BytesPart | BlobPart]:
        size = messages.INLINE_BYTES_MAX
        if len(data) <= INLINE_PARTS * size:
            return [BytesPart(data[start : start + size]) for start in range(0, len(data), size)]
        blob = blob_id(data)
        await self._uploader.send_blob(blob, data)
        return [BlobPart(blob, len(data))]

    async def _poll(self, polling: set[int], index: int) -> None:
        """Poll if there is news for the miner, or if none of the other pollers is `polling`."""
        assignment = self._assignment
        connection = self._connection
        while True:
            while polling and not assignment.channel.has_news.is_set():
                await assignment.channel.has_news.wait()
            assignment.channel.has_news.clear()
            polling.add(index)
            poll = assignment.next_poll()
            timeout = poll.wait_milliseconds / 1000 + unit_stream.SILENT_SECONDS
            answer = await connection.ask(poll, Followed, timeout_seconds=timeout)
            # Another poller must not acknowledge a result whose output this one still downloads.
            async with self._applying:
                for result in filter(assignment.wants, answer.collected.results):
                    output = result.output
                    if output is None:
                        output = await self._downloader.fetch_output(result)
                    assignment.on_result(result, output)
                assignment.on_followed(poll, answer)
            polling.remove(index)
