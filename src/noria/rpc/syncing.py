"""The node's sync status for ``eth_syncing`` and the ``syncing`` subscription."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Any, Final, Literal

if TYPE_CHECKING:
    from noria.rpc.context import Services

_POLL_SECONDS: Final = 0.5


def sync_status(node: Services) -> Literal[False] | dict[str, str]:
    """Return the ``eth_syncing`` progress object, or False if the node is in sync."""
    if node.child is not None and (missing := node.child.replica.missing) is not None:
        current = hex(node.chain.head.number)
        last = node.child.replica.history.last_batch or missing.batch
        return {"startingBlock": current, "currentBlock": current, "highestBlock": hex(last.last)}
    if node.child is not None and node.child.upstream is not None and node.child.upstream.is_lost:
        # A follower without its operator does not know of a higher block, but must not claim to be in sync.
        return dict.fromkeys(("startingBlock", "currentBlock", "highestBlock"), hex(node.chain.head.number))
    progress = None if node.consensus is None else node.consensus.sync_progress()
    if progress is None:
        return False
    return {
        "startingBlock": hex(progress.first),
        "currentBlock": hex(progress.current),
        "highestBlock": hex(progress.highest),
    }


async def sync_changes(node: Services) -> AsyncIterator[bool | dict[str, Any]]:
    """Yield the sync status in geth's format, now and each time syncing starts or ends."""
    reported: bool | None = None
    while True:
        status = sync_status(node)
        if bool(status) is not reported:
            reported = bool(status)
            yield {"syncing": True, "status": status} if status else False
        await asyncio.sleep(_POLL_SECONDS)
