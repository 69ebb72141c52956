"""The reasons why a checkpoint, a step or a header cannot be trusted."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from noria._core import InvalidProof
from noria.consensus.votes.messages import VoteError
from noria.consensus.wire import InvalidMessage
from noria.primitives.errors import Error


class LightError(Error):
    """Base class of the errors below. Each message has one line."""


class InvalidCheckpoint(LightError):
    """A user's checkpoint is malformed or lies in the future."""


class CheckpointTooOld(LightError):
    """The checkpoint's miners may have withdrawn their bonds, so their signatures alone prove nothing."""


class NoCheckpoint(LightError):
    """The peers do not supply a checkpoint that can be trusted."""


class DisputedCheckpoint(NoCheckpoint):
    """The named nodes contradict each other, so some of them follow a false chain."""


class ConflictingFinality(LightError):
    """Miners have finalised two different checkpoints of one epoch."""


class FalseProof(LightError):
    """No honest node sends this data."""


class Unproven(LightError):
    """The data does not follow from what the verifier knows. Its sender may be honest."""


@contextmanager
def as_false_proof() -> Iterator[None]:
    """Convert the errors of decoders, state proofs and votes to `FalseProof`."""
    try:
        yield
    except (InvalidMessage, InvalidProof, VoteError) as error:
        raise FalseProof(str(error)) from error
