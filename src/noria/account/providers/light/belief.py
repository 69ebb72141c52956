"""Chooses whose head a group's light client believes while it can prove no recent final block.

Too few miners may then run to confirm anything, and a weekend has more headers than a client can check. A
group's users trust its members, so the client takes the head of a named node. Members that cannot reach each
other have different branches, and each change of branch can undo a job. So the client stays with one node,
through that node's own reorganisations, until it falls silent or gets no more blocks.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from noria.consensus.slots import IDLE_PAUSE_SLOTS
from noria.light.headers import HeaderChain
from noria.network.peers import PeerId
from noria.primitives.types import Hash32

WORD_SECONDS: Final = 13.0
"""How long a node's word counts. Even an idle node answers three polls in this time."""
STUCK_SLOTS: Final = IDLE_PAUSE_SLOTS * 5 // 4
"""A head that is so much older than another node's is stuck. An idle branch has shorter pauses."""
BLOCK_SECONDS: Final = 60.0
"""A transaction ends any pause. A lone founder of six misses so many slots only once in 1,000 times."""


class Belief:
    """The heads that named nodes have reported. `peer` is the node that the client has last believed."""

    def __init__(self, wall: Callable[[], float]) -> None:
        self.peer: PeerId | None = None
        self._wall = wall
        self._words: dict[PeerId, tuple[HeaderChain, float]] = {}
        self._sent_seconds = 0.0
        self._heads_when_sent: dict[PeerId, Hash32] = {}

    def hear(self, peer: PeerId, branch: HeaderChain) -> None:
        """Note a named node's head."""
        self._words[peer] = branch, self._wall()

    def word_of(self, peer: PeerId) -> HeaderChain | None:
        """Return a node's head, unless it has been silent for too long."""
        branch, seconds = self._words.get(peer, (None, 0.0))
        return branch if abs(self._wall() - seconds) <= WORD_SECONDS else None

    @property
    def holds(self) -> bool:
        """Whether the believed node still answers."""
        return self.peer is not None and self.word_of(self.peer) is not None

    def expect_block(self) -> None:
        """Note that a transaction goes to all nodes. Repeating it does not prolong the wait for its block."""
        if self.peer is None or self._has_moved(self.peer):
            self._sent_seconds = self._wall()
            self._heads_when_sent = {peer: word.last.root for peer, (word, _) in self._words.items()}

    def _has_moved(self, peer: PeerId) -> bool:
        word, _ = self._words[peer]
        return word.last.root != self._heads_when_sent.get(peer)

    def choose(self, named: Sequence[PeerId]) -> HeaderChain | None:
        """Return the head to believe. The order of `named` decides, so that a user's commands agree."""
        words = {peer: word for peer in named if (word := self.word_of(peer)) is not None}
        if not words:
            return None
        oldest_slot = max(word.last.slot for word in words.values()) - STUCK_SLOTS
        moving = [peer for peer, word in words.items() if word.last.slot >= oldest_slot]
        if self._wall() >= self._sent_seconds + BLOCK_SECONDS:
            moving = list(filter(self._has_moved, moving)) or moving
        if self.peer is None or self.peer not in moving:
            # A branch that lacks a final block is certain to lose.
            self.peer = max(moving, key=lambda peer: words[peer].anchor.checkpoint.epoch)
        return words[self.peer]
