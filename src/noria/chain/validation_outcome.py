"""The possible outcomes of validating a message from a peer."""

from __future__ import annotations

from dataclasses import dataclass

from noria.consensus.validity import Accepted, Postponed, Rejected


@dataclass(frozen=True, slots=True)
class AlreadyKnown:
    """The node already has the message."""


@dataclass(frozen=True, slots=True)
class Ignored:
    """The message is too old or over a limit. The sender is not penalised."""

    reason: str


ValidationOutcome = Accepted | Rejected | Postponed | AlreadyKnown | Ignored
"""The result of validating a block, a vote, a piece of evidence or an alarm."""
