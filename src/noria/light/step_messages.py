"""The request and the answer of the protocol ``steps`` (protocol 8)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from noria.consensus.wire import Reader, integer_to_bytes
from noria.light.anchors import ANCHOR_BYTES_MAX
from noria.light.checkpoints import EPOCH_BITS
from noria.light.steps import FINALITY_BYTES_MAX
from noria.primitives import rlp

LAST_EPOCH: Final = (1 << EPOCH_BITS) - 1
REQUEST_BYTES_MAX: Final = 16
ANSWER_BYTES_MAX: Final = ANCHOR_BYTES_MAX + FINALITY_BYTES_MAX + 16


@dataclass(frozen=True, slots=True)
class Wanted:
    """A request for the newest step in the epochs `first` to `last`, or only for its anchor.

    `knows_handover` says that the sender can read anchors with a pair. It would otherwise take them for lies.
    """

    first: int
    last: int
    anchor_only: bool = False
    knows_handover: bool = False


def encode_wanted(wanted: Wanted) -> bytes:
    """Encode a request."""
    flags = wanted.anchor_only | wanted.knows_handover << 1
    return rlp.encode([integer_to_bytes(n) for n in (wanted.first, wanted.last, flags)])


def decode_wanted(data: bytes) -> Wanted:
    """Decode a request, or raise `InvalidMessage`."""
    reader = Reader.open(data, "request for a step", max_bytes=REQUEST_BYTES_MAX)
    first = reader.integer("first", EPOCH_BITS)
    last = reader.integer("last", EPOCH_BITS)
    flags = reader.integer("flags", 2)
    reader.close()
    return Wanted(first, last, anchor_only=bool(flags & 1), knows_handover=bool(flags & 2))


def encode_answer(anchor: bytes, finality: bytes) -> bytes:
    """Encode an answer. A part is empty if the node lacks it or the request did not ask for it."""
    return rlp.encode([anchor, finality])


def decode_answer(data: bytes) -> tuple[bytes, bytes]:
    """Return an answer's anchor and finality, or raise `InvalidMessage`."""
    reader = Reader.open(data, "step", max_bytes=ANSWER_BYTES_MAX)
    anchor = reader.blob("anchor", max_bytes=ANCHOR_BYTES_MAX)
    finality = reader.blob("finality", max_bytes=FINALITY_BYTES_MAX)
    reader.close()
    return anchor, finality
