"""The loop that sends an assignment's orders, after uploading the program, blobs and files that they need."""

from __future__ import annotations

import asyncio
from functools import partial

from noria.market.messages import RUNTIME_KIND, RUNTIME_REFUSED, Put, Stored
from noria.market.requester.assignment.connection import (
    ANSWER_SECONDS,
    Connection,
    MinerRefused,
)
from noria.market.requester.assignment.folder_sender import FolderSender
from noria.market.requester.assignment.orders import AssignmentOrders
from noria.market.requester.transfer.mover import SILENCE_SECONDS, Mover
from noria.market.requester.transfer.uploads import PROGRAM_KIND, Uploader
from noria.market.requester.units import Replica


class OrderSender:
    """Asks the assignment for its next order, sends it and hands back the answer."""

    def __init__(self, orders: AssignmentOrders, connection: Connection) -> None:
        self._orders = orders
        self._connection = connection
        self._uploader = Uploader(Mover(connection, orders.channel))
        self._folders = FolderSender(orders, self._uploader)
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
        if (module := orders.missing_module()) is not None:
            program = orders.terms.program
            await self._uploader.send_blob(program, module, PROGRAM_KIND)
            orders.on_uploaded(program)
        orders.return_refused()
        # Nothing may queue a replica between this check and `next_replicas`. A miner refuses a unit whose
        # runtime it has not prepared, and that refusal would last for the whole job.
        if (runtime := orders.runtimes.next_question()) is not None:
            await self._ask_for(runtime)
            return
        replicas = await self._upload_blobs(orders.next_replicas())
        if (order := orders.next_order(replicas)) is not None:
            orders.on_ordered(order, await self._uploader.send_order(order, ANSWER_SECONDS))
        if (source := orders.next_upload()) is not None:
            await self._folders.send(source)

    async def _ask_for(self, runtime: bytes) -> None:
        orders = self._orders
        question = Put(orders.terms.job, orders.claimant.index, runtime, RUNTIME_KIND, 0, 0)
        try:
            answer = await self._connection.ask(question, Stored, timeout_seconds=SILENCE_SECONDS)
        except MinerRefused as refusal:
            if refusal.name != RUNTIME_REFUSED:
                raise
            orders.runtimes.on_refused(runtime, str(refusal).removeprefix(f"{RUNTIME_REFUSED}: "))
            return
        if answer.complete:
            orders.runtimes.on_ready(runtime)
        else:
            orders.runtimes.on_preparing(runtime)

    async def _upload_blobs(self, replicas: list[Replica]) -> list[Replica]:
        """Upload blobs until the miner refuses one; return the replicas whose blobs have all arrived."""
        orders = self._orders
        for position, replica in enumerate(replicas):
            for blob, data in orders.missing_blobs(replica):
                is_needed = partial(orders.needs_blob, blob)
                try:
                    if not await self._uploader.send_blob(blob, data, is_needed=is_needed):
                        return replicas[:position]
                except MinerRefused as refusal:
                    if not orders.on_blob_refused(replica, refusal):
                        raise
                    return replicas[:position]
                orders.on_uploaded(blob)
        return replicas
