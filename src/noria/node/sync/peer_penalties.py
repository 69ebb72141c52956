"""Penalties for peers that misbehave during sync."""

from __future__ import annotations

from typing import Final

from noria.network.peers import PeerId, penalise
from noria.network.transport import TransportProtocol
from noria.node.sync.peer_heads import PeerHeads

INVALID_PENALTY: Final = -100.0
"""Score change for a peer that sends an invalid block or message, or is on another chain."""
UNDELIVERED_PENALTY: Final = -10.0
"""Score change for a peer that does not deliver the blocks that it advertised."""


class PeerPenalties:
    """Lowers a peer's score in ``transport`` and starts its backoff in ``heads``."""

    def __init__(self, transport: TransportProtocol, heads: PeerHeads) -> None:
        self._transport = transport
        self._heads = heads

    def apply(self, peer: PeerId, score: float, reason: str) -> None:
        """Log the reason, back off from the peer and add the negative ``score`` to its score."""
        if self._heads.has_split(peer):
            return  # Its blocks are valid under its own rules, and sync disconnects it anyway.
        self._heads.back_off(peer)
        penalise(self._transport, peer, score, reason)
