"""A miner's responses to the requests of a session."""

from __future__ import annotations

from collections.abc import Collection, Container
from typing import Annotated, TypeVar

from msgspec import Meta

from noria.market.messages.fields import (
    BLOBS_MAX,
    PIECE_BYTES_MAX,
    QUESTIONS_MAX,
    UNIT_NUMBERS_MAX,
    UNITS_MAX,
    Count,
    MalformedWorkMessage,
    Message,
    Miner,
    Numbers,
    Reason,
    WeiText,
)
from noria.market.messages.forecasts import Forecast
from noria.market.messages.offers import Shape
from noria.market.messages.parts import (
    BatchOffer,
    Failure,
    LogPiece,
    Partial,
    ProjectQuestion,
    Refused,
    Result,
    ResultCommitment,
)

T = TypeVar("T")


class Welcome(Message, frozen=True, tag="welcome"):
    """The miner has accepted the session and is ready for units.

    Attributes
    ----------
    miner
        Address of the miner's account, which receives payment.
    workers
        Number of units that the miner runs in parallel.
    window
        Most units of this assignment that may be ordered but not yet released. It is 0 for a native job whose
        work the machine's owner has ended, so that no later program adopts that job.
    next_index
        Index of the next receipt.
    earned, committed
        Price in wei of all released receipts, and of those committed on chain.
    known
        Units that are in flight or unacknowledged. The requester does not need to order these again.
    """

    miner: Miner
    workers: Count
    window: Count
    next_index: Count
    earned: WeiText
    committed: WeiText
    known: Numbers


class Stored(Message, frozen=True, tag="stored", omit_defaults=True):
    """Upload progress: the miner has the first `have` bytes of the blob, or all of it if `complete`.

    Only the answer to a complete manifest has the field `missing`. See `missing_chunks`.
    """

    have: Count
    complete: bool
    missing: Annotated[bytes, Meta(max_length=BLOBS_MAX // 8)] | None = None


def missing_bits(chunks: Collection[T], missing: Container[T]) -> bytes:
    """Return `Stored.missing`: one bit for each of a folder's distinct chunks, lowest bit first."""
    bits = bytearray(-(-len(chunks) // 8))
    for index, chunk in enumerate(chunks):
        if chunk in missing:
            bits[index // 8] |= 1 << index % 8
    return bytes(bits)


def missing_chunks(chunks: Collection[T], stored: Stored) -> list[T]:
    """Return those of a folder's distinct `chunks` that the miner lacks, or raise `MalformedWorkMessage`."""
    bits = stored.missing
    if bits is None or len(bits) != -(-len(chunks) // 8):
        raise MalformedWorkMessage(f"the answer to a manifest needs a bit for each of {len(chunks)} chunks")
    return [chunk for index, chunk in enumerate(chunks) if bits[index // 8] >> index % 8 & 1]


class Ordered(Message, frozen=True, tag="ordered"):
    """The refused units of an order. The miner has accepted all others."""

    refused: Annotated[list[Refused], Meta(max_length=UNITS_MAX)]


class QueueState(Message, frozen=True, omit_defaults=True):
    """A miner's queue of native calls, as it concerns one assignment.

    Attributes
    ----------
    waiting
        The assignment's units that have not begun.
    room
        What a further call could start with, once the sandbox's units have ended.
    is_closed
        Whether no turn will come for the present, as while the miner rests or works for its owner.
    forecast
        The answer to `Collect.forecast`, unless it would be empty.
    """

    waiting: Numbers
    room: Shape
    is_closed: bool
    forecast: Forecast | None = None


class Collected(Message, frozen=True, tag="collected", omit_defaults=True):
    """The results and status of an assignment.

    Attributes
    ----------
    results, seals, failures
        The miner repeats results and failures until acknowledged, and result commitments until revealed.
    running, queued
        Number of this assignment's units in each state.
    held
        Number of results that wait for a higher payment voucher.
    needed
        The voucher total in wei that releases the next result; 0 if no result is held.
    earned
        Price of all released receipts in wei.
    offers
        Batches that wait for approval.
    committed, paid
        Price in wei of the committed and of the paid batches, according to the miner's node.
    note
        Human-readable reason for a delay, such as ``compiling the program, 40 %``.
    queue
        Only a native assignment has one, unless its miner has agents.
    questions
        Those of running native calls, from `Collect.next_question` on.
    """

    results: Annotated[list[Result], Meta(max_length=UNITS_MAX)]
    seals: Annotated[list[ResultCommitment], Meta(max_length=UNIT_NUMBERS_MAX)]
    failures: Annotated[list[Failure], Meta(max_length=UNITS_MAX)]
    running: Count
    queued: Count
    held: Count
    needed: WeiText
    earned: WeiText
    offers: Annotated[list[BatchOffer], Meta(max_length=64)]
    committed: WeiText
    paid: WeiText
    note: Reason = ""
    queue: QueueState | None = None
    questions: Annotated[tuple[ProjectQuestion, ...], Meta(max_length=QUESTIONS_MAX)] = ()


class Replied(Message, frozen=True, tag="replied"):
    """The miner has got a `ProjectReply`, or no longer needs it."""


class Piece(Message, frozen=True, tag="piece"):
    """Part of an output."""

    data: Annotated[bytes, Meta(max_length=PIECE_BYTES_MAX)]


class Followed(Message, frozen=True, tag="followed"):
    """The status of an assignment, and the unconfirmed output of its streamed units."""

    collected: Collected
    partials: Annotated[list[Partial], Meta(max_length=UNITS_MAX)]


class Tailed(Message, frozen=True, tag="tailed"):
    """The newest bytes of each requested log that has grown. No receipt covers them."""

    pieces: Annotated[list[LogPiece], Meta(max_length=UNITS_MAX)]


class Detached(Message, frozen=True, tag="detached"):
    """The answer to `Detach`: the miner will end the running calls if the job closes early."""
