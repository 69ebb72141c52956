"""Tracks the heads that peers report, the order in which sync asks them, and their backoff."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Final

from noria.chain.consensus_chain import ConsensusChain
from noria.chain.pruning import BLOCKHASH_DEPTH
from noria.network.messages import PeerStatus
from noria.network.peers import PeerId
from noria.primitives.concurrency.background import loop_time

BACKOFF_SECONDS: Final = 60.0
"""How long range sync skips a peer after a failed or useless response."""
DIVERGED_SECONDS: Final = 15.0
"""How long a peer's head may stay unknown before the node requests that peer's chain, however short."""
FAILURES_MAX: Final = 2
"""Backoffs without progress after which the node disregards a peer's claimed head during its backoff."""
GONE_MAX: Final = 256
"""Maximum number of disconnected peers whose failures are kept, so that reconnecting does not reset them."""


@dataclass(slots=True)
class _PeerSyncState:
    """The sync state of one peer."""

    status: PeerStatus
    awaited: PeerStatus
    """The earlier status whose head the node has been waiting for since `awaited_since`."""
    awaited_since: float
    backoff_until: float = 0.0
    failures: int = 0
    """Number of backoffs since the peer last advanced this node's head."""
    first_height: int = 1
    """The peer's oldest block if it refused the last range as pruned, otherwise 1."""
    is_chosen: bool = False
    """Whether this node has chosen the peer, so that it is less likely to be an attacker's."""
    is_slow: bool = False
    """Whether its last range took long. It may be honest, so it is asked last but not penalised."""

    @property
    def is_preferred(self) -> bool:
        """Whether to ask the peer before others. Repeated failures end that, or it could starve them."""
        return self.is_chosen and self.failures < FAILURES_MAX


class PeerHeads:
    """The heads that peers report. Belongs to the event loop.

    Parameters
    ----------
    chain
        The local chain to compare the heads with.

    Attributes
    ----------
    has_split
        Returns whether a peer follows other forks.
    believes_inbound
        Whether other peers' heights count beside those of the chosen peers.
    """

    def __init__(self, chain: ConsensusChain) -> None:
        self._chain = chain
        self.has_split: Callable[[PeerId], bool] = lambda peer: False
        self.believes_inbound = True
        self._peers: dict[PeerId, _PeerSyncState] = {}
        self._gone: dict[PeerId, tuple[float, int]] = {}
        """The end of the backoff and the failure count of each disconnected peer."""

    @property
    def statuses(self) -> dict[PeerId, PeerStatus]:
        """The last status of each peer, in request order."""
        return {peer: known.status for peer, known in self._in_order()}

    def _in_order(self) -> list[tuple[PeerId, _PeerSyncState]]:
        """Put chosen peers first, because each inbound peer could waste a request's time limit."""
        return sorted(self._peers.items(), key=lambda item: not item[1].is_preferred)

    # ------------------------------------------------------------ updates

    def record(self, peer: PeerId, status: PeerStatus, *, is_chosen: bool = False) -> bool:
        """Record a peer's status and return whether it may have blocks that this node lacks."""
        known = self._peers.get(peer)
        if known is None:
            known = _PeerSyncState(status, status, loop_time(), *self._gone.pop(peer, (0.0, 0)))
            self._peers[peer] = known
        known.status = status
        known.is_chosen = is_chosen
        if not self._has_unknown_head(status) or not self._has_unknown_head(known.awaited):
            known.awaited = status
            known.awaited_since = loop_time()
        return status.head_height > self._chain.head.node.height or self.has_diverged(peer)

    def forget(self, peer: PeerId) -> None:
        """Remove a disconnected peer, but keep its failure record."""
        known = self._peers.pop(peer, None)
        if known is not None and known.failures:
            self._gone[peer] = known.backoff_until, known.failures
            while len(self._gone) > GONE_MAX:
                del self._gone[next(iter(self._gone))]

    def keep(self, present: Collection[PeerId]) -> None:
        """Remove all peers that are not in ``present``."""
        for peer in [peer for peer in self._peers if peer not in present]:
            self.forget(peer)

    def back_off(self, peer: PeerId) -> None:
        """Skip a peer for `BACKOFF_SECONDS`, then ask it last, so that bad peers cannot starve good ones."""
        known = self._peers.pop(peer, None)
        if known is not None:
            now = loop_time()
            # Several requests can fail together. Those within one backoff count as one failure.
            if known.backoff_until <= now:
                known.failures += 1
            known.backoff_until = now + BACKOFF_SECONDS
            self._peers[peer] = known

    def ask_first(self, peer: PeerId) -> None:
        """Move a peer to the start of the request order."""
        if peer in self._peers:
            self._peers = {peer: self._peers[peer]} | self._peers

    def ask_last(self, peer: PeerId) -> None:
        """Move a peer to the end of the request order."""
        if peer in self._peers:
            self._peers[peer] = self._peers.pop(peer)

    def follow(self, peer: PeerId) -> None:
        """Record that sync now fetches a peer's whole branch, and ask the peer last next time."""
        known = self._peers.pop(peer, None)
        if known is not None:
            known.awaited = known.status
            known.awaited_since = loop_time()
            self._peers[peer] = known

    def set_first_height(self, peer: PeerId, height: int) -> None:
        """Record the height below which a peer refuses to serve blocks."""
        if peer in self._peers:
            self._peers[peer].first_height = height

    def set_slow(self, peer: PeerId, is_slow: bool) -> None:
        """Record whether a peer's range has taken long."""
        if peer in self._peers:
            self._peers[peer].is_slow = is_slow

    def reset_failures(self, peer: PeerId) -> None:
        """Reset a peer's failure count after its blocks advanced the head."""
        if peer in self._peers:
            self._peers[peer].failures = 0

    # ------------------------------------------------------------ queries

    @property
    def final_height(self) -> int:
        """The height of the local final block."""
        known = self._chain.tree.get(self._chain.tree.final.root)
        return known.node.height if known else 0

    def heights(self) -> dict[PeerId, int]:
        """Return the heights of peers that have an unknown head and are not in backoff, in request order."""
        found = self._available()
        preferred = {peer: height for peer, height in found.items() if self._peers[peer].is_preferred}
        return found if self.believes_inbound else preferred or found

    def stand_ins(self, height: int) -> dict[PeerId, int]:
        """Return the heights of all peers that reach a height or have diverged. Slow ones come last."""
        heights = self._available()
        able = (peer for peer, at in heights.items() if at >= height or self.has_diverged(peer))
        return {peer: heights[peer] for peer in sorted(able, key=self.is_slow)}

    def is_slow(self, peer: PeerId) -> bool:
        """Return whether a connected peer's last range has taken long."""
        return self._peers[peer].is_slow

    def _available(self) -> dict[PeerId, int]:
        now = loop_time()
        return {
            peer: known.status.head_height
            for peer, known in self._in_order()
            if known.backoff_until <= now and self._has_unknown_head(known.status)
        }

    def best_height(self) -> int:
        """Return the greatest of `heights`, or 0."""
        return max(self.heights().values(), default=0)

    def claimed(self) -> list[int]:
        """Return the heights of unknown heads. Include peers in backoff: they may be the only ones ahead."""
        now = loop_time()
        # If every peer has pruned the next block, the node is behind, however often its requests fail.
        stranded = all(map(self._has_pruned_next, self._peers.values()))
        # A stranger could claim a higher head under ever new peer IDs, and backoff would never end that.
        chosen = [] if self.believes_inbound else [peer for peer in self._peers.values() if peer.is_chosen]
        return [
            peer.status.head_height
            for peer in chosen or self._peers.values()
            if (stranded or peer.backoff_until <= now or peer.failures < FAILURES_MAX)
            and self._has_unknown_head(peer.status)
        ]

    def missing_heights(self) -> range | None:
        """Return the heights that this node needs and that all peers with an unknown head have pruned."""
        ahead = [peer for peer in self._peers.values() if self._has_unknown_head(peer.status)]
        if not ahead or not all(map(self._has_pruned_next, ahead)):
            return None
        return range(self.final_height + 1, min(peer.first_height for peer in ahead))

    def has_pruned_next(self) -> dict[PeerId, bool]:
        """Return for each peer with an unknown head whether it has pruned the final block's child."""
        ahead = {peer: known for peer, known in self._peers.items() if self._has_unknown_head(known.status)}
        return {peer: self._has_pruned_next(known) for peer, known in ahead.items()}

    def _has_pruned_next(self, peer: _PeerSyncState) -> bool:
        """Return whether a peer credibly lacks the final block's child. No node prunes recent blocks."""
        is_old = self._chain.slot - self._chain.tree.final_slot > BLOCKHASH_DEPTH
        return is_old and peer.first_height > self.final_height + 1

    def has_diverged(self, peer: PeerId) -> bool:
        """Return whether a peer's head has stayed unknown for `DIVERGED_SECONDS`.

        Its branch may be too long to fetch block by block, and may win fork choice even if it is shorter than
        the local chain.
        """
        known = self._peers[peer]
        return self._has_unknown_head(known.awaited) and loop_time() - known.awaited_since >= DIVERGED_SECONDS

    def _has_unknown_head(self, status: PeerStatus) -> bool:
        """Return whether a peer's head is unknown and above the final block."""
        return status.head_height > self.final_height and status.head_root not in self._chain.tree
