"""The node's sync status for ``eth_syncing`` and the ``syncing`` subscription."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Any, Final, Literal

if TYPE_CHECKING:
    from noria.node.view import NodeView

_POLL_SECONDS: Final = 0.5


def sync_status(view: NodeView | None) -> Literal[False] | dict[str, str]:
    """Return the ``eth_syncing`` progress object, or False if the node is in sync."""
    progress = None if view is None else view.sync_progress()
    if progress is None:
        return False
    return {
        "startingBlock": hex(progress.first),
        "currentBlock": hex(progress.current),
        "highestBlock": hex(progress.highest),
    }


async def sync_changes(view: NodeView | None) -> AsyncIterator[bool | dict[str, Any]]:
    """Yield the sync status in geth's format, now and each time syncing starts or ends."""
    reported: bool | None = None
    while True:
        status = sync_status(view)
        if bool(status) is not reported:
            reported = bool(status)
            yield {"syncing": True, "status": status} if status else False
        await asyncio.sleep(_POLL_SECONDS)
