"""Logs the transport's bans, with advice if this node may be on the wrong chain."""

from __future__ import annotations

import asyncio
from typing import Final

import structlog

from noria.network.peers import FOREIGN_BAN_PREFIX, PeerEvent, PeerEventKind, PeerId, follow_peers
from noria.network.transport import TransportProtocol
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.diagnostics.line_budget import LineBudget

_ANOTHER_CHAIN: Final = "compare chain.json with the peer's: different specifications define different chains"

_log = structlog.get_logger(__name__)


class BanLogger:
    """Logs each ban of `transport`, with a separate event for a peer on another chain."""

    def __init__(self, transport: TransportProtocol) -> None:
        self._transport = transport
        self._lines = LineBudget()
        self._tasks = BackgroundTasks("bans")

    def start(self) -> None:
        """Log the existing bans, then each new one."""
        self._tasks.spawn(follow_peers(self._transport, self._log_all, self._log_event))

    async def stop(self) -> None:
        """Stop logging bans."""
        await self._tasks.stop()

    def _log_all(self) -> None:
        for ban in self._transport.bans():
            self._log_ban(ban.peer, ban.reason)

    def _log_event(self, event: PeerEvent) -> None:
        if event.kind is PeerEventKind.BANNED:
            self._log_ban(event.peer, event.reason)

    def _log_ban(self, peer: PeerId, reason: str) -> None:
        kind = "peer_on_another_chain" if reason.startswith(FOREIGN_BAN_PREFIX) else "peer_banned"
        left_out = self._lines.take(kind, asyncio.get_running_loop().time())
        if left_out is None:
            return
        advice = {"advice": _ANOTHER_CHAIN} if kind == "peer_on_another_chain" else {}
        _log.warning(kind, peer=peer, reason=reason, left_out=left_out, **advice)
