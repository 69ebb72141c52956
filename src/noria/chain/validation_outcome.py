"""The possible outcomes of validating a message from a peer."""

from __future__ import annotations

from dataclasses import dataclass

from noria.consensus.validity import Accepted, Postponed, Rejected
from noria.consensus.votes import Checkpoint
from noria.primitives.types import Hash32


@dataclass(frozen=True, slots=True)
class AlreadyKnown:
    """The node already has the message."""


@dataclass(frozen=True, slots=True)
class Ignored:
    """The message is too old or over a limit. The sender is not penalised."""

    reason: str


ValidationOutcome = Accepted | Rejected | Postponed | AlreadyKnown | Ignored
"""The result of validating a block, a vote, a piece of evidence or an alarm."""


@dataclass(frozen=True, slots=True)
class ChainStatus:
    """A summary of the consensus chain.

    Attributes
    ----------
    slot, epoch
        The current slot and epoch by the clock.
    head_root, head_slot, head_height
        The position of the head block.
    justified, finalised
        The canonical chain's justified checkpoint, and the node's final checkpoint, which never reverts.
    waiting
        Number of blocks in the import queue.
    """

    slot: int
    epoch: int
    head_root: Hash32
    head_slot: int
    head_height: int
    justified: Checkpoint
    finalised: Checkpoint
    waiting: int
