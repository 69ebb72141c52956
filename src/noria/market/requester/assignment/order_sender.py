"""The loop that sends an assignment's orders, after uploading the program, blobs and files that they need."""

from __future__ import annotations

import asyncio

from noria.market.messages import NO_ROOM, Ordered
from noria.market.requester.assignment.connection import (
    ANSWER_SECONDS,
    PROGRAM_KIND,
    Connection,
    MinerRefused,
    put_blob,
)
from noria.market.requester.assignment.folder_sender import FolderSender
from noria.market.requester.assignment.state import AssignmentState


class OrderSender:
    """Asks the assignment for its next order, sends it and hands back the answer."""

    def __init__(self, assignment: AssignmentState, connection: Connection) -> None:
        self._assignment = assignment
        self._connection = connection
        self._folders = FolderSender(assignment, connection)
        self._woken = assignment.channel.has_orders

    async def run(self) -> None:
        """Send orders until cancelled."""
        while True:
            await self._woken.wait()
            self._woken.clear()
            while (delay := self._assignment.order_delay()) is not None:
                if delay > 0:
                    await asyncio.sleep(delay)
                await self._send()

    async def _send(self) -> None:
        assignment = self._assignment
        connection = self._connection
        if (module := assignment.missing_module()) is not None:
            program = assignment.terms.program
            await put_blob(connection, assignment.claimant, program, module, ANSWER_SECONDS, PROGRAM_KIND)
            assignment.on_uploaded(program)
        assignment.return_refused()
        replicas = assignment.next_replicas()
        for blob, data in assignment.missing_blobs(replicas):
            try:
                await put_blob(connection, assignment.claimant, blob, data, ANSWER_SECONDS)
            except MinerRefused as refusal:
                if refusal.name in (NO_ROOM, "busy") and assignment.wait_for_folders(replicas[0]):
                    return
                raise
            assignment.on_uploaded(blob)
        if (order := assignment.next_order(replicas)) is not None:
            assignment.on_ordered(order, await connection.ask(order, Ordered, timeout_seconds=ANSWER_SECONDS))
        if (source := assignment.next_upload()) is not None:
            await self._folders.send(source)
