"""Reports a node's progress in catching up with its peers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from noria.consensus.slots import IDLE_PAUSE_SLOTS
from noria.node.sync.service import TIP_SLOTS

if TYPE_CHECKING:
    from noria.node.full import FullNode


@dataclass(frozen=True, slots=True)
class SyncProgress:
    """Block heights during catch-up.

    Attributes
    ----------
    first, current
        The head's height at the start of the catch-up, and now.
    highest
        The greatest height that a peer claims.
    """

    first: int
    current: int
    highest: int


def sync_progress(node: FullNode) -> SyncProgress | None:
    """Return a node's sync progress, or `None` if it is in sync.

    A node that lacks one block is in sync, because the newest block usually arrives by gossip. A node that
    expects peers, has a stale head and has not received any status yet is still syncing.
    """
    sync = node.sync
    head = node.chain.head.node
    needs_peers = bool(node.config.first_peers or node.config.mdns)
    # A group's lone miner keeps its head old on purpose, once it has begun to make blocks.
    may_idle = node.chain.rules.is_group and node.miner is not None and node.miner.status.blocks > 0
    is_stale = node.chain.slot - head.slot > TIP_SLOTS + (IDLE_PAUSE_SLOTS if may_idle else 0)
    is_uncertain = needs_peers and not sync.has_peer_status and is_stale
    if sync.goal <= head.height + 1 and not is_uncertain:
        return None
    return SyncProgress(min(sync.first_height, head.height), head.height, sync.goal)
