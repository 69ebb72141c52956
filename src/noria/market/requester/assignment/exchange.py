"""Carry the orders, polls and key of a verified job's assignment."""

from __future__ import annotations

import asyncio
from functools import partial

from noria.market.messages import (
    FOLDER_REFUSED,
    NO_ROOM,
    RUNTIME_KIND,
    RUNTIME_REFUSED,
    MalformedWorkMessage,
    Put,
    Stored,
)
from noria.market.requester.assignment.connection import (
    ANSWER_SECONDS,
    Connection,
    MinerRefused,
)
from noria.market.requester.assignment.log_poller import LogPoller
from noria.market.requester.assignment.orders import AssignmentOrders
from noria.market.requester.assignment.result_poller import ResultPoller
from noria.market.requester.assignment.session import MinerSession
from noria.market.requester.assignment.state import AssignmentState
from noria.market.requester.confidential.key_sender import KeySender
from noria.market.requester.transfer.mover import SILENCE_SECONDS, Mover
from noria.market.requester.transfer.uploads import PROGRAM_KIND, Uploader
from noria.market.requester.units import Replica
from noria.primitives.concurrency.background import race
from noria.work.files.source import ChunkUnavailable, FolderSource


async def exchange_messages(assignment: AssignmentState, session: MinerSession) -> None:
    """Run the session until the assignment ends. Downloads and an unconfirmed key outlast a reconnection."""
    connection = session.connection
    assignment.check_relay = lambda: connection.is_relayed
    logs = LogPoller(assignment.channel, connection, assignment.ordered_units)
    poller = ResultPoller(assignment, connection, logs)
    loops = [OrderSender(assignment.orders, connection).run, poller.run, logs.run]
    if (custody := assignment.terms.custody) is not None:
        loops.append(KeySender(assignment, connection, custody).run)

    async def exchange() -> None:
        await race(*(loop() for loop in loops), assignment.channel.ended.wait())

    try:
        await session.run(exchange)
    finally:
        await poller.stop()


# The loop that sends an assignment's orders, after uploading the program, blobs and files that they need.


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


class FolderSender:
    """Uploads the folders of one assignment, one at a time, and hands the outcome back to it."""

    def __init__(self, orders: AssignmentOrders, uploader: Uploader) -> None:
        self._orders = orders
        self._uploader = uploader

    async def send(self, source: FolderSource) -> None:
        """Upload a folder, for as long as a unit waits for it. A failure of the session is raised."""
        orders = self._orders
        folders = self._orders.folders
        folder = source.folder
        try:
            await self._upload(source)
        except ChunkUnavailable as error:
            orders.on_unreadable(source, error)
        except MalformedWorkMessage as error:
            folders.refuse(f"it answers uploads wrongly ({error})")
        except MinerRefused as refusal:
            if refusal.name in (NO_ROOM, "busy"):
                orders.on_no_room(folder, str(refusal))
            elif refusal.name == FOLDER_REFUSED:
                folders.on_refused(folder, str(refusal))
            else:
                raise

    async def _upload(self, source: FolderSource) -> None:
        orders = self._orders
        folder = source.folder
        # A miner without room has kept the manifest.
        missing = await self._uploader.open_folder(folder, asks_first=orders.folders.lacks_room)
        on_chunk = partial(orders.on_chunk, folder)
        if await self._uploader.send_chunks(source, missing, on_chunk, partial(orders.needs, folder)):
            orders.on_folder_uploaded(folder, sum(missing.values()))
