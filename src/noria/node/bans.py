"""Logs the transport's bans, with advice if this node may be on the wrong chain."""

from __future__ import annotations

import asyncio
from typing import Final

import structlog

from noria.network.peers import FOREIGN_BAN_PREFIX, PeerEventKind, PeerId
from noria.network.transport import TransportProtocol
from noria.primitives.background import BackgroundTasks
from noria.primitives.line_budget import LineBudget
from noria.primitives.subscriptions import SubscriptionClosed

_ANOTHER_CHAIN: Final = "compare chain.json with the peer's: different specifications define different chains"

_log = structlog.get_logger(__name__)


class BanLogger:
    """Logs each ban, with a separate event for a peer on another chain.

    Parameters
    ----------
    transport
        The transport whose bans to log.
    """

    def __init__(self, transport: TransportProtocol) -> None:
        self._transport = transport
        self._lines = LineBudget()
        self._tasks = BackgroundTasks("bans")

    def start(self) -> None:
        """Log the existing bans, then each new one."""
        self._tasks.spawn(self._watch())

    async def stop(self) -> None:
        """Stop logging bans."""
        await self._tasks.stop()

    async def _watch(self) -> None:
        while True:
            events = self._transport.events()
            for ban in self._transport.bans():
                self._log_ban(ban.peer, ban.reason)
            try:
                async for event in events:
                    if event.kind is PeerEventKind.BANNED:
                        self._log_ban(event.peer, event.reason)
                    elif event.kind is PeerEventKind.LAGGED:
                        break
            except SubscriptionClosed as closed:
                if closed.reason == "transport-closed":
                    return

    def _log_ban(self, peer: PeerId, reason: str) -> None:
        kind = "peer_on_another_chain" if reason.startswith(FOREIGN_BAN_PREFIX) else "peer_banned"
        left_out = self._lines.take(kind, asyncio.get_running_loop().time())
        if left_out is None:
            return
        advice = {"advice": _ANOTHER_CHAIN} if kind == "peer_on_another_chain" else {}
        _log.warning(kind, peer=peer, reason=reason, left_out=left_out, **advice)
