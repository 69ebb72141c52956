"""Upload a folder to a miner: its manifest, and then the chunks that the miner lacks, straight from disk."""

from __future__ import annotations

from functools import partial

from noria.market.messages import FOLDER_REFUSED, NO_ROOM, MalformedWorkMessage
from noria.market.requester.assignment.connection import MinerRefused
from noria.market.requester.assignment.orders import AssignmentOrders
from noria.market.requester.transfer.uploads import Uploader
from noria.work.files.source import ChunkUnavailable, FolderSource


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
