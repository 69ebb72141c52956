"""Events of the consensus chain: changes of the head and of the justified and final checkpoints."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from noria.consensus.votes.messages import Checkpoint
from noria.primitives.concurrency.subscriptions import Subscription, Topic
from noria.primitives.types import Hash32

CAPACITY: Final = 1_024
"""Default number of unread events buffered per subscriber."""


@dataclass(frozen=True, slots=True)
class NewHead:
    """The head has changed.

    Attributes
    ----------
    root, slot, height
        The new head's position. The height counts blocks since genesis.
    payload_hash
        Hash of the new head's execution payload.
    depth
        Number of blocks removed from the canonical chain; 0 unless the chain reorganised.
    """

    root: Hash32
    slot: int
    height: int
    payload_hash: Hash32
    depth: int


@dataclass(frozen=True, slots=True)
class NewFinality:
    """The justified or the final checkpoint of the canonical chain has changed."""

    justified: Checkpoint
    finalised: Checkpoint


class ConsensusEvents:
    """The event topics of a consensus chain."""

    __slots__ = ("finality", "heads")

    def __init__(self) -> None:
        self.heads: Topic[NewHead] = Topic()
        self.finality: Topic[NewFinality] = Topic()

    def subscribe_finality(self, capacity: int = CAPACITY) -> Subscription[NewFinality]:
        """Subscribe to future changes of the justified and final checkpoints."""
        return self.finality.subscribe(capacity)

    def close(self, reason: str = "chain-stopped") -> None:
        """End every subscription."""
        self.heads.close(reason)
        self.finality.close(reason)
