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
from noria.market.requester.assignment.orders import Orders


class OrderSender:
    """Asks the assignment for its next order, sends it and hands back the answer."""

    def __init__(self, orders: Orders, connection: Connection) -> None:
        self._orders = orders
        self._connection = connection
        self._folders = FolderSender(orders, connection)
        self._woken = orders.channel.has_orders

    async def run(self) -> None:
        """Send orders until cancelled."""
        while True:
            await self._woken.wait()
            self._woken.clear()
            while (delay := self._orders.order_delay()) is not None:
                if delay > 0:
                    await asyncio.sleep(delay)
                await self._send()

    async def _send(self) -> None:
        orders = self._orders
        connection = self._connection
        if (module := orders.missing_module()) is not None:
            program = orders.terms.program
            await put_blob(connection, orders.claimant, program, module, ANSWER_SECONDS, PROGRAM_KIND)
            orders.on_uploaded(program)
        orders.return_refused()
        replicas = orders.next_replicas()
        for blob, data in orders.missing_blobs(replicas):
            try:
                await put_blob(connection, orders.claimant, blob, data, ANSWER_SECONDS)
            except MinerRefused as refusal:
                if refusal.name in (NO_ROOM, "busy") and orders.wait_for_folders(replicas[0]):
                    return
                earlier = orders.channel.earlier
                # Only its words tell a full quota from a passing failure.
                is_full = refusal.name == "busy" and "this job " in str(refusal)
                if is_full and earlier is not None and earlier.uploaded_bytes:
                    # No wait frees the part of its quota that earlier programs have used.
                    orders.channel.close(f"it has no room beside the inputs of earlier programs: {refusal}")
                raise
            orders.uploaded_bytes += len(data)
            orders.on_uploaded(blob)
        if (order := orders.next_order(replicas)) is not None:
            orders.on_ordered(order, await connection.ask(order, Ordered, timeout_seconds=ANSWER_SECONDS))
        if (source := orders.next_upload()) is not None:
            await self._folders.send(source)
